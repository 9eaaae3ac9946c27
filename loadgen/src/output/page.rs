//! The report as one self-contained HTML file.

use crate::{
    measure::facts::changes,
    output::{
        chart::{Axes, Scale, Series, draw, whole_step},
        report::{Failure, Report, SecondResult},
    },
    units::{show_count, show_nanos, three_digits},
};
use maud::{DOCTYPE, Html, html};

const MIX_TITLE_CHARS_MAX: usize = 48;

const STYLE: &str = "\
body{font:15px/1.45 system-ui,sans-serif;color:#222;max-width:980px;margin:2em auto;padding:0 1em}\
h1{font-size:1.5em;margin-bottom:.2em}h2{font-size:1.15em;margin:1.8em 0 .4em}\
p.about{color:#555;margin:.1em 0}\
.cards{display:flex;flex-wrap:wrap;gap:.8em;margin:1.2em 0}\
.card{border:1px solid #ddd;border-radius:6px;padding:.5em .9em;min-width:6.5em}\
.card b{display:block;font-size:1.25em}.card span{color:#666;font-size:.85em}\
table{border-collapse:collapse;width:100%;font-size:.9em}\
th,td{padding:.28em .6em;text-align:right;border-bottom:1px solid #e5e5e5}\
th:first-child,td:first-child{text-align:left}th{color:#555;font-weight:600}\
.chart,.wide{overflow-x:auto}svg{display:block;width:100%;min-width:620px;height:auto}\
p.legend{margin:.2em 0;font-size:.85em}p.legend span{display:inline-block;margin-right:1.1em}\
p.legend i{display:inline-block;width:1.3em;height:.2em;margin-right:.4em;vertical-align:middle}\
p.mix{font-family:ui-monospace,monospace;overflow-wrap:anywhere}h1{overflow-wrap:anywhere}\
.note{background:#fff6dd;border-left:4px solid #e6a100;padding:.5em .8em;margin:.5em 0}\
.bad{background:#fde8e6;border-left:4px solid #c0392b;padding:.5em .8em;margin:.5em 0}";

/// The whole page.
pub fn page(report: &Report) -> String {
    let title = format!("loadgen: {}", title(report));
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                title { (title) }
                meta name="viewport" content="width=device-width,initial-scale=1";
                style { (Html::from_already_escaped_const(STYLE)) }
            }
            body {
                h1 { (title) }
                (about(report))
                (cards(report))
                @for remark in &report.remarks { div.note { (remark) } }
                (verification(report))
                (charts(report))
                (operations(report))
                (failures(report))
                (server(report))
            }
        }
    };
    page.into_string() + "\n"
}

/// The heading: the mix if it fits on a line, and otherwise its rate and its number of operations.
fn title(report: &Report) -> String {
    let text = mix_text(report);
    if text.len() <= MIX_TITLE_CHARS_MAX {
        return text;
    }
    if report.load.is_replay() {
        return "replay of a transaction log".to_owned();
    }
    let operations = report.load.mixes.iter().map(|(mix, _)| mix.split(',').count()).sum::<usize>();
    let rate: Option<f64> = report.load.mixes.iter().map(|(_, rate)| *rate).sum();
    match rate {
        Some(rate) => format!("a mix of {operations} operations at {}/s", show_count(rate as u64)),
        None => format!("a mix of {operations} operations, closed loop"),
    }
}

fn mix_text(report: &Report) -> String {
    let parts = report.load.mixes.iter().map(|(mix, rate)| match rate {
        Some(rate) => format!("{mix} at {}/s", show_count(*rate as u64)),
        None => mix.clone(),
    });
    Vec::from_iter(parts).join(" + ")
}

fn about(report: &Report) -> Html {
    let load = &report.load;
    let loop_text = match (load.loop_kind.as_str(), load.poisson) {
        _ if load.is_replay() => "recorded writes".to_owned(),
        ("closed", _) => format!("closed loop, {} in flight on each", load.in_flight),
        (_, true) => "open loop with Poisson arrivals".to_owned(),
        _ => "open loop with equal gaps".to_owned(),
    };
    let bytes = match load.value_bytes {
        (least, most) if least == most => least.to_string(),
        (least, most) => format!("{least} to {most}"),
    };
    let mix = mix_text(report);
    let machine = &report.machine;
    html! {
        // Show the mix unless it is already the heading.
        @if mix != title(report) { p.about.mix { (mix) } }
        p.about {
            (loop_text) " on " (load.connections) " connections to " (load.hosts)
            @if !load.security.is_empty() { " with " (load.security.join(" and ")) }
            "; values of " (bytes) " bytes; "
            (show_count(load.znodes)) " znodes, " (load.keys) " keys; measured for " (three_digits(report.seconds)) " s"
            @if report.interrupted { " (ended early)" }
            @if !load.is_replay() { "; seed " (load.seed) }
            "."
        }
        p.about {
            "Generator: " (machine.cpus) " CPUs (" (machine.cpu) "), "
            (three_digits(machine.memory_bytes as f64 / 1e9)) " GB, " (machine.kernel) ", disk " (machine.disk)
            "; loadgen " (report.loadgen_version) "."
        }
    }
}

fn cards(report: &Report) -> Html {
    let latency = &report.total.response_ns;
    let mut cards = vec![
        (show_count(report.total.rate.round() as u64), "operations a second"),
        (show_nanos(latency.p50), "p50"),
        (show_nanos(latency.p99), "p99"),
        (show_nanos(latency.p999), "p99.9"),
        (show_nanos(latency.max), "max"),
        (show_count(report.total.failed), "errors"),
    ];
    if let Some(cpu) = report.server_cpu_ns_per_operation {
        cards.push((format!("{} us", three_digits(cpu / 1e3)), "server CPU per operation"));
    }
    if let Some(bytes) = report.server_resident_bytes {
        cards.push((format!("{} MB", three_digits(bytes as f64 / 1e6)), "server memory"));
    }
    cards.push((
        format!("{} us", three_digits(report.client_cpu_ns_per_operation / 1e3)),
        "generator CPU per operation",
    ));
    html! {
        div.cards {
            @for (value, name) in cards { div.card { b { (value) } span { (name) } } }
        }
    }
}

fn verification(report: &Report) -> Html {
    let Some(found) = &report.verification else { return Html::default() };
    html! {
        @if found.violations.is_empty() {
            p { "Verified: " (show_count(found.checks)) " facts compared, none violated." }
        }
        @for (kind, (count, examples)) in &found.violations {
            div.bad { (show_count(*count)) " times: " (kind) ". Such as " (examples.join("; ")) }
        }
    }
}

fn charts(report: &Report) -> Html {
    let line = |name: &str, seconds: &[&SecondResult], value_of: &dyn Fn(&SecondResult) -> f64| Series {
        name: name.to_owned(),
        points: seconds.iter().map(|second| (report.end_of(second), value_of(second))).collect(),
    };
    let all: Vec<&SecondResult> = report.timeline.iter().collect();
    // The throughput chart omits incomplete seconds, and those after the end, which would look like a drop.
    let fraction = report.load.warmup_seconds.fract() > 0.0;
    let warmup = report.timeline.iter().filter(|s| s.warmup && !(fraction && s.second == 0));
    let whole: Vec<&SecondResult> = warmup.chain(report.whole_seconds()).collect();
    let timed: Vec<&SecondResult> = report.timeline.iter().filter(|second| second.has_requests()).collect();
    let y_count: &dyn Fn(f64) -> String = &|y: f64| show_count(y.round() as u64);
    let y_time: &dyn Fn(f64) -> String = &|y: f64| show_nanos(y as u64);
    let x_name = match report.load.warmup_seconds {
        0.0 => "seconds since the begin".to_owned(),
        warmup => format!("seconds since the begin (the first {} are warm-up)", three_digits(warmup)),
    };
    let axes_of = |y_name, y_label, scale| Axes {
        x_name: &x_name,
        y_name,
        x_label: &|x| format!("{x:.0}"),
        y_label,
        scale,
        x_step: |most| whole_step(most, 10),
    };
    let count_axes = |y_name| axes_of(y_name, y_count, Scale::Counts);
    let per_second = |count: u64, second: &SecondResult| count as f64 / second.width as f64;
    let throughput = draw(
        &[line("answered", &whole, &|s| per_second(s.succeeded, s))],
        &count_axes("operations a second"),
    );
    let latencies = [
        line("p50", &timed, &|s| s.response_ns.p50 as f64),
        line("p99", &timed, &|s| s.response_ns.p99 as f64),
        line("p99.9", &timed, &|s| s.response_ns.p999 as f64),
        line("max", &timed, &|s| s.response_ns.max as f64),
    ];
    let in_flight = draw(&[line("in flight", &all, &|s| s.in_flight as f64)], &count_axes("requests"));
    // The error chart has all seconds, because timeouts are counted after the end of the measurement.
    let errors = draw(&[line("errors", &all, &|s| per_second(s.failed, s))], &count_axes("errors a second"));
    html! {
        (section("Throughput over time", throughput))
        (section("Latency over time", draw(&latencies, &axes_of("response time", y_time, Scale::Decades))))
        (curves(report))
        (section("Requests in flight", in_flight))
        @if report.timeline.iter().any(|second| second.failed > 0) { (section("Errors over time", errors)) }
    }
}

/// A heading with its chart, or with a note if there is no chart.
fn section(heading: &str, chart: Option<Html>) -> Html {
    html! {
        h2 { (heading) }
        @match chart {
            Some(chart) => (chart),
            None => p.about { "Too short a run to draw anything." },
        }
    }
}

/// The most operations that get a curve of their own. More could not be told apart.
const CURVES_LIMIT: usize = 5;

/// Percentile curves: x counts nines, so that the tail has as much room as the rest.
fn curves(report: &Report) -> Html {
    let line = |name: &str, curve: &[(f64, u64)]| Series {
        name: name.to_owned(),
        points: curve.iter().map(|(q, nanos)| (-(1.0 - q).log10(), *nanos as f64)).collect(),
    };
    let mut series = Vec::new();
    if report.load.is_open_loop() {
        series.push(line("response time (from the intended send)", &report.total.response_curve));
        series.push(line("service time (from the actual send)", &report.total.service_curve));
    } else {
        series.push(line("all", &report.total.service_curve));
    }
    if report.operations.len() > 1 {
        let mut busiest: Vec<_> = report.operations.iter().collect();
        busiest.sort_by_key(|(_, result)| std::cmp::Reverse(result.succeeded));
        for (name, result) in busiest.into_iter().take(CURVES_LIMIT) {
            series.push(line(name, &result.response_curve));
        }
    }
    let axes = Axes {
        x_name: "percentile",
        y_name: "latency",
        x_label: &|x| percentile_label(x),
        y_label: &|y| show_nanos(y as u64),
        scale: Scale::Decades,
        x_step: |_| 1.0,
    };
    let kinds = report.operations.len();
    html! {
        (section("Latency by percentile", draw(&series, &axes)))
        @if kinds > CURVES_LIMIT {
            p.about {
                "Curves of the " (CURVES_LIMIT) " most frequent of " (kinds) " operations; the table below has all."
            }
        }
    }
}

/// The percentile with so many nines: 1 is 90%, 2 is 99%.
fn percentile_label(nines: f64) -> String {
    let percent = 100.0 * (1.0 - 10_f64.powf(-nines));
    let digits = (nines - 1.5).ceil().clamp(0.0, 6.0) as usize;
    format!("{percent:.digits$}%")
}

fn table(heading: &str, columns: &[&str], rows: impl IntoIterator<Item = Vec<String>>) -> Html {
    html! {
        h2 { (heading) }
        div.wide {
            table {
                tr { @for column in columns { th { (column) } } }
                @for row in rows { tr { @for cell in row { td { (cell) } } } }
            }
        }
    }
}

fn operations(report: &Report) -> Html {
    let mut rows: Vec<_> =
        report.operations.iter().map(|(name, result)| result.cells(name, &result.response_ns)).collect();
    rows.push(report.total.cells("all", &report.total.response_ns));
    if report.load.is_open_loop() {
        rows.push(report.total.cells("all, service time", &report.total.service_ns));
    }
    let columns = ["operation", "count", "a second", "errors", "p50", "p90", "p99", "p99.9", "p99.99", "max"];
    table("Operations", &columns, rows)
}

fn failures(report: &Report) -> Html {
    if report.failures.is_empty() {
        return Html::default();
    }
    let row =
        |failure: &Failure| vec![failure.operation.clone(), failure.name.clone(), show_count(failure.count)];
    table("Errors by code", &["operation", "code", "count"], report.failures.iter().map(row))
}

fn server(report: &Report) -> Html {
    let rows = changes(&report.server_before, &report.server_after);
    if rows.is_empty() {
        return html! {
            p {
                "The server answers no " code { "mntr" } " (4lw.commands.whitelist), so nothing is known of it."
            }
        };
    }
    let rows = rows.into_iter().map(|(name, before, after)| vec![name, before, after]);
    table("Server metrics (mntr)", &["figure", "before", "after"], rows)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::report::Latency;
    use clap::Parser;

    #[test]
    fn nines_are_labelled_as_percentiles() {
        let shown: Vec<String> = [0.0, 1.0, 2.0, 3.0, 4.0].iter().map(|x| percentile_label(*x)).collect();
        assert_eq!(shown, ["0%", "90%", "99.0%", "99.90%", "99.990%"]);
    }

    fn report(mix: &str) -> Report {
        let words = ["loadgen", "--rate", "5k/s", "--mix", mix, "--warmup", "1500ms", "-d", "3500ms"];
        let settings = crate::args::Invocation::try_parse_from(words).unwrap().run.settings().unwrap();
        let mut report = Report::new(&settings, &crate::run::Outcome::default());
        report.seconds = 3.5;
        let latency = Latency { p50: 400_000, p99: 900_000, ..report.total.response_ns.clone() };
        report.timeline = (0..6)
            .map(|second| SecondResult {
                second,
                width: 1,
                warmup: second < 2,
                succeeded: 5_000,
                failed: if second == 5 { 40 } else { 0 },
                in_flight: 3,
                response_ns: latency.clone(),
            })
            .collect();
        report.total.failed = 40;
        report
    }

    /// The points of the first line in the chart beneath this heading.
    fn points(page: &str, heading: &str) -> usize {
        let chart = &page[page.find(&format!("<h2>{heading}</h2>")).unwrap()..];
        let chart = &chart[..chart.find("</svg>").unwrap()];
        let lines = chart.split("<polyline").filter(|line| line.contains("stroke=\"#0072B2\""));
        let points = lines.filter_map(|line| line.split("points=\"").nth(1)?.split('"').next());
        points.map(|points| points.split_whitespace().count()).max().unwrap()
    }

    /// Danger: the chart lacks the timeouts of the last second, or shows the end of the run as a drop in
    /// throughput.
    #[test]
    fn each_chart_has_the_seconds_that_it_can_show() {
        let page = page(&report("set=1,get=2"));
        assert_eq!(points(&page, "Errors over time"), 6, "all of them");
        assert_eq!(
            points(&page, "Throughput over time"),
            4,
            "the whole ones: 1 of the warm-up and 3 behind it"
        );
        assert_eq!(points(&page, "Latency over time"), 6);
    }

    /// Danger: a long mix fills the heading, or a heading has no content.
    #[test]
    fn headings_are_short_and_none_is_empty() {
        let mix = "create=1,create-seq=1,set=1,get=1,exists=1,children=1,delete=1,multi=1,ephemeral=1,sync=1";
        let page = page(&report(mix));
        assert!(page.contains("<h1>loadgen: a mix of 10 operations at 5,000/s</h1>"), "{}", &page[..2_000]);
        assert!(page.contains(mix), "what they are stands beneath it");
        let short = super::page(&report("set=1,get=2"));
        assert_eq!(short.matches("set=1,get=2 at 5,000/s").count(), 2, "in the title and the heading alone");
        assert!(!page.contains("<th></th>") && !page.contains("<h2></h2>"));
        for heading in page.split("<h2>").skip(1) {
            let behind = &heading[heading.find("</h2>").unwrap() + 5..];
            assert!(!behind.starts_with("<h2>") && !behind.starts_with("<div class=\"chart\"></div>"));
        }
    }

    /// An error text comes from a server and must not become part of the page's code.
    #[test]
    fn text_is_escaped() {
        let mut report = report("set=1");
        report.remarks.push("<b a=\"1\">&".to_owned());
        let page = page(&report);
        assert!(page.contains("&lt;b a=&quot;1&quot;&gt;&amp;") && !page.contains("<b a="));
    }
}

//! The rows `p99-*`: the p99 of sets against the offered rate, as a table and an SVG. Each of the two
//! compared *sides* has three servers.

use crate::{
    long::LongRun,
    records,
    table::{Spread, verdict},
};
use anyhow::Context;
use loadgen::{
    output::chart::{self, Axes, Scale, Series},
    units::{show_count, show_nanos},
};
use std::{fs, path::Path};

/// The id, the value size in words, loadgen's arguments for the data, and the first rate in sets a second.
pub const CURVES: [(&str, &str, &str, u64); 3] = [
    ("p99-100b", "100 bytes", "-c 64 --value 100", 1000),
    ("p99-1k", "1 KB", "-c 64 --value 1k", 1000),
    ("p99-64k", "64 KB", "-c 16 --value 64k --znodes 100", 100),
];
/// The rate doubles at each step. The last rate is beyond one thread of the generator.
const STEPS_MAX: usize = 13;
/// The share of the offered rate that a server must answer. It allows for a stall of 1 s at the end of 20 s.
const SUSTAINED: f64 = 0.95;

/// This rate, a step of only the 64 KB curve, nearly saturates a disk. Its p99 varies tenfold, so it gets at least 3 pairs.
const NOISY_RATE: u64 = 800;
/// A p99 counts as higher only beyond this factor and this time, because one stall of the disk moves it that far.
const NOISE_FACTOR: f64 = 2.0;
const NOISE_MS: f64 = 100.0;

/// For each side, the p99 in milliseconds at each step that it sustains.
type Curves = [Vec<f64>; 2];

/// Measures the selected sizes and rewrites `svg` after each; `false` if a goal is missed.
pub fn measure(run: &LongRun<'_>, svg: &Path) -> anyhow::Result<bool> {
    let (mut meets_goals, mut panels) = (true, Vec::new());
    let unwritable = || format!("cannot write {}; name another file with --svg", svg.display());
    for (id, size, data, first) in CURVES.into_iter().filter(|(id, ..)| (run.wanted)(id)) {
        records::begin(id);
        fs::File::options().create(true).append(true).open(svg).with_context(unwritable)?;
        let closed = format!("{data} --closed --in-flight 4");
        let sides = run.start(&closed)?;
        let warmups = [sides[0].warm(&closed, run.lengths)?, sides[1].warm(&closed, run.lengths)?];
        records::write(&records::Record::Warmups { warmups: warmups.map(|end| end.to_string()) });
        let (title, [a, b]) = (format!("3 servers, sets of {size}"), run.names);
        println!("\n| {title}: offered/s | {a} ops/s | p99 ms | {b} ops/s | p99 ms | p99 not far higher |");
        println!("|---|---|---|---|---|---|\n| warm-up | {} | | {} | | |", warmups[0], warmups[1]);
        let curves = raise_rate(first, run.lengths.pairs, |at, rate, pair| {
            let arguments = format!("{data} --writes {rate}/s --in-flight 100");
            match sides[at].load(&arguments, pair, run.lengths.measure) {
                Ok(sample) => (sample.rate, sample.p99_ms),
                // An overloaded server may close connections.
                Err(error) => {
                    records::report(&error.context(format!("at {rate}/s")));
                    (0.0, f64::INFINITY)
                }
            }
        });
        if curves[0].is_empty() {
            println!("| {a} sustains no rate | | | | | {} |", verdict(false));
            meets_goals = false;
        }
        meets_goals &= (0..curves[0].len()).all(|step| is_not_higher(&curves, step));
        panels.push(panel(&title, first, run.names, &curves));
        fs::write(svg, chart::stack(&panels)).with_context(unwritable)?;
    }
    Ok(meets_goals)
}

/// Doubles the rate until neither side sustains it, and prints a line for each rate. `load` takes the side, the offered rate and
/// the pair, and returns the answered rate and the p99.
fn raise_rate(first: u64, pairs: usize, mut load: impl FnMut(usize, u64, usize) -> (f64, f64)) -> Curves {
    let mut curves = Curves::default();
    for step in 0..STEPS_MAX {
        let remaining: Vec<usize> = (0..2).filter(|at| curves[*at].len() == step).collect();
        if remaining.is_empty() {
            break;
        }
        let (offered, mut samples) = (first << step, [Vec::new(), Vec::new()]);
        let pairs = if offered == NOISY_RATE { pairs.max(3) } else { pairs };
        for pair in 1..=pairs {
            remaining.iter().for_each(|&at| samples[at].push(load(at, offered, pair)));
        }
        let mut cells = ["|"; 2].map(String::from);
        for at in remaining {
            let rate = Spread::of(samples[at].iter().map(|(rate, _)| *rate)).median;
            let p99 = Spread::of(samples[at].iter().map(|(_, p99)| *p99));
            let p99 = (rate >= SUSTAINED * offered as f64).then_some(p99);
            curves[at].extend(p99.map(|p99| p99.median));
            let shown = p99.map_or("not sustained".to_owned(), |p99| p99.show());
            cells[at] = format!("{} | {shown}", show_count(rate as u64));
        }
        records::write(&records::Record::Step { offered, cells: &cells });
        let goal = if step < curves[0].len() { verdict(is_not_higher(&curves, step)) } else { "" };
        println!("| {} | {} | {goal} |", show_count(offered), cells.join(" | "));
    }
    curves
}

/// Whether the second side sustains a step of the first side, with at most the same p99, apart from noise.
fn is_not_higher([first, second]: &Curves, step: usize) -> bool {
    second.get(step).is_some_and(|p99| *p99 <= NOISE_MS.max(NOISE_FACTOR * first[step]))
}

/// The x coordinate is the step, which makes the rate axis logarithmic.
fn panel(title: &str, first: u64, names: [&str; 2], curves: &Curves) -> String {
    let series = [0, 1].map(|at| Series {
        name: names[at].to_owned(),
        points: curves[at].iter().enumerate().map(|(step, ms)| (step as f64, ms * 1e6)).collect(),
    });
    let axes = Axes {
        x_name: "offered sets per second (each line ends at the last sustained rate)",
        y_name: "p99 response time",
        x_label: &|step| show_count(first << step as u32),
        y_label: &|nanos| show_nanos(nanos as u64),
        scale: Scale::Decades,
        x_step: |_| 1.0,
    };
    chart::panel(title, &series, &axes)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: the p99 of an overloaded server is drawn, or the slower side ends the other side's curve.
    #[test]
    fn each_curve_ends_at_its_last_sustained_rate() {
        let mut highest = [0; 2];
        let curves = raise_rate(100, 3, |at, rate, pair| {
            highest[at] = rate;
            (rate.min([370, 790][at]) as f64, (rate * pair as u64) as f64)
        });
        assert_eq!(curves, [vec![200.0, 400.0], vec![200.0, 400.0, 800.0, 1600.0]]);
        assert_eq!(highest, [400, 1600]);
    }

    #[test]
    fn higher_or_missing_p99_misses_the_goal() {
        let curves = [vec![5.0, 80.0, 80.0, 80.0], vec![100.0, 160.0, 161.0]];
        assert_eq!([0, 1, 2, 3].map(|step| is_not_higher(&curves, step)), [true, true, false, false]);
    }

    #[test]
    fn plot_is_a_standalone_svg_with_names_rates_and_units() {
        let svg =
            chart::stack(&[panel("1 KB", 1000, ["Apache", "zkfast"], &[vec![30.0], vec![2.0, 3.0, 4.0]])]);
        assert!(svg.starts_with("<svg xmlns="), "{svg}");
        for text in ["1 KB", "Apache", "zkfast", "4,000", "10.0 ms"] {
            assert!(svg.contains(text), "{text}");
        }
    }
}

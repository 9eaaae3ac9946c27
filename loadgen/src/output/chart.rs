//! Line charts as SVG.

use maud::{Html, html};
use plotters::{
    coord::ranged1d::{DefaultFormatting, KeyPointHint, Ranged},
    prelude::*,
    style::RGBColor,
};
use std::ops::Range;

/// Size of a chart in pixels; it is scaled to the page.
const SIZE: (u32, u32) = (920, 320);
/// Height of the title and legend above a panel, in pixels.
const HEADING: u32 = 30;
/// Colours that can be told apart, also without colour vision (Okabe and Ito).
const COLOURS: [RGBColor; 7] = [
    RGBColor(0, 114, 178),
    RGBColor(213, 94, 0),
    RGBColor(0, 158, 115),
    RGBColor(204, 121, 167),
    RGBColor(230, 159, 0),
    RGBColor(86, 180, 233),
    RGBColor(90, 90, 90),
];

/// One line.
#[derive(Clone, Debug)]
pub struct Series {
    /// In the legend, as HTML.
    pub name: String,
    /// Its points, by x.
    pub points: Vec<(f64, f64)>,
}

/// How the y axis is divided.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scale {
    /// From zero on, in whole steps.
    Counts,
    /// In powers of ten.
    Decades,
}

/// Names and formats of the axes.
pub struct Axes<'a> {
    /// Beneath the x axis.
    pub x_name: &'a str,
    /// Beside the y axis.
    pub y_name: &'a str,
    /// How x values are written.
    pub x_label: &'a dyn Fn(f64) -> String,
    /// How y values are written.
    pub y_label: &'a dyn Fn(f64) -> String,
    /// How the y axis is divided.
    pub scale: Scale,
    /// Returns the distance between two ticks on the x axis, given the largest x.
    pub x_step: fn(f64) -> f64,
}

/// A step of 1, 2 or 5 times a power of ten, whole, that divides `most` into at most `ticks` parts.
pub(crate) fn whole_step(most: f64, ticks: usize) -> f64 {
    let wanted = (most / ticks as f64).max(1.0);
    let decade = 10_f64.powf(wanted.log10().floor());
    let steps = [1.0, 2.0, 5.0, 10.0].map(|digit| digit * decade);
    steps.into_iter().find(|step| *step >= wanted * (1.0 - 1e-9)).unwrap_or(wanted)
}

struct TickedAxis {
    range: Range<f64>,
    ticks: Vec<f64>,
}

impl Ranged for TickedAxis {
    type FormatOption = DefaultFormatting;
    type ValueType = f64;

    fn map(&self, value: &f64, limit: (i32, i32)) -> i32 {
        let share = (value - self.range.start) / (self.range.end - self.range.start);
        limit.0 + (share * f64::from(limit.1 - limit.0)).round() as i32
    }

    fn key_points<Hint: KeyPointHint>(&self, _hint: Hint) -> Vec<f64> {
        self.ticks.clone()
    }

    fn range(&self) -> Range<f64> {
        self.range.clone()
    }
}

/// The y axis in drawing coordinates, which are logarithms for [`Scale::Decades`].
struct YAxis {
    from: f64,
    to: f64,
    ticks: Vec<f64>,
    scale: Scale,
}

impl YAxis {
    fn of(series: &[Series], scale: Scale) -> Self {
        let values = || series.iter().flat_map(|line| line.points.iter()).map(|(_, y)| *y);
        let most = values().fold(0.0, f64::max);
        match scale {
            Scale::Counts => {
                let to = (most * 1.15).max(1.0);
                let step = whole_step(to, 8);
                let ticks = (0..).map(|tick| f64::from(tick) * step).take_while(|tick| *tick <= to).collect();
                Self { from: 0.0, to, ticks, scale }
            }
            Scale::Decades => {
                let least = values().filter(|y| *y > 0.0).fold(f64::INFINITY, f64::min);
                // Whole decades, so that there are at least two numbers on the axis.
                let (from, to) = if least.is_finite() {
                    (least.log10().floor(), (most.log10() + 1e-9).floor() + 1.0)
                } else {
                    (0.0, 1.0)
                };
                let between: &[f64] = if to - from <= 2.0 { &[1.0, 2.0, 5.0] } else { &[1.0] };
                let mut ticks = Vec::new();
                for decade in from as i32..=to as i32 {
                    ticks.extend(between.iter().map(|digit| f64::from(decade) + digit.log10()));
                }
                ticks.retain(|tick| *tick <= to + 1e-9);
                Self { from, to, ticks, scale }
            }
        }
    }

    fn coordinate_of(&self, value: f64) -> f64 {
        match self.scale {
            Scale::Counts => value,
            Scale::Decades => value.max(1e-9).log10().max(self.from),
        }
    }

    fn value_at(&self, at: f64) -> f64 {
        match self.scale {
            Scale::Counts => at,
            // Round to three digits, or floating-point error would print 1,000 as 999.
            Scale::Decades => {
                let value = 10_f64.powf(at);
                let digit = 10_f64.powf(at.floor() - 2.0);
                (value / digit).round() * digit
            }
        }
    }
}

/// The legend. It is placed above the chart, so that it covers no line.
fn legend(series: &[Series]) -> Html {
    let lines = series.iter().zip(COLOURS.iter().cycle());
    html! {
        p.legend {
            @for (line, RGBColor(red, green, blue)) in lines {
                span { i style={ "background:rgb(" (red) "," (green) "," (blue) ")" } {} (line.name) } " "
            }
        }
    }
}

/// Draws the series, with a legend if there are several; `None` if there is nothing to draw.
pub fn draw(series: &[Series], axes: &Axes<'_>) -> Option<Html> {
    let x_max = series.iter().flat_map(|line| line.points.iter()).map(|(x, _)| *x).fold(0.0, f64::max);
    if x_max <= 0.0 {
        return None;
    }
    let mut svg = String::new();
    // Drawing can fail only when it writes, and writing to a String cannot fail.
    let svg = draw_in(&mut svg, series, axes, x_max).map(|()| svg).unwrap_or_default();
    Some(html! {
        @if series.len() > 1 { (legend(series)) }
        div.chart { (Html::from_already_escaped(svg)) }
    })
}

/// A chart with a title and a legend, as SVG elements for [`stack`].
pub fn panel(title: &str, series: &[Series], axes: &Axes<'_>) -> String {
    let x_max = series.iter().flat_map(|line| &line.points).map(|(x, _)| *x).fold(1.0, f64::max);
    let mut svg = String::new();
    draw_in(&mut svg, series, axes, x_max).expect("writing to memory succeeds");
    let panel = html! {
        text x="90" y=(HEADING) font-family="sans-serif" font-size="16" {
            (title)
            @for (line, RGBColor(red, green, blue)) in series.iter().zip(COLOURS) {
                tspan dx="24" font-weight="bold" fill={ "rgb(" (red) "," (green) "," (blue) ")" } { "— " (line.name) }
            }
        }
        g transform={ "translate(0 " (HEADING) ")" } { (Html::from_already_escaped(svg)) }
    };
    panel.into_string()
}

/// An SVG file with the panels from top to bottom. Its white background keeps it legible on a dark page.
pub fn stack(panels: &[String]) -> String {
    let top = |index: usize| index as u32 * (HEADING + SIZE.1);
    let file = html! {
        svg xmlns="http://www.w3.org/2000/svg" viewBox={ "0 0 " (SIZE.0) " " (top(panels.len())) } {
            rect width="100%" height="100%" fill="white" {}
            @for (index, panel) in panels.iter().enumerate() {
                g transform={ "translate(0 " (top(index)) ")" } { (Html::from_already_escaped(panel.clone())) }
            }
        }
    };
    file.into_string()
}

fn draw_in(
    svg: &mut String,
    series: &[Series],
    axes: &Axes<'_>,
    x_max: f64,
) -> Result<(), Box<dyn std::error::Error>> {
    let y_axis = YAxis::of(series, axes.scale);
    let x_step = (axes.x_step)(x_max);
    let x_ticks: Vec<f64> =
        (0..).map(|tick| f64::from(tick) * x_step).take_while(|tick| *tick <= x_max + 1e-9).collect();
    let area = SVGBackend::with_string(svg, SIZE).into_drawing_area();
    let mut chart = ChartBuilder::on(&area)
        .margin(12)
        .margin_right(28)
        .x_label_area_size(42)
        .y_label_area_size(78)
        .build_cartesian_2d(
            TickedAxis { range: 0.0..x_max, ticks: x_ticks },
            TickedAxis { range: y_axis.from..y_axis.to, ticks: y_axis.ticks.clone() },
        )?;
    chart
        .configure_mesh()
        .light_line_style(TRANSPARENT)
        .bold_line_style(RGBColor(225, 225, 225))
        .axis_style(RGBColor(120, 120, 120))
        .label_style(("sans-serif", 13))
        .axis_desc_style(("sans-serif", 14))
        .x_desc(axes.x_name)
        .y_desc(axes.y_name)
        .x_label_formatter(&|x| (axes.x_label)(*x))
        .y_label_formatter(&|y| (axes.y_label)(y_axis.value_at(*y)))
        .draw()?;
    for (line, colour) in series.iter().zip(COLOURS.iter().cycle()) {
        let style = colour.stroke_width(2);
        let points: Vec<(f64, f64)> =
            line.points.iter().map(|(x, y)| (*x, y_axis.coordinate_of(*y))).collect();
        match points[..] {
            // A line of one point would not be seen.
            [(x, y)] => chart.draw_series(LineSeries::new([(x, y), (x, y)], style).point_size(3))?,
            _ => chart.draw_series(LineSeries::new(points, style))?,
        };
    }
    area.present()?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::units::{show_count, show_nanos};

    /// The numbers beside the y axis of a chart with these values, from the lowest on.
    fn labels(values: &[f64], scale: Scale) -> Vec<String> {
        let points = values.iter().enumerate().map(|(x, y)| (x as f64, *y)).collect();
        let y_axis = YAxis::of(&[Series { name: String::new(), points }], scale);
        let show = |y: f64| match scale {
            Scale::Counts => show_count(y.round() as u64),
            Scale::Decades => show_nanos(y as u64),
        };
        y_axis.ticks.iter().map(|tick| show(y_axis.value_at(*tick))).collect()
    }

    /// Danger: an axis with the same number twice, or with one alone, cannot be read.
    #[test]
    fn no_number_stands_on_an_axis_twice() {
        for most in [0.0, 1.0, 2.0, 3.0, 7.0, 64.0, 999.0, 1_000.0, 50_000.0, 123_456.0] {
            let labels = labels(&[0.0, most], Scale::Counts);
            let mut once = labels.clone();
            once.dedup();
            assert_eq!(labels, once, "{most}");
            assert!((2..=10).contains(&labels.len()), "{most}: {labels:?}");
        }
        for (least, most) in [(1e6, 1e6), (2e5, 9e5), (1.0, 5e9), (999.9, 1e9), (3e6, 4e6)] {
            let labels = labels(&[least, most], Scale::Decades);
            let mut once = labels.clone();
            once.dedup();
            assert_eq!(labels, once, "{least} {most}");
            assert!((2..=12).contains(&labels.len()), "{least} {most}: {labels:?}");
        }
        assert_eq!(labels(&[2e5, 9e5], Scale::Decades), ["100 us", "200 us", "500 us", "1.00 ms"]);
        assert_eq!(
            [0.4, 1.0, 11.0, 30.0, 7_200.0].map(|most| whole_step(most, 10)),
            [1.0, 1.0, 2.0, 5.0, 1_000.0]
        );
    }
}

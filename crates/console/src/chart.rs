//! Line charts as SVG. Labels are placed in percent and only the lines are stretched, so that text keeps its size at any width.

use maud::{Html, html};
use ottla_admin::units::{bytes_text, compact_text, count_text, duration_text};

use crate::{format, page};

/// As many as the stylesheet has colours.
const SERIES_MAX: usize = 6;
/// Into how many parts the grid divides the height at most.
const STEPS_MAX: f64 = 6.0;
/// The top of a chart is this much above its highest value.
const HEADROOM: f64 = 1.05;

pub(crate) struct Series {
    pub name: String,
    /// Milliseconds since 1970 and the value, oldest first.
    pub points: Vec<(i64, f64)>,
}

impl Series {
    pub fn times(mut self, factor: f64) -> Series {
        self.points.iter_mut().for_each(|(_, value)| *value *= factor);
        self
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unit {
    Count,
    Bytes,
    Millis,
}

impl Unit {
    fn text(self, value: f64) -> String {
        match self {
            Unit::Count => compact_text(value),
            Unit::Bytes => bytes_text(value as i64),
            Unit::Millis => duration_text(value as i64),
        }
    }

    /// The smallest round distance between lines of the grid at which `highest` fits.
    fn step(self, highest: f64) -> f64 {
        let least = (highest / STEPS_MAX).max(if self == Unit::Count && highest > 0.0 && highest < 1.0 {
            0.1
        } else {
            1.0
        });
        let scales: &[f64] = match self {
            Unit::Count => &[],
            Unit::Bytes => return least.log2().ceil().exp2(),
            Unit::Millis => &[1e3, 60e3, 3600e3, 86_400e3],
        };
        let scale = scales.iter().copied().rfind(|scale| *scale <= least).unwrap_or(1.0);
        let power = scale * 10_f64.powf((least / scale).log10().floor());
        [1.0, 2.0, 5.0].into_iter().find(|factor| factor * power >= least).unwrap_or(10.0) * power
    }
}

pub(crate) fn card(title: &str, unit: Unit, series: &[Series]) -> Html {
    page::card(title, lines(title, unit, series))
}

fn lines(label: &str, unit: Unit, series: &[Series]) -> Html {
    let series = &series[..series.len().min(SERIES_MAX)];
    let points = || series.iter().flat_map(|series| &series.points);
    let first = points().map(|point| point.0).min().unwrap_or(0);
    let span = points().map(|point| point.0 - first).max().unwrap_or(0);
    if span == 0 {
        return html! { div.chart.waiting { "Collecting samples…" } };
    }
    let highest = points().map(|point| point.1).fold(0.0, f64::max);
    let step = unit.step(highest);
    let top = (highest * HEADROOM).max(step);
    let x = |ms: i64| (ms - first) as f64 * 100.0 / span as f64;
    let y = |value: f64| 100.0 - value.max(0.0) * 100.0 / top;
    // For the tooltip of `charts.js`.
    let labelled = |series: &Series| {
        let text = |value: f64| {
            if unit == Unit::Count && value >= 1000.0 {
                count_text(value.round() as i64)
            } else {
                unit.text(value)
            }
        };
        let points: Vec<_> =
            series.points.iter().map(|(ms, value)| (x(*ms) as f32, ms, text(*value))).collect();
        serde_json::to_string(&points).expect("it has no maps")
    };
    html! {
        figure.chart {
            svg role="img" aria-label=(label) {
                @for line in 0..=((top / step) as u32) {
                    @let height = format!("{:.2}%", y(step * f64::from(line)));
                    line x1="0" x2="100%" y1=(height) y2=(height) {}
                    text x="-8" y=(height) dy="4" text-anchor="end" { (unit.text(step * f64::from(line))) }
                }
                @for (half, anchor) in [(0, "start"), (1, "middle"), (2, "end")] {
                    text x={ (half * 50) "%" } y="100%" dy="18" text-anchor=(anchor) {
                        (format::clock(first + span * half / 2, half == 2))
                    }
                }
                svg viewBox="0 0 100 100" preserveAspectRatio="none" {
                    @for (index, series) in series.iter().enumerate() {
                        @if let [(from, _), .., (to, _)] = series.points[..] {
                            @let line: String = series.points.iter().map(|(ms, value)| format!("{:.2},{:.2} ", x(*ms), y(*value))).collect();
                            g class={ "series-" (index) } {
                                polygon points=(format!("{line}{:.2},100 {:.2},100", x(to), x(from))) {}
                                polyline points=(line) {}
                            }
                        }
                    }
                }
            }
            figcaption {
                @for (index, series) in series.iter().enumerate() {
                    span class={ "series-" (index) } data-points=(labelled(series)) {
                        span.clip { (series.name) }
                        strong { (series.points.last().map_or(format::UNKNOWN.to_owned(), |point| unit.text(point.1))) }
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_fills_the_height_and_its_name_stays_text() {
        let series = |points: &[(i64, f64)]| [Series { name: "<b>".to_owned(), points: points.to_vec() }];
        let chart = lines("Lag", Unit::Count, &series(&[(0, 0.0), (1000, 70.0), (4000, 40.0)])).into_string();
        assert!(chart.contains("points=\"0.00,100.00 25.00,4.76 100.00,45.58 \""), "{chart}");
        assert!(
            chart.contains(">60</text>") && chart.contains("00:00:04 UTC") && chart.contains("&lt;b&gt;")
        );
        assert!(lines("Lag", Unit::Count, &series(&[(5, 1.0)])).into_string().contains("Collecting"));
        assert_eq!(Unit::Bytes.step(7000.0), 2048.0);
        assert_eq!(Unit::Millis.step(400_000.0), 120_000.0);
    }
}

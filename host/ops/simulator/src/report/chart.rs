//! Line charts in SVG.

use super::html::Escaped;
use super::metrics;
use crate::span::{DAY, HOUR, MINUTE, SECOND, to_seconds};
use orlop_responses::simulation::Unit;
use std::fmt::{self, Write};

const WIDTH: f64 = 480.0;
const HEIGHT: f64 = 240.0;
const LEFT: f64 = 56.0;
const RIGHT: f64 = WIDTH - 20.0;
const TOP: f64 = 10.0;
const BOTTOM: f64 = HEIGHT - 26.0;

/// A chart with one line for each variant.
pub(super) struct Chart {
    pub(super) title: String,
    pub(super) units: (Unit, Unit),
    pub(super) lines: Vec<Vec<(f64, f64)>>,
}

/// An axis from 0 to a round number.
struct Axis {
    unit: Unit,
    step: f64,
    steps: u32,
}

impl Axis {
    fn new(unit: Unit, values: impl Iterator<Item = f64>) -> Self {
        let largest = values.fold(0.0, f64::max);
        let decimal = |first: f64| {
            (0..20).flat_map(move |power| [1.0, 2.0, 5.0].map(|digit| first * digit * 10_f64.powi(power)))
        };
        let times =
            [1, 2, 5, 15, 30].map(|n| n * SECOND).into_iter().chain([1, 2, 5, 15, 30].map(|n| n * MINUTE));
        let times =
            times.chain([1, 2, 3, 6, 12].map(|n| n * HOUR)).map(to_seconds).chain(decimal(to_seconds(DAY)));
        let candidates: Vec<f64> = match unit {
            Unit::Seconds => times.collect(),
            Unit::Share => decimal(0.01).collect(),
            Unit::Count | Unit::Number => decimal(1.0).collect(),
        };
        let reaches = |step: f64, steps: u32| step * f64::from(steps) >= largest * 0.999_999;
        let step = candidates.into_iter().find(|step| reaches(*step, 5)).unwrap_or(largest);
        Self { unit, step, steps: (1..5).find(|steps| reaches(step, *steps)).unwrap_or(5) }
    }

    /// Returns a value's position from 0 to 1.
    fn position(&self, value: f64) -> f64 {
        value / (self.step * f64::from(self.steps))
    }

    /// Returns the position and label of each tick.
    fn ticks(&self) -> impl Iterator<Item = (f64, String)> {
        (0..=self.steps).map(|tick| f64::from(tick) * self.step).map(|value| {
            let label = if self.unit == Unit::Share {
                format!("{:.0} %", value * 100.0)
            } else {
                metrics::format(self.unit, value)
            };
            (self.position(value), label)
        })
    }
}

impl fmt::Display for Chart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let points = || self.lines.iter().flatten();
        let (x, y) =
            (Axis::new(self.units.0, points().map(|p| p.0)), Axis::new(self.units.1, points().map(|p| p.1)));
        let (left, top) = (|at: f64| LEFT + at * (RIGHT - LEFT), |at: f64| BOTTOM - at * (BOTTOM - TOP));
        let title = Escaped(&self.title);
        write!(
            f,
            r#"<figure><figcaption>{title}</figcaption><svg viewBox="0 0 {WIDTH} {HEIGHT}" role="img" aria-label="{title}">"#
        )?;
        for (at, label) in y.ticks() {
            let y = top(at);
            write!(f, r#"<path class="grid" d="M{LEFT} {y:.1}H{RIGHT}"/>"#)?;
            write!(f, r#"<text x="{}" y="{:.1}" text-anchor="end">{label}</text>"#, LEFT - 6.0, y + 4.0)?;
        }
        for (at, label) in x.ticks() {
            write!(
                f,
                r#"<text x="{:.1}" y="{}" text-anchor="middle">{label}</text>"#,
                left(at),
                HEIGHT - 6.0
            )?;
        }
        for (number, line) in self.lines.iter().enumerate() {
            let mut points = String::new();
            line.iter().try_for_each(|p| {
                write!(points, "{:.1},{:.1} ", left(x.position(p.0)), top(y.position(p.1)))
            })?;
            write!(f, r#"<polyline class="line v{number}" points="{points}"/>"#)?;
        }
        writeln!(f, "</svg></figure>")
    }
}

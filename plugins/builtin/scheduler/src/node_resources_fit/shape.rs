//! RequestedToCapacityRatio: scores utilization with a piecewise linear function.
//!
//! Source: `requested_to_capacity_ratio.go` and `BuildBrokenLinearFunction` of
//! `k8s.io/kubernetes/pkg/scheduler/framework/plugins`.

use crate::node_resources_fit::quotient::percent;
use orlop_sdk::serde::Deserialize;

/// Converts a point's score (0 to 10) to a node score.
const SCALE: i64 = 10;

/// A point of the line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(crate = "orlop_sdk::serde", deny_unknown_fields, default)]
struct Point {
    utilization: i64,
    score: i64,
}

/// `RequestedToCapacityRatioParam`
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(crate = "orlop_sdk::serde", deny_unknown_fields, default)]
pub(crate) struct Shape {
    shape: Vec<Point>,
}

impl Shape {
    /// Checks that utilizations are increasing and within 0 to 100, and that scores are within 0 to 10.
    pub(crate) fn check(&self, path: &str) -> Result<(), String> {
        if self.shape.is_empty() {
            return Err(format!("{path}.shape: Required value: at least one point must be specified"));
        }
        let invalid = |i: usize, field: &str, value: i64, why: &str| {
            Err(format!("{path}.shape[{i}].{field}: Invalid value: {value}: {why}"))
        };
        for (i, pair) in self.shape.windows(2).enumerate() {
            if let [before, after] = pair
                && before.utilization >= after.utilization
            {
                let why = "values must be sorted in increasing order";
                return invalid(i + 1, "utilization", after.utilization, why);
            }
        }
        for (i, point) in self.shape.iter().enumerate() {
            if !(0..=100).contains(&point.utilization) {
                return invalid(i, "utilization", point.utilization, "not in valid range [0, 100]");
            }
            if !(0..=10).contains(&point.score) {
                return invalid(i, "score", point.score, "not in valid range [0, 10]");
            }
        }
        Ok(())
    }

    /// Returns the score (0 to 100) of one resource. `allocatable` is positive, and `requested` includes the pod.
    pub(crate) fn score(&self, requested: i64, allocatable: i64) -> i64 {
        self.at(if requested > allocatable { 100 } else { percent(requested.max(0), allocatable) })
    }

    fn at(&self, utilization: i64) -> i64 {
        let mut before: Option<&Point> = None;
        for point in &self.shape {
            if utilization <= point.utilization {
                let Some(before) = before else { return point.score * SCALE };
                let rise = (point.score - before.score) * SCALE * (utilization - before.utilization);
                return before.score * SCALE + rise / (point.utilization - before.utilization);
            }
            before = Some(point);
        }
        before.map_or(0, |last| last.score * SCALE)
    }
}

/// Returns the rounded weighted average. As upstream, resources with a score of 0 are excluded from both sums.
pub(crate) const fn rounded(sum: i64, weights: i64) -> i64 {
    // Rounds half up. The values are never negative.
    if weights == 0 { 0 } else { (2 * sum + weights) / (2 * weights) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shape(points: &[(i64, i64)]) -> Shape {
        Shape {
            shape: points
                .iter()
                .map(|(utilization, score)| Point { utilization: *utilization, score: *score })
                .collect(),
        }
    }

    #[test]
    fn the_function_is_linear_between_its_points() {
        let line = shape(&[(10, 1), (50, 9), (70, 2)]);
        line.check("").unwrap();
        let at: Vec<i64> = [0, 10, 11, 30, 50, 51, 60, 70, 100].map(|u| line.at(u)).into();
        // Division truncates toward zero, so a falling segment is rounded up.
        assert_eq!(at, [10, 10, 12, 50, 90, 87, 55, 20, 20]);
        assert_eq!((line.score(3, 10), line.score(11, 10), line.score(10, 10)), (50, 20, 20));
        assert_eq!((rounded(0, 0), rounded(7, 2), rounded(10, 3), rounded(11, 3)), (0, 4, 3, 4));
    }

    #[test]
    fn points_are_checked() {
        for (points, says) in [
            (&[][..], "r.shape: Required value: at least one point must be specified"),
            (
                &[(5, 1), (5, 2)],
                "r.shape[1].utilization: Invalid value: 5: values must be sorted in increasing order",
            ),
            (&[(0, 1), (101, 2)], "r.shape[1].utilization: Invalid value: 101: not in valid range [0, 100]"),
            (&[(0, 11)], "r.shape[0].score: Invalid value: 11: not in valid range [0, 10]"),
            (&[(-1, 1)], "r.shape[0].utilization: Invalid value: -1: not in valid range [0, 100]"),
        ] {
            assert_eq!(shape(points).check("r").unwrap_err(), says);
        }
    }
}

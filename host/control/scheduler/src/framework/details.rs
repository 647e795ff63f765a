//! What a rule reports besides the bits and integers that a call returns.

use super::Normalize;
use std::fmt;

/// The details of the latest `prepare`, `filter`, `score`, `score_raw` or `overlay`.
#[derive(Clone, Debug, Default)]
pub struct Details {
    /// After a score call, one for each position. They replace the integers.
    pub scores: Vec<ExactScore>,
    /// The positions for which the rule has failed, in ascending order. The call's result has the failure policy applied.
    pub failed: Vec<u32>,
    /// The first failure.
    pub failure: Option<String>,
}

/// A score with its fraction, before normalization.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct ExactScore(i64);

impl ExactScore {
    /// The rule has no score for the node, which then ranks below all others.
    pub const WORST: Self = Self(-1);

    /// Returns `None` unless the number is finite and not negative.
    #[must_use]
    pub fn new(score: f64) -> Option<Self> {
        (score.is_finite() && score >= 0.0).then(|| Self(score.abs().to_bits().cast_signed()))
    }

    /// Returns the scores of a call, from its details if they have any and otherwise from its integers.
    pub fn of_call<T: Copy + Into<i64>>(details: Option<&Details>, integers: &[T]) -> Vec<Self> {
        match details {
            Some(details) if details.scores.len() == integers.len() => details.scores.clone(),
            _ => integers.iter().map(|it| Self::new((*it).into() as f64).unwrap_or(Self::WORST)).collect(),
        }
    }

    /// Returns `None` for [`Self::WORST`].
    #[must_use]
    pub fn value(self) -> Option<f64> {
        (self.0 >= 0).then(|| f64::from_bits(self.0.cast_unsigned()))
    }

    /// Returns the score without its fraction, or 0 if there is none.
    #[must_use]
    pub fn truncated(self) -> i64 {
        self.value().map_or(0, |value| value as i64)
    }

    /// Returns 0 to 100. `top` is the highest score of a feasible node.
    #[must_use]
    pub fn points(self, normalize: Normalize, top: Self) -> u8 {
        let Some(value) = self.value() else { return 0 };
        let top = top.value().unwrap_or(0.0);
        let share = match normalize {
            Normalize::None => value,
            _ if top == 0.0 => 0.0,
            _ if value >= top => 100.0,
            // Multiplying first is exact for integers, but may overflow.
            _ if (top * 100.0).is_finite() => value * 100.0 / top,
            _ => value / top * 100.0,
        };

        let points = share.min(100.0) as u8;
        if normalize == Normalize::Reverse { 100 - points } else { points }
    }

    /// Returns a number that is higher for a better node.
    #[must_use]
    pub fn rank(self, normalize: Normalize) -> i64 {
        match self {
            Self::WORST => i64::MIN,
            _ if normalize == Normalize::Reverse => -self.0,
            _ => self.0,
        }
    }

    /// Returns an integer with the same order as the scores. It is 0 for the score 0, and -1 for [`Self::WORST`].
    #[must_use]
    pub const fn to_bits(self) -> i64 {
        self.0
    }

    /// The inverse of [`Self::to_bits`]. Every negative number stands for [`Self::WORST`].
    #[must_use]
    pub fn from_bits(bits: i64) -> Self {
        Self(bits.max(-1))
    }
}

/// Reports about shadows show this form.
impl fmt::Debug for ExactScore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.value() {
            Some(value) => write!(f, "{value}"),
            None => f.write_str("nothing, because it failed"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn score(value: f64) -> ExactScore {
        ExactScore::new(value).unwrap()
    }

    #[test]
    fn points_do_not_depend_on_the_unit() {
        for unit in [2_f64.powi(-1000), 2_f64.powi(-10), 1.0, 2_f64.powi(40), 2_f64.powi(1020)] {
            let points = |normalize| {
                [0.0, 1.0, 3.0, 4.0].map(|it| score(it * unit).points(normalize, score(4.0 * unit)))
            };
            assert_eq!(points(Normalize::Default), [0, 25, 75, 100], "{unit}");
            assert_eq!(points(Normalize::Reverse), [100, 75, 25, 0], "{unit}");
        }
    }

    #[test]
    fn a_missing_score_is_the_worst_in_every_direction() {
        for normalize in [Normalize::None, Normalize::Default, Normalize::Reverse] {
            assert_eq!(ExactScore::WORST.points(normalize, score(0.0)), 0);
            for value in [0.0, -0.0, f64::MAX] {
                assert!(ExactScore::WORST.rank(normalize) < score(value).rank(normalize));
            }
        }
        assert_eq!([-0.1, f64::NAN, f64::INFINITY].map(ExactScore::new), [None; 3]);
    }
}

//! The task IDs of an array, such as `1-99:2,200%10`.

use crate::error::Expected;
use crate::values;
use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

const MAX_TASKS: usize = 10_000;
/// How many pods of an array without `%N` wait or run at a time.
const DEFAULT_PARALLELISM: u32 = 1000;

/// The task IDs of an array.
#[derive(Clone, Debug)]
pub struct Array {
    /// Ascending.
    pub(crate) ranges: Vec<Range>,
    /// The step that the user has written, if the array is one range. Otherwise it is 1.
    pub(crate) step: u32,
    throttle: u32,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Range {
    pub(crate) first: u32,
    pub(crate) last: u32,
    pub(crate) step: u32,
}

impl Range {
    fn parse(text: &str) -> Option<Self> {
        let (bounds, step) = text.split_once(':').unwrap_or((text, "1"));
        let (first, last) = bounds.split_once('-').unwrap_or((bounds, bounds));
        let range = Self { first: first.parse().ok()?, last: last.parse().ok()?, step: step.parse().ok()? };
        (range.first <= range.last && range.step > 0).then_some(range)
    }

    pub(crate) fn count(&self) -> u32 {
        (self.last - self.first) / self.step + 1
    }
}

impl Array {
    /// Returns the task IDs, in the order of the Job's completion indexes.
    pub fn ids(&self) -> impl Iterator<Item = u32> {
        self.ranges.iter().flat_map(|range| (range.first..=range.last).step_by(range.step as usize))
    }

    pub(crate) fn count(&self) -> u32 {
        self.ranges.iter().map(Range::count).sum()
    }

    pub(crate) fn parallelism(&self) -> u32 {
        self.count().min(self.throttle)
    }
}

impl fmt::Display for Array {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ranges = self.ranges.iter().map(|Range { first, last, step }| match (last - first, step) {
            (0, _) => first.to_string(),
            (_, 1) => format!("{first}-{last}"),
            (length, _) if length == *step => format!("{first},{last}"),
            _ => format!("{first}-{last}:{step}"),
        });
        f.write_str(&ranges.collect::<Vec<_>>().join(","))
    }
}

impl FromIterator<u32> for Array {
    /// Each task runs once, even if its ID is repeated.
    fn from_iter<I: IntoIterator<Item = u32>>(ids: I) -> Self {
        let mut ranges = Vec::<Range>::new();
        for id in BTreeSet::from_iter(ids) {
            match ranges.last_mut() {
                Some(range) if range.first == range.last || id - range.last == range.step => {
                    range.step = id - range.last;
                    range.last = id;
                }
                _ => ranges.push(Range { first: id, last: id, step: 1 }),
            }
        }
        Self { ranges, step: 1, throttle: DEFAULT_PARALLELISM }
    }
}

impl FromStr for Array {
    type Err = Expected;

    fn from_str(text: &str) -> Result<Self, Expected> {
        let (list, throttle) = match text.split_once('%') {
            Some((list, throttle)) => (list, values::count(throttle)?),
            None => (text, DEFAULT_PARALLELISM),
        };

        let mut ids = Vec::new();
        for range in list.trim_matches(['[', ']']).split(',') {
            let range =
                Range::parse(range).ok_or(Expected("task IDs such as 0-99, 1,5,7, 0-20:4 or 1-100%10"))?;
            ids.extend((range.first..=range.last).step_by(range.step as usize).take(MAX_TASKS + 1));
            if ids.len() > MAX_TASKS {
                return Err(Expected("at most 10000 tasks"));
            }
        }

        let step = Range::parse(list.trim_matches(['[', ']'])).map_or(1, |range| range.step);
        Ok(Self { step, throttle, ..Self::from_iter(ids) })
    }
}

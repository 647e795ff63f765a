//! The task IDs of an array, such as `1-99:2,200%10`.

use crate::error::Expected;
use crate::values;
use std::collections::BTreeSet;
use std::str::FromStr;

const MAX_TASKS: usize = 10_000;
/// How many pods of an array without `%N` wait or run at a time.
const DEFAULT_PARALLELISM: u32 = 1000;

#[derive(Clone, Debug)]
pub(crate) struct Array {
    /// Ascending, and not empty.
    pub(crate) ranges: Vec<Range>,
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
    pub(crate) fn count(&self) -> u32 {
        self.ranges.iter().map(Range::count).sum()
    }

    pub(crate) fn parallelism(&self) -> u32 {
        self.count().min(self.throttle)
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

        // The given ranges can overlap, but each task runs once.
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
        Ok(Self { ranges, throttle })
    }
}

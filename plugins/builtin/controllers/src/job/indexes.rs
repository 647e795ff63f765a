//! Sets of completion indexes, and their notation: `1,3-5,7`.

use std::fmt;

/// Sorted, inclusive intervals that are not adjacent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Indexes(Vec<(i64, i64)>);

impl Indexes {
    /// Parses the indexes below `completions`, skipping invalid parts.
    pub(crate) fn parse(text: &str, completions: i64) -> Self {
        let interval = |part: &str| {
            let (from, to) = part.split_once('-').unwrap_or((part, part));
            let (from, to) = (from.parse::<i64>().ok()?, to.parse::<i64>().ok()?);
            (from < completions && from <= to).then(|| (from, to.min(completions - 1)))
        };
        Self(text.split(',').filter_map(interval).collect()).joined()
    }

    /// Returns the union.
    pub(crate) fn with(&self, other: &Self) -> Self {
        Self([self.0.as_slice(), &other.0].concat()).joined()
    }

    /// Returns the difference.
    pub(crate) fn without(&self, other: &Self) -> Self {
        let mut rest = Vec::new();
        for &(mut from, to) in &self.0 {
            let first = other.0.partition_point(|(_, end)| *end < from);
            for &(start, end) in other.0[first..].iter().take_while(|(start, _)| *start <= to) {
                rest.push((from, start - 1));
                from = end + 1;
            }
            rest.push((from, to));
        }

        rest.retain(|(from, to)| from <= to);
        Self(rest)
    }

    fn joined(mut self) -> Self {
        self.0.sort_unstable();
        self.0.dedup_by(|next, last| {
            let touch = next.0 <= last.1 + 1;
            if touch {
                last.1 = last.1.max(next.1);
            }
            touch
        });
        self
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn count(&self) -> i64 {
        self.0.iter().map(|(from, to)| to - from + 1).sum()
    }

    pub(crate) fn has(&self, index: i64) -> bool {
        let at = self.0.partition_point(|(_, to)| *to < index);
        self.0.get(at).is_some_and(|(from, _)| *from <= index)
    }

    /// How many indexes are in both.
    pub(crate) fn count_common(&self, other: &Self) -> i64 {
        let (mut ours, mut theirs) = (self.0.iter().peekable(), other.0.iter().peekable());
        let mut common = 0;
        while let (Some((a, b)), Some((x, y))) = (ours.peek(), theirs.peek()) {
            common += (b.min(y) - a.max(x) + 1).max(0);
            if b <= y {
                ours.next()
            } else {
                theirs.next()
            };
        }
        common
    }

    /// Returns up to `limit_count` of the lowest indexes below `completions` that are not in the set.
    pub(crate) fn first_missing(&self, completions: i64, limit_count: usize) -> Vec<i64> {
        let starts = std::iter::once(0).chain(self.0.iter().map(|(_, to)| to + 1));
        let ends = self.0.iter().map(|(from, _)| *from).chain([completions]);
        starts.zip(ends).flat_map(|(from, to)| from..to.min(completions)).take(limit_count).collect()
    }
}

impl FromIterator<i64> for Indexes {
    fn from_iter<I: IntoIterator<Item = i64>>(indexes: I) -> Self {
        Self(indexes.into_iter().map(|index| (index, index)).collect()).joined()
    }
}

impl fmt::Display for Indexes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (i, (from, to)) in self.0.iter().enumerate() {
            let comma = if i > 0 { "," } else { "" };
            match to - from {
                0 => write!(f, "{comma}{from}")?,
                1 => write!(f, "{comma}{from},{to}")?,
                _ => write!(f, "{comma}{from}-{to}")?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn three_in_a_row_are_an_interval() {
        let set: Indexes = [7, 1, 4, 3, 5, 9, 10].into_iter().collect();
        assert_eq!(set.to_string(), "1,3-5,7,9,10");
        assert_eq!(Indexes::parse("1,3-5,7,9,10", 100), set);
        assert_eq!(Indexes::parse("1,x,3-5,7,9,10", 5).to_string(), "1,3,4");
        assert_eq!(Indexes::parse("", 5), Indexes::default());
        assert_eq!(set.count(), 7);
        assert_eq!(
            [0, 1, 2, 3, 5, 6, 10, 11].map(|i| set.has(i)),
            [false, true, false, true, true, false, true, false]
        );
    }

    #[test]
    fn sets_are_joined_and_compared() {
        let (a, b) = (Indexes::parse("0-2,6", 9), Indexes::parse("2-3,5-7", 9));
        assert_eq!(a.with(&b).to_string(), "0-3,5-7");
        assert_eq!([a.without(&b), b.without(&a)].map(|it| it.to_string()), ["0,1", "3,5,7"]);
        assert_eq!(a.count_common(&b), 2);
        assert_eq!(a.first_missing(9, 3), [3, 4, 5]);
        assert_eq!(a.first_missing(5, 9), [3, 4]);
        assert_eq!(Indexes::default().first_missing(2, 9), [0, 1]);
    }
}

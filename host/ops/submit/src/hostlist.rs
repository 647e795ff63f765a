//! Slurm's lists of nodes, such as `gpu[01-04,7],login`.

use crate::error::Expected;
use std::collections::BTreeSet;
use std::str::FromStr;

const MAX_NAMES: usize = 10_000;
const MAX_NAME_BYTES: usize = 253;
const EXPECTED: Expected = Expected("at most 10000 node names, such as node1,node2 or node[01-04,7]");

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Hostlist(pub(crate) BTreeSet<String>);

impl FromStr for Hostlist {
    type Err = Expected;

    fn from_str(text: &str) -> Result<Self, Expected> {
        let mut is_in_brackets = false;
        let is_separator = |c: char| {
            is_in_brackets = c == '[' || is_in_brackets && c != ']';
            !is_in_brackets && (c == ',' || c.is_whitespace())
        };

        let mut names = Vec::new();
        for entry in text.split(is_separator).filter(|entry| !entry.is_empty()) {
            names.extend(expand(entry).ok_or(EXPECTED)?);
            if names.len() > MAX_NAMES {
                return Err(EXPECTED);
            }
        }
        Ok(Self(names.into_iter().collect()))
    }
}

/// Returns the names for an entry with any number of brackets.
fn expand(entry: &str) -> Option<Vec<String>> {
    let mut names = vec![String::new()];
    let mut rest = entry;
    while let Some((prefix, tail)) = rest.split_once('[') {
        let (ranges, tail) = tail.split_once(']')?;
        names = append(&names, &[prefix.to_owned()])?;
        names = append(&names, &numbers(ranges)?)?;
        rest = tail;
    }
    append(&names, &[rest.to_owned()])
}

/// Returns each name with each suffix, or `None` if the result is too large.
fn append(names: &[String], suffixes: &[String]) -> Option<Vec<String>> {
    let longest = |list: &[String]| list.iter().map(String::len).max().unwrap_or(0);
    if names.len() * suffixes.len() > MAX_NAMES || longest(names) + longest(suffixes) > MAX_NAME_BYTES {
        return None;
    }
    Some(names.iter().flat_map(|name| suffixes.iter().map(move |suffix| format!("{name}{suffix}"))).collect())
}

/// Expands `01-04,7`. The first number of a range sets the width of all.
fn numbers(ranges: &str) -> Option<Vec<String>> {
    let mut numbers = Vec::new();
    for range in ranges.split(',') {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let width = first.len();
        let range = first.parse::<u32>().ok()?..=last.parse().ok()?;
        if range.is_empty() || width > MAX_NAME_BYTES || numbers.len() > MAX_NAMES {
            return None;
        }
        numbers.extend(range.take(MAX_NAMES + 1).map(|number| format!("{number:0width$}")));
    }
    Some(numbers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_expand_as_in_scontrol() {
        for (list, names) in [
            ("", ""),
            ("a[08-10,7],b", "a08 a09 a10 a7 b"),
            ("r[1-2]n[9-10].x b", "b r1n10.x r1n9.x r2n10.x r2n9.x"),
        ] {
            assert_eq!(Vec::from_iter(list.parse::<Hostlist>().unwrap().0).join(" "), names);
        }
        for list in ["a[1", "a[]", "a[2-1]", "a[x]", "a[0-4294967295]", "[0-999][0-999]"] {
            assert!(list.parse::<Hostlist>().is_err(), "{list}");
        }
    }
}

//! Sets of CPUs in the list format of Linux.

use std::collections::BTreeSet;
use std::{fmt, fs};

/// The text is not a list of CPU numbers and ranges.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected a list of CPUs such as 0-3,8")]
pub struct InvalidCpuSet;

/// A set of CPUs, written as `0-3,8`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CpuSet(pub BTreeSet<u16>);

impl std::str::FromStr for CpuSet {
    type Err = InvalidCpuSet;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let range = |part: &str| {
            let (first, last) = part.split_once('-').unwrap_or((part, part));
            Some(first.trim().parse::<u16>().ok()?..=last.trim().parse().ok()?)
                .filter(|range| !range.is_empty())
        };
        let ranges: Vec<_> = text.split(',').map(range).collect::<Option<_>>().ok_or(InvalidCpuSet)?;
        Ok(Self(ranges.into_iter().flatten().collect()))
    }
}

impl fmt::Display for CpuSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.iter().map(u16::to_string).collect::<Vec<_>>().join(","))
    }
}

impl CpuSet {
    /// Returns the online CPUs of this host.
    #[must_use]
    pub fn online() -> Self {
        read("/sys/devices/system/cpu/online")
    }
}

/// Reads a list from sysfs. Returns an empty set if that fails.
pub(crate) fn read(file: &str) -> CpuSet {
    fs::read_to_string(file).ok().and_then(|text| text.parse().ok()).unwrap_or_default()
}

//! Eviction thresholds, evaluated by pure functions of readings and times.

use crate::host_facts;
use crate::quantity::{milli, whole};
use orlop_container::image::space::{Reserve, Space};
use std::collections::BTreeMap;
use std::path::Path;
use std::str::FromStr;
use std::time::{Duration, Instant};

pub(crate) const DISK_PRESSURE: &str = "DiskPressure";
/// A disk is nearly under pressure within this part of its size above the threshold, which leaves time to free space.
const MARGIN_DIVISOR: u64 = 50;
const MAX_MARGIN_BYTES: u64 = 2 << 30;

fn margin(capacity: u64) -> u64 {
    (capacity / MARGIN_DIVISOR).min(MAX_MARGIN_BYTES)
}

/// Returns how much of the `available` bytes or inodes one image must leave free.
///
/// An image stops short of the threshold, so that it causes no eviction. On a disk that is already close to it, pods must
/// still start: there an image may take half of what is left, but never the last of it.
fn image_reserve(available: u64, threshold: u64, margin: u64) -> u64 {
    (available / 2).clamp(margin.min(threshold / 2), threshold.saturating_add(margin))
}

/// An eviction signal. The variants are in the order in which they are handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Signal {
    Memory,
    NodeFs,
    NodeFsInodes,
    ImageFs,
    ImageFsInodes,
    Pids,
}

const SIGNALS: [(Signal, &str); 6] = [
    (Signal::Memory, "memory.available"),
    (Signal::NodeFs, "nodefs.available"),
    (Signal::NodeFsInodes, "nodefs.inodesFree"),
    (Signal::ImageFs, "imagefs.available"),
    (Signal::ImageFsInodes, "imagefs.inodesFree"),
    (Signal::Pids, "pid.available"),
];

impl Signal {
    /// Returns the name that flags use.
    #[must_use]
    pub const fn name(self) -> &'static str {
        SIGNALS[self as usize].1
    }

    pub(crate) const fn condition(self) -> &'static str {
        match self {
            Self::Memory => "MemoryPressure",
            Self::Pids => "PIDPressure",
            _ => DISK_PRESSURE,
        }
    }

    pub(super) const fn counts_inodes(self) -> bool {
        matches!(self, Self::NodeFsInodes | Self::ImageFsInodes)
    }

    pub(super) const fn resource(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::NodeFs | Self::ImageFs => "ephemeral-storage",
            Self::NodeFsInodes | Self::ImageFsInodes => "inodes",
            Self::Pids => "pids",
        }
    }
}

/// An eviction signal or threshold cannot be parsed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ThresholdError {
    /// The name is not that of a [`Signal`].
    #[error("unknown signal {0:?}; expected one of {names}", names = SIGNALS.map(|(_, name)| name).join(", "))]
    UnknownSignal(String),
    /// The operator or the amount is missing or invalid.
    #[error("expected a threshold such as memory.available<100Mi or nodefs.available<10%")]
    Malformed,
}

impl FromStr for Signal {
    type Err = ThresholdError;

    fn from_str(text: &str) -> Result<Self, ThresholdError> {
        let found = SIGNALS.iter().find(|(_, name)| *name == text.trim()).map(|(signal, _)| *signal);
        found.ok_or_else(|| ThresholdError::UnknownSignal(text.to_owned()))
    }
}

/// `memory.available<100Mi` or `nodefs.available<10%`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Threshold {
    /// The signal to compare.
    pub signal: Signal,
    amount: i64,
    /// In thousandths of a percent.
    share: i64,
    /// The grace period of a soft threshold; `None` for a hard threshold.
    pub grace: Option<Duration>,
}

impl FromStr for Threshold {
    type Err = ThresholdError;

    fn from_str(text: &str) -> Result<Self, ThresholdError> {
        let (signal, value) = text.split_once('<').ok_or(ThresholdError::Malformed)?;
        let (amount, share) = match value.trim().strip_suffix('%') {
            // 100% disables the threshold, as in the kubelet.
            Some(percent) => (
                0,
                milli(percent)
                    .filter(|share| (0..=100_000).contains(share))
                    .ok_or(ThresholdError::Malformed)?
                    % 100_000,
            ),
            None => (whole(value.trim()).filter(|amount| *amount >= 0).ok_or(ThresholdError::Malformed)?, 0),
        };
        Ok(Self { signal: signal.parse()?, amount, share, grace: None })
    }
}

impl Threshold {
    /// Returns the part after `<`, as a number or a percentage.
    pub(crate) fn limit(&self) -> String {
        if self.share == 0 { self.amount.to_string() } else { format!("{}%", self.share as f64 / 1000.0) }
    }

    pub(super) fn of(&self, capacity: i64) -> i64 {
        self.amount + i64::try_from(i128::from(capacity) * i128::from(self.share) / 100_000).unwrap_or(0)
    }
}

/// The settings for node-pressure eviction.
#[derive(Clone, Debug)]
pub struct Eviction {
    /// The hard and soft thresholds.
    pub thresholds: Vec<Threshold>,
    /// The maximum grace period, in seconds, of a pod that is evicted for a soft threshold.
    pub max_pod_grace_period: i64,
    /// How long a pressure condition stays set after the pressure has ended.
    pub pressure_transition_period: Duration,
}

impl Default for Eviction {
    fn default() -> Self {
        Self {
            thresholds: Self::HARD.split(',').flat_map(str::parse).collect(),
            max_pod_grace_period: 0,
            pressure_transition_period: Duration::from_secs(300),
        }
    }
}

impl Eviction {
    /// The default thresholds.
    pub const HARD: &str = "memory.available<100Mi,nodefs.available<10%,nodefs.inodesFree<5%,imagefs.available<10%,imagefs.inodesFree<5%,pid.available<5%";

    /// Returns the free bytes below which a disk of this size is under pressure.
    pub(crate) fn disk_threshold(&self, capacity: u64) -> u64 {
        let of_disks =
            self.thresholds.iter().filter(|t| matches!(t.signal, Signal::NodeFs | Signal::ImageFs));
        let capacity = i64::try_from(capacity).unwrap_or(i64::MAX);
        of_disks.map(|t| t.of(capacity).unsigned_abs()).max().unwrap_or(0)
    }

    fn inode_threshold(&self, inodes: i64) -> i64 {
        let of_inodes = self.thresholds.iter().filter(|threshold| threshold.signal.counts_inodes());
        of_inodes.map(|threshold| threshold.of(inodes)).max().unwrap_or(0)
    }

    /// Returns what the runtime leaves free when it pulls or imports an image.
    #[must_use]
    pub fn image_reserve(&self) -> Reserve {
        let eviction = self.clone();
        Reserve::new(move |path| {
            let [(available, capacity), (free_inodes, inodes)] = host_facts::disk(path);
            let capacity = capacity.cast_unsigned();

            Space {
                bytes: image_reserve(
                    available.cast_unsigned(),
                    eviction.disk_threshold(capacity),
                    margin(capacity),
                ),
                inodes: image_reserve(
                    free_inodes.cast_unsigned(),
                    eviction.inode_threshold(inodes).cast_unsigned(),
                    inodes.cast_unsigned() / MARGIN_DIVISOR,
                ),
            }
        })
    }

    /// Returns how many bytes can be written to the disk of `path` before it is nearly under pressure. Blocks.
    #[must_use]
    pub fn spare_bytes(&self, path: &Path) -> u64 {
        let [(available, capacity), _] = host_facts::disk(path);
        let capacity = capacity.cast_unsigned();

        available.cast_unsigned().saturating_sub(self.disk_threshold(capacity) + margin(capacity))
    }

    /// Returns whether the disk of `path` is under pressure, or nearly so. A disk that is not has some
    /// [spare bytes](Self::spare_bytes) left, for a master's backups. Blocks.
    pub(crate) fn is_nearly_low(&self, path: &Path) -> bool {
        let [(_, bytes), (free_inodes, inodes)] = host_facts::disk(path);
        let threshold = self.inode_threshold(inodes);

        // A path that cannot be read has no capacity, and some file systems do not count inodes.
        bytes > 0 && self.spare_bytes(path) < margin(bytes.cast_unsigned())
            || free_inodes < threshold + inodes / MARGIN_DIVISOR.cast_signed()
    }

    /// Returns the largest hard threshold of a signal. Pods can never use this amount.
    pub(crate) fn hard_threshold(&self, signal: Signal, capacity: i64) -> i64 {
        self.thresholds
            .iter()
            .filter(|t| t.signal == signal && t.grace.is_none())
            .map(|t| t.of(capacity))
            .max()
            .unwrap_or(0)
    }
}

/// The available amount and the capacity of each signal.
pub(super) type Readings = BTreeMap<Signal, (i64, i64)>;

/// The state that is carried from one reading to the next.
#[derive(Default)]
pub(super) struct History {
    /// When each threshold was crossed, by its index.
    since: BTreeMap<usize, Instant>,
    /// When each condition was last observed.
    pub(super) conditions: BTreeMap<&'static str, Instant>,
}

impl History {
    /// Records a reading. Returns the thresholds that require an eviction: one for each signal, hard if possible.
    pub(super) fn observe(&mut self, policy: &Eviction, readings: &Readings, now: Instant) -> Vec<Threshold> {
        self.conditions.retain(|_, last| now - *last < policy.pressure_transition_period);
        let mut due = Vec::new();
        for (at, threshold) in policy.thresholds.iter().enumerate() {
            // Some file systems count no inodes.
            if readings.get(&threshold.signal).is_some_and(|&(left, all)| all > 0 && left < threshold.of(all))
            {
                self.conditions.insert(threshold.signal.condition(), now);
                due.extend(
                    (now - *self.since.entry(at).or_insert(now) >= threshold.grace.unwrap_or_default())
                        .then_some(*threshold),
                );
            } else {
                self.since.remove(&at);
            }
        }

        due.sort_by_key(|threshold| (threshold.signal, threshold.grace));
        due.dedup_by_key(|threshold| threshold.signal);
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_stops_short_of_the_threshold_or_takes_half_of_what_is_left() {
        for (available, expected) in [(900, 120), (240, 120), (130, 65), (60, 30), (30, 20), (5, 20)] {
            assert_eq!(image_reserve(available, 100, 20), expected, "{available}");
        }
        assert_eq!(image_reserve(900, 0, 20), 20, "without a threshold");
        assert_eq!(image_reserve(0, 0, 0), 0, "a file system that counts no inodes");
    }

    #[test]
    fn soft_thresholds_wait_and_conditions_linger() {
        let soft =
            Threshold { grace: Some(Duration::from_secs(30)), .."nodefs.available<20.5%".parse().unwrap() };
        let hard = "nodefs.available<50".parse().unwrap();
        let policy = Eviction { thresholds: vec![soft, hard], ..Eviction::default() };
        let (mut history, start) = (History::default(), Instant::now());
        for (second, left, due, conditions) in [
            (0, 205, None, 0),
            (1, 204, None, 1),
            (20, 900, None, 1),
            (40, 204, None, 1),
            (70, 204, Some(soft), 1),
            (71, 49, Some(hard), 1),
            (371, 900, None, 0),
        ] {
            let found = history.observe(
                &policy,
                &[(Signal::NodeFs, (left, 1000))].into(),
                start + Duration::from_secs(second),
            );
            assert_eq!((found, history.conditions.len()), (Vec::from_iter(due), conditions), "{second}");
        }
        for bad in ["", "memory<1", "pid.available>1", "pid.available<-1", "pid.available<101%"] {
            assert!(bad.parse::<Threshold>().is_err(), "{bad}");
        }
    }
}

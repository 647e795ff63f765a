//! Decides whether evicting a pod frees space on a low file system, or stops it from filling.
//!
//! Pure. Amounts are bytes or inodes, as the signal counts them.

use super::thresholds::Signal;
use std::collections::HashMap;
use std::hash::Hash;

/// Growth below these amounts is ordinary work, even on a full disk.
const MIN_GROWTH_BYTES: i64 = 4 << 20;
const MIN_GROWTH_INODES: i64 = 100;

/// A resource that is below its threshold.
#[derive(Clone, Copy, Debug)]
pub(super) struct Shortage {
    pub(super) signal: Signal,
    pub(super) threshold: i64,
    pub(super) available: i64,
    pub(super) capacity: i64,
}

impl Shortage {
    /// Whether deleting this amount is worth an eviction.
    pub(super) fn is_relieved_by(self, amount: i64) -> bool {
        amount > 0 && amount >= self.threshold / 10
    }

    /// Whether something that has grown by this amount would use up the file system by doing so again.
    fn is_exhausted_by(self, growth: i64) -> bool {
        let least = if self.signal.counts_inodes() { MIN_GROWTH_INODES } else { MIN_GROWTH_BYTES };
        growth >= self.available.max(least)
    }
}

/// How a consumer that fills the file system has grown.
#[derive(Clone, Copy, Debug)]
pub(super) struct Filling {
    /// Since the previous scan.
    pub(super) recent: i64,
    /// The size at which half of its growth would be undone.
    pub(super) halfway: i64,
}

/// The sizes of a file system's consumers since it became low.
pub(super) struct Growth<K> {
    smallest: HashMap<K, i64>,
    latest: HashMap<K, i64>,
}

impl<K> Default for Growth<K> {
    fn default() -> Self {
        Self { smallest: HashMap::new(), latest: HashMap::new() }
    }
}

impl<K: Clone + Eq + Hash> Growth<K> {
    /// Counts the whole size of a consumer as growth, because it is newer than the shortage. Idempotent.
    pub(super) fn start_empty(&mut self, consumer: K) {
        if self.smallest.insert(consumer.clone(), 0).is_none() {
            self.latest.insert(consumer, 0);
        }
    }

    /// Records the current sizes. Returns the consumers that are filling the file system.
    pub(super) fn observe(&mut self, sizes: HashMap<K, i64>, shortage: Shortage) -> HashMap<K, Filling> {
        self.smallest.retain(|consumer, _| sizes.contains_key(consumer));

        let mut filling = HashMap::new();
        for (consumer, &size) in &sizes {
            let smallest = self.smallest.entry(consumer.clone()).or_insert(size);
            *smallest = size.min(*smallest);

            let recent = self.latest.get(consumer).map_or(0, |latest| size - latest);
            if recent > 0 && shortage.is_exhausted_by(size - *smallest) {
                filling.insert(consumer.clone(), Filling { recent, halfway: size.midpoint(*smallest) });
            }
        }

        self.latest = sizes;
        filling
    }

    /// Call this after an eviction, so that the pod's last writes are not blamed on pods that share its volumes.
    pub(super) fn forget_latest(&mut self) {
        self.latest.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes a consumer's size and the available amount at each scan. Returns the first scan at which it is filling.
    fn first_filling(signal: Signal, scans: &[(i64, i64)]) -> Option<usize> {
        let unit = if signal.counts_inodes() { 1 } else { 1 << 20 };
        let mut growth = Growth::default();

        scans.iter().position(|&(size, available)| {
            let shortage = Shortage {
                signal,
                threshold: 1000 * unit,
                available: available * unit,
                capacity: 10_000 * unit,
            };
            !growth.observe([((), size * unit)].into(), shortage).is_empty()
        })
    }

    #[test]
    fn a_consumer_fills_the_disk_if_it_still_grows_and_has_taken_more_than_is_left() {
        for (name, scans, expected) in [
            ("slow", &[(8000, 999), (8200, 799), (8499, 500), (8500, 499)][..], Some(3)),
            ("in bursts", &[(0, 900), (300, 600), (300, 600), (600, 300)], Some(3)),
            ("rewrites in place", &[(8000, 900), (8000, 100), (8000, 0)], None),
            ("deletes what it wrote", &[(0, 900), (400, 500), (0, 900), (400, 500)], None),
            ("shrinks, then grows", &[(500, 400), (0, 900), (490, 410)], Some(2)),
            ("has stopped, and another fills the disk", &[(0, 900), (300, 600), (300, 0)], None),
            ("writes little to a full disk", &[(0, 0), (1, 0), (3, 0)], None),
            ("takes what a full disk releases", &[(0, 0), (30, 0)], Some(1)),
        ] {
            assert_eq!(first_filling(Signal::NodeFs, scans), expected, "{name}");
        }

        assert_eq!(first_filling(Signal::ImageFsInodes, &[(9000, 0), (9099, 0), (9100, 0)]), Some(2));
    }

    #[test]
    fn what_a_new_pod_wrote_before_its_first_scan_counts() {
        let shortage =
            Shortage { signal: Signal::NodeFsInodes, threshold: 9000, available: 400, capacity: 90_000 };
        let mut growth = Growth::default();

        growth.start_empty("new");
        let filling = growth.observe([("new", 500), ("old", 500)].into(), shortage);
        assert_eq!(Vec::from_iter(filling.into_keys()), ["new"]);

        growth.start_empty("new");
        assert!(growth.observe([("new", 500), ("old", 500)].into(), shortage).is_empty());
    }

    #[test]
    fn growth_during_an_eviction_is_not_blamed_on_another_pod() {
        let shortage =
            Shortage { signal: Signal::NodeFsInodes, threshold: 1000, available: 0, capacity: 10_000 };
        let mut growth = Growth::default();
        growth.observe([((), 0)].into(), shortage);

        growth.forget_latest();
        assert!(growth.observe([((), 500)].into(), shortage).is_empty());
        assert!(!growth.observe([((), 501)].into(), shortage).is_empty());
    }
}

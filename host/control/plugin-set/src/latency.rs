//! A lock-free latency histogram with four buckets per doubling.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Doublings from one microsecond to about a minute.
const OCTAVES: usize = 26;
const BUCKETS: usize = OCTAVES * 4;

/// A histogram. Adding costs three relaxed additions.
pub struct Latency {
    count: AtomicU64,
    nanos: AtomicU64,
    buckets: [AtomicU64; BUCKETS],
}

impl Default for Latency {
    fn default() -> Self {
        Self {
            count: AtomicU64::new(0),
            nanos: AtomicU64::new(0),
            buckets: std::array::from_fn(|_| AtomicU64::new(0)),
        }
    }
}

fn bucket(micros: u64) -> usize {
    let micros = micros.max(1);
    let octave = micros.ilog2();
    let quarter = if octave >= 2 { (micros >> (octave - 2)) & 3 } else { (micros << (2 - octave)) & 3 };
    (octave as usize * 4 + usize::try_from(quarter).unwrap_or(0)).min(BUCKETS - 1)
}

/// Returns a bucket's exclusive upper bound in microseconds.
fn upper(bucket: usize) -> f64 {
    let octave = i32::try_from(bucket / 4).unwrap_or(0);
    let quarter = u32::try_from(bucket % 4).unwrap_or(0);
    2f64.powi(octave) * (1.0 + f64::from(quarter + 1) / 4.0)
}

impl Latency {
    /// Counts one duration.
    pub fn add(&self, took: Duration) {
        self.count.fetch_add(1, Ordering::Relaxed);
        self.nanos.fetch_add(u64::try_from(took.as_nanos()).unwrap_or(u64::MAX), Ordering::Relaxed);
        let micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        if let Some(count) = self.buckets.get(bucket(micros)) {
            count.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// How many were counted.
    pub fn count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }

    /// Sum of all, in seconds.
    pub fn seconds(&self) -> f64 {
        Duration::from_nanos(self.nanos.load(Ordering::Relaxed)).as_secs_f64()
    }

    /// Returns the mean in microseconds, or 0 without samples.
    pub(crate) fn mean(&self) -> f64 {
        match self.count() {
            0 => 0.0,
            count => self.seconds() * 1e6 / as_float(count),
        }
    }

    /// Returns the quantile `part` in microseconds, accurate to a quarter of a doubling, or 0 without samples.
    pub fn quantile(&self, part: f64) -> f64 {
        self.snapshot().quantile(part)
    }

    /// Returns the current counts.
    pub fn snapshot(&self) -> Snapshot {
        Snapshot(std::array::from_fn(|i| self.buckets.get(i).map_or(0, |b| b.load(Ordering::Relaxed))))
    }

    /// Returns the number of samples within `limit`, accurate to a quarter of a doubling.
    pub fn within(&self, limit: Duration) -> u64 {
        let micros = limit.as_secs_f64() * 1e6;
        let below = self.buckets.iter().enumerate().filter(|(i, _)| upper(*i) <= micros * 1.001);
        below.map(|(_, count)| count.load(Ordering::Relaxed)).sum()
    }
}

/// The bucket counts at one point in time.
#[derive(Clone, Debug)]
pub struct Snapshot([u64; BUCKETS]);

impl Snapshot {
    /// Returns the samples that were added after `earlier`.
    pub fn since(&self, earlier: &Self) -> Self {
        let mut counts = self.0;
        counts.iter_mut().zip(earlier.0).for_each(|(count, before)| *count = count.saturating_sub(before));
        Self(counts)
    }

    pub fn count(&self) -> u64 {
        self.0.iter().sum()
    }

    /// See [`Latency::quantile`].
    pub fn quantile(&self, part: f64) -> f64 {
        let wanted = as_float(self.count()) * part;
        let mut seen = 0.0;
        for (i, count) in self.0.into_iter().enumerate().filter(|(_, c)| *c > 0) {
            seen += as_float(count);
            if seen >= wanted {
                return upper(i);
            }
        }
        0.0
    }
}

fn as_float(count: u64) -> f64 {
    #[expect(clippy::cast_precision_loss, reason = "counts stay far below 2^53")]
    let float = count as f64;
    float
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_right_to_a_quarter_of_a_doubling() {
        let latency = Latency::default();
        for micros in 1..=1000 {
            latency.add(Duration::from_micros(micros));
        }
        assert_eq!(latency.count(), 1000);
        assert!((latency.mean() - 500.5).abs() < 0.1, "{}", latency.mean());
        for (part, exact) in [(0.5, 500.0), (0.99, 990.0), (0.01, 10.0)] {
            let found = latency.quantile(part);
            assert!(found >= exact && found <= exact * 1.3, "{part}: {found}");
        }
        assert_eq!(Latency::default().quantile(0.99), 0.0);
        assert_eq!(latency.within(Duration::from_secs(1)), 1000);
        let half = latency.within(Duration::from_micros(512));
        assert!((400..=512).contains(&half), "{half}");
    }

    #[test]
    fn snapshots_can_be_subtracted() {
        let latency = Latency::default();
        (0..1_000).for_each(|_| latency.add(Duration::from_micros(10)));
        let before = latency.snapshot();
        (0..100).for_each(|_| latency.add(Duration::from_micros(5_000)));
        let since = latency.snapshot().since(&before);
        assert_eq!(since.count(), 100);
        assert!(since.quantile(0.01) >= 5_000.0);
        assert!(latency.quantile(0.5) < 20.0);
    }

    #[test]
    fn extremes_have_a_bucket() {
        let latency = Latency::default();
        latency.add(Duration::ZERO);
        latency.add(Duration::from_secs(100_000));
        assert_eq!(latency.count(), 2);
    }
}

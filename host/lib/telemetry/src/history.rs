//! One month of history of the main metrics, in a file of fixed size.
//!
//! The file has four ring buffers of 720 records, with resolutions from 15 seconds to one hour. Each record has a
//! timestamp and a checksum, so a stale, torn or foreign record reads as a gap. The file is never synced.
//!
//! Samples go only into the finest ring buffer, so that each rewrites one page. The others are derived from it before it
//! wraps around, and when they are read.

mod series;

use crate::metrics::Snapshot;
use serde::Serialize;
use series::{Kind, SERIES, Sampler};
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio_util::sync::CancellationToken;

/// The resolution of each ring buffer, in seconds.
const STEPS: [u64; 4] = [15, 120, 900, 3_600];
const RECORDS: u64 = 720;
/// How often the coarser ring buffers are updated, in seconds. The finest must outlast this by the longest step.
const AGGREGATION_INTERVAL: u64 = 3_600;
/// The number of series that fit in a record.
const MAX_SERIES: usize = 32;
/// A record holds a timestamp, a value and a sample count for each series, and a checksum.
const RECORD: usize = 8 + MAX_SERIES * 5 + 4;
const _: () = assert!(SERIES.len() <= MAX_SERIES);

/// The retention period.
pub const RETENTION: Duration = Duration::from_secs(RECORDS * STEPS[3]);

static HISTORY: OnceLock<History> = OnceLock::new();

/// The history of all series, as the API serves it.
#[derive(Debug, Serialize, ts_rs::TS)]
pub struct MetricsHistory {
    /// The time of the first values, in seconds since the Unix epoch.
    pub start: u64,
    /// Seconds between two values.
    pub step: u64,
    /// All series.
    pub series: Vec<Series>,
}

/// The values of one metric over time.
#[derive(Debug, Serialize, ts_rs::TS)]
pub struct Series {
    /// The identifier of the series.
    pub name: &'static str,
    /// The display name.
    pub title: &'static str,
    /// `count`, `per_second`, `seconds`, `bytes` or `cores`
    pub unit: &'static str,
    /// The values, oldest first. `None` marks a gap.
    pub values: Vec<Option<f32>>,
}

/// The value of each series and the number of samples that it aggregates.
type Record = [(f32, u8); MAX_SERIES];

fn encode(time: u64, record: &Record) -> Vec<u8> {
    let mut bytes = time.to_le_bytes().to_vec();
    for (value, samples) in record {
        bytes.extend(value.to_le_bytes());
        bytes.push(*samples);
    }
    bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
    bytes
}

/// Returns `None` unless the bytes are a valid record for `time`.
fn decode(time: u64, bytes: &[u8]) -> Option<Record> {
    let (checked, sum) = bytes.split_last_chunk()?;
    let (own, values) = checked.split_first_chunk()?;
    if u64::from_le_bytes(*own) != time || u32::from_le_bytes(*sum) != crc32fast::hash(checked) {
        return None;
    }
    let values =
        values.as_chunks().0.iter().map(|&[a, b, c, d, samples]| (f32::from_le_bytes([a, b, c, d]), samples));
    values.collect::<Vec<_>>().try_into().ok()
}

/// Adds `count` samples whose aggregate is `value` to a series.
fn merge(kind: &Kind, (kept, samples): &mut (f32, u8), (value, count): (f32, u8)) {
    if count == 0 {
        return;
    }
    *samples = samples.saturating_add(count);
    *kept = match kind {
        // Averaging percentiles would hide a short latency spike.
        Kind::Percentile => kept.max(value),
        Kind::Level | Kind::Rate => *kept + (value - *kept) * f32::from(count) / f32::from(*samples),
    };
}

struct History {
    file: File,
    /// When the coarser ring buffers were last updated.
    aggregated: AtomicU64,
}

impl History {
    fn open(path: &Path) -> io::Result<Self> {
        let file =
            File::options().read(true).write(true).create(true).truncate(false).mode(0o600).open(path)?;
        file.set_len(STEPS.len() as u64 * RECORDS * RECORD as u64)?;
        Ok(Self { file, aggregated: AtomicU64::new(0) })
    }

    /// Returns the file offset of the record for `time` in a ring buffer.
    const fn offset(ring: usize, step: u64, time: u64) -> u64 {
        (ring as u64 * RECORDS + time / step % RECORDS) * RECORD as u64
    }

    fn record(&self, ring: usize, step: u64, time: u64) -> io::Result<Record> {
        let mut bytes = [0; RECORD];
        self.file.read_exact_at(&mut bytes, Self::offset(ring, step, time))?;
        Ok(decode(time, &bytes).unwrap_or_default())
    }

    /// Adds one sample of each series.
    fn add(&self, now: u64, sample: &[Option<f64>]) -> io::Result<()> {
        if now.abs_diff(self.aggregated.load(Ordering::Relaxed)) >= AGGREGATION_INTERVAL {
            self.aggregate()?;
            self.aggregated.store(now, Ordering::Relaxed);
        }
        let (step, time) = (STEPS[0], now - now % STEPS[0]);
        let mut record = self.record(0, step, time)?;
        for (kept, (definition, value)) in record.iter_mut().zip(SERIES.iter().zip(sample)) {
            if let Some(value) = value.map(|value| value as f32).filter(|value| value.is_finite()) {
                merge(&definition.kind, kept, (value, 1));
            }
        }
        self.file.write_all_at(&encode(time, &record), Self::offset(0, step, time))
    }

    /// Updates the coarser ring buffers from the finest.
    fn aggregate(&self) -> io::Result<()> {
        let mut finest = vec![0; RECORDS as usize * RECORD];
        self.file.read_exact_at(&mut finest, 0)?;
        let mut periods: BTreeMap<(usize, u64, u64), Record> = BTreeMap::new();
        for bytes in finest.chunks(RECORD) {
            let time = bytes.first_chunk().copied().map_or(0, u64::from_le_bytes);
            let Some(record) = decode(time, bytes) else { continue };
            for (ring, step) in STEPS.into_iter().enumerate().skip(1) {
                let period = periods.entry((ring, step, time - time % step)).or_default();
                for (kept, (definition, part)) in period.iter_mut().zip(SERIES.iter().zip(record)) {
                    merge(&definition.kind, kept, part);
                }
            }
        }
        let samples = |record: &Record| record.iter().map(|(_, samples)| u32::from(*samples)).sum::<u32>();
        for ((ring, step, time), record) in periods {
            let (mut stored, offset) = ([0; RECORD], Self::offset(ring, step, time));
            self.file.read_exact_at(&mut stored, offset)?;
            let stored_time = stored.first_chunk().copied().map_or(0, u64::from_le_bytes);
            // The finest ring buffer has only a part of its oldest period, and after a pause also much older ones.
            let is_better = |stored: Record| (time, samples(&record)) > (stored_time, samples(&stored));
            if decode(stored_time, &stored).is_none_or(is_better) {
                self.file.write_all_at(&encode(time, &record), offset)?;
            }
        }
        Ok(())
    }

    /// Reads from the finest ring buffer that covers `range`.
    fn read(&self, now: u64, range: Duration) -> io::Result<MetricsHistory> {
        let range = range.min(RETENTION).as_secs();
        let ring = STEPS.into_iter().enumerate().find(|(_, step)| step * RECORDS >= range);
        let (ring, step) = ring.unwrap_or((0, STEPS[0]));
        if ring > 0 {
            self.aggregate()?;
        }
        let count = range.div_ceil(step).max(1);
        let start = (now - now % step).saturating_sub((count - 1) * step);
        let records: Vec<Record> =
            (0..count).map(|at| self.record(ring, step, start + at * step)).collect::<io::Result<_>>()?;
        let series = SERIES.iter().enumerate().map(|(at, definition)| {
            let value =
                |record: &Record| record.get(at).filter(|(_, samples)| *samples > 0).map(|(value, _)| *value);
            Series {
                name: definition.name,
                title: definition.title,
                unit: definition.unit,
                values: records.iter().map(value).collect(),
            }
        });
        Ok(MetricsHistory { start, step, series: series.collect() })
    }
}

fn now() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// Opens the history file and returns a future that samples the process metrics into it until `cancel`.
///
/// # Errors
/// If the file cannot be opened.
pub fn keep(path: &Path, cancel: CancellationToken) -> io::Result<impl Future<Output = ()> + use<>> {
    let opened = History::open(path)?;
    let history = HISTORY.get_or_init(|| opened);
    Ok(async move {
        let (mut sampler, mut has_failed) = (Sampler::default(), false);
        loop {
            let added = tokio::task::spawn_blocking(move || {
                let sample = sampler.sample(&Snapshot::take());
                (sampler, history.add(now().as_secs(), &sample))
            });
            let Ok((again, added)) = added.await else { return };
            if let (Err(error), false) = (&added, has_failed) {
                tracing::warn!(%error, "failed to write the metrics history");
            }
            (sampler, has_failed) = (again, added.is_err());
            // Wake up just after the next record's interval starts.
            let rest = Duration::from_secs(STEPS[0] - now().as_secs() % STEPS[0]);
            if cancel.run_until_cancelled(tokio::time::sleep(rest)).await.is_none() {
                return;
            }
        }
    })
}

/// Reads the history of the last `range`, up to [`RETENTION`], with blocking file I/O. Returns `None` if this process
/// records no history.
#[must_use]
pub fn read(range: Duration) -> Option<io::Result<MetricsHistory>> {
    HISTORY.get().map(|history| history.read(now().as_secs(), range))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const BEGIN: u64 = 1_800_000_000;
    const DAY: u64 = 86_400;

    fn values(history: &History, now: u64, range: u64, name: &str) -> Vec<Option<f32>> {
        let all = history.read(now, Duration::from_secs(range)).unwrap();
        all.series.into_iter().find(|series| series.name == name).unwrap().values
    }

    #[test]
    fn a_month_is_kept_across_restarts_in_a_file_that_does_not_grow() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("history");
        for day in (0..40).filter(|day| *day != 35) {
            let history = History::open(&path).unwrap();
            for half in 0..48 {
                let value = (day * 10 + half % 2 * 2) as f64;
                history.add(BEGIN + day * DAY + half * 1_800, &[Some(value); SERIES.len()]).unwrap();
            }
        }
        let (history, now) = (History::open(&path).unwrap(), BEGIN + 40 * DAY - 1);
        let month = values(&history, now, 90 * DAY, "pods");
        assert_eq!((month.len(), month[0], month[719]), (720, Some(101.0), Some(391.0)));
        assert_eq!(month.iter().filter(|value| value.is_none()).count(), 24, "the day on which it was off");
        assert_eq!(values(&history, now, 30 * DAY, "api_latency_p99")[719], Some(392.0), "the worst");
        let hour = values(&history, now, 3_600, "pods");
        assert_eq!((hour.len(), hour.iter().flatten().copied().collect()), (240, vec![390.0, 392.0]));
        assert!(std::fs::metadata(&path).unwrap().len() < 512 << 10);
    }

    #[test]
    fn samples_reach_the_coarser_ring_buffers_after_a_crash_and_a_long_pause() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("history");
        for (start, value) in [(BEGIN, 1.0), (BEGIN + DAY, 2.0)] {
            let history = History::open(&path).unwrap();
            for time in (start..start + 4 * 3_600).step_by(15) {
                history.add(time, &[Some(value + (time / 1_800 % 2) as f64); SERIES.len()]).unwrap();
            }
        }
        let month = values(&History::open(&path).unwrap(), BEGIN + 2 * DAY, 30 * DAY, "pods");
        let tenths: Vec<f32> = month.into_iter().flatten().map(|value| (value * 10.0).round()).collect();
        assert_eq!(tenths, [15.0, 15.0, 15.0, 15.0, 25.0, 25.0, 25.0, 25.0]);
    }

    proptest! {
        #[test]
        fn a_damaged_record_reads_as_a_gap(at in 0..RECORD as u64, damage in proptest::collection::vec(1..=255_u8, 1..40), now in 0..u64::from(u32::MAX)) {
            let directory = tempfile::tempdir().unwrap();
            let history = History::open(&directory.path().join("history")).unwrap();
            history.add(now, &[Some(5.0)]).unwrap();
            let offset = History::offset(0, STEPS[0], now) + at;
            let mut bytes = vec![0; damage.len()];
            history.file.read_exact_at(&mut bytes, offset).unwrap();
            bytes.iter_mut().zip(&damage).for_each(|(byte, damage)| *byte ^= damage);
            history.file.write_all_at(&bytes, offset).unwrap();
            prop_assert_eq!(values(&history, now, 0, "nodes"), [None]);
            history.add(now, &[Some(7.0)]).unwrap();
            prop_assert_eq!(values(&history, now, 0, "nodes"), [Some(7.0)]);
        }
    }
}

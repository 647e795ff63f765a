//! Buffers audit events in memory, and writes them to disk from one task.
//!
//! A request waits for the disk only before it starts, and only while more than [`BACKPRESSURE_BYTES`] is buffered.
//! This blocks less than writing each event synchronously. Events of running requests never wait. If
//! [`MAX_BUFFERED_BYTES`] is buffered, new events are dropped. Dropped events and failed writes are counted and logged.

use super::rotation::Output;
use orlop_telemetry::metrics::Exposition;
use parking_lot::Mutex;
use std::mem::take;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// The buffer size at which new requests wait.
const BACKPRESSURE_BYTES: usize = 16 << 20;
/// The buffer size at which events are dropped.
const MAX_BUFFERED_BYTES: usize = 64 << 20;
/// The minimum time between two log messages about lost events.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct Log {
    waiting: Mutex<Buffer>,
    more: Notify,
    room: Notify,
    out: Mutex<Output>,
    events: AtomicU64,
    lost: AtomicU64,
    complained: Mutex<Option<Instant>>,
}

#[derive(Default)]
struct Buffer {
    lines: Vec<u8>,
    events: u64,
    /// Set once the writer task has stopped.
    is_closed: bool,
}

impl Log {
    pub(super) fn new(out: Output) -> Self {
        Self {
            waiting: Mutex::default(),
            more: Notify::new(),
            room: Notify::new(),
            out: Mutex::new(out),
            events: AtomicU64::new(0),
            lost: AtomicU64::new(0),
            complained: Mutex::default(),
        }
    }

    /// Appends an event, including its newline.
    pub(super) fn push(&self, line: &[u8]) {
        self.events.fetch_add(1, Ordering::Relaxed);
        let mut waiting = self.waiting.lock();
        if waiting.is_closed {
            drop(waiting);
            return self.write(line, 1);
        }
        if !waiting.lines.is_empty() && waiting.lines.len() + line.len() > MAX_BUFFERED_BYTES {
            drop(waiting);
            return self.count_lost(1, "the disk is too slow");
        }
        waiting.lines.extend_from_slice(line);
        waiting.events += 1;
        drop(waiting);
        self.more.notify_one();
    }

    /// Waits until the disk has caught up, for at most `limit`.
    pub(super) async fn ready(&self, limit: Duration) {
        let is_ready = || self.waiting.lock().lines.len() < BACKPRESSURE_BYTES;
        if is_ready() {
            return;
        }
        let caught_up = async {
            loop {
                let mut room = std::pin::pin!(self.room.notified());
                room.as_mut().enable();
                if is_ready() {
                    return;
                }
                room.await;
            }
        };
        // After the timeout the request proceeds. Any events that are then lost are counted.
        let _ = tokio::time::timeout(limit, caught_up).await;
    }

    /// Writes until `cancel` fires. Later events are written by their callers.
    pub(super) async fn run(self: Arc<Self>, cancel: CancellationToken) {
        loop {
            tokio::select! {
                () = cancel.cancelled() => break,
                () = self.more.notified() => {}
            }
            let log = self.clone();
            if let Err(error) = tokio::task::spawn_blocking(move || log.flush()).await {
                tracing::error!(%error, "failed to write the audit log");
            }
        }
        self.waiting.lock().is_closed = true;
        self.flush();
    }

    fn flush(&self) {
        let (lines, events) = {
            let mut waiting = self.waiting.lock();
            (take(&mut waiting.lines), take(&mut waiting.events))
        };
        if !lines.is_empty() {
            self.write(&lines, events);
        }
        self.room.notify_waiters();
    }

    fn write(&self, lines: &[u8], events: u64) {
        let written = self.out.lock().write(lines);
        if let Err(error) = written {
            self.count_lost(events, &error.to_string());
        }
    }

    /// Counts lost events and logs a rate-limited message.
    fn count_lost(&self, events: u64, why: &str) {
        let lost = self.lost.fetch_add(events, Ordering::Relaxed) + events;
        let mut complained = self.complained.lock();
        if complained.is_none_or(|at| at.elapsed() > WARNING_INTERVAL) {
            *complained = Some(Instant::now());
            tracing::error!(lost, why, "audit events were lost");
        }
    }

    /// Returns the metrics in the Prometheus text format, under upstream's names.
    pub(super) fn metrics(&self) -> String {
        let (events, lost) = (self.events.load(Ordering::Relaxed), self.lost.load(Ordering::Relaxed));
        let mut out = Exposition::default();
        out.counter("apiserver_audit_event_total", "Audit events generated.", &[], events);
        out.counter("apiserver_audit_error_total", "Audit events lost.", &[("plugin", "log")], lost);
        out.text()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::audit::rotation::Limits;

    #[tokio::test]
    async fn failed_writes_are_counted_and_late_events_are_written() {
        let full = Log::new(Output::open("/dev/full".as_ref(), Limits::default()).unwrap());
        full.push(b"a\n");
        full.push(b"b\n");
        full.flush();
        assert!(
            full.metrics().contains("apiserver_audit_error_total{plugin=\"log\"} 2\n"),
            "{}",
            full.metrics()
        );

        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("logs/audit.log");
        let log = Arc::new(Log::new(Output::open(&path, Limits::default()).unwrap()));
        log.push(b"early\n");
        let cancel = CancellationToken::new();
        cancel.cancel();
        log.clone().run(cancel).await;
        log.push(b"late\n");
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "early\nlate\n");
    }

    #[tokio::test(start_paused = true)]
    async fn new_requests_wait_while_the_buffer_is_large() {
        let log = Log::new(Output::Standard);
        log.waiting.lock().lines = vec![b' '; MAX_BUFFERED_BYTES];
        log.push(b"too much\n");
        assert_eq!(log.lost.load(Ordering::Relaxed), 1);
        let began = tokio::time::Instant::now();
        log.ready(Duration::from_secs(5)).await;
        assert_eq!(began.elapsed().as_secs(), 5);
        log.waiting.lock().lines.clear();
        log.ready(Duration::from_secs(5)).await;
        assert_eq!(began.elapsed().as_secs(), 5);
    }
}

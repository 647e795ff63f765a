//! An active recording, which turns calls into lines and sends them through a non-blocking channel.

use crate::record::{self, Call, Entry, Header, Outcome};
use crate::tap::Sink;
use bytes::Bytes;
use orlop_plugin::admission::Verdict;
use orlop_plugin::{Exchange, Seed};
use parking_lot::Mutex;
use serde_json::Value;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;

/// The number of lines by which the reader may lag.
const MAX_LAG: usize = 1024;

/// When a recording ends by itself.
#[derive(Clone, Copy, Debug)]
pub struct Limit {
    /// The maximum number of calls.
    pub calls: u64,
    /// The maximum duration.
    pub time: Duration,
}

#[derive(Debug)]
struct State {
    /// The number of calls that may still be recorded.
    left: u64,
    /// Instances so far.
    instances: u64,
    /// For stateless plugins, the instance number of each digest and configuration.
    known: HashMap<(String, Vec<u8>), u64>,
    /// The number of calls dropped since the last line.
    dropped: u64,
    lines: Option<mpsc::Sender<Bytes>>,
}

/// The host's end.
#[derive(Debug)]
pub(super) struct Recording {
    plugin: String,
    until: Instant,
    over: Arc<AtomicBool>,
    state: Arc<Mutex<State>>,
}

/// The listener's end.
#[derive(Debug)]
pub struct Recorded {
    lines: mpsc::Receiver<Bytes>,
    until: Instant,
    over: Arc<AtomicBool>,
}

impl Recorded {
    /// The next line, with its line feed; `None` at the end. Cancel-safe.
    pub async fn next(&mut self) -> Option<Bytes> {
        if let Ok(line) = tokio::time::timeout_at(self.until, self.lines.recv()).await {
            return line;
        }
        // Lines that were queued before the end are still delivered.
        self.over.store(true, Ordering::Relaxed);
        self.lines.try_recv().ok()
    }
}

impl Drop for Recorded {
    fn drop(&mut self) {
        self.over.store(true, Ordering::Relaxed);
    }
}

pub(super) fn begin(plugin: &str, limit: Limit) -> (Recording, Recorded) {
    let (sender, lines) = mpsc::channel(MAX_LAG);
    let until = Instant::now() + limit.time;
    let over: Arc<AtomicBool> = Arc::default();
    let mut state =
        State { left: limit.calls, instances: 0, known: HashMap::new(), dropped: 0, lines: Some(sender) };
    let mut header = Vec::new();
    if record::write_header(&mut header, &Header::now(plugin)).is_ok() {
        state.send(header);
    }
    let recording = Recording {
        plugin: plugin.to_owned(),
        until,
        over: over.clone(),
        state: Arc::new(Mutex::new(state)),
    };
    (recording, Recorded { lines, until, over })
}

impl State {
    fn send(&mut self, line: Vec<u8>) -> bool {
        self.lines.as_ref().is_some_and(|lines| lines.try_send(Bytes::from(line)).is_ok())
    }

    fn write(&mut self, entry: &Entry) -> bool {
        let mut line = Vec::new();
        record::write_entry(&mut line, entry).is_ok() && self.send(line)
    }

    fn open(&mut self, digest: &str, config: &[u8]) -> Option<u64> {
        let instance = self.instances;
        let config = serde_json::from_slice(config).unwrap_or(Value::Null);
        let opened = Entry::Opened { instance, digest: digest.to_owned(), config };
        self.write(&opened).then(|| {
            self.instances += 1;
            instance
        })
    }

    /// Writes a call; the last one closes the recording.
    fn call(
        &mut self,
        instance: u64,
        call: Call,
        outcome: Outcome,
        seed: Option<Seed>,
        now: Option<u64>,
    ) -> bool {
        if self.left == 0 {
            return false;
        }
        if self.dropped > 0 && self.write(&Entry::Dropped(self.dropped)) {
            self.dropped = 0;
        }
        let written = self.dropped == 0 && self.write(&Entry::Called { instance, call, outcome, seed, now });
        if !written {
            self.dropped += 1;
            return false;
        }
        self.left -= 1;
        if self.left == 0 {
            self.lines = None;
        }
        true
    }
}

impl Recording {
    pub(super) fn plugin(&self) -> &str {
        &self.plugin
    }

    pub(super) fn is_over(&self) -> bool {
        self.over.load(Ordering::Relaxed) || Instant::now() >= self.until || self.state.lock().lines.is_none()
    }

    /// Returns the sink for a fresh instance of a stateful plugin.
    pub(super) fn instance(&self, digest: &str, config: &[u8]) -> Option<InstanceSink> {
        let instance = self.state.lock().open(digest, config)?;
        Some(InstanceSink {
            instance,
            over: self.over.clone(),
            until: self.until,
            state: self.state.clone(),
            now: None,
        })
    }

    /// Records a call of a stateless plugin.
    pub(super) fn put(&self, exchange: &Exchange<'_>, call: &Call, outcome: &Outcome) {
        let digest = &exchange.digest.to_string();
        let config = exchange.config;

        let mut state = self.state.lock();
        let key = (digest.to_owned(), config.to_vec());
        let instance = match state.known.get(&key) {
            Some(instance) => *instance,
            None => {
                let Some(instance) = state.open(digest, config) else { return };
                state.known.insert(key, instance);
                instance
            }
        };
        state.call(instance, call.clone(), outcome.clone(), exchange.seed, exchange.now);
    }
}

/// Records the calls of one instance. It stops after a dropped call, because later calls depend on it.
pub(super) struct InstanceSink {
    instance: u64,
    over: Arc<AtomicBool>,
    until: Instant,
    state: Arc<Mutex<State>>,
    /// The time, if it was set after the latest call.
    now: Option<u64>,
}

impl Sink for InstanceSink {
    fn put(&mut self, call: Call, outcome: Outcome) -> bool {
        !self.over.load(Ordering::Relaxed)
            && Instant::now() < self.until
            && self.state.lock().call(self.instance, call, outcome, None, self.now.take())
    }

    fn set_time(&mut self, unix_millis: u64) {
        self.now = Some(unix_millis);
    }
}

/// Verdicts of admission plugins.
pub fn answers(verdicts: &[Verdict]) -> Outcome {
    Outcome::Answer(verdicts.iter().map(Verdict::to_recorded).collect())
}

/// Responses of controllers and planners.
pub fn reconciled(answer: &[u8]) -> Outcome {
    Outcome::Answer(serde_json::from_slice(answer).unwrap_or_else(|_| String::from_utf8_lossy(answer).into()))
}

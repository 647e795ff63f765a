//! Observes running plugins: the last lines of their logs, and recordings of their calls.
//!
//! A recording of a scheduler plugin must begin with a fresh instance, because its results depend on earlier calls.
//! [`Monitor::record`] therefore signals the scheduler to reopen its plugins, and [`Monitor::tap`] wraps the recorded
//! one in a [`Tap`]. The same holds for a planner. Admission and controller plugins keep no state between calls, so their calls are captured by the
//! runtime's observer.
//!
//! Invariant: nothing here delays a plugin. A slow reader misses lines and is notified of that.

mod log;
pub mod peers;
mod recording;
mod streams;

use crate::record::{Call, Failure, Outcome};
use crate::tap::{Sink, Tap};
use bytes::Bytes;
use log::Log;
pub use log::LogLines;
use orlop_plugin::{Exchange, ObservedCall, Observer, PluginError};
use orlop_scheduler::framework::SchedulerPlugin;
use parking_lot::Mutex;
use recording::Recording;
pub use recording::{Limit, Recorded};
pub use recording::{answers, reconciled};
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
pub use streams::MonitorStreams;
use tokio::sync::watch;

/// The maximum number of plugin logs. The least recently written one is evicted.
const MAX_LOGS: usize = 1024;

/// The logs and recordings of all plugins.
#[derive(Debug)]
pub struct Monitor {
    logs: Mutex<HashMap<String, Log>>,
    /// The number of active recordings, checked before the lock is taken.
    listening: AtomicUsize,
    recordings: Mutex<Vec<Arc<Recording>>>,
    begun: watch::Sender<u64>,
}

impl Default for Monitor {
    fn default() -> Self {
        Self {
            logs: Mutex::default(),
            listening: AtomicUsize::new(0),
            recordings: Mutex::default(),
            begun: watch::Sender::new(0),
        }
    }
}

impl Monitor {
    /// The last `tail` lines of a plugin's log, and with `follow` those to come.
    pub fn lines(&self, plugin: &str, tail: usize, follow: bool) -> LogLines {
        self.logs.lock().entry(plugin.to_owned()).or_default().lines(tail, follow)
    }

    /// Starts recording a plugin.
    pub fn record(&self, plugin: &str, limit: Limit) -> Recorded {
        let (recording, recorded) = recording::begin(plugin, limit);
        {
            let mut recordings = self.recordings.lock();
            recordings.retain(|r| !r.is_over());
            recordings.push(Arc::new(recording));
            self.listening.store(recordings.len(), Ordering::Relaxed);
        }
        self.begun.send_modify(|n| *n += 1);
        recorded
    }

    /// Changes with every recording that begins.
    pub fn begun(&self) -> watch::Receiver<u64> {
        self.begun.subscribe()
    }

    /// Whether a plugin is recorded.
    pub fn records(&self, plugin: &str) -> bool {
        !self.listening_to(plugin).is_empty()
    }

    /// Wraps a newly opened scheduler plugin in a tap if it is being recorded.
    pub fn tap(
        &self,
        plugin: &str,
        digest: &str,
        config: &[u8],
        opened: Box<dyn SchedulerPlugin>,
    ) -> Box<dyn SchedulerPlugin> {
        let sinks = self.sinks(plugin, digest, config);
        sinks.into_iter().fold(opened, |opened, sink| Box::new(Tap::new(opened, sink)))
    }

    /// Begins a new instance in each recording of a stateful plugin, and returns the destinations of its calls.
    pub fn sinks(&self, plugin: &str, digest: &str, config: &[u8]) -> Vec<Box<dyn Sink>> {
        let recordings = self.listening_to(plugin).into_iter();
        let sinks = recordings.filter_map(|recording| recording.instance(digest, config));
        sinks.map(|sink| -> Box<dyn Sink> { Box::new(sink) }).collect()
    }

    fn push(&self, plugin: &str, object: Option<&str>, line: String) {
        let mut logs = self.logs.lock();
        if !logs.contains_key(plugin) {
            if logs.len() >= MAX_LOGS {
                let quiet = logs.iter().min_by_key(|(_, log)| log.last()).map(|(name, _)| name.clone());
                quiet.map(|name| logs.remove(&name));
            }
            logs.insert(plugin.to_owned(), Log::default());
        }
        if let Some(log) = logs.get_mut(plugin) {
            log.push(object, Bytes::from(line));
        }
    }

    fn listening_to(&self, plugin: &str) -> Vec<Arc<Recording>> {
        if self.listening.load(Ordering::Relaxed) == 0 {
            return Vec::new();
        }
        let mut recordings = self.recordings.lock();
        recordings.retain(|r| !r.is_over());
        self.listening.store(recordings.len(), Ordering::Relaxed);
        recordings.iter().filter(|r| r.plugin() == plugin).cloned().collect()
    }
}

/// Converts a failure to the recording format.
fn failure(error: &PluginError) -> Outcome {
    Outcome::Failure(Failure { reason: error.reason().to_owned(), message: error.to_string() })
}

impl Observer for Monitor {
    fn log(&self, plugin: &str, level: u32, message: &str) {
        self.push(plugin, None, log::format(level, message));
    }

    fn log_about(&self, plugin: &str, object: &str, level: u32, message: &str) {
        self.push(plugin, Some(object), log::format(level, &format!("{object}: {message}")));
    }

    fn listens(&self, plugin: &str) -> bool {
        self.records(plugin)
    }

    fn exchanged(&self, exchange: &Exchange<'_>) {
        let (call, outcome) = match exchange.call {
            ObservedCall::Mutate(requests, answer) => (
                Call::Mutate { requests: requests.iter().map(Into::into).collect() },
                answer.map_or_else(failure, answers),
            ),
            ObservedCall::Validate(requests, answer) => (
                Call::Validate { requests: requests.iter().map(Into::into).collect() },
                answer.map_or_else(failure, answers),
            ),
            ObservedCall::Reconcile(request, answer) => (
                Call::Reconcile { request: String::from_utf8_lossy(request).into_owned() },
                answer.map_or_else(failure, reconciled),
            ),
        };
        for recording in self.listening_to(exchange.plugin) {
            recording.put(exchange, &call, &outcome);
        }
    }
}

#[cfg(test)]
mod tests;

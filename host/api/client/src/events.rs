//! Records Kubernetes Events like client-go's recorder: identical events are counted, similar ones are combined, and
//! each object is rate-limited.
//!
//! Recording never blocks. Events go through a bounded queue and are dropped when it is full. An Event that the API
//! server rejects is dropped. While the API server is unreachable, all events wait.
//!
//! Use [`EventRecorder::record_once`] for events that happen once to each of very many objects. They bypass
//! correlation, and are throttled so that they do not crowd out other requests.

mod correlator;
mod throttle;

use crate::api::{ApiClient, ApiError};
use crate::typed::{Api, Patch};
use crate::write::Reference;
use backon::{BackoffBuilder, ExponentialBuilder};
use correlator::{Correlator, Entry};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use jiff::{SignedDuration, Timestamp};
use orlop_types::core::v1::Event;
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use throttle::Throttle;
use tokio::sync::mpsc;
use tokio::time::Instant;

/// Maximum number of attempts per Event while the API server is unreachable, and the pauses between them.
const MAX_ATTEMPTS: usize = 12;
const FIRST_PAUSE: Duration = Duration::from_millis(250);
const MAX_PAUSE: Duration = Duration::from_secs(10);
/// Maximum message length in bytes.
const MAX_MESSAGE_LENGTH: usize = 1024;
/// Minimum interval between two log warnings of the same kind.
const WARN_INTERVAL: Duration = Duration::from_secs(60);

/// Something that happened to an object.
#[derive(Clone, Debug, Default)]
pub struct Occurrence {
    /// `involvedObject`, without its `fieldPath`.
    pub about: Reference,
    /// Part of the object, such as `spec.containers{web}`; may be empty.
    pub field_path: String,
    /// `Normal` or `Warning`.
    pub kind: String,
    /// Such as `BackOff`.
    pub reason: String,
    /// What was done, such as `Binding`; may be empty.
    pub action: String,
    /// A human-readable description.
    pub message: String,
    /// The time of the occurrence.
    pub at: Timestamp,
    /// The reporting component if it differs from [`EventSource::component`], such as a scheduler profile.
    pub component: String,
}

/// The component that records events.
#[derive(Clone, Debug, Default)]
pub struct EventSource {
    /// Such as `kubelet`.
    pub component: String,
    /// Name of the node; may be empty.
    pub host: String,
}

/// Options of a recorder. The defaults match client-go.
#[derive(Clone, Copy, Debug)]
pub struct RecorderOptions {
    /// The capacity of each queue. Further events are dropped.
    pub waiting: usize,
    /// Maximum number of concurrent writes.
    pub concurrent: usize,
    /// Minimum interval between updates of an Event's count, after the second write.
    pub count_every: SignedDuration,
}

impl Default for RecorderOptions {
    fn default() -> Self {
        Self { waiting: 1000, concurrent: 1, count_every: SignedDuration::ZERO }
    }
}

/// Queues events for writing. Cheap to clone.
#[derive(Clone)]
pub struct EventRecorder {
    queue: mpsc::Sender<Occurrence>,
    once: mpsc::Sender<Occurrence>,
    lost: Arc<AtomicU64>,
}

impl EventRecorder {
    /// Returns a recorder and the future that writes its events. The future ends when all clones of the recorder are
    /// dropped. Dropping the future earlier loses the queued events.
    pub fn new(
        client: Arc<dyn ApiClient>,
        source: EventSource,
    ) -> (Self, impl Future<Output = ()> + Send + 'static) {
        Self::with_options(client, source, RecorderOptions::default())
    }

    /// Like [`Self::new`], with custom options.
    pub fn with_options(
        client: Arc<dyn ApiClient>,
        source: EventSource,
        options: RecorderOptions,
    ) -> (Self, impl Future<Output = ()> + Send + 'static) {
        let (queue, inbox) = mpsc::channel(options.waiting);
        let (once, inbox_of_once) = mpsc::channel(options.waiting);
        let lost = Arc::new(AtomicU64::new(0));
        let writer = Writer {
            client,
            source,
            lost: lost.clone(),
            dropped: WarningLimiter::default(),
            failed: WarningLimiter::default(),
        };
        // Boxed, so that it is compiled once, in this crate.
        (Self { queue, once, lost }, writer.run(inbox, inbox_of_once, options).boxed())
    }

    /// Queues an event, or drops it if the queue is full.
    pub fn record(&self, occurrence: Occurrence) {
        if self.queue.try_send(occurrence).is_err() {
            self.lost.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Queues an event that happens only once to its object, at the lowest priority. If the queue is full, the event is
    /// dropped silently and `occurrence` is not called.
    pub fn record_once(&self, occurrence: impl FnOnce() -> Occurrence) {
        if let Ok(place) = self.once.try_reserve() {
            place.send(occurrence());
        }
    }
}

/// Rate-limits a log warning by remembering when it was last logged.
#[derive(Default)]
struct WarningLimiter(Mutex<Option<Instant>>);

impl WarningLimiter {
    fn is_due(&self) -> bool {
        let mut last = self.0.lock();
        let due = last.is_none_or(|at| at.elapsed() >= WARN_INTERVAL);
        if due {
            *last = Some(Instant::now());
        }
        due
    }
}

struct Writer {
    client: Arc<dyn ApiClient>,
    source: EventSource,
    /// The number of dropped events that have not been logged yet.
    lost: Arc<AtomicU64>,
    dropped: WarningLimiter,
    failed: WarningLimiter,
}

impl Writer {
    async fn run(
        self,
        mut inbox: mpsc::Receiver<Occurrence>,
        mut once: mpsc::Receiver<Occurrence>,
        options: RecorderOptions,
    ) {
        let mut correlator = Correlator::new(options.count_every);
        let mut throttle = Throttle::new();
        let mut writes = FuturesUnordered::new();
        loop {
            let is_free = writes.len() < options.concurrent;
            let (occurrence, entry) = tokio::select! {
                biased;
                Some(()) = writes.next() => continue,
                occurrence = inbox.recv(), if is_free => {
                    let Some(occurrence) = occurrence else { break };
                    self.log_dropped();
                    let Some(entry) = correlator.take(&occurrence) else { continue };
                    (occurrence, entry)
                }
                Some(occurrence) = async { throttle.ready().await; once.recv().await }, if is_free => {
                    throttle.step();
                    let entry = Entry::first(&occurrence);
                    (occurrence, entry)
                }
            };
            writes.push(self.write(occurrence, entry));
        }
        while writes.next().await.is_some() {}
    }

    fn log_dropped(&self) {
        if self.lost.load(Ordering::Relaxed) > 0 && self.dropped.is_due() {
            let events = self.lost.swap(0, Ordering::Relaxed);
            let source = &self.source.component;
            tracing::warn!(source, events, "the event queue is full, some events were dropped");
        }
    }

    async fn write(&self, occurrence: Occurrence, entry: Entry) {
        let pauses = ExponentialBuilder::new().with_min_delay(FIRST_PAUSE).with_max_delay(MAX_PAUSE);
        for pause in pauses.with_max_times(MAX_ATTEMPTS).build() {
            let error = match self.send(&occurrence, &entry).await {
                Ok(()) => return,
                Err(error) => error,
            };
            let (reason, source) = (&occurrence.reason, &self.source.component);
            match &error {
                ApiError::Transport { .. } => {
                    tracing::debug!(source, reason, %error, "cannot reach the API server to write an event, retrying");
                    tokio::time::sleep(pause).await;
                }
                // The namespace is terminating or deleted, so nobody would read the event.
                error if error.is_not_found() || error.is(orlop_apimachinery::Reason::Forbidden) => return,
                // Log only occasionally, because the next events will probably fail for the same reason.
                error if self.failed.is_due() => {
                    tracing::warn!(source, reason, %error, "the API server rejected an event");
                    return;
                }
                _ => return,
            }
        }
    }

    async fn send(&self, o: &Occurrence, entry: &Entry) -> Result<(), ApiError> {
        let namespace = if o.about.namespace.is_empty() { "default" } else { &o.about.namespace };
        let events = Api::<Event>::namespaced(&*self.client, namespace);
        let message = cut(&entry.message);

        if entry.count > 1 {
            let patch = json!({"count": entry.count, "message": message, "lastTimestamp": seconds(o.at)});
            match events.patch(&entry.name, Patch::merge(patch)).await {
                // The Event has expired or was never written. Create it again with the current count.
                Err(error) if error.is_not_found() => {}
                result => return result.map(drop),
            }
        }

        match events.create(&self.body(o, entry, namespace, &message)).await {
            // An earlier attempt succeeded, but its response was lost.
            Err(error) if error.is(orlop_apimachinery::Reason::AlreadyExists) => Ok(()),
            result => result.map(drop),
        }
    }

    fn body(&self, o: &Occurrence, entry: &Entry, namespace: &str, message: &str) -> Value {
        let mut about = json!(o.about);
        if !o.field_path.is_empty() {
            about["fieldPath"] = json!(o.field_path);
        }
        let EventSource { component, host } = &self.source;
        let component = if o.component.is_empty() { component } else { &o.component };
        let mut source = json!({"component": component});
        if !host.is_empty() {
            source["host"] = json!(host);
        }
        let mut event = json!({
            "apiVersion": "v1", "kind": "Event",
            "metadata": {"name": entry.name, "namespace": namespace},
            "involvedObject": about,
            "type": o.kind, "reason": o.reason, "message": message,
            "source": source, "reportingComponent": component, "reportingInstance": host,
            "firstTimestamp": seconds(entry.first), "lastTimestamp": seconds(o.at),
            "eventTime": null, "count": entry.count,
        });
        if !o.action.is_empty() {
            event["action"] = json!(o.action);
        }
        event
    }
}

fn seconds(at: Timestamp) -> String {
    at.strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
}

/// Truncates a long message and marks the truncation.
fn cut(text: &str) -> String {
    const MARK: &str = " ...";
    if text.len() <= MAX_MESSAGE_LENGTH {
        return text.to_owned();
    }
    let mut end = MAX_MESSAGE_LENGTH - MARK.len();
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    format!("{}{MARK}", text.get(..end).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_messages_are_truncated() {
        assert_eq!(cut("short"), "short");
        let long = cut(&"ä".repeat(900));
        assert!(long.len() <= MAX_MESSAGE_LENGTH && long.ends_with("ä ..."), "{long}");
    }
}

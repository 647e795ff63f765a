//! Records Kubernetes Events as client-go's recorder does: equal ones are counted, similar ones combined, and
//! one object cannot flood the API.
//!
//! Recording never delays anybody: what happened goes through a bounded queue, and is dropped when it is full.
//! An Event that the API refuses is given up; where the API cannot be reached, all wait for it.
//!
//! What happens once to each of very many objects goes through [`EventRecorder::record_once`]: it is neither compared
//! nor remembered, and follows at a pace that leaves the API to others.

mod correlator;
mod pace;

use crate::api::{ApiClient, ApiError, PatchType, ResourceRef, WriteOptions};
use crate::write::Reference;
use bytes::Bytes;
use correlator::{Correlator, Entry};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use jiff::{SignedDuration, Timestamp};
use orlop_apimachinery::Gvr;
use pace::Pace;
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;

static EVENTS: Gvr = Gvr::new("", "v1", "events");

/// Tries of one Event while the API cannot be reached, and the longest pause between two.
const TRIES: u32 = 12;
const MAX_PAUSE: Duration = Duration::from_secs(10);
/// Longest message, in bytes.
const LONGEST: usize = 1024;
/// Time between two complaints of one kind.
const COMPLAIN_EVERY: Duration = Duration::from_secs(60);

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
    /// For a reader.
    pub message: String,
    /// When.
    pub at: Timestamp,
    /// Who says so where it is not the recorder's [`EventSource::component`], such as a profile of the scheduler.
    pub component: String,
}

/// Who records.
#[derive(Clone, Debug, Default)]
pub struct EventSource {
    /// Such as `kubelet`.
    pub component: String,
    /// Name of the node; may be empty.
    pub host: String,
}

/// How a recorder works; the default is client-go's way.
#[derive(Clone, Copy, Debug)]
pub struct RecorderOptions {
    /// What may wait to be written, of each kind; more is dropped.
    pub waiting: usize,
    /// Writes under way.
    pub concurrent: usize,
    /// Time between two writes of a count that goes up, after the second one.
    pub count_every: SignedDuration,
}

impl Default for RecorderOptions {
    fn default() -> Self {
        Self { waiting: 1000, concurrent: 1, count_every: SignedDuration::ZERO }
    }
}

/// Takes what happened; cheap to clone.
#[derive(Clone)]
pub struct EventRecorder {
    queue: mpsc::Sender<Occurrence>,
    once: mpsc::Sender<Occurrence>,
    lost: Arc<AtomicU64>,
}

impl EventRecorder {
    /// A recorder, and the future that writes what it takes; it ends when all recorders are gone. Dropping it
    /// earlier loses what waits.
    pub fn new(
        client: Arc<dyn ApiClient>,
        source: EventSource,
    ) -> (Self, impl Future<Output = ()> + Send + 'static) {
        Self::with_options(client, source, RecorderOptions::default())
    }

    /// The same, working in another way.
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
            dropped: Complaint::default(),
            failed: Complaint::default(),
        };
        (Self { queue, once, lost }, writer.run(inbox, inbox_of_once, options))
    }

    /// Records what happened; drops it where too much waits.
    pub fn record(&self, occurrence: Occurrence) {
        if self.queue.try_send(occurrence).is_err() {
            self.lost.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Records what happens to its object only once. It waits behind everything else, and is dropped without a word where
    /// too much waits; then it is not even made.
    pub fn record_once(&self, occurrence: impl FnOnce() -> Occurrence) {
        if let Ok(place) = self.once.try_reserve() {
            place.send(occurrence());
        }
    }
}

/// When something was last complained about.
#[derive(Default)]
struct Complaint(Mutex<Option<Instant>>);

impl Complaint {
    fn is_due(&self) -> bool {
        let mut last = self.0.lock();
        let due = last.is_none_or(|at| at.elapsed() >= COMPLAIN_EVERY);
        if due {
            *last = Some(Instant::now());
        }
        due
    }
}

struct Writer {
    client: Arc<dyn ApiClient>,
    source: EventSource,
    /// What found no room, and nobody was told of yet.
    lost: Arc<AtomicU64>,
    dropped: Complaint,
    failed: Complaint,
}

impl Writer {
    async fn run(
        self,
        mut inbox: mpsc::Receiver<Occurrence>,
        mut once: mpsc::Receiver<Occurrence>,
        options: RecorderOptions,
    ) {
        let mut correlator = Correlator::new(options.count_every);
        let mut pace = Pace::new();
        let mut writes = FuturesUnordered::new();
        loop {
            let is_free = writes.len() < options.concurrent;
            let (occurrence, entry) = tokio::select! {
                biased;
                Some(()) = writes.next() => continue,
                occurrence = inbox.recv(), if is_free => {
                    let Some(occurrence) = occurrence else { break };
                    self.tell_of_lost();
                    let Some(entry) = correlator.take(&occurrence) else { continue };
                    (occurrence, entry)
                }
                Some(occurrence) = async { pace.ready().await; once.recv().await }, if is_free => {
                    pace.step();
                    let entry = Entry::first(&occurrence);
                    (occurrence, entry)
                }
            };
            writes.push(self.write(occurrence, entry));
        }
        while writes.next().await.is_some() {}
    }

    fn tell_of_lost(&self) {
        if self.lost.load(Ordering::Relaxed) > 0 && self.dropped.is_due() {
            let events = self.lost.swap(0, Ordering::Relaxed);
            let source = &self.source.component;
            tracing::warn!(source, events, "too many events at once, some were dropped");
        }
    }

    async fn write(&self, occurrence: Occurrence, entry: Entry) {
        for attempt in 0..TRIES {
            let error = match self.send(&occurrence, &entry).await {
                Ok(()) => return,
                Err(error) => error,
            };
            let (reason, source) = (&occurrence.reason, &self.source.component);
            match &error {
                ApiError::Transport { .. } => {
                    tracing::debug!(source, reason, %error, "an event waits for the API");
                    let pause = Duration::from_millis(250 << attempt).min(MAX_PAUSE);
                    tokio::time::sleep(pause).await;
                }
                // Its namespace is ending or gone; so is whoever would read it.
                error if error.is_not_found() || error.is(orlop_apimachinery::Reason::Forbidden) => return,
                // Said once in a while: the next ones are likely to fail for the same reason.
                error if self.failed.is_due() => {
                    tracing::warn!(source, reason, %error, "an event was refused");
                    return;
                }
                _ => return,
            }
        }
    }

    async fn send(&self, o: &Occurrence, entry: &Entry) -> Result<(), ApiError> {
        let namespace = if o.about.namespace.is_empty() { "default" } else { &o.about.namespace };
        let options = WriteOptions::default();
        let message = cut(&entry.message);
        if entry.count > 1 {
            let patch = json!({"count": entry.count, "message": message, "lastTimestamp": seconds(o.at)});
            let at = ResourceRef::new(&EVENTS, namespace, &entry.name);
            match self.client.patch(at, PatchType::Merge, Bytes::from(patch.to_string()), &options).await {
                // It has expired, or was never written; it begins anew with what is known of it.
                Err(error) if error.is_not_found() => {}
                result => return result.map(drop),
            }
        }
        let body = self.body(o, entry, namespace, &message);
        let at = ResourceRef::new(&EVENTS, namespace, "");
        match self.client.create(at, Bytes::from(body.to_string()), &options).await {
            // An earlier try got through, although its answer did not.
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

/// A text that is too long loses its end, and says so.
fn cut(text: &str) -> String {
    const MARK: &str = " ...";
    if text.len() <= LONGEST {
        return text.to_owned();
    }
    let mut end = LONGEST - MARK.len();
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    format!("{}{MARK}", text.get(..end).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_messages_lose_their_end() {
        assert_eq!(cut("short"), "short");
        let long = cut(&"ä".repeat(900));
        assert!(long.len() <= LONGEST && long.ends_with("ä ..."), "{long}");
    }
}

//! Fans events out to watches.
//!
//! A watch is either live (in a group of watches of the same keys) or catching up from the history. It goes live once
//! the hub's window of recent events covers its position. That happens under the same lock as publishing, so no event
//! is lost or sent twice.
//!
//! An event only touches the groups that match it: single-key and prefix groups are found by hash. Other watches learn
//! of new revisions through progress notifications, each of which covers many revisions.

use crate::api::{Event, StoreError, WatchBatch};
use crate::read::Span;
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, mpsc};
use tokio_util::sync::CancellationToken;

/// Number of batches buffered for a slow consumer before its watch is closed.
pub const WATCH_BUFFER: usize = 1024;

/// Maximum number of events in the window of recent events.
const WINDOW_EVENTS: usize = 8192;

/// Maximum total size of keys and values in the window of recent events, in bytes.
const WINDOW_BYTES: usize = 4 << 20;

/// Maximum delay before unaffected watches are notified of a new revision.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

type Sender = mpsc::Sender<Result<WatchBatch, StoreError>>;

struct Watcher {
    tx: Sender,
    /// The last revision sent to the consumer.
    sent: u64,
}

struct Group {
    span: Span,
    watchers: Vec<Watcher>,
    pending: Vec<Event>,
}

#[derive(Default)]
struct Routes {
    single: HashMap<Bytes, u64>,
    prefix: BTreeMap<usize, HashMap<Bytes, u64>>,
    other: Vec<u64>,
}

struct State {
    revision: u64,
    /// Recent events, in order, all with a revision greater than `floor`.
    window: VecDeque<Event>,
    window_bytes: usize,
    floor: u64,
    groups: HashMap<u64, Group>,
    by_span: HashMap<Span, u64>,
    routes: Routes,
    next_id: u64,
    behind: bool,
    closed: Option<Option<String>>,
}

/// Distributes events to watches. Each store has one.
pub struct Hub {
    state: Mutex<State>,
    nothing: Arc<[Event]>,
    progress: Notify,
}

fn size_of(event: &Event) -> usize {
    event.kv.key.len() + event.kv.value.len() + event.prev.as_ref().map_or(0, |p| p.value.len()) + 160
}

impl Routes {
    fn insert(&mut self, span: &Span, id: u64) {
        if span.is_single() {
            self.single.insert(span.start.clone(), id);
        } else if let Some(prefix) = span.prefix() {
            self.prefix.entry(prefix.len()).or_default().insert(Bytes::copy_from_slice(prefix), id);
        } else {
            self.other.push(id);
        }
    }

    fn remove(&mut self, span: &Span, id: u64) {
        if span.is_single() {
            self.single.remove(&span.start);
        } else if let Some(prefix) = span.prefix() {
            if let Some(of_length) = self.prefix.get_mut(&prefix.len()) {
                of_length.remove(prefix);
                if of_length.is_empty() {
                    self.prefix.remove(&prefix.len());
                }
            }
        } else {
            self.other.retain(|o| *o != id);
        }
    }
}

/// The result of [`Hub::join`].
#[derive(Debug, PartialEq, Eq)]
pub enum Joined {
    /// The watch is live.
    Live,
    /// The events up to this revision must first be read from the history.
    History(u64),
    /// The consumer is gone or too slow, or the hub is closed.
    Ended,
}

impl Hub {
    /// Creates the hub of a store that is at `revision`.
    #[must_use]
    pub fn new(revision: u64) -> Self {
        let state = State {
            revision,
            window: VecDeque::new(),
            window_bytes: 0,
            floor: revision,
            groups: HashMap::new(),
            by_span: HashMap::new(),
            routes: Routes::default(),
            next_id: 0,
            behind: false,
            closed: None,
        };
        Self { state: Mutex::new(state), nothing: Arc::from([]), progress: Notify::new() }
    }

    /// Publishes the events of complete revisions up to `revision`. Must be called in revision order.
    pub fn publish(&self, events: Vec<Event>, revision: u64) {
        let mut state = self.state.lock();
        let state = &mut *state;
        if state.closed.is_some() || revision <= state.revision {
            return;
        }
        state.revision = revision;
        let mut touched = Vec::new();
        for event in &events {
            let key = event.kv.key.as_ref();
            let single = state.routes.single.get(key);
            let prefixes = state.routes.prefix.iter();
            let prefixes = prefixes.filter_map(|(n, of_length)| key.get(..*n).and_then(|p| of_length.get(p)));
            for id in single.into_iter().chain(prefixes).chain(&state.routes.other) {
                let Some(group) = state.groups.get_mut(id) else { continue };
                if group.span.contains(key) {
                    if group.pending.is_empty() {
                        touched.push(*id);
                    }
                    group.pending.push(event.clone());
                }
            }
        }
        for event in events {
            state.window_bytes += size_of(&event);
            state.window.push_back(event);
        }
        state.trim_window();
        let mut empty = Vec::new();
        for id in &touched {
            let Some(group) = state.groups.get_mut(id) else { continue };
            let events: Arc<[Event]> = std::mem::take(&mut group.pending).into();
            let batch = WatchBatch { events, revision };
            group.watchers.retain_mut(|watcher| deliver(watcher, &batch));
            if group.watchers.is_empty() {
                empty.push(*id);
            }
        }
        for id in empty {
            state.remove_group(id);
        }
        if state.groups.len() > touched.len() && !state.behind {
            state.behind = true;
            self.progress.notify_one();
        }
    }

    /// Tries to add a live watch of `span` that has seen all events up to `after`.
    pub fn join(&self, span: &Span, after: u64, tx: &Sender) -> Joined {
        let mut state = self.state.lock();
        if let Some(reason) = &state.closed {
            if let Some(message) = reason {
                // The consumer receives the error if its buffer has space. Otherwise the stream just ends.
                let _ = tx.try_send(Err(StoreError::Poisoned { message: message.clone() }));
            }
            return Joined::Ended;
        }
        if after < state.floor {
            return Joined::History(state.floor);
        }
        let revision = state.revision;
        let missed: Vec<Event> = state
            .window
            .iter()
            .skip_while(|e| e.kv.mod_revision <= after)
            .filter(|e| span.contains(&e.kv.key))
            .cloned()
            .collect();
        let mut watcher = Watcher { tx: tx.clone(), sent: after };
        if !missed.is_empty() && !deliver(&mut watcher, &WatchBatch { events: missed.into(), revision }) {
            return Joined::Ended;
        }
        if watcher.sent < revision && !state.behind {
            state.behind = true;
            self.progress.notify_one();
        }
        state.add(span, watcher);
        Joined::Live
    }

    /// Sends a progress notification to every watch that is behind the newest revision.
    pub fn send_progress(&self) {
        let mut state = self.state.lock();
        let state = &mut *state;
        state.behind = false;
        let batch = WatchBatch { events: self.nothing.clone(), revision: state.revision };
        let mut empty = Vec::new();
        for (id, group) in &mut state.groups {
            group.watchers.retain_mut(|watcher| {
                if watcher.tx.is_closed() {
                    return false;
                }
                // Skip consumers with a backlog: they have events to process first.
                if watcher.sent < batch.revision && watcher.tx.capacity() > WATCH_BUFFER / 2 {
                    return deliver(watcher, &batch);
                }
                true
            });
            if group.watchers.is_empty() {
                empty.push(*id);
            }
        }
        for id in empty {
            state.remove_group(id);
        }
    }

    /// Sends progress notifications until `cancel`; must be spawned once per hub. Sleeps while
    /// nothing is written.
    pub async fn run(self: Arc<Self>, cancel: CancellationToken) {
        let work = async {
            loop {
                self.progress.notified().await;
                tokio::time::sleep(PROGRESS_INTERVAL).await;
                self.send_progress();
            }
        };
        tokio::select! {
            () = cancel.cancelled() => self.close(None),
            () = work => {}
        }
    }

    /// Restarts at `revision`, for example after installing a snapshot from another member. Every watch ends with
    /// `SlowWatcher` and must be recreated.
    pub fn reset(&self, revision: u64) {
        let mut state = self.state.lock();
        state.revision = revision;
        state.floor = revision;
        state.window.clear();
        state.window_bytes = 0;
        state.end_all(|| StoreError::SlowWatcher);
    }

    /// Ends all watches, with `Poisoned` if a reason is given and without an error otherwise.
    pub fn close(&self, reason: Option<String>) {
        let mut state = self.state.lock();
        if let Some(message) = &reason {
            state.end_all(|| StoreError::Poisoned { message: message.clone() });
        }
        state.groups.clear();
        state.by_span.clear();
        state.routes = Routes::default();
        state.window.clear();
        state.closed.get_or_insert(reason);
    }

    /// Returns the number of live watches.
    #[must_use]
    pub fn watchers(&self) -> usize {
        self.state.lock().groups.values().map(|g| g.watchers.len()).sum()
    }
}

/// Sends a batch, reserving the last slot of the buffer for an error. Returns `false` if the watch has ended.
fn deliver(watcher: &mut Watcher, batch: &WatchBatch) -> bool {
    if watcher.tx.capacity() <= 1 {
        let _ = watcher.tx.try_send(Err(StoreError::SlowWatcher));
        return false;
    }
    if batch.revision <= watcher.sent {
        return true;
    }
    let mut batch = batch.clone();
    // A revision can be read a moment before its events are published, and a watch may begin after it.
    let known = batch.events.partition_point(|event| event.kv.mod_revision <= watcher.sent);
    if known > 0 {
        batch.events = batch.events.iter().skip(known).cloned().collect();
    }
    watcher.sent = batch.revision;
    watcher.tx.try_send(Ok(batch)).is_ok()
}

impl State {
    /// Drops only complete revisions, because a watch joins after a revision, never within one.
    fn trim_window(&mut self) {
        while self.window.len() > WINDOW_EVENTS || self.window_bytes > WINDOW_BYTES {
            let Some(first) = self.window.front().map(|e| e.kv.mod_revision) else { break };
            while let Some(event) = self.window.pop_front_if(|e| e.kv.mod_revision == first) {
                self.window_bytes -= size_of(&event);
            }
            self.floor = first;
        }
    }

    fn add(&mut self, span: &Span, watcher: Watcher) {
        let id = match self.by_span.get(span) {
            Some(id) => *id,
            None => {
                self.next_id += 1;
                let id = self.next_id;
                self.by_span.insert(span.clone(), id);
                self.routes.insert(span, id);
                self.groups
                    .insert(id, Group { span: span.clone(), watchers: Vec::new(), pending: Vec::new() });
                id
            }
        };
        if let Some(group) = self.groups.get_mut(&id) {
            group.watchers.push(watcher);
        }
    }

    fn remove_group(&mut self, id: u64) {
        if let Some(group) = self.groups.remove(&id) {
            self.by_span.remove(&group.span);
            self.routes.remove(&group.span, id);
        }
    }

    fn end_all(&mut self, error: impl Fn() -> StoreError) {
        for (_, group) in self.groups.drain() {
            for watcher in group.watchers {
                let _ = watcher.tx.try_send(Err(error()));
            }
        }
        self.by_span.clear();
        self.routes = Routes::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{EventKind, KeyValue};

    fn event(mod_revision: u64) -> Event {
        let kv = KeyValue { key: "k".into(), mod_revision, ..KeyValue::default() };
        Event { kind: EventKind::Put, kv, prev: None }
    }

    #[test]
    fn unread_watch_is_closed() {
        let (hub, (tx, mut rx)) = (Hub::new(0), mpsc::channel(WATCH_BUFFER));
        hub.join(&Span::all(), 0, &tx);
        (1..=WATCH_BUFFER as u64).for_each(|revision| hub.publish(vec![event(revision)], revision));
        assert!(matches!(
            std::iter::from_fn(|| rx.try_recv().ok()).last(),
            Some(Err(StoreError::SlowWatcher))
        ));
        assert_eq!(hub.watchers(), 0);
    }

    #[test]
    fn watch_ahead_of_the_hub_receives_no_duplicates() {
        let (hub, (tx, mut rx)) = (Hub::new(0), mpsc::channel(WATCH_BUFFER));
        assert_eq!(hub.join(&Span::all(), 2, &tx), Joined::Live);
        hub.publish(vec![event(1)], 1);
        hub.publish(vec![event(2), event(3)], 3);
        let batch = rx.try_recv().unwrap().unwrap();
        assert_eq!(batch.events.iter().map(|event| event.kv.mod_revision).collect::<Vec<_>>(), [3]);
    }
}

//! A watch as a stream of bytes or events: the initial state, missed changes, live changes, bookmarks, and termination.

mod answer;
mod pacing;
mod peer_views;

pub(crate) use answer::answer;
pub(crate) use pacing::Pacing;
pub(crate) use peer_views::PeerViews;

use crate::body::Chain;
use crate::metrics::Metrics;
use crate::negotiate::{Accepted, Encoding};
use crate::render::{IncludeObject, View, protobuf};
use bytes::Bytes;
use futures::Stream;
use orlop_admission::conversion::Converter;
use orlop_admission::tasks::Tasks;
use orlop_apimachinery::{Object, Status, UserInfo};
use orlop_cacher::cache::{Delivery, EventType, WatchCache};
use orlop_client::{ApiError, WatchEvent};
use orlop_registry::{Context, Row};
use orlop_rest::read::{Reader, Watching};
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::mpsc::error::TryRecvError;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// How often an idle watch gets a bookmark.
const BOOKMARK_INTERVAL: Duration = Duration::from_secs(60);

/// The state that all watches share.
pub(crate) struct Watches {
    pub(crate) cache: Arc<WatchCache>,
    pub(crate) reader: Arc<Reader>,
    pub(crate) converter: Arc<Converter>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) tasks: Tasks,
    pub(crate) pacing: Pacing,
    pub(crate) peer_views: PeerViews,
    /// A watch without a timeout of its own lasts between one and two times this long.
    pub(crate) min_timeout: Duration,
}

/// The next item of a watch.
enum Next {
    Initial(Arc<Object>),
    InitialEnd(u64),
    Change(Delivery),
    Bookmark(u64),
    End,
}

/// The next item of a watch, after conversion and filtering.
enum VisibleEvent {
    Object(EventType, Arc<Object>),
    /// The revision, and whether the bookmark ends the initial events.
    Bookmark(u64, bool),
    /// The watch cannot continue.
    Failed(Status),
    End,
}

/// A running watch.
pub(crate) struct Watcher {
    watches: Arc<Watches>,
    row: Row,
    watching: Watching,
    initial: VecDeque<Arc<Object>>,
    missed: VecDeque<Delivery>,
    bookmarks: bool,
    next_bookmark: Instant,
    until: Option<Instant>,
    cancel: CancellationToken,
    bookmarked: u64,
}

impl Watcher {
    pub(crate) fn new(
        watches: &Arc<Watches>,
        row: &Row,
        mut watching: Watching,
        bookmarks: bool,
        timeout: Option<Duration>,
    ) -> Self {
        let jitter = Duration::from_secs(rand::random_range(0..15));
        Self {
            watches: watches.clone(),
            row: row.clone(),
            initial: std::mem::take(&mut watching.initial).into(),
            missed: std::mem::take(&mut watching.missed).into(),
            bookmarked: watching.revision,
            watching,
            bookmarks,
            next_bookmark: Instant::now() + BOOKMARK_INTERVAL - jitter,
            until: timeout.and_then(|timeout| Instant::now().checked_add(timeout)),
            cancel: watches.tasks.cancel.clone(),
        }
    }

    fn cache(&self) -> &WatchCache {
        &self.watches.cache
    }

    /// Returns the next item if it is available without waiting.
    fn ready(&mut self) -> Option<Next> {
        if let Some(object) = self.initial.pop_front() {
            return Some(Next::Initial(object));
        }
        if std::mem::take(&mut self.watching.bookmark_initial) {
            return Some(Next::InitialEnd(self.watching.revision));
        }
        if let Some(delivery) = self.missed.pop_front() {
            return Some(Next::Change(delivery));
        }
        self.watching.subscription.changes.try_recv().ok().map(Next::Change)
    }

    /// Waits for the next item. Cancel-safe: dropping the future loses nothing.
    async fn next(&mut self) -> Next {
        if let Some(next) = self.ready() {
            return next;
        }
        loop {
            let until = self.until.unwrap_or_else(|| Instant::now() + Duration::from_secs(86_400));
            tokio::select! {
                biased;
                change = self.watching.subscription.changes.recv() => {
                    return change.map_or(Next::End, Next::Change);
                }
                () = self.cancel.cancelled() => return Next::End,
                () = tokio::time::sleep_until(until) => return Next::End,
                () = tokio::time::sleep_until(self.next_bookmark), if self.bookmarks => {
                    self.next_bookmark = Instant::now() + BOOKMARK_INTERVAL;
                    // All changes up to the published revision are in the queue already.
                    let revision = self.cache().revision();
                    match self.watching.subscription.changes.try_recv() {
                        Ok(change) => {
                            self.next_bookmark = Instant::now();
                            return Next::Change(change);
                        }
                        // The cache was reloaded, so changes up to that revision were missed.
                        Err(TryRecvError::Disconnected) => return Next::End,
                        Err(TryRecvError::Empty) => {}
                    }
                    if revision > self.bookmarked {
                        self.bookmarked = revision;
                        return Next::Bookmark(revision);
                    }
                }
            }
        }
    }

    /// Converts an item for the client. Returns `None` if it is filtered out.
    async fn show(&self, next: Next) -> Option<VisibleEvent> {
        match next {
            Next::Initial(object) => Some(self.event(EventType::Added, object)),
            Next::InitialEnd(revision) => Some(VisibleEvent::Bookmark(revision, true)),
            Next::Bookmark(revision) => Some(VisibleEvent::Bookmark(revision, false)),
            Next::End => Some(VisibleEvent::End),
            Next::Change(delivery) => match self.classify(delivery).await {
                Ok(None) => None,
                Ok(Some(delivery)) => {
                    let object = self.watches.converter.view_change(&self.row, &delivery).await;
                    Some(object.map_or_else(VisibleEvent::Failed, |o| self.event(delivery.event, o)))
                }
                Err(status) => Some(VisibleEvent::Failed(status)),
            },
        }
    }

    fn event(&self, event: EventType, object: Arc<Object>) -> VisibleEvent {
        match self.watching.peer_view {
            None => VisibleEvent::Object(event, object),
            Some(view) => self
                .watches
                .peer_views
                .of(view, &object)
                .map_or_else(VisibleEvent::Failed, |reduced| VisibleEvent::Object(event, reduced)),
        }
    }

    /// Classifies a change if the selector can only be evaluated on converted objects.
    async fn classify(&self, delivery: Delivery) -> Result<Option<Delivery>, Status> {
        let Some(late) = &self.watching.late else { return Ok(Some(delivery)) };
        let was = match &delivery.change.old {
            Some(old) => late.selects(&*self.watches.converter.view(&self.row, old).await?),
            None => false,
        };
        let is = match &delivery.change.new {
            Some(new) => late.selects(&*self.watches.converter.view(&self.row, new).await?),
            None => false,
        };
        let event = match (was, is) {
            (false, false) => return Ok(None),
            (false, true) => EventType::Added,
            (true, true) => EventType::Modified,
            (true, false) => EventType::Deleted,
        };
        Ok(Some(Delivery { event, ..delivery }))
    }

    /// Returns the watch as JSON lines, at most `batch` per chunk.
    fn into_bytes(self, writer: Writer, batch: usize) -> impl Stream<Item = Chain> + Send + 'static {
        futures::stream::unfold(Some((self, writer, false)), move |state| async move {
            let (mut flow, mut writer, is_behind) = state?;
            let mut chain = Chain::default();
            let mut next = flow.next().await;
            if let (Some(pacing), Next::Change(_), false) = (&writer.deltas, &next, is_behind) {
                pacing.turn().await;
            }
            let mut left = batch;
            loop {
                if let Some(delta) = writer.delta(&next) {
                    flow.watches.metrics.watch_events.fetch_add(1, Ordering::Relaxed);
                    chain.push(delta);
                    left -= 1;
                // Boxed, so that an idle watch does not hold the memory for a conversion.
                } else if let Some(shown) = Box::pin(flow.show(next)).await {
                    if !writer.write(&flow, &mut chain, shown) {
                        return (!chain.is_empty()).then_some((chain, None));
                    }
                    left -= 1;
                }
                next = match (left > 0).then(|| flow.ready()).flatten() {
                    Some(more) => more,
                    None if chain.is_empty() => flow.next().await,
                    None => return Some((chain, Some((flow, writer, left == 0)))),
                };
            }
        })
    }

    /// Returns the watch as events that share the cache's objects.
    pub(crate) fn into_events(self) -> impl Stream<Item = Result<WatchEvent, ApiError>> + Send + 'static {
        futures::stream::unfold(self, |mut flow| async move {
            let shown = loop {
                let next = flow.next().await;
                if let Some(shown) = flow.show(next).await {
                    break shown;
                }
            };
            let event = match shown {
                VisibleEvent::Object(EventType::Added, object) => Ok(WatchEvent::Added(object)),
                VisibleEvent::Object(EventType::Modified, object) => Ok(WatchEvent::Modified(object)),
                VisibleEvent::Object(EventType::Deleted, object) => Ok(WatchEvent::Deleted(object)),
                VisibleEvent::Bookmark(resource_version, initial_events_end) => {
                    Ok(WatchEvent::Bookmark { resource_version, initial_events_end })
                }
                VisibleEvent::Failed(status) => Err(status.into()),
                VisibleEvent::End => return None,
            };
            flow.watches.metrics.watch_events.fetch_add(1, Ordering::Relaxed);
            Some((event, flow))
        })
    }
}

/// Renders events.
struct Writer {
    accepted: Accepted,
    include: IncludeObject,
    user: Arc<UserInfo>,
    first: bool,
    /// Set if modifications are sent as deltas.
    deltas: Option<Pacing>,
}

impl Writer {
    fn new(accepted: Accepted, include: IncludeObject, user: Arc<UserInfo>, deltas: Option<Pacing>) -> Self {
        Self { accepted, include, user, first: true, deltas }
    }

    /// Returns the line of a `DELTA` event, if the item can be sent as one.
    fn delta(&self, next: &Next) -> Option<Bytes> {
        match next {
            Next::Change(Delivery { change, event: EventType::Modified }) if self.deltas.is_some() => {
                change.delta(orlop_client::delta::event)
            }
            _ => None,
        }
    }

    /// Appends one event. Returns `false` to end the stream.
    fn write(&mut self, flow: &Watcher, chain: &mut Chain, shown: VisibleEvent) -> bool {
        let context = Context { now: jiff::Timestamp::now(), user: &self.user, random: 0 };
        let view = View { row: &flow.row, accepted: self.accepted, include: self.include, context };
        let first = std::mem::take(&mut self.first);
        let (head, object) = match shown {
            VisibleEvent::Object(event, object) => {
                let head = match event {
                    EventType::Added => ADDED,
                    EventType::Modified => MODIFIED,
                    EventType::Deleted => DELETED,
                };
                (head, view.event_object(&object, first))
            }
            VisibleEvent::Bookmark(revision, initial_end) => {
                (BOOKMARK, view.bookmark(revision, initial_end, first))
            }
            VisibleEvent::Failed(status) => (ADDED, Err(status)),
            VisibleEvent::End => return false,
        };
        flow.watches.metrics.watch_events.fetch_add(1, Ordering::Relaxed);
        let is_protobuf = self.accepted.encoding == Encoding::Protobuf;
        let framed = match object {
            Ok(object) if is_protobuf => protobuf::frame(head.kind, &object).map(|frame| chain.push(frame)),
            Ok(object) => {
                chain.push(Bytes::from_static(head.text));
                chain.push(object);
                chain.push(Bytes::from_static(b"}\n"));
                Ok(())
            }
            Err(status) => Err(status),
        };
        if let Err(status) = &framed {
            push_error(chain, status, self.accepted.encoding);
        }
        framed.is_ok()
    }
}

/// Appends the error event that ends a watch.
fn push_error(chain: &mut Chain, status: &Status, encoding: Encoding) {
    if encoding == Encoding::Protobuf {
        return protobuf::frame("ERROR", &status.to_json())
            .map(|frame| chain.push(frame))
            .unwrap_or_default();
    }
    chain.push(Bytes::from_static(b"{\"type\":\"ERROR\",\"object\":"));
    chain.push(Bytes::from(status.to_json()));
    chain.push(Bytes::from_static(b"}\n"));
}

/// The type of an event, and the JSON that precedes its object.
struct EventHead {
    kind: &'static str,
    text: &'static [u8],
}

const ADDED: EventHead = EventHead { kind: "ADDED", text: b"{\"type\":\"ADDED\",\"object\":" };
const MODIFIED: EventHead = EventHead { kind: "MODIFIED", text: b"{\"type\":\"MODIFIED\",\"object\":" };
const DELETED: EventHead = EventHead { kind: "DELETED", text: b"{\"type\":\"DELETED\",\"object\":" };
const BOOKMARK: EventHead = EventHead { kind: "BOOKMARK", text: b"{\"type\":\"BOOKMARK\",\"object\":" };

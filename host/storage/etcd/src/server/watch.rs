//! The `Watch` service, which multiplexes many watches on one stream. A watch with a slow client falls behind and
//! resumes from the history. Only a compaction ends it.

use super::Session;
use crate::convert::{signed, unsigned};
use crate::errors::to_status;
use crate::wire::{self, DELETE, WatchCreateRequest, WatchRequest, WatchResponse};
use futures::stream::{self, AbortHandle, BoxStream, SelectAll, Stream, StreamExt};
use orlop_grpc::{Requests, Status};
use orlop_raft::RaftStore;
use orlop_store::{EventKind, MAX_KEY, Span, Store, StoreError, WatchBatch, WatchReceiver};
use prost::Message;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, Interval, MissedTickBehavior};

/// Interval of progress notifications for idle watches that request them.
const PROGRESS: Duration = Duration::from_secs(5);
/// Bytes of events after which a response is split: at the end of the revision, or immediately if the client accepts
/// fragments.
const ANSWER_BYTES: usize = 1 << 20;
/// Maximum number of watches per stream.
const MAX_WATCHES: usize = 100_000;
/// The watch ID of a response for all watches of a stream, or for a watch that could not be created.
const NO_WATCH_ID: i64 = -1;
/// Delay before retrying when the member temporarily cannot serve a watch.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Why a watch was not created. Clients receive the text as `cancel_reason` and match on etcd's wording.
#[derive(Debug, thiserror::Error)]
enum CreateError {
    #[error("{}", orlop_grpc::describe(.0))]
    Denied(Status),
    #[error("mvcc: watcher range is empty")]
    EmptyRange,
    #[error("a stream can have at most {MAX_WATCHES} watches, and a key at most {MAX_KEY} bytes")]
    Limit,
    #[error("mvcc: duplicate watch ID provided on the WatchStream")]
    DuplicateId,
}

/// Streams every event of a span after a revision. An error is the last item.
pub(super) fn follow(
    store: Arc<RaftStore>,
    span: Span,
    after: u64,
) -> BoxStream<'static, Result<WatchBatch, StoreError>> {
    let next = move |state: Option<(u64, Option<WatchReceiver>)>| {
        let (store, span) = (store.clone(), span.clone());
        async move {
            let (after, mut watch) = state?;
            loop {
                let batch = match &mut watch {
                    Some(batches) => batches.recv().await.unwrap_or(Err(StoreError::Unavailable)),
                    None => match store.watch(span.start.clone(), span.end.clone(), after).await {
                        Ok(batches) => {
                            watch = Some(batches);
                            continue;
                        }
                        Err(error) => Err(error),
                    },
                };
                match batch {
                    Ok(batch) => return Some((Ok(batch.clone()), Some((batch.revision, watch)))),
                    Err(StoreError::SlowWatcher) => {}
                    Err(StoreError::Unavailable) => tokio::time::sleep(RETRY_DELAY).await,
                    Err(error) => return Some((Err(error), None)),
                }
                watch = None;
            }
        }
    };
    stream::unfold(Some((after, None)), next).boxed()
}

struct Watch {
    request: WatchCreateRequest,
    abort: AbortHandle,
    /// All events up to this revision have been sent.
    reached: u64,
    /// Whether no events were sent since the last progress interval.
    is_quiet: bool,
}

struct Watches {
    session: Arc<Session>,
    /// `None` once the client has closed its side of the stream.
    requests: Option<Requests>,
    watches: BTreeMap<i64, Watch>,
    batches: SelectAll<BoxStream<'static, (i64, Result<WatchBatch, StoreError>)>>,
    answers: VecDeque<WatchResponse>,
    next_id: i64,
    ticks: Interval,
    /// A pending progress request: the revision at that time, and the watches that have not reached it.
    asked: Option<(u64, BTreeSet<i64>)>,
    /// The revision of the last event sent to any watch.
    newest: u64,
}

pub(super) fn serve(
    session: Arc<Session>,
    requests: Requests,
) -> impl Stream<Item = Result<WatchResponse, Status>> {
    let mut ticks = tokio::time::interval_at(Instant::now() + PROGRESS, PROGRESS);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (watches, batches, answers) = Default::default();
    let all = Watches {
        session,
        requests: Some(requests),
        watches,
        batches,
        answers,
        next_id: 0,
        ticks,
        asked: None,
        newest: 0,
    };
    stream::try_unfold(all, |mut all| async move { Ok(Some((all.next().await?, all))) })
}

impl Watches {
    async fn next(&mut self) -> Result<WatchResponse, Status> {
        loop {
            if let Some(answer) = self.answers.pop_front() {
                return Ok(answer);
            }
            let requests = self.requests.as_mut();
            tokio::select! {
                Some(request) = async { Some(requests?.next().await) } => match request? {
                    Some(request) => self.handle_request(request),
                    None => self.requests = None,
                },
                Some((id, batch)) = self.batches.next() => self.take(id, batch)?,
                _ = self.ticks.tick() => self.notify_idle_watches(),
            }
            self.report_progress();
        }
    }

    fn answer(&self, watch_id: i64, revision: u64) -> WatchResponse {
        WatchResponse { header: self.session.header(revision), watch_id, ..WatchResponse::default() }
    }

    fn handle_request(&mut self, request: WatchRequest) {
        let now = self.session.store.revision();
        if let Some(create) = request.create {
            let answer = match self.create(create, now) {
                Ok(id) => self.answer(id, now),
                Err(error) => WatchResponse {
                    canceled: true,
                    cancel_reason: error.to_string(),
                    ..self.answer(NO_WATCH_ID, now)
                },
            };
            self.answers.push_back(WatchResponse { created: true, ..answer });
        } else if let Some(wire::Id { id }) = request.cancel {
            self.end(id, self.answer(id, now));
        } else if request.progress.is_some() {
            let lagging = self.watches.iter().filter(|(_, watch)| watch.reached < now);
            self.asked = Some((now, lagging.map(|(id, _)| *id).collect()));
            self.session.store.request_progress();
        }
    }

    fn create(&mut self, request: WatchCreateRequest, now: u64) -> Result<i64, CreateError> {
        let start = if request.key.is_empty() { "\0".into() } else { request.key.clone() };
        let span = Span { start, end: request.range_end.clone() };
        self.session.permissions.read(&span).map_err(CreateError::Denied)?;
        if !span.is_single() && !span.is_open() && span.end <= span.start {
            return Err(CreateError::EmptyRange);
        }
        if self.watches.len() >= MAX_WATCHES || span.start.len().max(span.end.len()) > MAX_KEY {
            return Err(CreateError::Limit);
        }
        let mut id = request.watch_id;
        if id == 0 {
            id = (self.next_id..).find(|id| !self.watches.contains_key(id)).unwrap_or(NO_WATCH_ID);
            self.next_id = id + 1;
        } else if id == NO_WATCH_ID || self.watches.contains_key(&id) {
            return Err(CreateError::DuplicateId);
        }
        // A watch that starts at a future revision skips the events before it.
        let reached = unsigned(request.start_revision).checked_sub(1).unwrap_or(now);
        let (batches, abort) = stream::abortable(follow(self.session.store.clone(), span, reached.min(now)));
        self.batches.push(batches.map(move |batch| (id, batch)).boxed());
        self.watches.insert(id, Watch { request, abort, reached, is_quiet: true });
        if let Some((_, lagging)) = self.asked.as_mut().filter(|(revision, _)| reached < *revision) {
            lagging.insert(id);
        }
        Ok(id)
    }

    fn end(&mut self, id: i64, answer: WatchResponse) {
        if let Some(watch) = self.watches.remove(&id) {
            watch.abort.abort();
            self.asked.iter_mut().for_each(|(_, lagging)| _ = lagging.remove(&id));
            self.answers.push_back(WatchResponse { canceled: true, ..answer });
        }
    }

    fn take(&mut self, id: i64, batch: Result<WatchBatch, StoreError>) -> Result<(), Status> {
        let batch = match batch {
            Ok(batch) => batch,
            Err(StoreError::Compacted { compacted, .. }) => {
                let answer = self.answer(id, self.session.store.revision());
                self.end(id, WatchResponse { compact_revision: signed(compacted + 1), ..answer });
                return Ok(());
            }
            Err(error) => return Err(to_status(error)),
        };
        let empty = self.answer(id, batch.revision);
        let Some(Watch { request, reached, is_quiet, .. }) = self.watches.get_mut(&id) else { return Ok(()) };
        let (mut answer, mut bytes) = (empty.clone(), 0);
        for event in batch.events.iter().filter(|event| event.kv.mod_revision > *reached) {
            let kind = if event.kind == EventKind::Delete { DELETE } else { 0 };
            if request.filters.contains(&kind) {
                continue;
            }
            let revision = event.kv.mod_revision;
            let before =
                answer.events.last().and_then(|last| last.kv.as_ref()).map_or(0, |kv| kv.mod_revision);
            let goes_on = before == signed(revision);
            if bytes >= ANSWER_BYTES && (request.fragment || !goes_on) {
                (answer.fragment, bytes) = (goes_on, 0);
                answer.header = self.session.header(unsigned(before));
                self.answers.push_back(std::mem::replace(&mut answer, empty.clone()));
            }
            let prev_kv = event.prev.as_ref().filter(|_| request.prev_kv).cloned().map(Into::into);
            let event = wire::Event { kind, kv: Some(event.kv.clone().into()), prev_kv };
            bytes += event.encoded_len();
            answer.events.push(event);
            (*is_quiet, self.newest) = (false, self.newest.max(revision));
        }
        *reached = batch.revision.max(*reached);
        self.answers.extend(Some(answer).filter(|answer| !answer.events.is_empty()));
        if let Some((_, lagging)) = self.asked.as_mut().filter(|(revision, _)| *reached >= *revision) {
            lagging.remove(&id);
        }
        Ok(())
    }

    fn notify_idle_watches(&mut self) {
        let now = self.session.store.revision();
        let mut quiet = Vec::new();
        for (id, watch) in &mut self.watches {
            if std::mem::replace(&mut watch.is_quiet, true)
                && watch.request.progress_notify
                && watch.reached <= now
            {
                quiet.push((*id, watch.reached));
            }
        }
        for (id, reached) in quiet {
            self.answers.push_back(self.answer(id, reached));
        }
    }

    /// Responds to a progress request once every watch has reached its revision. Clients resume from the reported
    /// revision, so if the watches differ, each gets its own.
    fn report_progress(&mut self) {
        let Some((asked, _)) = self.asked.take_if(|(_, lagging)| lagging.is_empty()) else { return };
        let now = self.session.store.revision();
        let all: Vec<_> = self.watches.iter().map(|(id, watch)| (*id, watch.reached.min(now))).collect();
        let least = all.iter().map(|(_, reached)| *reached).min().unwrap_or(asked);
        for (id, revision) in if least >= self.newest { vec![(NO_WATCH_ID, least)] } else { all } {
            self.answers.push_back(self.answer(id, revision));
        }
    }
}

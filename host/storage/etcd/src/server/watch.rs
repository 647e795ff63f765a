//! The service `Watch`: many watches on one stream. One whose client is slow falls behind and goes on from the
//! history; only a compaction ends it.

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

/// How often a watch that wants it is told of the revision, where nothing else happens.
const PROGRESS: Duration = Duration::from_secs(5);
/// Bytes of events after which an answer ends: with their revision, or at once where the client joins fragments.
const ANSWER_BYTES: usize = 1 << 20;
/// Watches of one stream.
const MAX_WATCHES: usize = 100_000;
/// The id of what is said to all watches of a stream, or to one that never began.
const NOBODY: i64 = -1;
/// Pause where the member cannot serve a watch just now.
const PAUSE: Duration = Duration::from_millis(100);

/// Every event of a span after a revision. An error is the last item.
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
                    Err(StoreError::Unavailable) => tokio::time::sleep(PAUSE).await,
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
    /// Every event up to here was answered.
    reached: u64,
    /// Whether there were none since progress was last due.
    is_quiet: bool,
}

struct Watches {
    session: Arc<Session>,
    /// `None` where the client has said all.
    requests: Option<Requests>,
    watches: BTreeMap<i64, Watch>,
    batches: SelectAll<BoxStream<'static, (i64, Result<WatchBatch, StoreError>)>>,
    answers: VecDeque<WatchResponse>,
    next_id: i64,
    ticks: Interval,
    /// Where the client has asked for progress: the revision then, and the watches that have not come so far.
    asked: Option<(u64, BTreeSet<i64>)>,
    /// Revision of the last event that any watch was told.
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
                    Some(request) => self.obey(request),
                    None => self.requests = None,
                },
                Some((id, batch)) = self.batches.next() => self.take(id, batch)?,
                _ = self.ticks.tick() => self.tell_quiet_ones(),
            }
            self.tell_progress();
        }
    }

    fn answer(&self, watch_id: i64, revision: u64) -> WatchResponse {
        WatchResponse { header: self.session.header(revision), watch_id, ..WatchResponse::default() }
    }

    fn obey(&mut self, request: WatchRequest) {
        let now = self.session.store.revision();
        if let Some(create) = request.create {
            let answer = match self.create(create, now) {
                Ok(id) => self.answer(id, now),
                Err(cancel_reason) => {
                    WatchResponse { canceled: true, cancel_reason, ..self.answer(NOBODY, now) }
                }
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

    fn create(&mut self, request: WatchCreateRequest, now: u64) -> Result<i64, String> {
        let start = if request.key.is_empty() { "\0".into() } else { request.key.clone() };
        let span = Span { start, end: request.range_end.clone() };
        self.session.rights.read(&span).map_err(|status| orlop_grpc::describe(&status))?;
        if !span.is_single() && !span.is_open() && span.end <= span.start {
            return Err("mvcc: watcher range is empty".to_owned());
        }
        if self.watches.len() >= MAX_WATCHES || span.start.len().max(span.end.len()) > MAX_KEY {
            return Err(format!(
                "a stream has at most {MAX_WATCHES} watches, and a key at most {MAX_KEY} bytes"
            ));
        }
        let mut id = request.watch_id;
        if id == 0 {
            id = (self.next_id..).find(|id| !self.watches.contains_key(id)).unwrap_or(NOBODY);
            self.next_id = id + 1;
        } else if id == NOBODY || self.watches.contains_key(&id) {
            return Err("mvcc: duplicate watch ID provided on the WatchStream".to_owned());
        }
        // One that begins in the future leaves out what comes before.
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

    fn tell_quiet_ones(&mut self) {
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

    /// Answers a request for progress once every watch has come so far. Clients resume from what they are told, so
    /// where one watch has gone further than another, each is told its own revision.
    fn tell_progress(&mut self) {
        let Some((asked, _)) = self.asked.take_if(|(_, lagging)| lagging.is_empty()) else { return };
        let now = self.session.store.revision();
        let all: Vec<_> = self.watches.iter().map(|(id, watch)| (*id, watch.reached.min(now))).collect();
        let least = all.iter().map(|(_, reached)| *reached).min().unwrap_or(asked);
        for (id, revision) in if least >= self.newest { vec![(NOBODY, least)] } else { all } {
            self.answers.push_back(self.answer(id, revision));
        }
    }
}

//! Group commit: collects requests while earlier batches are being written, and proposes them as one log entry.

use crate::housekeeping::snapshot_if_due;
use crate::log::LogStore;
use crate::published::Published;
use crate::replica::{Metrics, TIMEOUT, leading};
use crate::space::Headroom;
use crate::state::chain;
use crate::types::{Command, TypeConfig};
use openraft::Raft;
use openraft::error::{ClientWriteError, RaftError};
use openraft::metrics::RaftDataMetrics;
use orlop_store::{NEWEST, Outcome, Request, StoreError, encode_batch, size_hint};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Maximum number of requests in one log entry.
const BATCH_REQUESTS: usize = 1024;
/// Maximum bytes in one log entry. A larger request is proposed alone.
const BATCH_BYTES: usize = 1 << 20;
/// Maximum number of queued requests.
pub(crate) const QUEUE: usize = 4096;
/// Maximum number of batches being replicated at once. A single member writes one batch at a time.
pub(crate) const PIPELINE: u32 = 3;
/// A leader that has not heard from a quorum for this long stops proposing.
const ISOLATED: Duration = Duration::from_secs(2);

/// Why a write has no outcome.
pub(crate) enum WriteError {
    /// This member is not the leader or has lost its quorum. The request can be retried elsewhere.
    NotProposed(Request),
    /// The store rejected the request, or the outcome is unknown.
    Refused(StoreError),
}

/// A write that waits to be proposed.
pub(crate) struct Proposal {
    pub(crate) request: Request,
    pub(crate) urgent: bool,
    /// If set, the request was decided in this term and must not be proposed in a later one.
    pub(crate) term: Option<u64>,
    /// Receives the index of the request's log entry and its outcome.
    pub(crate) reply: Reply,
}

type Reply = oneshot::Sender<Result<(u64, Outcome), WriteError>>;

/// The task that batches and proposes writes.
#[derive(Clone)]
pub(crate) struct Proposer {
    pub(crate) raft: Raft<TypeConfig>,
    pub(crate) log: LogStore,
    pub(crate) published: Arc<Published>,
    pub(crate) metrics: watch::Receiver<Metrics>,
    pub(crate) data: watch::Receiver<RaftDataMetrics<u64>>,
    pub(crate) pipeline: Arc<Semaphore>,
    pub(crate) tracker: TaskTracker,
}

impl Proposer {
    pub(crate) async fn run(self, mut queue: mpsc::Receiver<Proposal>, cancel: CancellationToken) {
        let mut waiting = Vec::new();
        loop {
            tokio::select! {
                biased;
                () = cancel.cancelled() => return,
                n = queue.recv_many(&mut waiting, BATCH_REQUESTS) => {
                    if n == 0 {
                        return;
                    }
                }
            }
            let headroom = self.published.space.cluster_headroom();
            refuse_without(headroom, &mut waiting);
            let mut rest = std::mem::take(&mut waiting).into_iter().peekable();
            while rest.peek().is_some() {
                let (mut taken, mut size) = (Vec::new(), 0);
                while let Some(p) =
                    rest.next_if(|p| taken.is_empty() || size + size_hint(&p.request) <= BATCH_BYTES)
                {
                    size += size_hint(&p.request);
                    taken.push(p);
                }
                let Ok(permit) = self.pipeline.clone().acquire_owned().await else { return };
                let leads = self.term();
                let (mut batch, mut replies) = (Vec::new(), Vec::new());
                // Skip requests whose caller has given up. It was told that the outcome is unknown, and not applying
                // is safer.
                for Proposal { request, term, reply, .. } in
                    taken.into_iter().filter(|p| !p.reply.is_closed())
                {
                    if leads.is_some() && term.is_none_or(|term| Some(term) == leads) {
                        batch.push(request);
                        replies.push(reply);
                    } else {
                        let _ = reply.send(Err(WriteError::NotProposed(request)));
                    }
                }
                if batch.is_empty() {
                    continue;
                }
                if headroom == Headroom::Little {
                    // Compact the history first. If the deletion is in the same batch, its history is never written.
                    batch.push(Request::Compact { revision: NEWEST });
                }
                if self.published.is_alone() {
                    self.propose(batch, replies).await;
                } else {
                    let this = self.clone();
                    self.tracker.spawn(async move {
                        this.propose(batch, replies).await;
                        drop(permit);
                    });
                }
            }
            snapshot_if_due(&self.log, &self.raft, headroom).await;
        }
    }

    /// Returns the term in which this member leads, unless it has lost contact with a quorum.
    fn term(&self) -> Option<u64> {
        let silence = self.data.borrow().millis_since_quorum_ack;
        let has_others =
            self.published.is_alone() || silence.is_none_or(|ms| u128::from(ms) < ISOLATED.as_millis());
        leading(&self.metrics.borrow()).filter(|_| has_others)
    }

    async fn propose(&self, batch: Vec<Request>, replies: Vec<Reply>) {
        let write = self.raft.client_write(Command(encode_batch(&batch).into()));
        let result = if self.published.is_alone() {
            write.await
        } else {
            match tokio::time::timeout(TIMEOUT, write).await {
                Ok(result) => result,
                // The batch may still commit when the other members return.
                Err(_) => return self.refuse(replies),
            }
        };
        match result {
            Ok(response) => {
                let index = response.log_id.index;
                for (reply, outcome) in replies.into_iter().zip(response.data.0) {
                    let _ = reply.send(Ok((index, outcome)));
                }
            }
            Err(error) => {
                let fatal = match &error {
                    RaftError::Fatal(openraft::error::Fatal::Stopped) => None,
                    RaftError::Fatal(fatal) => Some(chain(fatal)),
                    // Another member leads. It may already have the entry, or get it from a member that does.
                    RaftError::APIError(
                        ClientWriteError::ForwardToLeader(_) | ClientWriteError::ChangeMembershipError(_),
                    ) => None,
                };
                if let Some(message) = &fatal {
                    self.published.write_failed(message);
                }
                self.refuse(replies);
            }
        }
    }

    fn refuse(&self, replies: Vec<Reply>) {
        for reply in replies {
            let _ = reply.send(Err(WriteError::Refused(self.published.refusal())));
        }
    }
}

/// Fails writes with `NoSpace` before the engine hits a full disk, from which it cannot recover.
fn refuse_without(headroom: Headroom, waiting: &mut Vec<Proposal>) {
    if headroom == Headroom::Enough {
        return;
    }
    for proposal in std::mem::take(waiting) {
        if headroom == Headroom::Little && (proposal.urgent || !proposal.request.adds()) {
            waiting.push(proposal);
        } else {
            let _ = proposal.reply.send(Err(WriteError::Refused(StoreError::NoSpace)));
        }
    }
}

//! Collects what is asked for while earlier batches are on their way to the disks, and proposes it as
//! one log entry.

use crate::housekeeping::snapshot_where_due;
use crate::log::LogStore;
use crate::published::Published;
use crate::replica::{Metrics, TIMEOUT, leading};
use crate::space::Room;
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

/// Requests in one log entry.
const BATCH_REQUESTS: usize = 1024;
/// Bytes in one log entry; a larger request goes alone.
const BATCH_BYTES: usize = 1 << 20;
/// Requests that wait for the proposer.
pub(crate) const QUEUE: usize = 4096;
/// Batches on their way to other members at once. The disks of a lone member take one at a time.
pub(crate) const PIPELINE: u32 = 3;
/// A leader that no majority has answered for so long proposes nothing more.
const ISOLATED: Duration = Duration::from_secs(2);

/// Why a write has no outcome.
pub(crate) enum WriteError {
    /// This member does not lead, or has lost the majority. The request can go elsewhere.
    NotProposed(Request),
    /// The store refused, or nobody knows.
    Refused(StoreError),
}

/// A write that waits to be proposed.
pub(crate) struct Proposal {
    pub(crate) request: Request,
    pub(crate) urgent: bool,
    /// The term in which it was decided, where it must not be proposed in a later one.
    pub(crate) term: Option<u64>,
    /// The entry that it came with, and its outcome.
    pub(crate) reply: Reply,
}

type Reply = oneshot::Sender<Result<(u64, Outcome), WriteError>>;

/// What proposes.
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
            let room = self.published.space.room_of_all();
            refuse_without(room, &mut waiting);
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
                // Somebody who has given up was told that nobody knows; better nothing happens.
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
                if room == Room::Little {
                    // The past goes first. With the deletion in one batch it is not even written.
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
            snapshot_where_due(&self.log, &self.raft, room).await;
        }
    }

    /// The term in which this member leads, unless it has lost the others.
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
                // It may still happen when the others come back.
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
                    // Another member leads. It may have the entry, or get it from one that has it.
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

/// Answers `NoSpace` before the engine runs into a full disk, from which it cannot return.
fn refuse_without(room: Room, waiting: &mut Vec<Proposal>) {
    if room == Room::Enough {
        return;
    }
    for proposal in std::mem::take(waiting) {
        if room == Room::Little && (proposal.urgent || !proposal.request.adds()) {
            waiting.push(proposal);
        } else {
            let _ = proposal.reply.send(Err(WriteError::Refused(StoreError::NoSpace)));
        }
    }
}

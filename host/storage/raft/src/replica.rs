//! This member among the others: who leads, how writes and linearizable reads reach the leader, and
//! what this member answers to others.
//!
//! A write is tried again only where nobody can have proposed it; a read always may. Both end after
//! [`TIMEOUT`], and soon while there is no majority.

use crate::identity::Identity;
use crate::peers::{Peer, Peers};
use crate::proposer::{Proposal, WriteError};
use crate::published::Published;
use crate::space::Room;
use crate::transport::CallError;
use crate::types::{LogId, MemberId, Node, StoredMembership, TypeConfig};
use crate::wire::{Answer, Ask, Hello, Lease, Refusal, StoreFailure};
use openraft::metrics::RaftServerMetrics;
use openraft::raft::{AppendEntriesRequest, VoteRequest};
use openraft::{CommittedLeaderId, Raft, ServerState, Vote};
use orlop_store::{Outcome, Request, StoreError, decode_outcome, encode_outcome, validate};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// How long a request waits for a leader and a majority.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(4);
/// The same while the request before waited in vain.
const TIMEOUT_WITHOUT_HOPE: Duration = Duration::from_millis(300);
/// How long a write waits until this member has what the leader has acknowledged.
const CATCH_UP: Duration = Duration::from_secs(2);
/// How long a former leader may take to answer.
const LAST_WORDS: Duration = Duration::from_millis(500);
/// Pause before the leader is looked for again.
const RETRY: Duration = Duration::from_millis(20);
/// How long a majority may take to confirm that the leader still leads.
const CONFIRM: Duration = Duration::from_secs(1);
/// Reads that wait for the next confirmation.
pub(crate) const READS: usize = 4096;

pub(crate) type Metrics = RaftServerMetrics<MemberId, Node>;
/// A read that waits for the entry that it must see.
pub(crate) type Confirmation = oneshot::Sender<Option<u64>>;

/// The term in which this member leads, where it does.
pub(crate) fn leading(metrics: &Metrics) -> Option<u64> {
    (metrics.state == ServerState::Leader).then_some(metrics.vote.leader_id.term)
}

/// Who leads, as this member knows it.
pub(crate) enum Leader {
    Me,
    Other(Arc<Peer>),
    Nobody,
}

/// This member.
pub(crate) struct Replica {
    pub(crate) me: Identity,
    pub(crate) client_url: String,
    pub(crate) raft: Raft<TypeConfig>,
    pub(crate) published: Arc<Published>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) metrics: watch::Receiver<Metrics>,
    pub(crate) proposals: mpsc::Sender<Proposal>,
    pub(crate) reads: mpsc::Sender<Confirmation>,
    /// Permits to have a batch on its way. Whoever holds them all keeps others from proposing.
    pub(crate) pipeline: Arc<Semaphore>,
    /// Connections from other members.
    pub(crate) callers: Mutex<HashMap<MemberId, usize>>,
    /// Held while the members change.
    pub(crate) change: tokio::sync::Mutex<()>,
    /// Whether the last request waited in vain.
    pub(crate) hopeless: AtomicBool,
    pub(crate) tracker: TaskTracker,
    /// The caller's: nothing more is to be begun.
    pub(crate) cancel: CancellationToken,
    /// Cancelled when this member was removed.
    pub(crate) removed: CancellationToken,
}

impl Replica {
    pub(crate) fn leader(&self) -> Leader {
        let metrics = self.metrics.borrow();
        if metrics.state == ServerState::Leader {
            return Leader::Me;
        }
        let Some(id) = metrics.current_leader.filter(|id| *id != self.me.member) else {
            return Leader::Nobody;
        };
        match metrics.membership_config.membership().get_node(&id) {
            Some(node) => Leader::Other(self.peers.get(id, node)),
            None => Leader::Nobody,
        }
    }

    /// Returns when somebody else may lead, or it is time to look again.
    pub(crate) async fn pause(&self) {
        let mut metrics = self.metrics.clone();
        metrics.mark_unchanged();
        if let Ok(Err(_ended)) = tokio::time::timeout(RETRY, metrics.changed()).await {
            tokio::time::sleep(RETRY).await;
        }
    }

    /// What keeps this member from serving for good.
    pub(crate) fn check(&self) -> Result<(), StoreError> {
        match self.published.poison() {
            Some(message) => Err(StoreError::Poisoned { message }),
            None if self.cancel.is_cancelled() => Err(StoreError::Unavailable),
            None => Ok(()),
        }
    }

    pub(crate) async fn patiently<T>(
        &self,
        work: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        let hopeless = self.hopeless.load(Ordering::Relaxed);
        let patience = if hopeless { TIMEOUT_WITHOUT_HOPE } else { TIMEOUT };
        let result = tokio::time::timeout(patience, work).await;
        if hopeless != result.is_err() {
            self.hopeless.store(result.is_err(), Ordering::Relaxed);
        }
        result.unwrap_or_else(|_| Err(self.published.refusal()))
    }

    // === Writes ===

    pub(crate) async fn write(&self, mut request: Request, urgent: bool) -> Outcome {
        if self.published.is_alone() {
            // Nobody is waited for but the own disk, which may take its time.
            match self.propose(request, urgent, None).await {
                Ok((_, outcome)) => return outcome,
                Err(WriteError::Refused(error)) => return Err(error),
                Err(WriteError::NotProposed(back)) => request = back,
            }
        }
        self.patiently(async {
            loop {
                self.check()?;
                match self.leader() {
                    Leader::Me => match self.propose(request, urgent, None).await {
                        Ok((_, outcome)) => return outcome,
                        Err(WriteError::Refused(error)) => return Err(error),
                        Err(WriteError::NotProposed(back)) => request = back,
                    },
                    Leader::Other(peer) => {
                        if let Some(result) = self.forward(&peer, &request, urgent).await {
                            return result;
                        }
                    }
                    Leader::Nobody => {}
                }
                self.pause().await;
            }
        })
        .await
    }

    /// Proposes a write here. Returns the entry that it came with, too.
    pub(crate) async fn propose(
        &self,
        request: Request,
        urgent: bool,
        term: Option<u64>,
    ) -> Result<(u64, Outcome), WriteError> {
        let (reply, answer) = oneshot::channel();
        let stopped = || WriteError::Refused(self.published.refusal());
        self.proposals.send(Proposal { request, urgent, term, reply }).await.map_err(|_| stopped())?;
        answer.await.map_err(|_| stopped())?
    }

    /// `None` where the write was certainly not proposed.
    async fn forward(&self, peer: &Peer, request: &Request, urgent: bool) -> Option<Outcome> {
        let ask = Ask::Write { urgent, request: request.clone() };
        let answer = tokio::select! {
            answer = peer.request(&ask) => answer,
            () = self.deposed(peer.place.member) => Err(CallError::Lost),
        };
        match answer {
            Ok(Answer::Written { index, outcome }) => {
                // Whoever writes often reads what came of it at once, here.
                let _ = tokio::time::timeout(CATCH_UP, self.published.wait_applied(index)).await;
                Some(decode_outcome(&outcome, request).unwrap_or(Err(StoreError::Unavailable)))
            }
            Ok(Answer::Refused(failure)) => Some(Err(failure.error())),
            Ok(Answer::NotLeader) | Err(CallError::NotSent) => None,
            Ok(_) | Err(CallError::Lost) => Some(Err(StoreError::Unavailable)),
        }
    }

    /// Returns when a member has ceased to lead and has had time to answer what it was asked before. One
    /// that cannot be reached never does.
    async fn deposed(&self, leader: MemberId) {
        let mut metrics = self.metrics.clone();
        let ended = metrics.wait_for(|m| m.current_leader != Some(leader)).await.is_ok();
        if ended {
            tokio::time::sleep(LAST_WORDS).await;
        }
    }

    // === Reads ===

    /// Waits until what is applied here holds everything that was acknowledged before the call.
    pub(crate) async fn linearizable(&self) -> Result<(), StoreError> {
        // A lone member acknowledges only what it has applied.
        if self.published.is_alone() {
            return Ok(());
        }
        self.patiently(async {
            loop {
                self.check()?;
                let (reply, answer) = oneshot::channel();
                self.reads.send(reply).await.map_err(|_| self.published.refusal())?;
                if let Ok(Some(index)) = answer.await {
                    return if self.published.wait_applied(index).await {
                        Ok(())
                    } else {
                        Err(StoreError::Unavailable)
                    };
                }
                self.pause().await;
            }
        })
        .await
    }

    /// Asks the leader which entry a read must see, once for all reads that wait.
    pub(crate) async fn confirm(self: Arc<Self>, mut queue: mpsc::Receiver<Confirmation>) {
        let mut waiting = Vec::new();
        loop {
            tokio::select! {
                () = self.cancel.cancelled() => return,
                received = queue.recv_many(&mut waiting, READS) => {
                    if received == 0 {
                        return;
                    }
                }
            }
            let index = match self.leader() {
                Leader::Me => self.read_index().await,
                Leader::Other(peer) => {
                    match tokio::time::timeout(CONFIRM, peer.request(&Ask::ReadIndex)).await {
                        Ok(Ok(Answer::Index(index))) => Some(index),
                        _ => None,
                    }
                }
                Leader::Nobody => None,
            };
            for read in waiting.drain(..) {
                let _ = read.send(index);
            }
        }
    }

    /// The entry that a read must see, where a majority confirms that this member leads.
    async fn read_index(&self) -> Option<u64> {
        let (index, _) = tokio::time::timeout(CONFIRM, self.raft.get_read_log_id()).await.ok()?.ok()?;
        Some(index.map_or(0, |id| id.index))
    }

    // === Other members ===

    /// Whether this member talks to the caller.
    pub(crate) fn admit(&self, hello: &Hello) -> Result<(), Refusal> {
        if hello.cluster != self.me.cluster {
            return Err(Refusal::Cluster { cluster: self.me.cluster });
        }
        if hello.to != self.me.member {
            return Err(Refusal::Member { member: self.me.member });
        }
        let membership = self.published.membership();
        let effective = self.metrics.borrow().membership_config.clone();
        let is_in = |m: &StoredMembership| m.membership().get_node(&hello.from).is_some();
        // Whoever knows a newer membership may have come with it; a member that waits to be added knows none.
        if !is_in(&membership)
            && !is_in(&effective)
            && hello.known <= *membership.log_id()
            && let Some(by) = *membership.log_id()
        {
            return Err(Refusal::Removed { by });
        }
        self.peers.called(hello.from, &hello.address);
        Ok(())
    }

    pub(crate) async fn answer(self: &Arc<Self>, from: MemberId, ask: Ask) -> Answer {
        let unavailable = || Answer::Refused(StoreFailure::new(&StoreError::Unavailable));
        match ask {
            // The engine cannot return from a full disk, and the leader tries again.
            Ask::Append(request)
                if !request.entries.is_empty() && self.published.space.room() == Room::None =>
            {
                unavailable()
            }
            Ask::Health => Answer::Health(self.health()),
            Ask::Lease { id, renew } => {
                self.lease_as_leader(id, renew).await.map_or(Answer::NotLeader, Answer::Lease)
            }
            Ask::Append(request) => match self.raft.append_entries(request).await {
                Ok(response) => Answer::Append(response),
                Err(_) => unavailable(),
            },
            Ask::Vote { request, lease } => {
                let leader = self.metrics.borrow().current_leader;
                let ended = match lease {
                    Lease::Holds => false,
                    Lease::HandedOver => true,
                    Lease::LeaderDied => match leader {
                        Some(leader) => leader != self.me.member && self.is_dead(leader).await,
                        None => false,
                    },
                };
                if ended {
                    let _ = self.raft.append_entries(end_lease(&request)).await;
                }
                match self.raft.vote(request).await {
                    Ok(response) => Answer::Vote(response),
                    Err(_) => unavailable(),
                }
            }
            Ask::Lead { vote } => {
                self.peers.campaign(vote.leader_id.term, Lease::HandedOver);
                match self.raft.trigger().elect().await {
                    Ok(()) => Answer::Done,
                    Err(_) => unavailable(),
                }
            }
            Ask::Removed { by } => {
                self.peers.removed(by);
                Answer::Done
            }
            Ask::Write { urgent, request } => self.write_for_other(request, urgent).await,
            Ask::ReadIndex => {
                if !matches!(self.leader(), Leader::Me) {
                    return Answer::NotLeader;
                }
                let (reply, answer) = oneshot::channel();
                if self.reads.send(reply).await.is_err() {
                    return Answer::NotLeader;
                }
                answer.await.ok().flatten().map_or(Answer::NotLeader, Answer::Index)
            }
            // Where both have moved, the leader and the member may not find each other.
            Ask::Announce(member) if member.id == from && !matches!(self.leader(), Leader::Me) => {
                match self.leader() {
                    Leader::Other(peer) if peer.place.member != from => {
                        peer.request(&Ask::Announce(member)).await.unwrap_or(Answer::NotLeader)
                    }
                    _ => Answer::NotLeader,
                }
            }
            ask @ (Ask::Members
            | Ask::Invite
            | Ask::Add(_)
            | Ask::Remove(_)
            | Ask::Move(_)
            | Ask::Announce(_)) => self.manage(ask).await,
            Ask::Snapshot { .. } | Ask::Part(_) => {
                tracing::warn!(member = from, "the member sent a snapshot where none is taken");
                unavailable()
            }
        }
    }

    async fn write_for_other(&self, request: Request, urgent: bool) -> Answer {
        if !matches!(self.leader(), Leader::Me) {
            return Answer::NotLeader;
        }
        if let Request::Txn(txn) = &request
            && let Err(error) = validate(txn)
        {
            return Answer::Refused(StoreFailure::new(&error));
        }
        match self.propose(request.clone(), urgent, None).await {
            Ok((index, outcome)) => {
                Answer::Written { index, outcome: encode_outcome(&outcome, &request).into() }
            }
            Err(WriteError::NotProposed(_)) => Answer::NotLeader,
            // This member has stopped, the other one has not.
            Err(WriteError::Refused(StoreError::Poisoned { .. })) => {
                Answer::Refused(StoreFailure::new(&StoreError::Unavailable))
            }
            Err(WriteError::Refused(error)) => Answer::Refused(StoreFailure::new(&error)),
        }
    }
}

/// Makes a member forget its lease to the leader, so that it may vote for another one at once.
///
/// The message is one of a leader that nobody has elected, of the term of the coming vote: it raises
/// the member's own vote to that term, which is always safe. The entry that it builds on does not exist,
/// so nothing else comes of it.
fn end_lease(request: &VoteRequest<MemberId>) -> AppendEntriesRequest<TypeConfig> {
    let term = request.vote.leader_id.term;
    AppendEntriesRequest {
        vote: Vote::new(term, 0),
        prev_log_id: Some(LogId::new(CommittedLeaderId::new(term, 0), u64::MAX - 1)),
        entries: Vec::new(),
        leader_commit: None,
    }
}

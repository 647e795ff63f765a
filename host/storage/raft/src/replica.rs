//! This member's role in the cluster: finding the leader, routing writes and linearizable reads to it, and serving
//! requests from other members.
//!
//! A write is retried only if it certainly was not proposed; a read can always be retried. Both fail after [`TIMEOUT`],
//! or sooner while there is no quorum.

use crate::identity::Identity;
use crate::peers::{Peer, Peers};
use crate::proposer::{Proposal, WriteError};
use crate::published::Published;
use crate::transport::CallError;
use crate::types::{LogId, MemberId, Node, StoredMembership, TypeConfig};
use crate::wire::{Hello, Lease, PeerRequest, PeerResponse, Refusal, StoreFailure};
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

/// How long a request waits for a leader and a quorum.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(4);
/// The shorter timeout that applies after the previous request timed out.
const TIMEOUT_WITHOUT_QUORUM: Duration = Duration::from_millis(300);
/// How long a forwarded write waits for this member to apply it.
const CATCH_UP: Duration = Duration::from_secs(2);
/// How long a former leader may take to respond.
const FORMER_LEADER_GRACE: Duration = Duration::from_millis(500);
/// Delay before looking for the leader again.
const RETRY: Duration = Duration::from_millis(20);
/// How long a quorum may take to confirm the leader.
const CONFIRM: Duration = Duration::from_secs(1);
/// Maximum number of reads waiting for the next confirmation.
pub(crate) const READS: usize = 4096;

pub(crate) type Metrics = RaftServerMetrics<MemberId, Node>;
/// A read that is waiting for its read index.
pub(crate) type Confirmation = oneshot::Sender<Option<u64>>;

/// Returns the current term if this member is the leader.
pub(crate) fn leading(metrics: &Metrics) -> Option<u64> {
    (metrics.state == ServerState::Leader).then_some(metrics.vote.leader_id.term)
}

/// The leader, as far as this member knows.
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
    /// Permits for batches in flight. Holding all of them pauses proposals.
    pub(crate) pipeline: Arc<Semaphore>,
    /// Connections from other members.
    pub(crate) callers: Mutex<HashMap<MemberId, usize>>,
    /// Held during a membership change.
    pub(crate) change: tokio::sync::Mutex<()>,
    /// Whether the last request timed out, and no quorum has confirmed the leader since.
    pub(crate) timed_out_last: AtomicBool,
    /// Whether this follower has no space for the leader's entries. It then acts as if it were cut off from the others.
    pub(crate) is_full: watch::Sender<bool>,
    pub(crate) tracker: TaskTracker,
    /// The caller's shutdown signal. No new work starts once it fires.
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
        let is_full = *self.is_full.borrow();
        let Some(id) = metrics.current_leader.filter(|id| *id != self.me.member && !is_full) else {
            return Leader::Nobody;
        };
        match metrics.membership_config.membership().get_node(&id) {
            Some(node) => Leader::Other(self.peers.get(id, node)),
            None => Leader::Nobody,
        }
    }

    /// Waits until the leader may have changed or the retry delay has passed.
    pub(crate) async fn pause(&self) {
        let mut metrics = self.metrics.clone();
        metrics.mark_unchanged();
        if let Ok(Err(_ended)) = tokio::time::timeout(RETRY, metrics.changed()).await {
            tokio::time::sleep(RETRY).await;
        }
    }

    /// Fails if this member has permanently stopped serving.
    pub(crate) fn check(&self) -> Result<(), StoreError> {
        match self.published.poison() {
            Some(message) => Err(StoreError::Poisoned { message }),
            None if self.cancel.is_cancelled() => Err(StoreError::Unavailable),
            None => Ok(()),
        }
    }

    pub(crate) async fn with_timeout<T>(
        &self,
        work: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        let timed_out_last = self.timed_out_last.load(Ordering::Relaxed);
        let time_limit = if timed_out_last { TIMEOUT_WITHOUT_QUORUM } else { TIMEOUT };
        let result = tokio::time::timeout(time_limit, work).await;
        if timed_out_last != result.is_err() {
            self.timed_out_last.store(result.is_err(), Ordering::Relaxed);
        }
        if result.is_err() {
            // On a slow link no request finishes in the shorter time, so a confirmation must restore the longer one.
            let _ = self.reads.try_send(oneshot::channel().0);
        }
        result.unwrap_or_else(|_| Err(self.published.refusal()))
    }

    // === Writes ===

    pub(crate) async fn write(&self, mut request: Request, urgent: bool) -> Outcome {
        if self.published.is_alone() {
            // Only the local disk is involved, so there is no timeout.
            match self.propose(request, urgent, None).await {
                Ok((_, outcome)) => return outcome,
                Err(WriteError::Refused(error)) => return Err(error),
                Err(WriteError::NotProposed(back)) => request = back,
            }
        }
        self.with_timeout(async {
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

    /// Proposes a write on this member. Also returns the index of its log entry.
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

    /// Returns `None` if the write was certainly not proposed.
    async fn forward(&self, peer: &Peer, request: &Request, urgent: bool) -> Option<Outcome> {
        let ask = PeerRequest::Write { urgent, request: request.clone() };
        let answer = tokio::select! {
            answer = peer.request(&ask) => answer,
            () = self.deposed(peer.place.member) => Err(CallError::Lost),
        };
        match answer {
            Ok(PeerResponse::Written { index, outcome }) => {
                // A client often reads its own write from this member right away.
                let _ = tokio::time::timeout(CATCH_UP, self.published.wait_applied(index)).await;
                Some(decode_outcome(&outcome, request).unwrap_or(Err(StoreError::Unavailable)))
            }
            Ok(PeerResponse::Refused(failure)) => Some(Err(failure.error())),
            Ok(PeerResponse::NotLeader) | Err(CallError::NotSent) => None,
            Ok(_) | Err(CallError::Lost) => Some(Err(StoreError::Unavailable)),
        }
    }

    /// Waits until `leader` has lost leadership and has had time to answer earlier requests. An unreachable member
    /// never answers them.
    async fn deposed(&self, leader: MemberId) {
        let mut metrics = self.metrics.clone();
        let ended = metrics.wait_for(|m| m.current_leader != Some(leader)).await.is_ok();
        if ended {
            tokio::time::sleep(FORMER_LEADER_GRACE).await;
        }
    }

    // === Reads ===

    /// Waits until this member has applied every write that was acknowledged before the call.
    pub(crate) async fn linearizable(&self) -> Result<(), StoreError> {
        // A single member acknowledges only writes that it has applied.
        if self.published.is_alone() {
            return Ok(());
        }
        self.with_timeout(async {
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

    /// Fetches the read index from the leader, once for all waiting reads.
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
                Leader::Me => tokio::time::timeout(CONFIRM, self.read_index()).await.ok().flatten(),
                Leader::Other(peer) => self.read_index_of(&peer).await,
                Leader::Nobody => None,
            };
            if index.is_some() {
                self.timed_out_last.store(false, Ordering::Relaxed);
            }
            for read in waiting.drain(..) {
                let _ = read.send(index);
            }
        }
    }

    /// Asks the leader for the read index. The leader may have to finish another confirmation first.
    async fn read_index_of(&self, leader: &Peer) -> Option<u64> {
        let mut metrics = self.metrics.clone();
        tokio::select! {
            biased;
            answer = tokio::time::timeout(2 * CONFIRM, leader.request(&PeerRequest::ReadIndex)) => match answer {
                Ok(Ok(PeerResponse::Index(index))) => Some(index),
                _ => None,
            },
            _ = metrics.wait_for(|m| m.current_leader != Some(leader.place.member)) => None,
        }
    }

    // === Other members ===

    /// Decides whether to accept a connection from another member.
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
        // A caller with a newer membership may have been added by it. A member that is waiting to be added has no
        // membership.
        if !is_in(&membership)
            && !is_in(&effective)
            && hello.known <= *membership.log_id()
            && let Some(by) = *membership.log_id()
        {
            return Err(Refusal::Removed { by });
        }
        if let Some(node) = effective.membership().get_node(&hello.from) {
            self.peers.get(hello.from, node).place.called(&hello.address);
        }
        Ok(())
    }

    pub(crate) async fn answer(self: &Arc<Self>, from: MemberId, ask: PeerRequest) -> PeerResponse {
        let unavailable = || PeerResponse::Refused(StoreFailure::new(&StoreError::Unavailable));
        match ask {
            // The engine cannot recover from a full disk, and the leader will retry.
            PeerRequest::Append(request) if !request.entries.is_empty() && self.check_full() => unavailable(),
            PeerRequest::Health => PeerResponse::Health(self.health()),
            PeerRequest::Addresses => PeerResponse::Members(self.last_addresses()),
            PeerRequest::Lease { id, renew } => {
                self.lease_as_leader(id, renew).await.map_or(PeerResponse::NotLeader, PeerResponse::Lease)
            }
            PeerRequest::Append(request) => match self.raft.append_entries(request).await {
                Ok(response) => PeerResponse::Append(response),
                Err(_) => unavailable(),
            },
            PeerRequest::Vote { request, lease } => {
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
                    Ok(response) => PeerResponse::Vote(response),
                    Err(_) => unavailable(),
                }
            }
            PeerRequest::Lead { vote } => {
                self.peers.campaign(vote.leader_id.term, Lease::HandedOver);
                match self.raft.trigger().elect().await {
                    Ok(()) => PeerResponse::Done,
                    Err(_) => unavailable(),
                }
            }
            PeerRequest::Removed { by } => {
                self.peers.removed(by);
                PeerResponse::Done
            }
            PeerRequest::Write { urgent, request } => self.write_for_other(request, urgent).await,
            PeerRequest::ReadIndex => {
                if !matches!(self.leader(), Leader::Me) {
                    return PeerResponse::NotLeader;
                }
                let (reply, answer) = oneshot::channel();
                if self.reads.send(reply).await.is_err() {
                    return PeerResponse::NotLeader;
                }
                answer.await.ok().flatten().map_or(PeerResponse::NotLeader, PeerResponse::Index)
            }
            // If both have changed address, the leader and the member may be unable to reach each other.
            PeerRequest::Announce(member) if member.id == from && !matches!(self.leader(), Leader::Me) => {
                match self.leader() {
                    Leader::Other(peer) if peer.place.member != from => {
                        peer.request(&PeerRequest::Announce(member)).await.unwrap_or(PeerResponse::NotLeader)
                    }
                    _ => PeerResponse::NotLeader,
                }
            }
            ask @ (PeerRequest::Members
            | PeerRequest::Invite
            | PeerRequest::Add(_)
            | PeerRequest::Remove(_)
            | PeerRequest::Move(_)
            | PeerRequest::Announce(_)) => self.manage(ask).await,
            PeerRequest::Snapshot { .. } | PeerRequest::Part(_) => {
                tracing::warn!(member = from, "the member sent a snapshot on the wrong connection");
                unavailable()
            }
        }
    }

    async fn write_for_other(&self, request: Request, urgent: bool) -> PeerResponse {
        if !matches!(self.leader(), Leader::Me) {
            return PeerResponse::NotLeader;
        }
        if let Request::Txn(txn) = &request
            && let Err(error) = validate(txn)
        {
            return PeerResponse::Refused(StoreFailure::new(&error));
        }
        match self.propose(request.clone(), urgent, None).await {
            Ok((index, outcome)) => {
                PeerResponse::Written { index, outcome: encode_outcome(&outcome, &request).into() }
            }
            Err(WriteError::NotProposed(_)) => PeerResponse::NotLeader,
            // This member has stopped, but the requesting member has not.
            Err(WriteError::Refused(StoreError::Poisoned { .. })) => {
                PeerResponse::Refused(StoreFailure::new(&StoreError::Unavailable))
            }
            Err(WriteError::Refused(error)) => PeerResponse::Refused(StoreFailure::new(&error)),
        }
    }
}

/// Makes a member drop the leader's lease, so that it can vote for another candidate immediately.
///
/// The message appears to come from an unelected leader in the term of the upcoming vote. It raises the member's own
/// vote to that term, which is always safe. The previous entry that it names does not exist, so it has no other effect.
fn end_lease(request: &VoteRequest<MemberId>) -> AppendEntriesRequest<TypeConfig> {
    let term = request.vote.leader_id.term;
    AppendEntriesRequest {
        vote: Vote::new(term, 0),
        prev_log_id: Some(LogId::new(CommittedLeaderId::new(term, 0), u64::MAX - 1)),
        entries: Vec::new(),
        leader_commit: None,
    }
}

//! Membership changes, which the leader makes one at a time.
//!
//! A new member starts as a learner and becomes a voter once it has caught up. A leader transfers leadership before it
//! is removed or stopped.

use crate::members::{Member, MembershipError};
use crate::proposer::PIPELINE;
use crate::replica::{Leader, Replica, TIMEOUT};
use crate::transport::CallError;
use crate::types::{Command, MemberId, Membership, Node};
use crate::wire::{PeerRequest, PeerResponse};
use openraft::ChangeMembers;
use openraft::error::{ChangeMembershipError, ClientWriteError, RaftError};
use orlop_store::encode_batch;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Maximum lag, in log entries, at which a learner is promoted to voter.
const MAX_PROMOTION_LAG: u64 = 64;
/// How long a new member may be unresponsive.
const MAX_SILENCE: Duration = Duration::from_secs(15);
/// How long a new member may take to catch up.
const CATCH_UP: Duration = Duration::from_secs(600);
/// A member that responded within this time counts as reachable.
const REACHABLE_WITHIN: Duration = Duration::from_secs(3);
/// How long a leadership transfer may take.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);
/// How often progress is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

type Changed = Result<(), MembershipError>;

/// Why a new member did not catch up. The peer protocol carries this as text.
#[derive(Debug, thiserror::Error)]
enum CatchUpError {
    /// The last connection error, as it was logged.
    #[error("{0}")]
    Unreachable(String),
    #[error("it is not responding")]
    NoResponse,
    #[error("it did not catch up in time")]
    TimedOut,
    #[error("the leader changed meanwhile; try again")]
    LeaderChanged,
}

/// Converts openraft's result of a membership change.
fn changed<T>(result: Result<T, RaftError<MemberId, ClientWriteError<MemberId, Node>>>) -> Changed {
    match result {
        Ok(_) => Ok(()),
        Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(
            ChangeMembershipError::InProgress(_),
        ))) => Err(MembershipError::Busy),
        Err(_) => Err(MembershipError::Unavailable),
    }
}

fn voters(membership: &Membership) -> BTreeSet<MemberId> {
    membership.get_joint_config().last().cloned().unwrap_or_default()
}

impl Replica {
    /// Sends a membership request to the current leader.
    pub(crate) async fn request_leader(
        self: &Arc<Self>,
        ask: PeerRequest,
    ) -> Result<PeerResponse, MembershipError> {
        let started_at = Instant::now();
        while started_at.elapsed() < TIMEOUT
            && !self.cancel.is_cancelled()
            && self.published.poison().is_none()
        {
            let answer = match self.leader() {
                Leader::Me => Ok(self.manage(ask.clone()).await),
                Leader::Other(peer) => peer.request(&ask).await,
                Leader::Nobody => Err(CallError::NotSent),
            };
            match answer {
                Ok(PeerResponse::NotLeader) | Err(CallError::NotSent) => self.pause().await,
                Ok(PeerResponse::Unchanged(error)) => return Err(error),
                Ok(PeerResponse::Refused(_)) | Err(CallError::Lost) => {
                    return Err(MembershipError::Unavailable);
                }
                Ok(answer) => return Ok(answer),
            }
        }
        Err(MembershipError::Unavailable)
    }

    /// Handles a membership request as the leader. The work continues even if the requester disconnects.
    pub(crate) async fn manage(self: &Arc<Self>, ask: PeerRequest) -> PeerResponse {
        if !matches!(self.leader(), Leader::Me) {
            return PeerResponse::NotLeader;
        }
        let this = self.clone();
        let work = self.tracker.spawn(async move {
            tokio::select! {
                () = this.cancel.cancelled() => PeerResponse::NotLeader,
                answer = this.lead(ask) => answer,
            }
        });
        work.await.unwrap_or(PeerResponse::NotLeader)
    }

    async fn lead(&self, ask: PeerRequest) -> PeerResponse {
        let done = match ask {
            PeerRequest::Members => return PeerResponse::Members(self.members()),
            PeerRequest::Invite => {
                // The index of a new log entry is a number that no earlier member has had.
                return match self.raft.client_write(Command(encode_batch(&[]).into())).await {
                    Ok(response) => PeerResponse::Invited(response.log_id.index),
                    Err(_) => PeerResponse::Unchanged(MembershipError::Unavailable),
                };
            }
            PeerRequest::Add(member) => self.add(member).await,
            PeerRequest::Remove(id) => match self.remove(id).await {
                Ok(true) => Ok(()),
                Ok(false) => return PeerResponse::NotLeader,
                Err(error) => Err(error),
            },
            PeerRequest::Move(id) => self.hand_over(id).await,
            PeerRequest::Announce(member) => self.announce(member).await,
            _ => return PeerResponse::NotLeader,
        };
        done.map_or_else(PeerResponse::Unchanged, |()| PeerResponse::Done)
    }

    /// Returns the members as this one knows them. Their lag is only known on the leader.
    pub(crate) fn members(&self) -> Vec<Member> {
        let metrics = self.metrics.borrow().clone();
        let membership = metrics.membership_config.membership();
        let voters = voters(membership);
        membership
            .nodes()
            .map(|(id, node)| Member {
                id: *id,
                name: node.name.clone(),
                address: node.address.clone(),
                voter: voters.contains(id),
                leader: metrics.current_leader == Some(*id),
                lag: self.lag(*id),
            })
            .collect()
    }

    /// Returns how many entries a member is behind, according to the leader.
    pub(crate) fn lag(&self, id: MemberId) -> Option<u64> {
        let data = self.raft.data_metrics();
        let data = data.borrow();
        let last = data.last_log.map_or(0, |id| id.index);
        let matching = data.replication.as_ref()?.get(&id)?.as_ref()?;
        Some(last.saturating_sub(matching.index))
    }

    /// Returns whether this member leads a reachable follower that still needs the entry `index`.
    pub(crate) fn is_needed(&self, index: u64) -> bool {
        let membership = self.metrics.borrow().membership_config.clone();
        let replication = self.raft.data_metrics().borrow().replication.clone().unwrap_or_default();
        let mut behind =
            replication.iter().filter(|(_, matching)| matching.is_none_or(|id| id.index < index));
        behind.any(|(id, _)| {
            membership.membership().get_node(id).is_some_and(|node| self.is_reachable(*id, node))
        })
    }

    fn is_reachable(&self, id: MemberId, node: &Node) -> bool {
        id == self.me.member || self.peers.get(id, node).place.is_reachable(REACHABLE_WITHIN)
    }

    async fn add(&self, member: Member) -> Changed {
        let _change = self.change.try_lock().map_err(|_| MembershipError::Busy)?;
        let membership = self.metrics.borrow().membership_config.membership().clone();
        let node = Node { name: member.name, address: member.address };
        for (_, other) in membership.nodes().filter(|(id, _)| **id != member.id) {
            if !node.name.is_empty() && other.name == node.name {
                return Err(MembershipError::NameTaken { name: node.name });
            }
            if other.address == node.address {
                return Err(MembershipError::AddressTaken { address: node.address });
            }
        }
        match membership.get_node(&member.id) {
            None => changed(self.raft.add_learner(member.id, node.clone(), false).await)?,
            // A repeated request, for example after a leader change.
            Some(_) if voters(&membership).contains(&member.id) => return Ok(()),
            Some(_) => {}
        }
        if let Err(reason) = self.caught_up(member.id, &node).await {
            let gone = ChangeMembers::RemoveNodes(BTreeSet::from([member.id]));
            changed(self.raft.change_membership(gone, false).await)?;
            return Err(MembershipError::NotReached { address: node.address, reason: reason.to_string() });
        }
        let voter = ChangeMembers::AddVoterIds(BTreeSet::from([member.id]));
        changed(self.raft.change_membership(voter, true).await)?;
        tracing::info!(member = member.id, name = node.name, address = node.address, "a member was added");
        Ok(())
    }

    /// Waits until a new member has nearly caught up.
    async fn caught_up(&self, id: MemberId, node: &Node) -> Result<(), CatchUpError> {
        let peer = self.peers.get(id, node);
        let started_at = Instant::now();
        loop {
            if self.lag(id).is_some_and(|lag| lag <= MAX_PROMOTION_LAG) {
                return Ok(());
            }
            let (last_error, refused) = peer.place.last_error();
            let silent = started_at.elapsed() > MAX_SILENCE && !peer.place.is_reachable(MAX_SILENCE);
            if refused || silent {
                return Err(last_error.map_or(CatchUpError::NoResponse, CatchUpError::Unreachable));
            }
            if started_at.elapsed() > CATCH_UP {
                return Err(CatchUpError::TimedOut);
            }
            if !matches!(self.leader(), Leader::Me) {
                return Err(CatchUpError::LeaderChanged);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns `false` if this member transferred leadership, so that the next leader must finish the removal.
    async fn remove(&self, id: MemberId) -> Result<bool, MembershipError> {
        let change = self.change.try_lock().map_err(|_| MembershipError::Busy)?;
        let membership = self.metrics.borrow().membership_config.membership().clone();
        let node = membership.get_node(&id).ok_or(MembershipError::Unknown { id })?;
        let mut rest = voters(&membership);
        if rest.remove(&id) {
            if rest.is_empty() {
                return Err(MembershipError::Last);
            }
            let there =
                |id: &&MemberId| membership.get_node(id).is_some_and(|node| self.is_reachable(**id, node));
            if rest.iter().filter(there).count() * 2 <= rest.len() {
                return Err(MembershipError::NoMajority { id });
            }
            if id == self.me.member {
                drop(change);
                let next = self.next_leader().ok_or(MembershipError::NoMajority { id })?;
                self.hand_over(next).await?;
                return Ok(false);
            }
            changed(
                self.raft.change_membership(ChangeMembers::RemoveVoters(BTreeSet::from([id])), false).await,
            )?;
        } else {
            let gone = ChangeMembers::RemoveNodes(BTreeSet::from([id]));
            changed(self.raft.change_membership(gone, false).await)?;
        }
        tracing::info!(member = id, name = node.name, address = node.address, "a member was removed");
        // The removed member no longer receives the log. If it is offline, it learns of the removal when it returns.
        if let Some(by) = *self.published.membership().log_id() {
            let peer = self.peers.get(id, node);
            let _ = tokio::time::timeout(REACHABLE_WITHIN, peer.control(&PeerRequest::Removed { by })).await;
        }
        self.peers.keep(&self.published.membership());
        Ok(true)
    }

    /// Returns the best candidate to take over leadership.
    pub(crate) fn next_leader(&self) -> Option<MemberId> {
        let membership = self.metrics.borrow().membership_config.membership().clone();
        let others = voters(&membership).into_iter().filter(|id| *id != self.me.member);
        let there =
            others.filter(|id| membership.get_node(id).is_some_and(|node| self.is_reachable(*id, node)));
        there.filter_map(|id| Some((self.lag(id)?, id))).min().map(|(_, id)| id)
    }

    /// Transfers leadership. Proposals are paused meanwhile, so no write is lost or refused.
    pub(crate) async fn hand_over(&self, to: MemberId) -> Changed {
        if to == self.me.member {
            return Ok(());
        }
        let membership = self.metrics.borrow().membership_config.membership().clone();
        let node = membership.get_node(&to).ok_or(MembershipError::Unknown { id: to })?;
        let refused = || MembershipError::CannotLead { id: to };
        if !voters(&membership).contains(&to) || !self.is_reachable(to, node) {
            return Err(refused());
        }
        let peer = self.peers.get(to, node);
        let handed_over = tokio::time::timeout(TRANSFER_TIMEOUT, async {
            let _pause = self.pipeline.acquire_many(PIPELINE).await;
            while self.lag(to) != Some(0) {
                tokio::time::sleep(POLL_INTERVAL / 10).await;
            }
            let vote = self.metrics.borrow().vote;
            if !matches!(peer.control(&PeerRequest::Lead { vote }).await, Ok(PeerResponse::Done)) {
                return false;
            }
            self.metrics.clone().wait_for(|m| m.current_leader == Some(to)).await.is_ok()
        });
        if handed_over.await != Ok(true) {
            return Err(refused());
        }
        tracing::info!(member = to, "transferred leadership");
        Ok(())
    }

    /// Updates a member's name or address in the membership. Another member may still be listed at that address: two
    /// members that have swapped their addresses would otherwise wait for each other.
    async fn announce(&self, member: Member) -> Changed {
        let _change = self.change.try_lock().map_err(|_| MembershipError::Busy)?;
        let membership = self.metrics.borrow().membership_config.membership().clone();
        let id = member.id;
        let known = membership.get_node(&id).ok_or(MembershipError::Unknown { id })?;
        let node = Node { name: member.name, address: member.address };
        if *known == node {
            return Ok(());
        }
        let nodes = ChangeMembers::SetNodes(BTreeMap::from([(id, node)]));
        changed(self.raft.change_membership(nodes, true).await)
    }
}

//! Changes of the members, made by the leader: one at a time.
//!
//! A new member is a learner first, and votes when it has caught up. A leader that is to go, or to stop,
//! hands over first.

use crate::members::{Member, MembershipError};
use crate::proposer::PIPELINE;
use crate::replica::{Leader, Replica, TIMEOUT};
use crate::transport::CallError;
use crate::types::{Command, MemberId, Membership, Node};
use crate::wire::{Answer, Ask};
use openraft::ChangeMembers;
use openraft::error::{ChangeMembershipError, ClientWriteError, RaftError};
use orlop_store::encode_batch;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Entries that a learner may lack when it begins to vote.
const CLOSE: u64 = 64;
/// How long a new member may be silent.
const SILENT: Duration = Duration::from_secs(15);
/// How long a new member may take to catch up.
const CATCH_UP: Duration = Duration::from_secs(600);
/// A member that has answered within this time can be reached.
const THERE: Duration = Duration::from_secs(3);
/// How long a member may take to lead.
const HANDOVER: Duration = Duration::from_secs(2);
/// How often progress is looked at.
const LOOK: Duration = Duration::from_millis(20);

type Changed = Result<(), MembershipError>;

/// What openraft says of a change.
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
    /// Has the leader do something about the members, whoever it is.
    pub(crate) async fn ask_leader(self: &Arc<Self>, ask: Ask) -> Result<Answer, MembershipError> {
        let begun = Instant::now();
        while begun.elapsed() < TIMEOUT && !self.cancel.is_cancelled() && self.published.poison().is_none() {
            let answer = match self.leader() {
                Leader::Me => Ok(self.manage(ask.clone()).await),
                Leader::Other(peer) => peer.request(&ask).await,
                Leader::Nobody => Err(CallError::NotSent),
            };
            match answer {
                Ok(Answer::NotLeader) | Err(CallError::NotSent) => self.pause().await,
                Ok(Answer::Unchanged(error)) => return Err(error),
                Ok(Answer::Refused(_)) | Err(CallError::Lost) => return Err(MembershipError::Unavailable),
                Ok(answer) => return Ok(answer),
            }
        }
        Err(MembershipError::Unavailable)
    }

    /// Does as the leader what another member, or this one, asks for. It goes on where the one who
    /// asked has gone.
    pub(crate) async fn manage(self: &Arc<Self>, ask: Ask) -> Answer {
        if !matches!(self.leader(), Leader::Me) {
            return Answer::NotLeader;
        }
        let this = self.clone();
        let work = self.tracker.spawn(async move {
            tokio::select! {
                () = this.cancel.cancelled() => Answer::NotLeader,
                answer = this.lead(ask) => answer,
            }
        });
        work.await.unwrap_or(Answer::NotLeader)
    }

    async fn lead(&self, ask: Ask) -> Answer {
        let done = match ask {
            Ask::Members => return Answer::Members(self.members()),
            Ask::Invite => {
                // The place of an entry in the log is a number that nobody had before.
                return match self.raft.client_write(Command(encode_batch(&[]).into())).await {
                    Ok(response) => Answer::Invited(response.log_id.index),
                    Err(_) => Answer::Unchanged(MembershipError::Unavailable),
                };
            }
            Ask::Add(member) => self.add(member).await,
            Ask::Remove(id) => match self.remove(id).await {
                Ok(true) => Ok(()),
                Ok(false) => return Answer::NotLeader,
                Err(error) => Err(error),
            },
            Ask::Move(id) => self.hand_over(id).await,
            Ask::Announce(member) => self.announce(member).await,
            _ => return Answer::NotLeader,
        };
        done.map_or_else(Answer::Unchanged, |()| Answer::Done)
    }

    /// The members as this one knows them; how far the others are only where it leads.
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

    /// Entries that a member lacks, as the leader knows it.
    fn lag(&self, id: MemberId) -> Option<u64> {
        let data = self.raft.data_metrics();
        let data = data.borrow();
        let last = data.last_log.map_or(0, |id| id.index);
        let matching = data.replication.as_ref()?.get(&id)?.as_ref()?;
        Some(last.saturating_sub(matching.index))
    }

    /// Whether this member leads one that is there and lacks the entry `index`.
    pub(crate) fn is_needed(&self, index: u64) -> bool {
        let membership = self.metrics.borrow().membership_config.clone();
        let replication = self.raft.data_metrics().borrow().replication.clone().unwrap_or_default();
        let mut behind =
            replication.iter().filter(|(_, matching)| matching.is_none_or(|id| id.index < index));
        behind
            .any(|(id, _)| membership.membership().get_node(id).is_some_and(|node| self.is_there(*id, node)))
    }

    fn is_there(&self, id: MemberId, node: &Node) -> bool {
        id == self.me.member || self.peers.get(id, node).place.is_there(THERE)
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
            // Somebody asks again, for instance after a change of leader.
            Some(_) if voters(&membership).contains(&member.id) => return Ok(()),
            Some(_) => {}
        }
        if let Err(reason) = self.caught_up(member.id, &node).await {
            let gone = ChangeMembers::RemoveNodes(BTreeSet::from([member.id]));
            changed(self.raft.change_membership(gone, false).await)?;
            return Err(MembershipError::NotReached { address: node.address, reason });
        }
        let voter = ChangeMembers::AddVoterIds(BTreeSet::from([member.id]));
        changed(self.raft.change_membership(voter, true).await)?;
        tracing::info!(member = member.id, name = node.name, address = node.address, "a member was added");
        Ok(())
    }

    /// Waits until a new member has nearly everything; says why where that does not come.
    async fn caught_up(&self, id: MemberId, node: &Node) -> Result<(), String> {
        let peer = self.peers.get(id, node);
        let begun = Instant::now();
        loop {
            if self.lag(id).is_some_and(|lag| lag <= CLOSE) {
                return Ok(());
            }
            let (trouble, refused) = peer.place.trouble();
            let silent = begun.elapsed() > SILENT && !peer.place.is_there(SILENT);
            if refused || silent {
                return Err(trouble.unwrap_or_else(|| "it does not answer".to_owned()));
            }
            if begun.elapsed() > CATCH_UP {
                return Err("it did not catch up in time".to_owned());
            }
            if !matches!(self.leader(), Leader::Me) {
                return Err("the leader changed meanwhile; try again".to_owned());
            }
            tokio::time::sleep(LOOK).await;
        }
    }

    /// `false` where this member handed over, and the next leader must go on.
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
                |id: &&MemberId| membership.get_node(id).is_some_and(|node| self.is_there(**id, node));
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
        // The log does not reach it any more. Where it is away, it learns it when it comes back.
        if let Some(by) = *self.published.membership().log_id() {
            let peer = self.peers.get(id, node);
            let _ = tokio::time::timeout(THERE, peer.control(&Ask::Removed { by })).await;
        }
        self.peers.keep(&self.published.membership());
        Ok(true)
    }

    /// The member that can lead best in place of this one.
    pub(crate) fn next_leader(&self) -> Option<MemberId> {
        let membership = self.metrics.borrow().membership_config.membership().clone();
        let others = voters(&membership).into_iter().filter(|id| *id != self.me.member);
        let there = others.filter(|id| membership.get_node(id).is_some_and(|node| self.is_there(*id, node)));
        there.filter_map(|id| Some((self.lag(id)?, id))).min().map(|(_, id)| id)
    }

    /// Lets another member lead. Nothing is proposed meanwhile, so nothing is lost or refused.
    pub(crate) async fn hand_over(&self, to: MemberId) -> Changed {
        if to == self.me.member {
            return Ok(());
        }
        let membership = self.metrics.borrow().membership_config.membership().clone();
        let node = membership.get_node(&to).ok_or(MembershipError::Unknown { id: to })?;
        let refused = || MembershipError::CannotLead { id: to };
        if !voters(&membership).contains(&to) || !self.is_there(to, node) {
            return Err(refused());
        }
        let peer = self.peers.get(to, node);
        let handed_over = tokio::time::timeout(HANDOVER, async {
            let _pause = self.pipeline.acquire_many(PIPELINE).await;
            while self.lag(to) != Some(0) {
                tokio::time::sleep(LOOK / 10).await;
            }
            let vote = self.metrics.borrow().vote;
            if !matches!(peer.control(&Ask::Lead { vote }).await, Ok(Answer::Done)) {
                return false;
            }
            self.metrics.clone().wait_for(|m| m.current_leader == Some(to)).await.is_ok()
        });
        if handed_over.await != Ok(true) {
            return Err(refused());
        }
        tracing::info!(member = to, "handed the leadership over");
        Ok(())
    }

    /// A member has another name or address than the others know.
    async fn announce(&self, member: Member) -> Changed {
        let _change = self.change.try_lock().map_err(|_| MembershipError::Busy)?;
        let membership = self.metrics.borrow().membership_config.membership().clone();
        let id = member.id;
        let known = membership.get_node(&id).ok_or(MembershipError::Unknown { id })?;
        let node = Node { name: member.name, address: member.address };
        if *known == node {
            return Ok(());
        }
        if membership.nodes().any(|(other, n)| *other != id && n.address == node.address) {
            return Err(MembershipError::AddressTaken { address: node.address });
        }
        let nodes = ChangeMembers::SetNodes(BTreeMap::from([(id, node)]));
        changed(self.raft.change_membership(nodes, true).await)
    }
}

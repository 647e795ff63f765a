//! What a member is, and how far it has come, for whoever looks.

use crate::replica::Replica;
use crate::types::MemberId;
use openraft::ServerState;
use std::sync::Arc;
use tokio::sync::watch;

/// What a member is to the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// It waits to be added.
    Joining,
    /// It follows without a vote.
    Learner,
    /// It follows and votes.
    Follower,
    /// It wants to lead.
    Candidate,
    /// It leads.
    Leader,
    /// It was removed, and serves no more.
    Removed,
    /// It has ended.
    Stopped,
}

/// A member's role, and who leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Status {
    /// What the member is.
    pub role: Role,
    /// The term of Raft.
    pub term: u64,
    /// Who leads, as far as the member knows.
    pub leader: Option<MemberId>,
}

/// Numbers of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// What the member is, and who leads.
    pub status: Status,
    /// Index of the last entry of the log.
    pub last_log: u64,
    /// Index of the last entry that had its effect here.
    pub applied: u64,
    /// Entries that the voter lacks that lacks most; `None` where this member does not lead, or one of
    /// them was never reached.
    pub lag: Option<u64>,
}

pub(crate) fn of(replica: &Replica) -> Status {
    let metrics = replica.metrics.borrow();
    let member = metrics.membership_config.membership().get_node(&replica.me.member).is_some();
    let role = match metrics.state {
        _ if replica.removed.is_cancelled() => Role::Removed,
        ServerState::Learner | ServerState::Follower if !member => Role::Joining,
        ServerState::Learner => Role::Learner,
        ServerState::Follower => Role::Follower,
        ServerState::Candidate => Role::Candidate,
        ServerState::Leader => Role::Leader,
        ServerState::Shutdown => Role::Stopped,
    };
    Status { role, term: metrics.vote.leader_id.term, leader: metrics.current_leader }
}

pub(crate) fn progress(replica: &Replica) -> Progress {
    let data = replica.raft.data_metrics();
    let data = data.borrow();
    let last_log = data.last_log.map_or(0, |id| id.index);
    let metrics = replica.metrics.borrow().clone();
    let lag = data.replication.as_ref().and_then(|replication| {
        let mut most = 0;
        for id in metrics.membership_config.voter_ids() {
            most = most.max(last_log.saturating_sub(replication.get(&id)?.as_ref()?.index));
        }
        Some(most)
    });
    Progress { status: of(replica), last_log, applied: replica.published.applied(), lag }
}

/// Keeps `status` up to date.
pub(crate) async fn publish(replica: Arc<Replica>, status: watch::Sender<Status>) {
    let mut metrics = replica.metrics.clone();
    loop {
        let now = of(&replica);
        status.send_if_modified(|last| {
            let changed = *last != now;
            if changed && now.leader != last.leader {
                tracing::info!(leader = now.leader, term = now.term, "the leader of the store");
            }
            *last = now;
            changed
        });
        if now.role == Role::Removed {
            return;
        }
        tokio::select! {
            () = replica.removed.cancelled() => {}
            changed = metrics.changed() => {
                // Raft has ended, perhaps because the member was removed.
                if changed.is_err() {
                    status.send_modify(|last| (last.role, last.leader) = (Role::Stopped, None));
                    replica.removed.cancelled().await;
                }
            }
        }
    }
}

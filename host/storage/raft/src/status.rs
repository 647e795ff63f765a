//! A member's role and progress, for observers.

use crate::replica::Replica;
use crate::types::MemberId;
use openraft::ServerState;
use std::sync::Arc;
use tokio::sync::watch;

/// A member's role in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Waiting to be added.
    Joining,
    /// Replicates the log but does not vote.
    Learner,
    /// Replicates the log and votes.
    Follower,
    /// Campaigning to become the leader.
    Candidate,
    /// The leader.
    Leader,
    /// Removed from the cluster; serves no requests.
    Removed,
    /// Shut down.
    Stopped,
}

/// A member's role and the current leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Status {
    /// The member's role.
    pub role: Role,
    /// The Raft term.
    pub term: u64,
    /// The leader, as far as the member knows.
    pub leader: Option<MemberId>,
}

/// A member's replication progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// The member's role and the current leader.
    pub status: Status,
    /// Index of the last entry of the log.
    pub last_log: u64,
    /// Index of the last applied entry.
    pub applied: u64,
    /// The lag of the slowest voter, in entries. `None` if this member is not the leader, or if some voter was never
    /// reached.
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
    let leader = metrics.current_leader.filter(|_| !*replica.is_full.borrow());
    Status { role, term: metrics.vote.leader_id.term, leader }
}

pub(crate) fn progress(replica: &Replica) -> Progress {
    let data = replica.raft.data_metrics();
    let data = data.borrow();
    let last_log = data.last_log.map_or(0, |id| id.index);
    let metrics = replica.metrics.borrow().clone();
    let lag = data.replication.as_ref().and_then(|replication| {
        let mut max_bytes = 0;
        for id in metrics.membership_config.voter_ids() {
            max_bytes = max_bytes.max(last_log.saturating_sub(replication.get(&id)?.as_ref()?.index));
        }
        Some(max_bytes)
    });
    Progress { status: of(replica), last_log, applied: replica.published.applied(), lag }
}

/// Keeps `status` up to date.
pub(crate) async fn publish(replica: Arc<Replica>, status: watch::Sender<Status>) {
    let (mut metrics, mut is_full) = (replica.metrics.clone(), replica.is_full.subscribe());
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
            _ = is_full.changed(), if metrics.has_changed().is_ok() => {}
            changed = metrics.changed() => {
                // Raft has stopped, perhaps because the member was removed.
                if changed.is_err() {
                    status.send_modify(|last| (last.role, last.leader) = (Role::Stopped, None));
                    replica.removed.cancelled().await;
                }
            }
        }
    }
}

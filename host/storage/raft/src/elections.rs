//! The death of the leader's process, seen at once.
//!
//! Raft waits for a silent leader until its lease has ended and a timeout has passed. But a process that
//! dies takes its connections along, and nobody listens at its address any more. Members that see both
//! elect another leader without waiting. That is only quicker: who may lead is decided by votes as ever.

use crate::replica::Replica;
use crate::types::MemberId;
use crate::wire::Lease;
use openraft::ServerState;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

/// How long the answer of a living member may take.
const ANSWER: Duration = Duration::from_millis(200);
/// A dying process may close its connections before its port.
const LOOKS: u32 = 5;
const LOOK: Duration = Duration::from_millis(10);
/// How much later each further member wants to lead, so that they do not get in each other's way.
const STEP: Duration = Duration::from_millis(40);

/// A connection from another member.
pub(crate) struct Caller {
    replica: Arc<Replica>,
    member: MemberId,
}

impl Caller {
    pub(crate) fn new(replica: &Arc<Replica>, member: MemberId) -> Self {
        *replica.callers.lock().entry(member).or_default() += 1;
        Self { replica: replica.clone(), member }
    }
}

impl Drop for Caller {
    fn drop(&mut self) {
        let left = {
            let mut callers = self.replica.callers.lock();
            let count = callers.entry(self.member).or_default();
            *count = count.saturating_sub(1);
            *count
        };
        let leads = self.replica.metrics.borrow().current_leader == Some(self.member);
        if left == 0 && leads && !self.replica.cancel.is_cancelled() {
            let (replica, leader) = (self.replica.clone(), self.member);
            self.replica.tracker.spawn(async move { replica.replace(leader).await });
        }
    }
}

impl Replica {
    /// Whether the process of a member has ended: it calls nobody, and its port is closed.
    pub(crate) async fn is_dead(&self, member: MemberId) -> bool {
        let membership = self.metrics.borrow().membership_config.clone();
        let Some(node) = membership.membership().get_node(&member) else { return false };
        let Some(wires) = self.peers.wires() else { return false };
        let address = self.peers.get(member, node).place.address();
        for _ in 0..LOOKS {
            if self.callers.lock().get(&member).is_some_and(|count| *count > 0) {
                return false;
            }
            match tokio::time::timeout(ANSWER, wires.knock(&address)).await {
                Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => return true,
                Ok(Ok(_)) => tokio::time::sleep(LOOK).await,
                _ => return false,
            }
        }
        false
    }

    /// Wants to lead in place of a leader that is dead.
    async fn replace(&self, leader: MemberId) {
        if !self.is_dead(leader).await {
            return;
        }
        let metrics = self.metrics.borrow().clone();
        let before = metrics.membership_config.voter_ids().filter(|id| *id != leader && *id > self.me.member);
        tokio::time::sleep(STEP * before.count() as u32).await;
        // Another member may have been quicker: whoever votes for it has no leader any more.
        let metrics = self.metrics.borrow().clone();
        if metrics.current_leader == Some(leader) && metrics.state == ServerState::Follower {
            tracing::info!(member = leader, "the leader has died");
            self.peers.campaign(metrics.vote.leader_id.term, Lease::LeaderDied);
            let _ = self.raft.trigger().elect().await;
        }
    }
}

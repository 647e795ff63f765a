//! Fast failover when the leader's process dies.
//!
//! Normally Raft waits for the leader's lease to expire and for an election timeout. But when a process dies, its
//! connections close and its port refuses new ones. Members that observe both start an election immediately. This only
//! affects timing: votes still decide who leads.

use crate::replica::Replica;
use crate::types::MemberId;
use crate::wire::Lease;
use openraft::ServerState;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

/// How long a live member may take to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(200);
/// Number of probes. A dying process may close its connections before its listening port.
const MAX_PROBES: u32 = 5;
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Delay between the campaigns of successive members, so that they do not split the vote.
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
    /// Returns whether a member's process has exited: it has no connection to this member, and its port is closed.
    pub(crate) async fn is_dead(&self, member: MemberId) -> bool {
        let membership = self.metrics.borrow().membership_config.clone();
        let Some(node) = membership.membership().get_node(&member) else { return false };
        let Some(transport) = self.peers.transport() else { return false };
        let address = self.peers.get(member, node).place.address();
        for _ in 0..MAX_PROBES {
            if self.callers.lock().get(&member).is_some_and(|count| *count > 0) {
                return false;
            }
            match tokio::time::timeout(RESPONSE_TIMEOUT, transport.probe_port(&address)).await {
                Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => return true,
                Ok(Ok(_)) => tokio::time::sleep(POLL_INTERVAL).await,
                _ => return false,
            }
        }
        false
    }

    /// Campaigns to replace a dead leader.
    async fn replace(&self, leader: MemberId) {
        if !self.is_dead(leader).await {
            return;
        }
        let metrics = self.metrics.borrow().clone();
        let before = metrics.membership_config.voter_ids().filter(|id| *id != leader && *id > self.me.member);
        tokio::time::sleep(STEP * before.count() as u32).await;
        // Another member may have campaigned first. A member that voted for it no longer has a leader.
        let metrics = self.metrics.borrow().clone();
        if metrics.current_leader == Some(leader) && metrics.state == ServerState::Follower {
            tracing::info!(member = leader, "the leader has died");
            self.peers.campaign(metrics.vote.leader_id.term, Lease::LeaderDied);
            let _ = self.raft.trigger().elect().await;
        }
    }
}

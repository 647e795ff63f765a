//! The leader's side of a linearizable read (Raft's ReadIndex).
//!
//! openraft has its own, but it gives each follower only one heartbeat interval to answer, so it never succeeds if the
//! round trip takes longer.

use crate::replica::Replica;
use crate::types::MemberId;
use crate::wire::{PeerRequest, PeerResponse};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::ServerState;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use std::collections::BTreeSet;

/// Returns whether `members` has a majority of each set of voters. There are two sets during a membership change.
fn is_quorum(voters: &[BTreeSet<MemberId>], members: &BTreeSet<MemberId>) -> bool {
    voters.iter().all(|set| set.intersection(members).count() * 2 > set.len())
}

impl Replica {
    /// Returns the commit index as of the call, once a quorum has confirmed that this member still leads. The caller
    /// must limit the time.
    pub(crate) async fn read_index(&self) -> Option<u64> {
        let state = self.raft.with_raft_state(|state| {
            (
                state.server_state,
                *state.vote_ref(),
                state.committed,
                state.membership_state.effective().clone(),
            )
        });
        let (role, vote, committed, membership) = state.await.ok()?;
        // A new leader knows what its predecessors committed only once an entry of its own is committed.
        let committed =
            committed.filter(|id| role == ServerState::Leader && id.leader_id.term == vote.leader_id.term)?;
        let membership = membership.membership();
        let confirm = |id: MemberId| async move {
            let peer = self.peers.get(id, membership.get_node(&id)?);
            let heartbeat =
                AppendEntriesRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
            let answer = peer.control(&PeerRequest::Append(heartbeat)).await;
            matches!(answer, Ok(PeerResponse::Append(AppendEntriesResponse::Success))).then_some(id)
        };
        let mut answers: FuturesUnordered<_> =
            membership.voter_ids().filter(|id| *id != self.me.member).map(confirm).collect();
        let mut confirmed = BTreeSet::from([self.me.member]);
        while !is_quorum(membership.get_joint_config(), &confirmed) {
            confirmed.extend(answers.next().await?);
        }
        Some(committed.index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_membership_change_needs_a_majority_of_the_old_and_of_the_new_voters() {
        let voters = [BTreeSet::from([1, 2, 3]), BTreeSet::from([1, 2, 3, 4])];
        assert!(is_quorum(&voters[..1], &[1, 2].into()));
        assert!(!is_quorum(&voters[..1], &[1, 4].into()));
        assert!(!is_quorum(&voters, &[1, 2].into()));
        assert!(is_quorum(&voters, &[1, 2, 4].into()));
    }
}

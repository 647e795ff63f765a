//! Member health reports, and how the cluster continues without the members that are out of disk space.

use crate::members::Health;
use crate::replica::{Leader, Replica};
use crate::space::Headroom;
use crate::types::MemberId;
use crate::wire::{PeerRequest, PeerResponse};
use futures::future::join_all;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The leader's polling interval, and the timeout for each response.
const ROUND: Duration = Duration::from_secs(1);
/// A single member checks its own space for each write, so this interval only delays the log message.
const ROUND_ALONE: Duration = Duration::from_secs(5);

impl Replica {
    pub(crate) fn health(&self) -> Health {
        Health {
            lacks_room: self.published.space.headroom() != Headroom::Enough,
            client_url: self.client_url.clone(),
        }
    }

    /// Returns whether this member has no space for log entries, and records the answer.
    pub(crate) fn check_full(&self) -> bool {
        let is_full = self.published.space.headroom() == Headroom::None;
        self.is_full.send_if_modified(|was_full| std::mem::replace(was_full, is_full) != is_full);
        is_full
    }

    /// Stops ordinary writes unless a quorum has space for them, and leaves leadership to a member that has space.
    async fn work_around(&self, all: &BTreeMap<MemberId, Health>) {
        let voters: Vec<MemberId> = self.metrics.borrow().membership_config.voter_ids().collect();
        let (lacking, mut healthy): (Vec<MemberId>, Vec<MemberId>) = voters
            .iter()
            .filter(|id| all.contains_key(id))
            .partition(|id| all.get(id).is_some_and(|health| health.lacks_room));

        let is_other_lacking = lacking.iter().any(|id| *id != self.me.member);
        let is_blocked = is_other_lacking && healthy.len() <= voters.len() / 2;
        self.published.space.quorum_out_of_space.store(is_blocked, Ordering::Relaxed);

        if lacking.contains(&self.me.member) {
            healthy.sort_by_key(|id| self.lag(*id).unwrap_or(u64::MAX));
            if let (Some(next), Ok(_change)) = (healthy.first(), self.change.try_lock())
                && let Err(error) = self.hand_over(*next).await
            {
                tracing::warn!(%error, "cannot transfer leadership to a member that has disk space");
            }
        }
    }

    /// Returns the health of this member and of all others that respond.
    pub(crate) async fn health_of_all(&self) -> BTreeMap<MemberId, Health> {
        let membership = self.metrics.borrow().membership_config.clone();
        let asked = membership.nodes().filter(|(id, _)| **id != self.me.member).map(async |(id, node)| {
            match tokio::time::timeout(ROUND, self.peers.get(*id, node).control(&PeerRequest::Health)).await {
                Ok(Ok(PeerResponse::Health(health))) => Some((*id, health)),
                _ => None,
            }
        });
        let asked: Vec<_> = asked.collect();
        join_all(asked).await.into_iter().flatten().chain([(self.me.member, self.health())]).collect()
    }
}

/// Raises and clears the alarm. Runs until cancelled.
pub(crate) async fn watch(replica: Arc<Replica>) {
    let (mut before, mut members) = (Vec::new(), replica.published.watch_membership());
    loop {
        let is_alone = replica.published.membership().nodes().count() == 1;
        tokio::select! {
            biased;
            () = tokio::time::sleep(if is_alone { ROUND_ALONE } else { ROUND }) => {}
            Ok(()) = members.changed(), if is_alone => {}
        }
        // The leader may have nothing to send that would end this state.
        if *replica.is_full.borrow() {
            replica.check_full();
        }

        let all = if matches!(replica.leader(), Leader::Me) {
            let all = replica.health_of_all().await;
            replica.work_around(&all).await;
            all
        } else {
            replica.published.space.quorum_out_of_space.store(false, Ordering::Relaxed);
            BTreeMap::from([(replica.me.member, replica.health())])
        };

        let lacking: Vec<MemberId> =
            all.into_iter().filter(|(_, health)| health.lacks_room).map(|(id, _)| id).collect();
        if lacking != before {
            if lacking.is_empty() {
                tracing::info!("the store has enough free space again");
            } else {
                tracing::error!(
                    members = ?lacking,
                    "alarm NOSPACE: a disk is nearly full or a quota is reached; delete objects or free some space. \
                     The store refuses writes unless a majority of its members has space"
                );
            }
            before = lacking;
        }
    }
}

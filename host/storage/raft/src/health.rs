//! Member health reports, and the cluster-wide alarm raised when any member runs out of disk space.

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
        let all = match replica.leader() {
            Leader::Me => replica.health_of_all().await,
            _ => BTreeMap::from([(replica.me.member, replica.health())]),
        };
        let lacking: Vec<MemberId> =
            all.into_iter().filter(|(_, health)| health.lacks_room).map(|(id, _)| id).collect();
        let peer_out_of_space = lacking.iter().any(|id| *id != replica.me.member);
        replica.published.space.peer_out_of_space.store(peer_out_of_space, Ordering::Relaxed);
        if lacking != before {
            if lacking.is_empty() {
                tracing::info!("the store has enough free space again");
            } else {
                tracing::error!(
                    members = ?lacking,
                    "alarm NOSPACE: a disk is nearly full or a quota is reached, and the store refuses writes; delete \
                     objects or free some space"
                );
            }
            before = lacking;
        }
    }
}

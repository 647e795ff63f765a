//! The leader renews leases and revokes expired ones.

use crate::replica::{Leader, Replica, leading};
use crate::wire::{PeerRequest, PeerResponse};
use futures::future::join_all;
use orlop_store::{LeaseId, Remaining, Request, StoreError};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How often the leader checks for expired leases.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The same while there are no leases.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Maximum number of leases revoked at once.
const MAX_REVOCATIONS: usize = 1000;
/// How long to wait for the leader's response before looking for another leader.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

impl Replica {
    /// Asks the leader for a lease's remaining lifetime. Returns `None` if it has expired.
    pub(crate) async fn lease(&self, id: LeaseId, renew: bool) -> Result<Option<Remaining>, StoreError> {
        self.with_timeout(async {
            loop {
                self.check()?;
                let answer = match self.leader() {
                    Leader::Me => self.lease_as_leader(id, renew).await,
                    Leader::Other(peer) => {
                        match tokio::time::timeout(
                            RESPONSE_TIMEOUT,
                            peer.request(&PeerRequest::Lease { id, renew }),
                        )
                        .await
                        {
                            Ok(Ok(PeerResponse::Lease(remaining))) => Some(remaining),
                            _ => None,
                        }
                    }
                    Leader::Nobody => None,
                };
                match answer {
                    Some(remaining) => return Ok(remaining),
                    None => self.pause().await,
                }
            }
        })
        .await
    }

    /// Returns `None` if this member is not the leader. A quorum confirms its leadership, so any later leader starts
    /// the lease's TTL after this request was made.
    pub(crate) async fn lease_as_leader(&self, id: LeaseId, renew: bool) -> Option<Option<Remaining>> {
        let term = leading(&self.metrics.borrow())?;
        self.linearizable().await.ok()?;
        leading(&self.metrics.borrow()).filter(|now| *now == term)?;
        let (mut lessor, now) = (self.published.lessor.lock(), Instant::now());
        lessor.lead(term, now);
        Some(if renew { lessor.renew(id, now) } else { lessor.remaining(id, now) })
    }
}

/// Revokes expired leases. Runs until cancelled.
pub(crate) async fn expire(replica: Arc<Replica>) {
    loop {
        let leads = leading(&replica.metrics.borrow());
        let over: Vec<_> = leads.map_or_else(Vec::new, |term| {
            let (mut lessor, now) = (replica.published.lessor.lock(), Instant::now());
            lessor.lead(term, now);
            lessor.expired(now).take(MAX_REVOCATIONS).collect()
        });
        // Never forward this to another leader or propose it in a later term: the lease may have been renewed there.
        let ends = over.iter().map(|lease| Request::Revoke { id: lease.id, nonce: Some(lease.nonce) });
        let ended = join_all(ends.map(|request| replica.propose(request, true, leads))).await;
        if ended.iter().flatten().count() < MAX_REVOCATIONS {
            let is_idle = replica.published.lessor.lock().ids().next().is_none();
            tokio::time::sleep(if is_idle { IDLE_POLL_INTERVAL } else { POLL_INTERVAL }).await;
        }
    }
}

//! Leases: the leader renews them, and ends those that are over.

use crate::replica::{Leader, Replica, leading};
use crate::wire::{Answer, Ask};
use futures::future::join_all;
use orlop_store::{LeaseId, Remaining, Request, StoreError};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How often the leader looks for leases that are over.
const LOOK: Duration = Duration::from_millis(250);
/// How many it ends at once.
const AT_ONCE: usize = 1000;
/// How long the leader may take to answer before another one is looked for.
const ANSWER: Duration = Duration::from_secs(1);

impl Replica {
    /// Asks the leader how long a lease lasts. `None` where it has ended.
    pub(crate) async fn lease(&self, id: LeaseId, renew: bool) -> Result<Option<Remaining>, StoreError> {
        self.patiently(async {
            loop {
                self.check()?;
                let answer = match self.leader() {
                    Leader::Me => self.lease_as_leader(id, renew).await,
                    Leader::Other(peer) => {
                        match tokio::time::timeout(ANSWER, peer.request(&Ask::Lease { id, renew })).await {
                            Ok(Ok(Answer::Lease(remaining))) => Some(remaining),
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

    /// `None` where this member does not lead. A majority confirms that it does, so that whoever leads next begins
    /// to count after the question was asked.
    pub(crate) async fn lease_as_leader(&self, id: LeaseId, renew: bool) -> Option<Option<Remaining>> {
        let term = leading(&self.metrics.borrow())?;
        self.linearizable().await.ok()?;
        leading(&self.metrics.borrow()).filter(|now| *now == term)?;
        let (mut lessor, now) = (self.published.lessor.lock(), Instant::now());
        lessor.lead(term, now);
        Some(if renew { lessor.renew(id, now) } else { lessor.remaining(id, now) })
    }
}

/// Ends leases for as long as it runs.
pub(crate) async fn expire(replica: Arc<Replica>) {
    loop {
        let leads = leading(&replica.metrics.borrow());
        let over: Vec<_> = leads.map_or_else(Vec::new, |term| {
            let (mut lessor, now) = (replica.published.lessor.lock(), Instant::now());
            lessor.lead(term, now);
            lessor.expired(now).take(AT_ONCE).collect()
        });
        // Never through another leader, nor in a later term: the lease may have been renewed there.
        let ends = over.iter().map(|lease| Request::Revoke { id: lease.id, nonce: Some(lease.nonce) });
        let ended = join_all(ends.map(|request| replica.propose(request, true, leads))).await;
        if ended.iter().flatten().count() < AT_ONCE {
            tokio::time::sleep(LOOK).await;
        }
    }
}

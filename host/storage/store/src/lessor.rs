//! Lease expiry. Every member knows all leases, but only the leader's deadlines apply. Renewals go to the leader and
//! are not logged, so a new leader resets each lease to its full TTL. A lease may expire late, but never early.

use crate::lease::{Lease, LeaseChange, LeaseId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// The remaining lifetime of a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Remaining {
    /// Time until the lease expires.
    pub left: Duration,
    /// Time to live after each renewal, in seconds.
    pub ttl: u64,
}

/// Tracks lease deadlines. The caller supplies the current time.
#[derive(Default)]
pub struct Lessor {
    leases: BTreeMap<LeaseId, (Lease, Instant)>,
    deadlines: BTreeSet<(Instant, LeaseId)>,
    /// The leader term that the deadlines belong to.
    term: Option<u64>,
}

impl Lessor {
    /// Replaces all tracked leases.
    pub fn reset(&mut self, leases: Vec<Lease>, now: Instant) {
        *self = Self::default();
        leases.into_iter().for_each(|lease| self.start(lease, now));
    }

    /// Applies a lease change from the state machine.
    pub fn change(&mut self, change: LeaseChange, now: Instant) {
        match change {
            LeaseChange::Granted(lease) => self.start(lease, now),
            LeaseChange::Revoked(id) => self.forget(id),
        }
    }

    fn forget(&mut self, id: LeaseId) {
        if let Some((_, deadline)) = self.leases.remove(&id) {
            self.deadlines.remove(&(deadline, id));
        }
    }

    fn start(&mut self, lease: Lease, now: Instant) {
        self.forget(lease.id);
        // Cap the TTL at several centuries, so that the addition cannot overflow.
        let deadline = now + Duration::from_secs(lease.ttl.min(1 << 34));
        self.leases.insert(lease.id, (lease, deadline));
        self.deadlines.insert((deadline, lease.id));
    }

    /// The leader of `term` must call this before any query.
    pub fn lead(&mut self, term: u64, now: Instant) {
        if self.term != Some(term) {
            self.reset(self.leases.values().map(|(lease, _)| *lease).collect(), now);
            self.term = Some(term);
        }
    }

    /// Resets a lease to its full TTL, unless it has expired.
    pub fn renew(&mut self, id: LeaseId, now: Instant) -> Option<Remaining> {
        let (lease, _) = *self.leases.get(&id).filter(|(_, deadline)| now < *deadline)?;
        self.start(lease, now);
        self.remaining(id, now)
    }

    /// Returns `None` if the lease does not exist.
    #[must_use]
    pub fn remaining(&self, id: LeaseId, now: Instant) -> Option<Remaining> {
        let (lease, deadline) = self.leases.get(&id)?;
        Some(Remaining { left: deadline.saturating_duration_since(now), ttl: lease.ttl })
    }

    /// Returns the expired leases, earliest deadline first.
    pub fn expired(&self, now: Instant) -> impl Iterator<Item = Lease> {
        let over = self.deadlines.iter().take_while(move |(deadline, _)| *deadline <= now);
        over.filter_map(|(_, id)| Some(self.leases.get(id)?.0))
    }

    /// Returns the IDs of all leases.
    pub fn ids(&self) -> impl Iterator<Item = LeaseId> {
        self.leases.keys().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expired_lease_stays_expired_until_the_leader_changes() {
        let (mut lessor, begin) = (Lessor::default(), Instant::now());
        let at = |seconds| begin + Duration::from_secs(seconds);
        let over = |lessor: &Lessor, now| lessor.expired(now).map(|lease| lease.id).collect::<Vec<_>>();
        lessor.reset(
            [(1, 5), (2, 3), (3, u64::MAX)].map(|(id, ttl)| Lease { id, ttl, nonce: 0 }).into(),
            at(0),
        );
        lessor.lead(1, at(0));
        assert_eq!(lessor.renew(1, at(4)), Some(Remaining { left: Duration::from_secs(5), ttl: 5 }));
        assert_eq!(lessor.renew(2, at(4)), None);
        lessor.lead(1, at(8));
        assert_eq!((over(&lessor, at(8)), over(&lessor, at(9))), (vec![2], vec![2, 1]));
        lessor.change(LeaseChange::Revoked(2), at(9));
        lessor.lead(3, at(9));
        assert_eq!((over(&lessor, at(13)), over(&lessor, at(14))), (vec![], vec![1]));
    }
}

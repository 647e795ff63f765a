//! Tracks the cluster's masters through the Leases of their API servers.
//!
//! A master is *live* while it renews its Lease. It stays a member until the Lease is deleted, two minutes after its last
//! renewal, so a restart does not end its membership.

use orlop_client::Delta;
use orlop_client::lease::apiserver::{ADDRESS, LEAVING, NODE_NAME};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

/// A member of the control plane.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Master {
    pub name: String,
    pub address: IpAddr,
    pub is_live: bool,
}

/// The members, as one master sees them. Clones share their state.
#[derive(Clone, Default)]
pub struct Masters {
    identity: String,
    /// Each master and the expiry of its Lease by this process's clock, by Lease name.
    leases: Arc<Mutex<BTreeMap<String, (Master, Instant)>>>,
}

impl Masters {
    pub fn new(identity: &str) -> Self {
        Self { identity: identity.to_owned(), leases: Arc::default() }
    }

    /// The name of this master.
    pub fn identity(&self) -> &str {
        &self.identity
    }

    /// Records the change of a Lease that is valid until `expiry`. Returns whether a master has come or gone.
    pub fn observe(&self, delta: &Delta, label: &str, expiry: impl FnOnce() -> Instant) -> bool {
        let Some(lease) = delta.latest().filter(|lease| lease.label(label).is_some()) else { return false };
        let Some(address) = lease.annotation(ADDRESS).and_then(|address| address.parse().ok()) else {
            return false;
        };
        let Some(name) = lease.annotation(NODE_NAME).filter(|name| !name.is_empty()) else { return false };

        let mut leases = self.leases.lock();
        if delta.new.is_none() {
            return leases.remove(lease.name()).is_some();
        }

        let master = Master { name, address, is_live: lease.annotation(LEAVING).is_none() };
        let before = leases.insert(lease.name().to_owned(), (master.clone(), expiry()));
        let now = Instant::now();
        let mut has_changed = before.is_none_or(|(before, expiry)| before != master || expiry <= now);

        // This master's own renewals are the timer. While it is cut off, it therefore declares nobody dead.
        for (master, _) in leases.values_mut().filter(|(_, expiry)| *expiry <= now) {
            has_changed |= std::mem::take(&mut master.is_live);
        }
        has_changed
    }

    /// Returns the other members.
    pub fn others(&self) -> Vec<Master> {
        let leases = self.leases.lock();
        let all = leases.values().map(|(master, _)| master);
        all.filter(|master| master.name != self.identity).cloned().collect()
    }

    /// Whether this master still sees the renewals of its own Lease.
    pub fn is_live(&self) -> bool {
        let now = Instant::now();
        let leases = self.leases.lock();
        leases.values().any(|(master, expiry)| master.name == self.identity && *expiry > now)
    }

    /// Whether this is the only master, or the live one with the lowest name.
    pub fn is_first(&self) -> bool {
        if self.others().is_empty() {
            return true;
        }

        let now = Instant::now();
        let leases = self.leases.lock();
        let live = leases.values().filter(|(master, expiry)| master.is_live && *expiry > now);
        live.map(|(master, _)| &master.name).min() == Some(&self.identity)
    }
}

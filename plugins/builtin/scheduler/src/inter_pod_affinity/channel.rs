//! Sums over the placed pods, by domain.

use orlop_sdk::scheduler::Topology;

/// The use of a sum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// Counts pods that match all required affinity terms of the pending pod.
    Affinity,
    /// Counts pods that match a required anti-affinity term of the pending pod.
    AntiAffinity,
    /// Counts required anti-affinity terms of placed pods that match the pending pod.
    ExistingAntiAffinity,
    /// Adds up score weights.
    Score,
}

/// A sum for each domain of one topology key.
#[derive(Clone, Debug)]
pub(crate) struct Channel {
    pub(crate) purpose: Purpose,
    pub(crate) key: usize,
    sums: Vec<i64>,
    /// The number of nonzero sums.
    used: usize,
    /// The total of all sums.
    total: i64,
    /// The domains whose sums changed since the last result, and whether each was above 0 before.
    moved: Vec<(u32, bool)>,
}

impl Channel {
    pub(crate) const fn new(purpose: Purpose, key: usize) -> Self {
        Self { purpose, key, sums: Vec::new(), used: 0, total: 0, moved: Vec::new() }
    }

    /// Resets all sums.
    pub(crate) fn clear(&mut self) {
        *self = Self::new(self.purpose, self.key);
    }

    pub(crate) fn of(&self, domain: u32) -> i64 {
        self.sums.get(domain as usize).copied().unwrap_or(0)
    }

    /// Returns the sums by domain. Domains beyond the end have 0.
    pub(crate) fn sums(&self) -> &[i64] {
        &self.sums
    }

    /// Whether all sums are 0.
    pub(crate) const fn is_idle(&self) -> bool {
        self.used == 0
    }

    pub(crate) const fn total(&self) -> i64 {
        self.total
    }

    /// Adds to the sum of a domain.
    pub(crate) fn add(&mut self, domain: u32, by: i64) {
        let at = domain as usize;
        if self.sums.len() <= at {
            self.sums.resize(at + 1, 0);
        }
        let Some(sum) = self.sums.get_mut(at) else { return };
        self.used -= usize::from(*sum != 0);
        *sum += by;
        self.total += by;
        self.used += usize::from(*sum != 0);
    }

    /// Like [`Channel::add`], but records the change for [`Channel::settle`].
    pub(crate) fn shift(&mut self, domain: u32, by: i64) {
        if self.purpose != Purpose::Score {
            self.moved.push((domain, self.of(domain) > 0));
        }
        self.add(domain, by);
    }

    /// Whether a sum crossed 0 in a domain that contains unchanged nodes. In a single-node domain, that node is the one
    /// whose pods changed, unless nodes were also added or removed.
    pub(crate) fn settle(&mut self, topology: &Topology, nodes_changed: bool) -> bool {
        let own = u32::from(!nodes_changed);
        let moved = std::mem::take(&mut self.moved);
        let flipped = |(domain, was): &(u32, bool)| {
            *was != (self.of(*domain) > 0) && topology.nodes(self.key, *domain) > own
        };
        moved.iter().any(flipped)
    }
}

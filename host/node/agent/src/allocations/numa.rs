//! The topology manager, which chooses the NUMA nodes from which CPUs, memory and devices are taken.

use super::AllocationError;
use crate::config::numa::TopologyPolicy;
use std::collections::BTreeSet;

/// The IDs of NUMA nodes.
pub(crate) type NumaSet = BTreeSet<u16>;

/// Where a request for one resource can be met.
pub(super) trait Hints {
    fn fits(&self, nodes: &NumaSet) -> bool;
    /// Whether it would fit if no pod were running.
    fn fits_when_idle(&self, nodes: &NumaSet) -> bool;
}

/// Returns the non-empty subsets of `nodes`, the smallest first.
pub(super) fn subsets(nodes: &NumaSet) -> Vec<NumaSet> {
    let mut all: Vec<NumaSet> = Vec::new();
    for single in nodes.iter().map(|node| NumaSet::from([*node])) {
        let larger: Vec<NumaSet> = all.iter().map(|set| set | &single).collect();
        all.extend([single].into_iter().chain(larger));
    }
    all.sort_by_key(NumaSet::len);
    all
}

/// Returns the first of `sets` that meets all requests, or `None` if any nodes may be used.
pub(super) fn align<'a>(
    policy: TopologyPolicy,
    sets: &'a [NumaSet],
    requests: &[&dyn Hints],
) -> Result<Option<&'a NumaSet>, AllocationError> {
    if policy == TopologyPolicy::None || requests.is_empty() {
        return Ok(None);
    }
    let best = sets.iter().find(|set| requests.iter().all(|request| request.fits(set)));
    let is_preferred = |best: &NumaSet| {
        let mut smaller = sets.iter().take_while(|set| set.len() < best.len());
        !smaller.any(|set| requests.iter().any(|request| request.fits_when_idle(set)))
    };
    let is_admitted = match policy {
        TopologyPolicy::None | TopologyPolicy::BestEffort => true,
        TopologyPolicy::Restricted => best.is_some_and(is_preferred),
        TopologyPolicy::SingleNumaNode => best.is_some_and(|set| set.len() == 1),
    };
    if is_admitted { Ok(best) } else { Err(AllocationError::TopologyAffinity) }
}

/// Whether a container can have a CPU or device. The better state comes first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Availability {
    /// It belongs to a container of the same pod that runs at another time. The scheduler counts on its reuse.
    Reusable,
    Free,
    Unavailable,
}

/// A CPU or a device.
pub(super) struct Unit<T> {
    pub(super) id: T,
    /// Empty if it suits all nodes.
    pub(super) nodes: NumaSet,
    pub(super) availability: Availability,
}

impl<T> Unit<T> {
    fn is_in(&self, nodes: &NumaSet) -> bool {
        self.nodes.is_empty() || !self.nodes.is_disjoint(nodes)
    }
}

/// A request for `count` of `units`.
pub(super) struct UnitRequest<T> {
    pub(super) count: usize,
    pub(super) units: Vec<Unit<T>>,
}

impl<T: Clone> UnitRequest<T> {
    pub(super) fn available(&self) -> impl Iterator<Item = &Unit<T>> {
        self.units.iter().filter(|unit| unit.availability != Availability::Unavailable)
    }

    /// Returns `None` if the request has no NUMA affinity.
    pub(super) fn hints(&self) -> Option<&dyn Hints> {
        (self.count > 0 && self.units.iter().any(|unit| !unit.nodes.is_empty())).then_some(self)
    }

    /// Returns the units that must be taken, and the equally good ones from which the rest is chosen.
    pub(super) fn candidates(&self, nodes: Option<&NumaSet>) -> (Vec<T>, Vec<T>) {
        let rank = |unit: &Unit<T>| (unit.availability, nodes.is_some_and(|nodes| !unit.is_in(nodes)));
        let mut sorted: Vec<&Unit<T>> = self.available().collect();
        sorted.sort_by_key(|unit| rank(unit));
        let mut required = Vec::new();
        for equals in sorted.chunk_by(|a, b| rank(a) == rank(b)) {
            let ids = equals.iter().map(|unit| unit.id.clone());
            if required.len() + equals.len() >= self.count {
                return (required, ids.collect());
            }
            required.extend(ids);
        }
        (required, Vec::new())
    }
}

impl<T: Clone> Hints for UnitRequest<T> {
    fn fits(&self, nodes: &NumaSet) -> bool {
        let reusable = || self.units.iter().filter(|unit| unit.availability == Availability::Reusable);
        reusable().filter(|unit| unit.is_in(nodes)).count() >= reusable().count().min(self.count)
            && self.available().filter(|unit| unit.is_in(nodes)).count() >= self.count
    }

    fn fits_when_idle(&self, nodes: &NumaSet) -> bool {
        self.units.iter().filter(|unit| unit.is_in(nodes)).count() >= self.count
    }
}

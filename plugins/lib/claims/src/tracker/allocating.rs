//! Resolves the claims of a pod, and searches nodes for their devices.

use super::Tracker;
use crate::claims::{Assumed, Claim, Entry};
use crate::needs::Needs;
use crate::pod::PodClaims;
use orlop_devices::{Allocator, Demand, MAX_CONSUMERS, NodeRef};
use orlop_sdk::scheduler::{Mirror, Node};
use std::sync::Arc;

/// The number of resolved specs, and their total length, at which all are dropped.
const MAX_DEMANDS: usize = 256;
const MAX_DEMAND_BYTES: usize = 1 << 20;

/// Whether a node provides an extended resource through DRA. A device plugin takes precedence.
pub(super) fn uses_dra(node: &Node<'_>, resource: &str) -> bool {
    node.extended(resource).allocatable == 0
}

impl Tracker {
    /// Checks that a pod's claims exist, and that it may use them.
    ///
    /// # Errors
    /// Why the pod must wait, in Kubernetes' words.
    pub fn check(&self, pod: &PodClaims) -> Result<(), String> {
        if let Some(error) = &pod.error {
            return Err(format!("pod {:?}: its extended resources cannot be read: {error}", pod.name));
        }
        if pod.is_incomplete {
            return Err(format!("pod {:?}: ResourceClaim not created yet", pod.name));
        }
        let extended =
            pod.extended.iter().filter(|(key, _)| self.claim(key).is_some()).map(|(key, _)| (key, true));
        for (key, is_own) in pod.claims.iter().map(|(key, is_own)| (key, *is_own)).chain(extended) {
            let claim =
                &self.claim(key).ok_or_else(|| format!("could not find ResourceClaim {key:?}"))?.object;
            if let Some(error) = &claim.error {
                return Err(format!("ResourceClaim {key} cannot be read: {error}"));
            } else if claim.metadata.deletion_timestamp.is_some() {
                let name = key.split_once('/').map_or("", |(_, name)| name);
                return Err(format!("resourceclaim {name:?} is being deleted"));
            } else if is_own && !claim.is_owned_by(&pod.uid) {
                return Err(format!(
                    "ResourceClaim {key} was not created for Pod {} (Pod is not owner)",
                    pod.name
                ));
            }
        }
        Ok(())
    }

    /// Returns what a pod that is not placed needs of a node.
    ///
    /// # Errors
    /// Why no node can be used now.
    pub fn needs(&mut self, pod: &PodClaims, mirror: &Mirror) -> Result<Needs, String> {
        self.settle(mirror, &pod.uid);
        for (key, entry) in pod.keys().filter_map(|key| Some((key, self.claims.get(key)?))) {
            let Some(Claim { object, .. }) = &entry.claim else { continue };
            let mut results = entry.stored().into_iter().flat_map(|it| &it.devices.results);
            if !object.is_reserved_for(&pod.uid) {
                if object.status.reserved_for.len().max(entry.users as usize) >= MAX_CONSUMERS {
                    return Err("resourceclaim in use".to_owned());
                }
            } else if entry.users == 0
                && object.is_protected()
                && results.any(|it| !it.binding_conditions.is_empty())
            {
                // The host is withdrawing this reservation, which also removes the conditions of the devices.
                return Err(format!("resource claim {key} is being deallocated after an earlier attempt"));
            }
        }
        self.resolve(pod)
    }

    pub(super) fn resolve(&mut self, pod: &PodClaims) -> Result<Needs, String> {
        self.check(pod)?;
        let mut needs = Needs::default();
        for key in pod.keys() {
            let extended = pod.extended.as_ref().filter(|(own, _)| own == key);
            if let Some(allocation) = self.claims.get(key).and_then(Entry::allocation) {
                needs.allocated.push(allocation.clone());
            } else if let Some((_, claim)) = extended {
                needs.has_open_extended = true;
                needs.signature.push(orlop_sdk::serde_json::json!(claim.resources).to_string().into());
            } else if let Some(spec) = self.claim(key).map(|claim| claim.spec.clone()) {
                needs.open.push((key.clone(), self.demand(&spec)?));
                needs.signature.push(spec);
            }
        }
        Ok(needs)
    }

    fn demand(&mut self, spec: &str) -> Result<Arc<Demand>, String> {
        if let Some(known) = self.demands.get(spec) {
            return Ok(known.clone());
        }
        if self.demands.len() >= MAX_DEMANDS
            || self.demands.keys().map(|it| it.len()).sum::<usize>() > MAX_DEMAND_BYTES
        {
            self.demands.clear();
        }
        let demand = Arc::new(self.classes.resolve(spec).map_err(|error| error.to_string())?);
        self.demands.insert(spec.into(), demand.clone());
        Ok(demand)
    }

    /// Returns what must be allocated for a pod on a node. The claim for extended resources is the last, if it is needed.
    ///
    /// # Errors
    /// That claim is invalid.
    pub fn demands(
        &mut self,
        pod: &PodClaims,
        needs: &Needs,
        node: &Node<'_>,
    ) -> Result<Vec<Arc<Demand>>, String> {
        let extended = pod.extended.as_ref().filter(|_| needs.has_open_extended);
        let spec = extended.and_then(|(_, claim)| claim.spec(|resource| uses_dra(node, resource)));
        let extended = spec.map(|spec| self.demand(&spec.to_string())).transpose()?;
        Ok(needs.open.iter().map(|(_, demand)| demand.clone()).chain(extended).collect())
    }

    /// Returns the devices of a node. With `ignores_leaving`, those of leaving claims are free.
    #[must_use]
    pub fn allocator(&self, node: &Node<'_>, ignores_leaving: bool) -> Allocator<'_> {
        let label = |key: &str| node.label(key);
        Allocator::new(&self.claims.inventory, NodeRef { name: node.name(), label: &label }, ignores_leaving)
    }

    /// Gives a pod's open claims an assumed allocation. Devices of leaving claims are used only if that is necessary, or
    /// satisfies an earlier entry of a prioritized list.
    pub(super) fn assume(
        &mut self,
        pod: &PodClaims,
        node: &Node<'_>,
        preferred: &[String],
        budget: &mut u64,
    ) -> Result<(), String> {
        let needs = self.resolve(pod)?;
        let demands = self.demands(pod, &needs, node)?;
        if demands.is_empty() {
            return Ok(());
        }
        let demands: Vec<&Demand> = demands.iter().map(AsRef::as_ref).collect();
        let mut search = |later| self.allocator(node, later).preferring(preferred).allocate(&demands, budget);
        let later = search(true).map_err(|reason| format!("cannot allocate all claims ({reason})"))?;
        let leaving = later.leaving_claims();
        let now = (!leaving.is_empty())
            .then(|| search(false).ok())
            .flatten()
            .filter(|it| it.score() >= later.score());
        let (solution, predecessors) = now.map_or((later, leaving), |now| (now, Default::default()));
        let keys = needs.open.iter().map(|(key, _)| key).chain(pod.extended.iter().map(|(key, _)| key));
        let allocations = (0..demands.len()).zip(keys).map(|(position, key)| {
            (key, Arc::new(solution.allocation(position, node.name(), &format!("{}/{key}", pod.uid))))
        });
        for (key, allocation) in allocations.collect::<Vec<_>>() {
            let assumed = Assumed { allocation, predecessors: predecessors.clone(), is_final: false };
            self.claims.update(key, |entry| entry.assumed = Some(assumed));
        }
        Ok(())
    }
}

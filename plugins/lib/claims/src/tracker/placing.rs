//! Keeps the allocations of a pod from the choice of its node until its binding.

use super::Tracker;
use super::allocating::uses_dra;
use crate::claims::Entry;
use crate::needs::Needs;
use crate::pod::PodClaims;
use orlop_devices::api::AllocationResult;
use orlop_sdk::scheduler::{Mirror, Node};
use orlop_sdk::serde_json::Value;
use std::sync::Arc;

/// A claim of a reserved pod.
pub struct Assigned {
    /// `namespace/name`
    pub key: Arc<str>,
    /// The UID that the claim had, or nothing if it is the one for extended resources.
    pub uid: String,
    pub allocation: Arc<AllocationResult>,
    /// Whether the scheduler has chosen the allocation, and it was not stored yet.
    pub is_new: bool,
    /// For extended resources: the claim's `spec`, and the pod's `status.extendedResourceClaimStatus`.
    pub extended: Option<(Value, Value)>,
}

impl Tracker {
    /// Returns what a pod needs that the mirror already includes.
    ///
    /// # Errors
    /// A claim cannot be used.
    pub fn needs_of_placed(&mut self, pod: &PodClaims, mirror: &Mirror) -> Result<Needs, String> {
        self.settle(mirror, &pod.uid);
        for key in pod.keys() {
            self.claims.update(key, |entry| _ = entry.assumed.take_if(|assumed| !assumed.is_final));
        }
        self.resolve(pod)
    }

    /// Chooses devices for a placed pod, and keeps them at least until [`Self::finish`].
    ///
    /// # Errors
    /// Why the node cannot be used.
    pub fn reserve(
        &mut self,
        placement: u64,
        pod: &PodClaims,
        node: &Node<'_>,
        preferred: &[String],
    ) -> Result<Vec<Assigned>, String> {
        if !self.needs_of_placed(pod, node.mirror())?.is_available_on(node) {
            return Err("resourceclaim not available on the node".to_owned());
        }
        self.assume(pod, node, preferred, &mut { crate::BUDGET })?;
        for key in pod.keys() {
            self.claims.update(key, |entry| {
                entry.placements.insert(placement);
                entry.assumed.iter_mut().for_each(|assumed| assumed.is_final = true);
            });
        }
        let includes = |resource: &str| uses_dra(node, resource);
        let assigned = pod.keys().filter_map(|key| {
            let entry = self.claims.get(key)?;
            let (uid, extended) = match pod.extended.as_ref().filter(|(own, _)| own == key) {
                Some((_, claim)) => (String::new(), Some((claim.spec(includes)?, claim.status(includes)))),
                None => (entry.claim.as_ref()?.object.metadata.uid.clone(), None),
            };
            let (allocation, is_new) = (entry.allocation()?.clone(), entry.assumed.is_some());
            Some(Assigned { key: key.clone(), uid, allocation, is_new, extended })
        });
        Ok(assigned.collect())
    }

    /// Returns the claims that still hold devices which were assumed for this one, and whether each is still leaving.
    pub fn predecessors(&self, key: &str) -> impl Iterator<Item = (&Arc<str>, bool)> {
        let keys = self.claims.get(key).and_then(|entry| entry.assumed.as_ref()).into_iter();
        keys.flat_map(|assumed| &assumed.predecessors).filter_map(|key| {
            let entry = self.claims.get(key).filter(|entry| entry.stored().is_some())?;
            Some((key, entry.is_leaving()))
        })
    }

    /// Ends a placement. Its allocations stay assumed while the pod is in the mirror.
    pub fn finish(&mut self, placement: u64, pod: &PodClaims, mirror: &Mirror) {
        for key in pod.keys() {
            for other in self.predecessors(key).map(|(other, _)| other.clone()).collect::<Vec<_>>() {
                self.claims.update(&other, |entry: &mut Entry| entry.is_staying = true);
            }
            self.claims.update(key, |entry| _ = entry.placements.remove(&placement));
        }
        self.settle(mirror, "");
    }
}

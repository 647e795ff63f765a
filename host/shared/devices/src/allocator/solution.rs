//! The devices that a search has found, and the `status.allocation` for them.

use super::Candidate;
use crate::api::{
    AllocationResult, DeviceAllocationResult, DeviceConfiguration, DeviceNodeSelector,
    DeviceRequestAllocationResult,
};
use crate::classes::{Alternative, Demand};
use crate::inventory::Located;
use orlop_apimachinery::json::items;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

/// The maximum length of a prioritized list.
const MAX_ALTERNATIVES: usize = 8;

pub(super) struct Pick<'a> {
    pub(super) claim: usize,
    /// The position of the alternative in its request.
    pub(super) rank: usize,
    pub(super) alternative: &'a Alternative,
    pub(super) candidate: Candidate<'a>,
}

/// Devices for all claims of a search.
pub struct Solution<'a> {
    pub(super) claims: Vec<&'a Demand>,
    pub(super) picks: Vec<Pick<'a>>,
}

impl<'a> Solution<'a> {
    /// Returns the first pick of each request.
    fn requests(&self) -> impl Iterator<Item = &Pick<'a>> {
        let groups =
            self.picks.chunk_by(|a, b| a.claim == b.claim && std::ptr::eq(a.alternative, b.alternative));
        groups.filter_map(<[_]>::first)
    }

    /// Returns a score that is higher if earlier entries of prioritized lists were chosen.
    #[must_use]
    pub fn score(&self) -> usize {
        let listed = self.requests().filter(|pick| !pick.alternative.request.name.is_empty());
        listed.map(|pick| MAX_ALTERNATIVES.saturating_sub(pick.rank)).sum()
    }

    /// Returns the claims that are about to be deallocated and hold one of its devices or their counters.
    #[must_use]
    pub fn leaving_claims(&self) -> BTreeSet<Arc<str>> {
        let related = self.picks.iter().map(|pick| pick.candidate.located).flat_map(|own| {
            let is_own_set =
                move |name: &String| own.device.consumes_counters.iter().any(|it| it.name == *name);
            let siblings = own.pool.devices();
            siblings
                .filter(move |it| it.device.consumes_counters.iter().any(|set| is_own_set(&set.name)))
                .chain([own])
        });
        related
            .flat_map(|it| it.holds())
            .filter(|hold| hold.is_leaving)
            .map(|hold| hold.claim.clone())
            .collect()
    }

    /// Returns the allocation of the claim at a position. Share IDs are derived from `seed`, which must identify the claim.
    #[must_use]
    pub fn allocation(&self, claim: usize, node: &str, seed: &str) -> AllocationResult {
        let picks = || self.picks.iter().filter(|pick| pick.claim == claim);
        let results = picks().enumerate().map(|(position, Pick { alternative, candidate, .. })| {
            let Located { slice, device, .. } = candidate.located;
            DeviceRequestAllocationResult {
                request: alternative.name.to_string(),
                driver: slice.driver.clone(),
                pool: slice.pool.name.clone(),
                device: device.name.clone(),
                admin_access: alternative.request.admin_access.then_some(true),
                tolerations: alternative.request.tolerations.clone(),
                binding_conditions: device.binding_conditions.clone(),
                binding_failure_conditions: device.binding_failure_conditions.clone(),
                share_id: device.allow_multiple_allocations.then(|| share_id(seed, position)),
                consumed_capacity: device
                    .capacity
                    .keys()
                    .cloned()
                    .zip(candidate.wanted.iter().copied())
                    .collect(),
            }
        });
        AllocationResult {
            devices: DeviceAllocationResult { results: results.collect(), config: self.config(claim) },
            node_selector: node_selector(picks().map(|pick| pick.candidate.located), node),
        }
    }

    /// Returns the configuration of each class that is used, and then that of the claim for the chosen alternatives.
    fn config(&self, claim: usize) -> Vec<DeviceConfiguration> {
        let chosen = || self.requests().filter(|pick| pick.claim == claim).map(|pick| pick.alternative);
        let (mut config, mut classes) = (Vec::new(), BTreeSet::new());
        for Alternative { class, .. } in chosen().filter(|it| classes.insert(&it.request.device_class_name)) {
            config.extend(class.spec.config.iter().map(|entry| {
                DeviceConfiguration {
                    source: "FromClass".to_owned(),
                    requests: chosen()
                        .filter(|it| Arc::ptr_eq(&it.class, class))
                        .map(|it| it.name.to_string())
                        .collect(),
                    opaque: entry.opaque.clone(),
                }
            }));
        }
        let own = self.claims.get(claim).into_iter().flat_map(|demand| &demand.claim.config);
        let own =
            own.filter(|entry| entry.requests.is_empty() || chosen().any(|it| it.is_among(&entry.requests)));
        config
            .extend(own.map(|entry| DeviceConfiguration { source: "FromClaim".to_owned(), ..entry.clone() }));
        config
    }
}

/// Selects the nodes that can use all devices, or returns `None` for every node.
fn node_selector<'a>(devices: impl Iterator<Item = Located<'a>>, node: &str) -> Option<DeviceNodeSelector> {
    let mut term: BTreeMap<&str, Vec<Value>> = BTreeMap::new();
    for located in devices {
        let terms = located.node_selector().map_or(&Value::Null, |it| &it.json["nodeSelectorTerms"]);
        if located.node_name().is_some() || located.device.binds_to_node || items(terms).len() > 1 {
            term =
                [("matchFields", vec![json!({"key": "metadata.name", "operator": "In", "values": [node]})])]
                    .into();
            break;
        }
        for field in ["matchExpressions", "matchFields"] {
            for requirement in items(&terms[0][field]) {
                let known = term.entry(field).or_default();
                known.extend((!known.contains(requirement)).then(|| requirement.clone()));
            }
        }
    }
    (!term.is_empty()).then(|| json!({"nodeSelectorTerms": [term]}).into())
}

/// Returns a UUID of version 8. A plugin has no random numbers.
fn share_id(seed: &str, position: usize) -> String {
    let [high, low] =
        [0, 1].map(|half| BuildHasherDefault::<DefaultHasher>::new().hash_one((seed, position, half)));
    let (a, b, c, d, e) = (high >> 32, high >> 16 & 0xffff, high & 0xfff, low >> 52, low & 0xffff_ffff_ffff);
    format!("{a:08x}-{b:04x}-8{c:03x}-8{d:03x}-{e:012x}")
}

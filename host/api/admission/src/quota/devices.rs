//! Charges devices to the extended resources that their DeviceClass backs.
//!
//! A pod that requests such a resource is charged when it is created, and the scheduler later creates a claim for the same
//! devices. Together they count as the larger of the two, so a write of either is charged only what the other does not cover.

use crate::metadata;
use orlop_apimachinery::json::items;
use orlop_apimachinery::{Gvr, Object, raw};
use orlop_cacher::cache::{Entry, WatchCache};
use orlop_registry::find;
use orlop_registry::quota::Footprint;
use orlop_types::resources::{PODS, RESOURCE_CLAIMS};
use parking_lot::RwLock;
use serde_json::Value;
use std::collections::HashMap;
use std::sync::Arc;

const GROUP: &str = "resource.k8s.io";
/// Marks the claim for a pod's extended resources.
const ANNOTATION: &str = "resource.kubernetes.io/extended-resource-claim";

/// Computes the footprints that depend on other objects.
pub struct DeviceUsage {
    cache: Arc<WatchCache>,
    /// The claims for extended resources, by the UID of their pod.
    claims: RwLock<HashMap<Box<str>, Vec<Arc<Object>>>>,
}

/// Returns the UID of the pod for whose extended resources a claim was created.
fn pod_uid(claim: &Object) -> Option<&str> {
    let owner = claim.controller_ref()?;
    (raw::member(&claim.written("metadata.annotations")?, ANNOTATION)? == b"\"true\"").then_some(&*owner.uid)
}

impl DeviceUsage {
    pub(super) fn new(cache: Arc<WatchCache>) -> Self {
        Self { cache, claims: RwLock::default() }
    }

    /// Records a change of a ResourceClaim in the watch cache.
    pub fn claim_changed(&self, old: Option<&Arc<Entry>>, new: Option<&Arc<Entry>>) {
        let mut claims = self.claims.write();
        if let Some(old) = old.map(|entry| entry.object())
            && let Some((pod, mut owned)) =
                old.controller_ref().and_then(|pod| claims.remove_entry(&*pod.uid))
        {
            owned.retain(|claim| claim.uid() != old.uid());
            claims.extend((!owned.is_empty()).then_some((pod, owned)));
        }
        if let Some(new) = new.map(|entry| entry.object())
            && let Some(pod) = pod_uid(new)
        {
            claims.entry(pod.into()).or_default().push(new.clone());
        }
    }

    /// Returns an object's part of the total usage: all of a claim, and of a pod what its claims do not cover.
    pub(super) fn footprint(&self, gvr: &Gvr, object: &Value, now: jiff::Timestamp) -> Footprint {
        let mut footprint = Footprint::of(gvr, object, now);
        match (&*gvr.group, &*gvr.resource) {
            ("", "pods") => self.discount_claims(&mut footprint, object, "", now),
            (GROUP, "resourceclaims") => footprint.add_extended_resources(|class| {
                let name =
                    self.get(GROUP, "deviceclasses", class)?.object().written("spec.extendedResourceName")?;
                serde_json::from_slice(&name).ok()
            }),
            _ => {}
        }
        footprint
    }

    /// Returns how much an object adds to the usage of all others.
    pub(super) fn increment(&self, gvr: &Gvr, object: &Value, now: jiff::Timestamp) -> Footprint {
        let mut footprint = self.footprint(gvr, object, now);
        if gvr.group == GROUP
            && let Some(pod) = self.pod_of(object)
        {
            let mut uncovered = Footprint::of(&PODS, &pod, now);
            self.discount_claims(&mut uncovered, &pod, metadata::text(object, "name"), now);
            footprint.discount(&uncovered);
        }
        footprint
    }

    fn discount_claims(&self, footprint: &mut Footprint, pod: &Value, except: &str, now: jiff::Timestamp) {
        let Some(claims) = self.claims.read().get(metadata::text(pod, "uid")).cloned() else { return };
        let gvr = RESOURCE_CLAIMS.clone();
        for claim in claims {
            let is_owned = claim.namespace() == metadata::text(pod, "namespace")
                && claim.controller_ref().is_some_and(|owner| *owner.name == *metadata::text(pod, "name"));
            if is_owned && claim.name() != except {
                footprint.discount(&self.footprint(&gvr, &claim.to_unmanaged_value(), now));
            }
        }
    }

    fn pod_of(&self, claim: &Value) -> Option<Value> {
        let meta = claim.get("metadata").filter(|meta| meta["annotations"][ANNOTATION] == "true")?;
        let owner = items(&meta["ownerReferences"]).find(|owner| owner["controller"] == true)?;
        let pod =
            self.get("", "pods", &format!("{}/{}", meta["namespace"].as_str()?, owner["name"].as_str()?))?;
        (owner["uid"] == pod.object().uid()).then(|| pod.object().to_unmanaged_value())
    }

    fn get(&self, group: &str, resource: &str, key: &str) -> Option<Arc<Entry>> {
        self.cache.cacher(find(group, "v1", resource)?)?.get(key)
    }
}

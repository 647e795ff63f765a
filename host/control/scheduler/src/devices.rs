//! What the host knows about Dynamic Resource Allocation. A plugin allocates devices. The host tells it which claims a pod
//! has, counts devices for the batch queue, and releases claims after a failed placement.

mod accounting;
mod supply;

pub(crate) use accounting::{ByResource, ClaimId, DeviceRequests, WHOLE};

use crate::action::Key;
use crate::pod::{PodFacts, Uid};
use crate::surroundings::add_computed;
use accounting::{Accounts, Counts};
use orlop_apimachinery::Object;
use orlop_devices::Classes;
use orlop_devices::api::{AllocationResult, DeviceClass, ResourceClaim};
use orlop_devices::extended::ExtendedClaim;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

/// A ResourceClaim.
struct Claim {
    uid: Arc<str>,
    allocation: Option<Arc<AllocationResult>>,
    /// As JSON.
    spec: Box<[u8]>,
    /// The UIDs of the pods that a scheduler has reserved it for.
    reserved_for: Vec<String>,
}

impl Claim {
    fn is_reserved_for(&self, uid: &str) -> bool {
        self.reserved_for.iter().any(|it| it == uid)
    }
}

/// A pod that has claims.
#[derive(Default)]
struct Claimant {
    /// Those of `spec.resourceClaims`, and whether each is created for this pod alone.
    claims: Vec<(Key, bool)>,
    /// Whether a claim from a template has no name yet.
    is_incomplete: bool,
    extended: Option<(Key, ExtendedClaim)>,
    /// What it counts as in its queue.
    counted: Counts,
}

impl Claimant {
    fn keys(&self) -> impl Iterator<Item = &Key> {
        self.claims.iter().map(|(key, _)| key).chain(self.extended.iter().map(|(key, _)| key))
    }
}

/// `computed.claimant`
#[derive(Serialize)]
struct Identity<'a> {
    namespace: &'a str,
    name: &'a str,
    uid: &'a str,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    bound: bool,
}

fn parse<T: DeserializeOwned>(object: &Object, unreadable: fn(&Value, &serde_json::Error) -> T) -> T {
    object.parse().unwrap_or_else(|error| {
        tracing::warn!(namespace = object.namespace(), name = object.name(), %error, "cannot read a DRA object");
        unreadable(&object.to_value(), &error)
    })
}

/// See the module.
#[derive(Default)]
pub struct Devices {
    classes: Classes,
    claims: HashMap<Key, Claim>,
    pods: HashMap<Uid, Claimant>,
    /// The pods that refer to each claim.
    users: HashMap<Key, BTreeSet<Uid>>,
    accounts: Accounts,
}

impl Devices {
    /// Records a change of a DeviceClass, and returns whether it matters.
    pub fn set_class(&mut self, name: &str, object: Option<&Object>) -> bool {
        let class = object.map(|object| parse(object, DeviceClass::unreadable));
        let is_changed = self.classes.set(name, class);
        if is_changed {
            self.accounts.supply.classes_changed();
        }
        is_changed
    }

    /// Records a change of a ResourceClaim, and returns the pods that refer to it.
    pub(crate) fn set_claim(&mut self, key: Key, object: Option<&Object>) -> Vec<Uid> {
        let users = self.users.get(&key).into_iter().flatten().cloned().collect();
        let Some(object) = object else {
            self.claims.remove(&key);
            return users;
        };
        let claim = parse(object, ResourceClaim::unreadable);
        let allocation = claim.status.allocation.clone();
        let protected = Some(claim).filter(ResourceClaim::is_protected);
        let reserved_for =
            protected.into_iter().flat_map(|it| it.status.reserved_for).map(|it| it.uid).collect();
        let spec = object.part("spec").as_deref().unwrap_or_default().into();
        self.claims.insert(key, Claim { uid: object.uid().into(), allocation, spec, reserved_for });
        users
    }

    /// Notes the claims of a pod, and adds `computed.claimant` and `computed.extendedResourceClaim` to it.
    pub fn complete(&mut self, object: &Object, pod: &mut PodFacts) {
        let counted =
            self.pods.get_mut(object.uid()).map(|pod| std::mem::take(&mut pod.counted)).unwrap_or_default();
        self.remove_pod(object.uid());
        let extended = ExtendedClaim::of(&pod.value, &self.classes);
        if extended.is_none() && pod.resource_claims.is_empty() {
            return self.accounts.add_pod(object.uid(), &counted, -1);
        }

        let identity = Identity {
            namespace: object.namespace(),
            name: object.name(),
            uid: object.uid(),
            bound: !pod.node.is_empty(),
        };
        add_computed(&mut pod.value, [("claimant", json!(identity))]);
        add_computed(&mut pod.value, extended.iter().map(|claim| ("extendedResourceClaim", json!(claim))));

        let key = |name: &str| -> Key { (object.namespace().into(), name.into()) };
        let claims = pod.resource_claims.iter();
        let claimant = Claimant {
            claims: claims
                .clone()
                .filter_map(|it| Some((key(it.name.as_ref()?.as_ref()?), it.pod.is_some())))
                .collect(),
            is_incomplete: claims.clone().any(|claim| claim.name.is_none()),
            extended: extended.map(|claim| (key(&claim.name), claim)),
            counted,
        };

        let uid: Uid = object.uid().into();
        for key in claimant.keys() {
            self.users.entry(key.clone()).or_default().insert(uid.clone());
        }
        self.pods.insert(uid, claimant);
    }

    pub(crate) fn remove_pod(&mut self, uid: &str) {
        let Some(claimant) = self.pods.remove(uid) else { return };
        self.accounts.add_pod(uid, &claimant.counted, -1);
        for key in claimant.keys() {
            if self.users.get_mut(key).is_some_and(|users| users.remove(uid) && users.is_empty()) {
                self.users.remove(key);
            }
        }
    }

    pub(crate) fn has_claims(&self, uid: &str) -> bool {
        self.pods.contains_key(uid)
    }

    /// Whether some devices can be used from several nodes.
    pub(crate) const fn span_nodes(&self) -> bool {
        self.accounts.supply.spans_nodes()
    }

    /// Whether allocating a pod's claims on one node can change what fits on another.
    pub(crate) fn affects_other_nodes(&self, uid: &str) -> bool {
        self.pods
            .get(uid)
            .is_some_and(|pod| self.span_nodes() || pod.claims.iter().any(|(_, is_own)| !is_own))
    }

    /// Returns a text that is equal for pods whose `spec.resourceClaims` are interchangeable.
    pub(crate) fn describe_claims(&self, uid: &str) -> String {
        let describe = |(key, is_own): &(Key, bool)| match self.claims.get(key) {
            Some(claim) if *is_own && claim.allocation.is_none() => String::from_utf8_lossy(&claim.spec),
            _ => format!("{:?}", key.1).into(),
        };
        self.pods.get(uid).into_iter().flat_map(|pod| &pod.claims).map(describe).collect()
    }

    /// Whether the controller has yet to create a pod's claims from their templates.
    pub(crate) fn awaits_templates(&self, uid: &str) -> bool {
        self.pods.get(uid).is_some_and(|pod| pod.is_incomplete)
    }

    /// Whether one of a pod's `spec.resourceClaims` does not exist.
    pub(crate) fn lacks_claims(&self, uid: &str) -> bool {
        let is_missing = |(key, _): &(Key, bool)| !self.claims.contains_key(key);
        self.pods.get(uid).is_some_and(|pod| pod.is_incomplete || pod.claims.iter().any(is_missing))
    }

    /// Returns the names of the claims that a scheduler has reserved for a pod.
    pub(crate) fn reserved_for<'a>(&'a self, uid: &'a str) -> impl Iterator<Item = &'a Arc<str>> {
        let is_reserved = move |key: &&Key| self.claims.get(*key).is_some_and(|it| it.is_reserved_for(uid));
        self.pods.get(uid).into_iter().flat_map(Claimant::keys).filter(is_reserved).map(|(_, name)| name)
    }
}

//! The lab's DRA driver, ResourceClaims and their controller. It panics if the scheduler overcommits a device.

use super::lab::{GPU, Lab, Spec};
use crate::scripted::object;
use orlop_apimachinery::json::{items, list, text};
use orlop_apimachinery::patch::merge_patch;
use orlop_apimachinery::{Quantity, Status};
use orlop_client::ApiError;
use orlop_scheduler::action::WriteError;
use orlop_scheduler::surroundings::Surrounding::{self, DeviceClass, ResourceClaim, ResourceSlice};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The capacity `memory` of each GPU.
pub(super) const MEMORY: i64 = 100;

/// How the pods of a job request their GPUs.
#[derive(Clone, Debug)]
pub(super) enum Gpus {
    /// As an extended resource.
    Resource,
    /// Each with a claim of its own, whose request has these further fields.
    Template(Value),
    /// Through these claims.
    Claims(&'static [&'static str]),
}

#[derive(Default)]
pub(super) struct Dra {
    objects: BTreeMap<(Surrounding, String), Value>,
    /// Whether the controller is not running.
    pub(super) is_stalled: bool,
    /// Whether an allocation that overcommits a device is only rejected.
    pub(super) is_lenient: bool,
}

impl Dra {
    pub(super) fn is_on(&self) -> bool {
        !self.objects.is_empty()
    }

    pub(super) fn claims(&self) -> impl Iterator<Item = (&String, &Value)> {
        self.objects.iter().filter(|((kind, _), _)| *kind == ResourceClaim).map(|((_, name), it)| (name, it))
    }

    /// Returns the allocated memory of each `pool/device`, in the claims whose names have a prefix.
    pub(super) fn used(&self, prefix: &str) -> BTreeMap<String, i64> {
        let mut used = BTreeMap::new();
        for (_, claim) in self.claims().filter(|(name, _)| name.starts_with(prefix)) {
            for result in items(&claim["status"]["allocation"]["devices"]["results"]) {
                *used.entry(format!("{}/{}", text(&result["pool"]), text(&result["device"]))).or_default() +=
                    Quantity::from_value(&result["consumedCapacity"]["memory"])
                        .map_or(MEMORY, Quantity::value);
            }
        }
        used
    }
}

pub(super) fn claim(count: i64, more: &Value) -> Value {
    let mut request = json!({"deviceClassName": "gpu", "count": count});
    merge_patch(&mut request, more);
    json!({"spec": {"devices": {"requests": [{"name": "gpu", "exactly": request}]}}})
}

impl Lab {
    /// Lets a DRA driver publish the GPUs of all nodes, each with these further fields.
    pub(super) fn with_driver(mut self, more: &Value) -> Self {
        let selectors = json!([{"cel": {"expression": "device.driver == 'gpu.example.com'"}}]);
        self.store(
            DeviceClass,
            "gpu",
            json!({"spec": {"extendedResourceName": GPU, "selectors": selectors}}),
        );
        for node in 0..self.nodes.len() {
            self.add_node(node);
            self.publish(&format!("n{node}"), &json!({"nodeName": format!("n{node}")}), more);
        }
        self
    }

    /// Publishes a pool of 8 GPUs.
    pub(super) fn publish(&mut self, pool: &str, nodes: &Value, more: &Value) {
        let devices = (0..8).map(|index| {
            let capacity = json!({"memory": {"value": MEMORY.to_string()}});
            let mut device = json!({"name": format!("g{index}"), "attributes": {"index": {"int": index}}, "capacity": capacity});
            merge_patch(&mut device, more);
            device
        });
        let mut spec = json!({"driver": "gpu.example.com", "pool": {"name": pool, "resourceSliceCount": 1}});
        spec["devices"] = devices.collect();
        merge_patch(&mut spec, nodes);
        self.store(ResourceSlice, pool, json!({"spec": spec}));
    }

    /// Creates or patches an object, or deletes it if `patch` is null.
    pub(super) fn store(&mut self, kind: Surrounding, name: &str, patch: Value) {
        let namespace = if kind == ResourceClaim { "ns" } else { "" };
        let key = (kind, name.to_owned());
        let new = || json!({"metadata": {"namespace": namespace, "name": name, "uid": name}});
        let mut value = self.dra.objects.remove(&key).unwrap_or_else(new);
        merge_patch(&mut value, &patch);
        let stored = (!patch.is_null()).then(|| object(&value));
        self.dra.objects.extend(stored.is_some().then_some((key, value)));
        let now = self.instant();
        self.engine.surrounding(kind, namespace, name, stored.as_deref(), now);
        for watch in self.engine.watches().iter().filter(|watch| watch.resource == kind.gvr().resource) {
            self.engine.plugins().watched(watch, namespace, name, stored.clone());
        }
        self.engine.objects_changed(now);
    }

    pub(super) fn announce_devices(&mut self) {
        std::mem::take(&mut self.dra.objects)
            .into_iter()
            .for_each(|((kind, name), it)| self.store(kind, &name, it));
    }

    /// Gives a new pod the claim that its job asks for.
    pub(super) fn add_claim(&mut self, pod: &mut Value, spec: &Spec) {
        let name = text(&pod["metadata"]["name"]).to_owned();
        pod["spec"]["resourceClaims"] = match &spec.source {
            Gpus::Resource => return,
            Gpus::Claims(claims) => {
                claims.iter().map(|it| json!({"name": it, "resourceClaimName": it})).collect()
            }
            Gpus::Template(more) => {
                let mut claim = claim(spec.gpus, more);
                let owner =
                    json!({"apiVersion": "v1", "kind": "Pod", "name": name, "uid": name, "controller": true});
                claim["metadata"] = json!({"ownerReferences": [owner]});
                self.store(ResourceClaim, &name, claim);
                pod["status"]["resourceClaimStatuses"] = json!([{"name": "gpu", "resourceClaimName": name}]);
                json!([{"name": "gpu", "resourceClaimTemplateName": "gpu"}])
            }
        };
        pod["spec"]["containers"][0]["resources"]["requests"] = json!({"cpu": "1"});
    }

    pub(super) fn write(&mut self, write: &Value) -> Result<(), WriteError> {
        let (name, mut body) = (text(&write["name"]), write["body"].clone());
        match (text(&write["resource"]), text(&write["op"])) {
            ("pods", _) => {
                self.pods.get_mut(name).into_iter().for_each(|pod| merge_patch(&mut pod.value, &body))
            }
            (_, "create") => self.store(ResourceClaim, text(&write["body"]["metadata"]["name"]), body),
            _ => {
                let stored = self.dra.objects.get(&(ResourceClaim, name.to_owned()));
                let status =
                    &stored.ok_or_else(|| ApiError::from(Status::bad_request("no claim")))?["status"];
                if let Some(Value::Array(new)) = body.pointer_mut("/status/reservedFor") {
                    new.retain(|it| !list(&status["reservedFor"]).contains(it));
                    new.extend(items(&status["reservedFor"]).cloned());
                    assert!([&Value::Null, &body["status"]["allocation"]].contains(&&status["allocation"]));
                }
                self.store(ResourceClaim, name, body);
            }
        }
        if self.dra.used("").values().all(|used| *used <= MEMORY) {
            return Ok(());
        }
        // Only the API server can catch a conflict with the late write of a placement that was abandoned.
        assert!(self.dra.is_lenient, "{name} got a device that is in use");
        self.store(ResourceClaim, name, json!({"status": null}));
        Err(ApiError::from(Status::bad_request("the device is in use")).into())
    }

    pub(super) fn unreserve(&mut self, claim: &str, uid: &str) {
        let Some(stored) = self.dra.objects.get(&(ResourceClaim, claim.to_owned())) else { return };
        let others: Vec<_> = items(&stored["status"]["reservedFor"]).filter(|it| it["uid"] != uid).collect();
        let status = if others.is_empty() { Value::Null } else { json!({"reservedFor": others}) };
        self.store(ResourceClaim, claim, json!({"status": status}));
    }

    /// Deletes or releases one claim of a pod that has ended, and returns whether there was one.
    pub(super) fn deallocate(&mut self) -> bool {
        let ended = |references: &Value| {
            items(references).map(|it| text(&it["uid"]).to_owned()).find(|uid| !self.pods.contains_key(uid))
        };
        let next = self.dra.claims().filter(|_| !self.dra.is_stalled).find_map(|(name, claim)| {
            let owner = ended(&claim["metadata"]["ownerReferences"]).map(|_| None);
            Some((name.clone(), owner.or(ended(&claim["status"]["reservedFor"]).map(Some))?))
        });
        match &next {
            Some((claim, None)) => self.store(ResourceClaim, claim, Value::Null),
            Some((claim, Some(uid))) => self.unreserve(claim, uid),
            None => {}
        }
        next.is_some()
    }
}

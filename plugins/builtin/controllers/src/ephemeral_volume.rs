//! The `ephemeral-volume-controller`, which creates the PVCs of generic ephemeral volumes. The pod owns them, so they
//! are deleted with it.
//!
//! Source of the behavior and messages: `k8s.io/kubernetes/pkg/controller/volume/ephemeral`.

use orlop_sdk::controller::{Controller, Event, Item, Object, OwnerReference, Plan, Write};
use orlop_sdk::serde_json::{Value, json};

/// The plugin; it has no configuration.
#[derive(Debug)]
pub struct EphemeralVolume;

impl Controller for EphemeralVolume {
    fn new(_config: &[u8]) -> Result<Self, String> {
        Ok(Self)
    }

    fn reconcile(&self, item: &Item<'_>, _now: i64) -> Plan {
        plan(item).unwrap_or_else(Plan::error)
    }
}

/// The manifest.
pub const MANIFEST: &str = include_str!("ephemeral_volume/manifest.json");

fn plan(item: &Item<'_>) -> Result<Plan, String> {
    let mut plan = Plan::default();
    let pod = item.object::<Object<Value>>()?.filter(|pod| !pod.metadata.is_being_deleted());
    let Some(Object { metadata: pod, spec, .. }) = pod else { return Ok(plan) };
    let claims = item.metas("claims");
    for volume in spec["volumes"].as_array().into_iter().flatten() {
        let Some(template) = volume["ephemeral"].get("volumeClaimTemplate") else { continue };
        let volume = volume["name"].as_str().unwrap_or_default();
        let (namespace, name) = (&pod.namespace, format!("{}-{volume}", pod.name));
        let failed =
            |why: String| Event::warning("FailedBinding", format!("ephemeral volume {volume}: {why}"));
        match claims.iter().find(|claim| claim.name == name) {
            Some(claim) if claim.is_controlled_by(&pod) => {}
            Some(_) => plan.writes.push(Write::event(failed(format!(
                "PVC {namespace}/{name} was not created for pod {namespace}/{} (pod is not owner)",
                pod.name
            )))),
            None => {
                let claim = json!({
                    "apiVersion": "v1", "kind": "PersistentVolumeClaim", "spec": template["spec"],
                    "metadata": {
                        "name": name, "ownerReferences": [OwnerReference::controller_of("v1", "Pod", &pod)],
                        "labels": template["metadata"]["labels"], "annotations": template["metadata"]["annotations"],
                    },
                });
                let create =
                    Write::create("v1", "persistentvolumeclaims", namespace, claim).ignoring("AlreadyExists");
                plan.writes.push(create.or_else(failed(format!("create PVC {name}: {{error}}"))));
            }
        }
    }
    Ok(plan)
}

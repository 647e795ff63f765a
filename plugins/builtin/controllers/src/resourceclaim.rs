//! The `resourceclaim-controller`, which creates ResourceClaims from templates and releases those whose pods are done.
//!
//! A key is the name of a pod, a claim or both.
//!
//! Source of the behavior and messages: `k8s.io/kubernetes/pkg/controller/resourceclaim`.

mod claim;
mod pod;

use orlop_sdk::controller::{Controller, Item, Plan, Write};
use orlop_sdk::serde_json::{Value, json};

const VERSION: &str = "resource.k8s.io/v1";
const CLAIMS: &str = "resourceclaims";

type Object = orlop_sdk::controller::Object<Value>;

/// The plugin; it has no configuration.
#[derive(Debug)]
pub struct ResourceClaim;

impl Controller for ResourceClaim {
    fn new(_config: &[u8]) -> Result<Self, String> {
        Ok(Self)
    }

    fn reconcile(&self, item: &Item<'_>, _now: i64) -> Plan {
        plan(item).unwrap_or_else(Plan::error)
    }
}

/// The manifest.
pub const MANIFEST: &str = include_str!("resourceclaim/manifest.json");

fn plan(item: &Item<'_>) -> Result<Plan, String> {
    let mut plan = Plan::default();
    if let Some(claim) = item.first("claim")? {
        plan.writes.extend(claim::sync(&claim, &item.input("consumers")?, item.first("owner")?.as_ref()));
    }
    if let Some(pod) =
        item.object::<Object>()?.filter(|pod| !pod.metadata.is_being_deleted() && !is_done(pod))
    {
        plan.writes.extend(pod::sync(&pod, item)?);
    }
    Ok(plan)
}

/// Whether a pod has terminated or will never start.
fn is_done(pod: &Object) -> bool {
    matches!(pod.status["phase"].as_str(), Some("Succeeded" | "Failed"))
        || pod.metadata.is_being_deleted() && pod.spec["nodeName"].is_null()
}

fn patch_status(claim: &Object, status: Value) -> Write {
    let write = Write::patch(VERSION, CLAIMS, &claim.metadata, json!({"status": status}));
    write.subresource("status").at_revision(&claim.metadata).ignoring("NotFound")
}

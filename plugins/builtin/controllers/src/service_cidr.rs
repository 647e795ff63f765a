//! The `service-cidr-controller`, which reports the readiness of ServiceCIDRs and keeps a deleted one while its
//! addresses are in use.
//!
//! Source of the behavior and messages: `k8s.io/kubernetes/pkg/controller/servicecidrs`.

use ipnet::IpNet;
use orlop_sdk::controller::{Condition, Controller, Item, Meta, Object, Plan, Write, now_text, parse_time};
use orlop_sdk::serde_json::json;
use serde::Deserialize;
use std::net::IpAddr;

const FINALIZER: &str = "networking.k8s.io/service-cidr-finalizer";
const MANAGED_BY: &str = "ipaddress.kubernetes.io/managed-by";
/// The `managed-by` label value of the Service IP allocator.
const MANAGER: &str = "ipallocator.k8s.io";
/// The time in milliseconds after which every API server has seen a deletion and stopped allocating from the CIDR.
const GRACE: i64 = 10_000;

/// The plugin; it has no configuration.
#[derive(Debug)]
pub struct ServiceCidr;

#[derive(Default, Deserialize)]
#[serde(default)]
struct Spec {
    cidrs: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Status {
    conditions: Vec<Condition>,
}

type Range = Object<Spec, Status>;

fn prefixes(range: &Range) -> impl Iterator<Item = IpNet> {
    range.spec.cidrs.iter().filter_map(|text| text.parse().ok())
}

/// Whether another ServiceCIDR also contains the address. If two equal CIDRs are both deleted, one must remain.
fn is_elsewhere(address: IpAddr, own: IpNet, range: &Range, ranges: &[Range]) -> bool {
    ranges.iter().filter(|other| other.metadata.name != range.metadata.name).any(|other| {
        let is_deleted = other.metadata.is_being_deleted();
        let stays = |prefix: &IpNet| !is_deleted || prefix.prefix_len() < own.prefix_len();
        prefixes(other).any(|prefix| stays(&prefix) && prefix.contains(&address))
    })
}

/// Whether removing the ServiceCIDR would leave an allocated address outside all CIDRs.
fn leaves_orphans(range: &Range, ranges: &[Range], addresses: &[Meta]) -> bool {
    let managed = addresses.iter().filter(|a| a.labels.get(MANAGED_BY).is_some_and(|by| by == MANAGER));
    let mut used = managed.filter_map(|address| address.name.parse::<IpAddr>().ok());
    used.any(|address| {
        prefixes(range).any(|own| own.contains(&address) && !is_elsewhere(address, own, range, ranges))
    })
}

/// Returns the write that sets the `Ready` condition, or `None` if it is already set.
fn ready(range: &Range, (status, reason, message): (&str, &str, &str), now: i64) -> Option<Write> {
    let known = range.status.conditions.iter().find(|c| c.kind == "Ready");
    if known.is_some_and(|c| c.status == status && c.reason == reason && c.message == message) {
        return None;
    }
    let since = known.filter(|c| c.status == status).and_then(|c| c.last_transition_time.clone());
    let others = range.status.conditions.iter().filter(|c| c.kind != "Ready").map(|c| json!(c));
    let condition = json!({
        "type": "Ready", "status": status, "reason": reason, "message": message,
        "lastTransitionTime": since.unwrap_or_else(|| now_text(now)),
    });
    let body = json!({"status": {"conditions": others.chain([condition]).collect::<Vec<_>>()}});
    Some(patch(range, body).subresource("status"))
}

fn patch(range: &Range, body: orlop_sdk::serde_json::Value) -> Write {
    let meta = &range.metadata;
    Write::patch("networking.k8s.io/v1", "servicecidrs", meta, body).ignoring("NotFound")
}

impl Controller for ServiceCidr {
    fn new(_config: &[u8]) -> Result<Self, String> {
        Ok(Self)
    }

    fn reconcile(&self, item: &Item<'_>, now: i64) -> Plan {
        plan(item, now).unwrap_or_else(Plan::error)
    }
}

fn plan(item: &Item<'_>, now: i64) -> Result<Plan, String> {
    let Some(range) = item.object::<Range>()? else { return Ok(Plan::default()) };
    let meta = &range.metadata;
    let mut finalizers = meta.finalizers.clone();
    let protected = finalizers.iter().position(|f| f == FINALIZER);
    let Some(deleted) = meta.deletion_timestamp.as_deref() else {
        if protected.is_none() {
            finalizers.push(FINALIZER.to_owned());
            // The status is written once this change has been observed.
            let body = json!({"metadata": {"finalizers": finalizers}});
            return Ok(Plan::write(patch(&range, body).at_revision(meta)));
        }
        let condition = ("True", "", "Kubernetes Service CIDR is ready");
        return Ok(Plan::writes(ready(&range, condition, now).into_iter().collect()));
    };
    let Some(protected) = protected else { return Ok(Plan::default()) };
    if leaves_orphans(&range, &item.input("ranges")?, &item.metas("addresses")) {
        let message = "There are still IPAddresses referencing the ServiceCIDR, please remove them or create a new ServiceCIDR";
        let write = ready(&range, ("False", "Terminating", message), now);
        return Ok(Plan::writes(write.into_iter().collect()));
    }
    let left = parse_time(deleted).unwrap_or(now) + GRACE - now;
    if left > 0 {
        let mut plan = Plan::default();
        plan.look_again(left);
        return Ok(plan);
    }
    finalizers.remove(protected);
    Ok(Plan::write(patch(&range, json!({"metadata": {"finalizers": finalizers}})).at_revision(meta)))
}

/// The manifest.
pub const MANIFEST: &str = include_str!("service_cidr/manifest.json");

#[cfg(test)]
mod tests;

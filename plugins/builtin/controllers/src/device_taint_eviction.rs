//! The `device-taint-eviction-controller`, which evicts pods that do not tolerate, or no longer tolerate, a NoExecute
//! taint on their devices.
//!
//! A key is an allocated ResourceClaim. The memo records when an eviction first became due. That time is used for
//! taints without `timeAdded`. A key without a namespace is the name of a pool, which is checked for missing devices.
//!
//! Source of the behavior and messages: `k8s.io/kubernetes/pkg/controller/devicetainteviction`.

mod missing;

use orlop_sdk::apimachinery::json::{items, text};
use orlop_sdk::controller::{Condition, Controller, Event, Item, Object, Plan, Write, parse_time};
use orlop_sdk::serde_json::{Value, json};
use orlop_taints::{Grant, Taint, Toleration, evict, grant};
use serde::Deserialize;
use std::collections::BTreeMap;

/// The plugin; it has no configuration.
#[derive(Debug)]
pub struct DeviceTaintEviction;

impl Controller for DeviceTaintEviction {
    fn new(_config: &[u8]) -> Result<Self, String> {
        Ok(Self)
    }

    fn reconcile(&self, item: &Item<'_>, now: i64) -> Plan {
        plan(item, now).unwrap_or_else(Plan::error)
    }
}

/// The manifest.
pub const MANIFEST: &str = include_str!("device_taint_eviction/manifest.json");

/// Returns the specs of the newest generation of an allocated device's pool, among the slices whose `nodeName` is
/// `publisher`. Any node can publish slices under any pool name.
fn newest_slices<'a>(slices: &'a [Object<Value>], result: &Value, publisher: &str) -> Vec<&'a Value> {
    let pool = slices.iter().map(|slice| &slice.spec).filter(|spec| text(&spec["nodeName"]) == publisher);
    let pool =
        pool.filter(|spec| spec["driver"] == result["driver"] && spec["pool"]["name"] == result["pool"]);
    let generation = |spec: &Value| spec["pool"]["generation"].as_i64();
    let newest = pool.clone().filter_map(generation).max();
    pool.filter(|spec| generation(spec) == newest).collect()
}

/// Returns when the pods of a node must be evicted from an allocated device, if ever.
fn deadline(result: &Value, slices: &[Object<Value>], node: &str, since: i64) -> Option<i64> {
    let specs = ["", node].into_iter().flat_map(|publisher| newest_slices(slices, result, publisher));
    let mut devices = specs.flat_map(|spec| items(&spec["devices"]));
    let taints =
        Vec::<Taint>::deserialize(&devices.find(|device| device["name"] == result["device"])?["taints"])
            .ok()?;
    let tolerations = Vec::<Toleration>::deserialize(&result["tolerations"]).unwrap_or_default();
    let ends = taints.iter().filter(|taint| taint.effect == "NoExecute").filter_map(|taint| {
        let added = taint.time_added.as_deref().and_then(parse_time).unwrap_or(since);
        match grant(&tolerations, &[taint]) {
            Grant::Nothing => Some(added),
            Grant::Milliseconds(granted) => Some(added.saturating_add(granted)),
            Grant::Forever => None,
        }
    });
    ends.min()
}

fn plan(item: &Item<'_>, now: i64) -> Result<Plan, String> {
    let mut plan = Plan::default();
    let Some(claim) = item.object::<Object<Value>>()? else {
        let holders = item.input("holders")?;
        if !holders.is_empty() {
            plan.writes = missing::warnings(&item.input("pool")?, &holders);
        }
        return Ok(plan);
    };
    let (slices, since) = (item.input("slices")?, item.memo["since"].as_i64());

    let mut deadlines = BTreeMap::new();
    let mut cancellations = Vec::new();
    for Object::<Value> { metadata: pod, spec, status } in item.input("pods")? {
        let is_user = items(&claim.status["reservedFor"]).any(|entry| entry["uid"] == pod.uid);
        if !is_user || pod.is_being_deleted() || spec["nodeName"].is_null() {
            continue;
        }

        let end = *deadlines.entry(text(&spec["nodeName"]).to_owned()).or_insert_with_key(|node| {
            let results = items(&claim.status["allocation"]["devices"]["results"]);
            results.filter_map(|result| deadline(result, &slices, node, since.unwrap_or(now))).min()
        });
        let event =
            |message: &str| Event::normal("DeviceTaintManagerEviction", message).about("v1", "Pod", &pod);
        if end.is_some_and(|end| end <= now) {
            let conditions = Vec::<Condition>::deserialize(&status["conditions"]).unwrap_or_default();
            let why =
                ("DeletionByDeviceTaintManager", "Device Taint manager: deleting due to NoExecute taint");
            plan.writes.extend(evict(&pod, &conditions, why, event("Marking for deletion"), now));
        } else if since.is_some() {
            cancellations.push(Write::event(event("Cancelling deletion")));
        }
    }

    if deadlines.values().any(Option::is_some) {
        plan.memo = json!({"since": since.unwrap_or(now)});
    } else {
        plan.writes.extend(cancellations);
    }
    if let Some(next) = deadlines.into_values().flatten().filter(|end| *end > now).min() {
        plan.look_again(next - now);
    }
    Ok(plan)
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_sdk::serde_json::from_value;

    #[test]
    fn a_node_neither_adds_nor_hides_the_taints_of_other_devices() {
        let slice = |node: &str, generation: i64, effect: &str| {
            let spec = json!({"driver": "d", "nodeName": node, "pool": {"name": "p", "generation": generation},
                "devices": [{"name": "gpu", "taints": [{"key": "hot", "effect": effect}]}]});
            from_value(json!({"spec": spec})).unwrap()
        };
        let result = json!({"driver": "d", "pool": "p", "device": "gpu"});

        for (slices, expected) in [
            (vec![slice("b", 99, "NoExecute")], None),
            (vec![slice("b", 99, "NoExecute"), slice("a", 1, "None")], None),
            (vec![slice("a", 99, "NoExecute"), slice("", 1, "None")], None),
            (vec![slice("b", 99, "None"), slice("a", 1, "NoExecute")], Some(7)),
        ] {
            assert_eq!(deadline(&result, &slices, "a", 7), expected);
        }
    }
}

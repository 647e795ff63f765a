//! Warns the pods whose allocated device is no longer in its pool. They are not evicted, because the device may still work.

use orlop_devices::pinned_node;
use orlop_sdk::apimachinery::json::{items, text};
use orlop_sdk::controller::{Event, Meta, Object, Write};
use orlop_sdk::serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// Returns the names of a pool's devices, unless its newest generation is incomplete.
fn published<'a>(slices: &'a [Object<Value>], result: &Value, node: &str) -> Option<BTreeSet<&'a str>> {
    let publishers = BTreeSet::from(["", node]).into_iter();
    let newest: Vec<_> =
        publishers.flat_map(|it| crate::device_taint_eviction::newest_slices(slices, result, it)).collect();
    let is_complete = newest.first()?["pool"]["resourceSliceCount"] == newest.len();
    let devices = newest.into_iter().flat_map(|spec| items(&spec["devices"]));
    is_complete.then(|| devices.map(|device| text(&device["name"])).collect())
}

/// Returns an Event for each pod and missing device.
pub(crate) fn warnings(slices: &[Object<Value>], claims: &[Object<Value>]) -> Vec<Write> {
    let (mut pools, mut writes) = (BTreeMap::new(), Vec::new());
    for claim in claims {
        let node = pinned_node(&claim.status["allocation"]["nodeSelector"]).unwrap_or_default();
        for result in items(&claim.status["allocation"]["devices"]["results"]) {
            let [driver, pool, device] = ["driver", "pool", "device"].map(|key| text(&result[key]));
            let devices =
                pools.entry((driver, pool, node)).or_insert_with(|| published(slices, result, node));
            if devices.as_ref().is_none_or(|devices| devices.contains(device)) {
                continue;
            }
            let message = format!(
                "Device {driver}/{pool}/{device} of ResourceClaim {} is no longer published by its driver. \
                 Check the device and the driver, or recreate the pod to get another device.",
                claim.metadata.name
            );
            for entry in items(&claim.status["reservedFor"]).filter(|entry| entry["resource"] == "pods") {
                let [name, uid] = ["name", "uid"].map(|key| text(&entry[key]).to_owned());
                let pod = Meta { namespace: claim.metadata.namespace.clone(), name, uid, ..Meta::default() };
                writes.push(Write::event(
                    Event::warning("DeviceMissing", message.as_str()).about("v1", "Pod", &pod),
                ));
            }
        }
    }
    writes
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_sdk::serde_json::{from_value, json};

    #[test]
    fn only_a_complete_pool_of_the_same_driver_counts() {
        let slice = |driver: &str, generation: i64, count: i64, device: &str| {
            let pool = json!({"name": "p", "generation": generation, "resourceSliceCount": count});
            from_value(json!({"spec": {"driver": driver, "pool": pool, "devices": [{"name": device}]}}))
                .unwrap()
        };
        let claims = [from_value(json!({"status": {"reservedFor": [{"resource": "pods", "name": "a"}],
            "allocation": {"devices": {"results": [{"driver": "d", "pool": "p", "device": "gpu"}]}}}}))
        .unwrap()];
        for (slices, expected) in [
            (vec![slice("d", 1, 1, "gpu")], 0),
            (vec![slice("other", 1, 1, "nic")], 0),
            (vec![slice("d", 1, 1, "gpu"), slice("d", 2, 2, "x")], 0),
            (vec![slice("d", 1, 1, "gpu"), slice("d", 2, 1, "x")], 1),
        ] {
            assert_eq!(warnings(&slices, &claims).len(), expected);
        }
    }
}

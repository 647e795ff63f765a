//! ResourceSlices and ResourceClaims, in the allocator.

use anyhow::{Result, ensure};
use orlop_devices::api::DeviceClass;
use orlop_devices::{Allocator, Classes, Inventory, NodeRef};
use serde_json::{Value, json};

/// A slice and a claim that use every feature.
pub(crate) fn seeds() -> Result<Vec<Vec<u8>>> {
    let counters = |value| json!({"slices": {"value": value}});
    let policy = json!({"default": "2", "validRange": {"min": "1", "max": "9", "step": "2"}});
    let devices = [("a", true), ("b", false), ("c", false)].map(|(name, is_shared)| {
        json!({
            "name": name, "allowMultipleAllocations": is_shared, "taints": [{"key": "k", "effect": "None"}],
            "attributes": {"numa": {"int": 0}, "v": {"version": "1.2.3"}},
            "capacity": {"memory": {"value": "10", "requestPolicy": policy}},
            "consumesCounters": [{"counterSet": "gpu", "counters": counters("1")}],
        })
    });
    let slice = json!({
        "driver": "x.io", "allNodes": true, "pool": {"name": "p", "resourceSliceCount": 1}, "devices": devices,
        "sharedCounters": [{"name": "gpu", "counters": counters("2")}],
    });
    let selectors = json!([{"cel": {"expression": "device.attributes['x.io'].v.major() > 0"}}]);
    let listed = json!([
        {"name": "all", "deviceClassName": "c", "allocationMode": "All"},
        {"name": "one", "deviceClassName": "c", "count": 1, "selectors": selectors},
    ]);
    let share = json!({"deviceClassName": "c", "capacity": {"requests": {"memory": "4"}}});
    let requests = json!([{"name": "r", "exactly": share}, {"name": "s", "firstAvailable": listed}]);
    let claim = json!({"devices": {"requests": requests, "constraints": [{"matchAttribute": "x.io/numa"}]}});
    Ok(vec![json!({"slice": slice, "claim": claim}).to_string().into_bytes()])
}

/// Allocates the claim several times. No device may be overcommitted.
pub(crate) fn run(input: &[u8]) -> Result<()> {
    let Ok(input) = serde_json::from_slice::<Value>(input) else { return Ok(()) };
    let (mut inventory, mut classes) = (Inventory::default(), Classes::default());
    inventory.set_slice("slice", serde_json::from_value(input["slice"].clone()).ok());
    classes.set("c", Some(DeviceClass::default()));
    let Ok(demand) = classes.resolve(&input["claim"].to_string()) else { return Ok(()) };
    for claim in ["first", "second", "third"] {
        let allocator = Allocator::new(&inventory, NodeRef { name: "n", label: &|_| None }, false);
        let Ok(solution) = allocator.allocate(&[&demand], &mut 10_000) else { break };
        let allocation = solution.allocation(0, "n", claim);
        inventory.hold(&claim.into(), &allocation, false);
    }
    for located in inventory.pools().flat_map(|(_, pool)| pool.devices()) {
        let holds = located.holds();
        ensure!(
            holds.len() < 2 || located.device.allow_multiple_allocations,
            "{} is held twice",
            located.id()
        );
        for (name, capacity) in &located.device.capacity {
            let used =
                holds.iter().filter_map(|it| it.share.as_ref()?.get(name).copied()).reduce(|a, b| a.add(b));
            ensure!(used.is_none_or(|used| used <= capacity.value), "{} is overcommitted", located.id());
        }
    }
    Ok(())
}

//! The fields of slices and claim statuses that the server sets or drops.

use crate::Context;
use crate::json::{items, objects, set_default, set_text, text};
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};

/// The forms of an attribute that need the feature `DRAListTypeAttributes`, which is off.
const LIST_VALUES: [&str; 4] = ["bools", "ints", "strings", "versions"];
/// The field of a device that needs the feature `DRANodeAllocatableResources`, which is off.
const MAPPINGS: &str = "nodeAllocatableResourceMappings";

/// Identifies the device, or the share of it, in an allocation result or a device status.
pub(crate) fn device_id(device: &Value) -> [&str; 4] {
    ["driver", "pool", "device", "shareID"].map(|key| text(device, &[key]))
}

pub(super) fn default_tolerations(holder: &mut Map<String, Value>) {
    objects(holder, "tolerations").for_each(|toleration| set_text(toleration, "operator", "Equal"));
}

/// Dates new taints, and drops the fields of disabled features unless the old slice uses them.
pub(super) fn slice(cx: &Context<'_>, new: &mut Value, old: &Value) {
    let Some(spec) = new.get_mut("spec").and_then(Value::as_object_mut) else { return };
    let before: BTreeMap<_, _> =
        items(old, &["spec", "devices"]).iter().map(|it| (text(it, &["name"]), it)).collect();
    let mut attributes = before.values().filter_map(|device| device["attributes"].as_object()).flatten();
    let had_lists = attributes.any(|(_, value)| LIST_VALUES.iter().any(|form| value.get(form).is_some()));
    let had_mappings = before.values().any(|device| device.get(MAPPINGS).is_some());
    for device in objects(spec, "devices") {
        if !had_mappings {
            device.remove(MAPPINGS);
        }
        if !had_lists && let Some(Value::Object(attributes)) = device.get_mut("attributes") {
            for value in attributes.values_mut().filter_map(Value::as_object_mut) {
                value.retain(|form, _| !LIST_VALUES.contains(&form.as_str()));
            }
        }
        let previous = device.get("name").and_then(|name| before.get(name.as_str()?));
        let previous = previous.map_or(&[][..], |device| items(device, &["taints"]));
        for taint in objects(device, "taints") {
            // A driver that publishes a taint again must not restart the tolerations' timers.
            let field = |key: &str| taint.get(key).and_then(Value::as_str).unwrap_or_default();
            let same = previous
                .iter()
                .find(|it| ["key", "value", "effect"].iter().all(|key| text(it, &[key]) == field(key)));
            let added = same.and_then(|it| it.get("timeAdded")).cloned();
            set_default(taint, "timeAdded", added.unwrap_or_else(|| cx.timestamp().into()));
        }
    }
}

/// Completes a new allocation, and drops the statuses of deallocated devices.
pub(super) fn claim_status(cx: &Context<'_>, status: &mut Map<String, Value>, old: &Value) {
    match status.get_mut("allocation") {
        Some(new) if *new == old["allocation"] => {}
        Some(Value::Object(new)) => allocation(cx, new, &old["allocation"]),
        _ => {
            let released: BTreeSet<_> =
                items(old, &["allocation", "devices", "results"]).iter().map(device_id).collect();
            let Some(Value::Array(devices)) = status.get_mut("devices") else { return };
            devices.retain(|device| !released.contains(&device_id(device)));
            if devices.is_empty() {
                status.remove("devices");
            }
        }
    }
}

fn allocation(cx: &Context<'_>, new: &mut Map<String, Value>, old: &Value) {
    const TIMESTAMP: &str = "allocationTimestamp";
    let Some(Value::Object(devices)) = new.get_mut("devices") else { return };
    objects(devices, "results").for_each(default_tolerations);
    // The scheduler's plugin does not read the clock.
    if objects(devices, "results").any(|result| result.contains_key("bindingConditions")) {
        set_default(new, TIMESTAMP, old.get(TIMESTAMP).cloned().unwrap_or_else(|| cx.timestamp().into()));
    }
}

//! CSIDrivers, CSINodes and CSIStorageCapacities.
//!
//! Source: `pkg/registry/storage/{csidriver,csinode,csistoragecapacity}`, `pkg/apis/storage/validation`.

use super::{IMMUTABLE, driver_name, flag};
use crate::core::persistentvolumes::{not_negative, one_of};
use crate::core::pod_spec::placement::label_selector;
use crate::json::{items, number, set_default, set_text, text};
use crate::{AGE_COLUMN, Column, Context, NAME_COLUMN, Strategy, age_cell, name_cell};
use orlop_apimachinery::field::{Path, duplicate, invalid, not_supported, required};
use orlop_apimachinery::names;
use orlop_apimachinery::status::Cause;
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// The strategy of csidrivers.
#[derive(Debug)]
pub(crate) struct CsiDrivers;

/// The strategy of csinodes.
#[derive(Debug)]
pub(crate) struct CsiNodes;

/// The strategy of csistoragecapacities.
#[derive(Debug)]
pub(crate) struct CsiStorageCapacities;

const MAX_NODE_ID: usize = 256;
const MIN_PERIOD: i64 = 10;

/// Reports changes to immutable fields. Each field comes with upstream's error path.
fn fixed(new: &Value, old: &Value, parts: &[(&str, Path)]) -> Vec<Cause> {
    let changed = parts.iter().filter(|(key, _)| new.get(key) != old.get(key));
    changed.map(|(key, path)| invalid(path, new.get(key).cloned().unwrap_or_default(), IMMUTABLE)).collect()
}

impl Strategy for CsiDrivers {
    fn return_deleted_object(&self) -> bool {
        true
    }

    fn default(&self, driver: &mut Value) {
        let Some(spec) = driver.get_mut("spec").and_then(Value::as_object_mut) else { return };
        set_default(spec, "attachRequired", true);
        for key in ["podInfoOnMount", "requiresRepublish", "seLinuxMount", "storageCapacity"] {
            set_default(spec, key, false);
        }
        set_text(spec, "fsGroupPolicy", "ReadWriteOnceWithFSType");
        if spec.get("volumeLifecycleModes").and_then(Value::as_array).is_none_or(Vec::is_empty) {
            spec.insert("volumeLifecycleModes".to_owned(), json!(["Persistent"]));
        }
    }

    /// As upstream, a new CSIDriver has no generation, and each change of its spec increments it.
    fn prepare_for_update(&self, _cx: &Context<'_>, new: &mut Value, old: &Value) {
        if new["spec"] != old["spec"] {
            new["metadata"]["generation"] = number(old, &["metadata", "generation"]).saturating_add(1).into();
        }
    }

    fn validate(&self, _cx: &Context<'_>, driver: &Value) -> Vec<Cause> {
        let mut errors = Vec::new();
        let path = Path::new("spec");
        let spec = driver.get("spec").unwrap_or(&Value::Null);
        one_of(spec, "fsGroupPolicy", &["File", "None", "ReadWriteOnceWithFSType"], &path, &mut errors);
        let requests = items(spec, &["tokenRequests"]);
        token_requests(requests, &path.child("tokenRequests"), &mut errors);
        for mode in items(spec, &["volumeLifecycleModes"]).iter().filter_map(Value::as_str) {
            let modes = ["Ephemeral", "Persistent"];
            if !modes.contains(&mode) {
                errors.push(not_supported(&path.child("volumeLifecycleModes"), mode, &modes));
            }
        }
        let key = "nodeAllocatableUpdatePeriodSeconds";
        if let Some(period) = spec.get(key).and_then(Value::as_i64).filter(|period| *period < MIN_PERIOD) {
            errors.push(invalid(&path.child(key), period, "must be greater than or equal to 10 seconds"));
        }
        let key = "serviceAccountTokenInSecrets";
        if let Some(given) = spec.get(key).filter(|given| given.is_boolean() && requests.is_empty()) {
            let detail = "serviceAccountTokenInSecrets is set but no tokenRequests are specified";
            errors.push(invalid(&path.child(key), given.clone(), detail));
        }
        errors
    }

    fn validate_update(&self, cx: &Context<'_>, new: &Value, old: &Value) -> Vec<Cause> {
        let mut errors = self.validate(cx, new);
        let path = Path::new("spec");
        let parts = [
            ("attachRequired", path.child("attachedRequired")),
            ("volumeLifecycleModes", path.child("volumeLifecycleModes")),
        ];
        errors.extend(fixed(&new["spec"], &old["spec"], &parts));
        errors
    }

    fn columns(&self) -> &'static [Column] {
        const {
            &[
                NAME_COLUMN,
                Column::new("AttachRequired", "Whether volumes of this driver must be attached to nodes.")
                    .typed("boolean"),
                Column::new(
                    "PodInfoOnMount",
                    "Whether the driver receives information about the pod on mount.",
                )
                .typed("boolean"),
                Column::new(
                    "StorageCapacity",
                    "Whether the scheduler considers the capacity that the driver publishes.",
                )
                .typed("boolean"),
                Column::new("TokenRequests", "Audiences of the service account tokens that the driver gets."),
                Column::new("RequiresRepublish", "Whether mounted volumes are republished periodically.")
                    .typed("boolean"),
                Column::new("Modes", "Which kinds of volumes the driver supports."),
                AGE_COLUMN,
            ]
        }
    }

    fn cells(&self, cx: &Context<'_>, driver: &Value) -> Vec<Value> {
        let modes: Vec<&str> =
            items(driver, &["spec", "volumeLifecycleModes"]).iter().filter_map(Value::as_str).collect();
        let audiences: Vec<&str> =
            items(driver, &["spec", "tokenRequests"]).iter().map(|r| text(r, &["audience"])).collect();
        let shown =
            |list: Vec<&str>, none: &str| if list.is_empty() { none.to_owned() } else { list.join(",") };
        vec![
            name_cell(driver),
            flag(driver, &["spec", "attachRequired"]).into(),
            flag(driver, &["spec", "podInfoOnMount"]).into(),
            flag(driver, &["spec", "storageCapacity"]).into(),
            shown(audiences, "<unset>").into(),
            flag(driver, &["spec", "requiresRepublish"]).into(),
            shown(modes, "<none>").into(),
            age_cell(cx, driver),
        ]
    }
}

fn token_requests(requests: &[Value], path: &Path, errors: &mut Vec<Cause>) {
    let mut audiences = BTreeSet::new();
    for (i, request) in requests.iter().enumerate() {
        let path = path.index(i);
        let audience = text(request, &["audience"]);
        if !audiences.insert(audience) {
            errors.push(duplicate(&path.child("audience"), audience));
            continue;
        }
        let Some(seconds) = request.get("expirationSeconds").and_then(Value::as_i64) else { continue };
        let path = path.child("expirationSeconds");
        if seconds < 600 {
            errors.push(invalid(&path, seconds, "may not specify a duration less than 10 minutes"));
        }
        if seconds > 1 << 32 {
            errors.push(invalid(&path, seconds, "may not specify a duration larger than 2^32 seconds"));
        }
    }
}

impl Strategy for CsiNodes {
    fn return_deleted_object(&self) -> bool {
        true
    }

    fn allow_unconditional_update(&self) -> bool {
        false
    }

    fn validate(&self, _cx: &Context<'_>, node: &Value) -> Vec<Cause> {
        let mut errors = Vec::new();
        let mut known = BTreeSet::new();
        for (i, driver) in items(node, &["spec", "drivers"]).iter().enumerate() {
            let path = Path::new("spec").child("drivers").index(i);
            let (name, id) = (text(driver, &["name"]), text(driver, &["nodeID"]));
            driver_name(name, &path.child("name"), &mut errors);
            if id.is_empty() {
                errors.push(required(&path.child("nodeID"), ""));
            }
            if id.len() > MAX_NODE_ID {
                let detail = format!("must be {MAX_NODE_ID} characters or less");
                errors.push(invalid(&path.child("nodeID"), id, &detail));
            }
            if let Some(allocatable) = driver.get("allocatable") {
                not_negative(allocatable, &["count"], &path.child("allocatable"), &mut errors);
            }
            if !known.insert(name) {
                errors.push(duplicate(&path.child("name"), name));
            }
            let mut keys = BTreeSet::new();
            for key in items(driver, &["topologyKeys"]).iter().filter_map(Value::as_str) {
                if key.is_empty() {
                    errors.push(required(&path, ""));
                }
                if !keys.insert(key) {
                    errors.push(duplicate(&path, key));
                }
                errors.extend(names::qualified_name(key).iter().map(|reason| invalid(&path, key, reason)));
            }
        }
        errors
    }

    /// For an existing driver, only the volume count may change.
    fn validate_update(&self, cx: &Context<'_>, new: &Value, old: &Value) -> Vec<Cause> {
        let mut errors = self.validate(cx, new);
        let fixed = |driver: &Value| {
            let mut driver = driver.clone();
            if let Some(driver) = driver.as_object_mut() {
                driver.remove("allocatable");
            }
            driver
        };
        for before in items(old, &["spec", "drivers"]) {
            let now =
                items(new, &["spec", "drivers"]).iter().find(|now| now.get("name") == before.get("name"));
            if let Some(now) = now.filter(|now| fixed(now) != fixed(before)) {
                errors.push(invalid(&Path::new("CSINodeDriver"), now.clone(), IMMUTABLE));
            }
        }
        errors
    }

    fn columns(&self) -> &'static [Column] {
        const {
            &[
                NAME_COLUMN,
                Column::new("Drivers", "Drivers indicates the number of CSI drivers registered on the node")
                    .typed("integer"),
                AGE_COLUMN,
            ]
        }
    }

    fn cells(&self, cx: &Context<'_>, node: &Value) -> Vec<Value> {
        vec![name_cell(node), items(node, &["spec", "drivers"]).len().into(), age_cell(cx, node)]
    }
}

impl Strategy for CsiStorageCapacities {
    fn validate(&self, _cx: &Context<'_>, capacity: &Value) -> Vec<Cause> {
        let mut errors = Vec::new();
        if let Some(selector) = capacity.get("nodeTopology").filter(|s| !s.is_null()) {
            label_selector(selector, &Path::new("nodeTopology"), &mut errors);
        }
        let class = text(capacity, &["storageClassName"]);
        let reason = names::dns1123_subdomain(class);
        errors.extend(reason.iter().map(|reason| invalid(&Path::new("storageClassName"), class, reason)));
        let size = text(capacity, &["capacity"]);
        if size.starts_with('-') {
            errors.push(invalid(&Path::new("capacity"), size, "must be greater than or equal to 0"));
        }
        errors
    }

    fn validate_update(&self, _cx: &Context<'_>, new: &Value, old: &Value) -> Vec<Cause> {
        fixed(new, old, &["nodeTopology", "storageClassName"].map(|key| (key, Path::new(key))))
    }

    fn columns(&self) -> &'static [Column] {
        const {
            &[
                NAME_COLUMN,
                Column::new("StorageClassName", "The class to which the capacity applies."),
                Column::new("Capacity", "The available capacity."),
            ]
        }
    }

    fn cells(&self, _cx: &Context<'_>, capacity: &Value) -> Vec<Value> {
        let size = match text(capacity, &["capacity"]) {
            "" => "<unset>",
            size => size,
        };
        vec![name_cell(capacity), text(capacity, &["storageClassName"]).into(), size.into()]
    }
}

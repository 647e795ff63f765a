//! `storage.k8s.io/v1`: StorageClasses, volume attachments and CSI drivers.

mod attachments;
mod csi;
mod storageclasses;

use crate::json::text;
use crate::row::{Resource, Subresource};
use crate::strategy::Strategy;
use attachments::{Attachments, AttributesClasses};
use csi::{CsiDrivers, CsiNodes, CsiStorageCapacities};
use orlop_apimachinery::field::{Path, invalid, required, too_long};
use orlop_apimachinery::json::path::flag;
use orlop_apimachinery::names;
use orlop_apimachinery::status::Cause;
use serde_json::Value;
use storageclasses::StorageClasses;

pub(crate) fn rows() -> Vec<Resource> {
    fn row(resource: &'static str, kind: &'static str, strategy: impl Strategy) -> Resource {
        Resource::new("storage.k8s.io", resource, kind, strategy)
    }
    vec![
        row("csidrivers", "CSIDriver", CsiDrivers).cluster(),
        row("csinodes", "CSINode", CsiNodes).cluster(),
        row("csistoragecapacities", "CSIStorageCapacity", CsiStorageCapacities),
        row("storageclasses", "StorageClass", StorageClasses).cluster().short(&["sc"]),
        row("volumeattachments", "VolumeAttachment", Attachments).cluster().with([Subresource::status()]),
        row("volumeattributesclasses", "VolumeAttributesClass", AttributesClasses).cluster().short(&["vac"]),
    ]
}

const IMMUTABLE: &str = "field is immutable";

/// Maximum total size of the keys and values of a class's parameters.
const MAX_PARAMETER_BYTES: usize = 256 << 10;
const MAX_PARAMETERS: usize = 512;

/// Validates the provisioner or driver name at `key`.
fn provisioner(class: &Value, key: &str, errors: &mut Vec<Cause>) {
    let (name, path) = (text(class, &[key]), Path::new(key));
    if name.is_empty() {
        errors.push(required(&path, ""));
        return;
    }
    let found = names::qualified_name(&name.to_lowercase());
    errors.extend(found.iter().map(|reason| invalid(&path, name, reason)));
}

/// Validates the `parameters` of a class.
fn parameters(class: &Value, errors: &mut Vec<Cause>) {
    let Some(parameters) = class.get("parameters").and_then(Value::as_object) else { return };
    let path = Path::new("parameters");
    if parameters.len() > MAX_PARAMETERS {
        errors.push(too_long(&path, MAX_PARAMETERS));
        return;
    }
    if parameters.contains_key("") {
        errors.push(invalid(&path, "", "field can not be empty."));
    }
    if length(parameters) > MAX_PARAMETER_BYTES {
        errors.push(too_long(&path, MAX_PARAMETER_BYTES));
    }
}

/// Bytes in keys and values.
fn length(map: &serde_json::Map<String, Value>) -> usize {
    map.iter().map(|(key, value)| key.len() + value.as_str().unwrap_or_default().len()).sum()
}

/// Validates the name of a CSI driver.
fn driver_name(name: &str, path: &Path, errors: &mut Vec<Cause>) {
    if name.is_empty() {
        errors.push(required(path, ""));
    }
    if name.len() > names::LABEL_MAX {
        errors.push(too_long(path, names::LABEL_MAX));
    }
    errors.extend(
        names::dns1123_subdomain(&name.to_lowercase()).iter().map(|reason| invalid(path, name, reason)),
    );
}

#[cfg(test)]
mod tests;

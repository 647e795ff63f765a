//! Constraints on devices and resource claims.

use super::Rule::{AtMost, Format, NotNegative, OneOf, Required, Unique, With};
use super::{DRIVER, LABEL, QUALIFIED, SUBDOMAIN, Table, each, unless};
use crate::json::{items, text};
use orlop_apimachinery::field::{Path, invalid, required};
use orlop_apimachinery::names;
use orlop_apimachinery::status::Cause;
use serde_json::Value;
use std::collections::BTreeSet;

pub(super) const TABLE: Table = &[
    ("resource.AllocationResult", "nodeSelector", &[With(crate::core::pod_spec::placement::node_selector)]),
    ("resource.DeviceAllocationConfiguration", "source", &[Required, OneOf(&["FromClaim", "FromClass"])]),
    ("resource.DeviceAllocationConfiguration", "opaque", &[Required]),
    ("resource.DeviceAttribute", "", &[With(one_value)]),
    ("resource.DeviceAttribute", "string version", &[AtMost(64)]),
    ("resource.DeviceClaimConfiguration resource.DeviceClassConfiguration", "opaque", &[Required]),
    ("resource.DeviceClaimConfiguration resource.DeviceConstraint", "requests", &[Unique(None)]),
    ("resource.DeviceConstraint", "", &[With(one_attribute)]),
    (
        "resource.DeviceConstraint",
        "distinctAttribute matchAttribute",
        &[Format(|name| unless(name.contains('/'), "must include a domain"))],
    ),
    ("resource.DeviceRequest", "firstAvailable", &[Unique(Some("name"))]),
    ("resource.DeviceRequestAllocationResult resource.AllocatedDeviceStatus", "device", &[Required, LABEL]),
    ("resource.DeviceRequestAllocationResult resource.AllocatedDeviceStatus", "driver", DRIVER),
    (
        "resource.DeviceRequestAllocationResult resource.AllocatedDeviceStatus",
        "pool",
        &[Required, With(pool)],
    ),
    ("resource.DeviceTaint", "effect", &[Required, OneOf(&["NoExecute", "NoSchedule", "None"])]),
    ("resource.DeviceTaint", "key", &[Required, QUALIFIED]),
    ("resource.NetworkDeviceData", "hardwareAddress", &[AtMost(128)]),
    ("resource.NetworkDeviceData", "interfaceName", &[AtMost(256)]),
    ("resource.NetworkDeviceData", "ips", &[Unique(None)]),
    ("resource.OpaqueDeviceConfiguration resource.ResourceSliceSpec", "driver", DRIVER),
    ("resource.OpaqueDeviceConfiguration", "parameters", &[Required]),
    ("resource.ResourceClaimConsumerReference", "name resource uid", &[Required]),
    ("resource.ResourceClaimStatus", "", &[With(allocated)]),
    ("resource.ResourceClaimStatus", "reservedFor", &[Unique(Some("uid"))]),
    ("resource.ResourcePool", "generation", &[NotNegative]),
    ("resource.ResourcePool", "name", &[With(pool)]),
    ("resource.ResourceSliceSpec resource.Device", "nodeName", &[SUBDOMAIN]),
];

fn one_value(attribute: &Value, path: &Path, errors: &mut Vec<Cause>) {
    const WHY: &str = "exactly one value must be specified";
    match attribute.as_object().map_or(0, |values| values.len()) {
        0 => errors.push(required(path, WHY)),
        1 => {}
        _ => errors.push(invalid(path, attribute.clone(), WHY)),
    }
}

fn one_attribute(constraint: &Value, path: &Path, errors: &mut Vec<Cause>) {
    if constraint.get("distinctAttribute").is_none() {
        Required.check(&constraint["matchAttribute"], &path.child("matchAttribute"), errors);
    }
}

fn pool(name: &Value, path: &Path, errors: &mut Vec<Cause>) {
    AtMost(names::SUBDOMAIN_MAX).check(name, path, errors);
    text(name, &[]).split('/').for_each(|part| SUBDOMAIN.check(&part.into(), path, errors));
}

/// Checks that each status entry refers to a device that is allocated to the claim.
fn allocated(status: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let id = |device| ["driver", "pool", "device", "shareID"].map(|key| text(device, &[key]));
    let mut left: BTreeSet<_> = items(status, &["allocation", "devices", "results"]).iter().map(id).collect();
    for (device, path) in each(status, "devices", path).filter(|(device, _)| !left.remove(&id(device))) {
        errors.push(invalid(&path, text(device, &["device"]), "must be an allocated device in the claim"));
    }
}

//! Constraints on the types of `resource.k8s.io`, and on what pods report about their devices.
//!
//! Source: `pkg/apis/resource/validation`.

mod capacity;
mod claims;
mod pods;
mod selectors;
mod slices;

use super::Rule::{AtMost, Format, MaxItems, NotNegative, OneOf, Required, Set, Unique, With};
use super::{DRIVER, LABEL, QUALIFIED, Rule, SUBDOMAIN, Table, each, unless};
use crate::core::pod_spec::placement::node_selector;
use crate::json::{items, text};
use orlop_apimachinery::field::{Path, invalid, too_long};
use orlop_apimachinery::names;
use orlop_apimachinery::resources::is_extended;
use orlop_apimachinery::status::Cause;
use serde_json::Value;

const ALLOCATED: &str = "resource.DeviceRequestAllocationResult resource.AllocatedDeviceStatus";
const BOUND: &str = "resource.Device resource.DeviceRequestAllocationResult";
const CONFIGURATIONS: &str = "resource.DeviceAllocationConfiguration resource.DeviceClaimConfiguration";
const REQUESTS: &str = "resource.ExactDeviceRequest resource.DeviceSubRequest";
const EFFECT: Rule = OneOf(&["NoExecute", "NoSchedule", "None"]);
const MAX_OPAQUE_BYTES: usize = 10 * 1024;
const MAX_IDENTIFIER_LENGTH: usize = 32;

pub(super) const TABLE: Table = &[
    (ALLOCATED, "device", &[Required, LABEL]),
    (ALLOCATED, "driver", DRIVER),
    (ALLOCATED, "pool", &[Required, With(pool)]),
    (ALLOCATED, "shareID", &[Format(claims::share_id)]),
    (BOUND, "", &[With(binding_conditions)]),
    (BOUND, "bindingConditions bindingFailureConditions", &[MaxItems(4), Unique(None)]),
    (BOUND, "bindingConditions[] bindingFailureConditions[]", &[QUALIFIED]),
    (CONFIGURATIONS, "opaque", &[Required]),
    (CONFIGURATIONS, "requests", &[MaxItems(32), Unique(None)]),
    (REQUESTS, "", &[With(claims::count)]),
    (REQUESTS, "allocationMode", &[OneOf(&["All", "ExactCount"])]),
    (REQUESTS, "deviceClassName", &[Required, SUBDOMAIN]),
    (REQUESTS, "selectors", &[MaxItems(32)]),
    ("ContainerExtendedResourceRequest", "requestName", &[Required, LABEL]),
    ("Pod", "", &[With(pods::status)]),
    ("PodExtendedResourceClaimStatus", "requestMappings", &[Required]),
    ("PodExtendedResourceClaimStatus", "resourceClaimName", &[Required, SUBDOMAIN]),
    ("PodResourceClaimStatus", "resourceClaimName", &[SUBDOMAIN]),
    ("PodStatus", "resourceClaimStatuses", &[Unique(Some("name"))]),
    ("ResourceHealth", "health", &[Required, OneOf(&["Healthy", "Unhealthy", "Unknown"])]),
    (
        "ResourceHealth",
        "message",
        &[With(|message, path, errors| Required.check(message, path, errors)), AtMost(1024)],
    ),
    ("ResourceStatus", "resources", &[Unique(Some("resourceID"))]),
    ("resource.AllocatedDeviceStatus", "conditions", &[MaxItems(8), Unique(Some("type"))]),
    ("resource.AllocatedDeviceStatus", "conditions[]", &[With(claims::condition)]),
    ("resource.AllocatedDeviceStatus", "data", &[With(opaque)]),
    ("resource.AllocationResult resource.Device", "nodeSelector", &[With(node_selector)]),
    ("resource.CELDeviceSelector", "expression", &[Required, AtMost(10 * 1024), With(selectors::expression)]),
    ("resource.CapacityRequestPolicy", "validValues", &[MaxItems(10)]),
    (
        "resource.CounterSet resource.Device resource.DeviceRequest resource.DeviceSubRequest",
        "name",
        &[Required, LABEL],
    ),
    (
        "resource.CounterSet resource.DeviceCounterConsumption",
        "counters",
        &[Required, With(slices::counters)],
    ),
    ("resource.Device", "", &[With(slices::device)]),
    ("resource.Device", "consumesCounters", &[MaxItems(2), Set("counterSet")]),
    ("resource.Device", "taints", &[MaxItems(16)]),
    ("resource.DeviceAllocationConfiguration", "source", &[Required, OneOf(&["FromClaim", "FromClass"])]),
    ("resource.DeviceAllocationResult", "config", &[MaxItems(64)]),
    ("resource.DeviceAllocationResult", "results", &[MaxItems(32)]),
    ("resource.DeviceAttribute", "", &[With(slices::one_value)]),
    ("resource.DeviceAttribute", "string version", &[AtMost(64)]),
    ("resource.DeviceAttribute", "version", &[Format(slices::version)]),
    ("resource.DeviceClaim", "", &[With(claims::references)]),
    ("resource.DeviceClaim", "config constraints", &[MaxItems(32)]),
    ("resource.DeviceClaim", "requests", &[MaxItems(32), Set("name")]),
    ("resource.DeviceClassConfiguration", "opaque", &[Required]),
    ("resource.DeviceClassSpec", "config selectors", &[MaxItems(32)]),
    (
        "resource.DeviceClassSpec",
        "extendedResourceName",
        &[Format(|name| unless(is_extended(name), "must be a valid extended resource name"))],
    ),
    ("resource.DeviceConstraint", "", &[With(claims::one_attribute)]),
    ("resource.DeviceConstraint", "distinctAttribute matchAttribute", &[With(fully_qualified_name)]),
    ("resource.DeviceConstraint", "requests", &[MaxItems(32), Unique(None)]),
    ("resource.DeviceCounterConsumption", "counterSet", &[Required, LABEL]),
    ("resource.DeviceRequest", "", &[With(claims::one_form)]),
    ("resource.DeviceRequest", "firstAvailable", &[MaxItems(8), Set("name")]),
    ("resource.DeviceSelector", "cel", &[Required]),
    ("resource.DeviceTaint", "effect", &[Required, EFFECT]),
    ("resource.DeviceTaint", "key", &[Required, QUALIFIED]),
    ("resource.DeviceTaint", "value", &[Format(names::label_value)]),
    ("resource.DeviceToleration", "", &[With(claims::toleration)]),
    ("resource.DeviceToleration", "effect", &[EFFECT]),
    ("resource.DeviceToleration", "key", &[QUALIFIED]),
    ("resource.DeviceToleration", "operator", &[OneOf(&["Equal", "Exists"])]),
    ("resource.NetworkDeviceData", "hardwareAddress", &[AtMost(128)]),
    ("resource.NetworkDeviceData", "interfaceName", &[AtMost(256)]),
    ("resource.NetworkDeviceData", "ips", &[MaxItems(16), Unique(None)]),
    ("resource.NetworkDeviceData", "ips[]", &[Format(claims::interface_address)]),
    ("resource.OpaqueDeviceConfiguration resource.ResourceSliceSpec", "driver", DRIVER),
    ("resource.OpaqueDeviceConfiguration", "parameters", &[Required, With(opaque)]),
    ("resource.ResourceClaim", "", &[With(claims::allocated_requests)]),
    ("resource.ResourceClaimConsumerReference", "name resource uid", &[Required]),
    ("resource.ResourceClaimStatus", "", &[With(claims::allocated_devices)]),
    ("resource.ResourceClaimStatus", "reservedFor", &[MaxItems(256), Set("uid")]),
    ("resource.ResourcePool", "generation", &[NotNegative]),
    ("resource.ResourcePool", "name", &[Required, With(pool)]),
    ("resource.ResourceSlice", "spec", &[Required]),
    ("resource.ResourceSliceSpec", "", &[With(slices::spec)]),
    ("resource.ResourceSliceSpec", "devices", &[Set("name")]),
    ("resource.ResourceSliceSpec", "nodeSelector", &[With(node_selector), With(slices::one_term)]),
    ("resource.ResourceSliceSpec", "sharedCounters", &[MaxItems(8), Set("name")]),
    ("resource.ResourceSliceSpec resource.Device", "nodeName", &[SUBDOMAIN]),
];

fn pool(name: &Value, path: &Path, errors: &mut Vec<Cause>) {
    AtMost(names::SUBDOMAIN_MAX).check(name, path, errors);
    text(name, &[]).split('/').for_each(|part| SUBDOMAIN.check(&part.into(), path, errors));
}

/// Checks data that only a driver interprets.
fn opaque(data: &Value, path: &Path, errors: &mut Vec<Cause>) {
    if data.to_string().len() > MAX_OPAQUE_BYTES {
        errors.push(too_long(path, MAX_OPAQUE_BYTES));
    } else if !data.is_object() {
        errors.push(invalid(path, "<value omitted>", "must be a valid JSON object"));
    }
}

fn binding_conditions(device: &Value, path: &Path, errors: &mut Vec<Cause>) {
    const SUCCESS: &str = "bindingConditions";
    const FAILURE: &str = "bindingFailureConditions";
    for (needed, by) in [(SUCCESS, FAILURE), (FAILURE, SUCCESS)] {
        if items(device, &[needed]).is_empty() && !items(device, &[by]).is_empty() {
            errors.push(invalid(
                &path.child(needed),
                Value::Null,
                &format!("{needed} are required to use {by}"),
            ));
        }
    }
    // Longer lists are rejected anyway.
    for (condition, path) in each(device, FAILURE, path).take(4) {
        if items(device, &[SUCCESS]).contains(condition) {
            errors.push(invalid(
                &path,
                condition.clone(),
                &format!("{FAILURE} must not overlap with {SUCCESS}"),
            ));
        }
    }
}

/// Checks the name of an attribute or capacity: a C identifier with an optional domain.
fn qualified_name(name: &str, path: &Path, errors: &mut Vec<Cause>) {
    const IDENTIFIER: &str = "a valid C identifier must start with alphabetic character or '_', followed by a string of \
        alphanumeric characters or '_' (e.g. 'my_name',  or 'MY_NAME',  or 'MyName', regex used for validation is \
        '[A-Za-z_][A-Za-z0-9_]*')";
    let id = match name.split_once('/') {
        None => name,
        // Upstream does not check names with several slashes, so drivers may publish them.
        Some((_, id)) if id.contains('/') => return,
        Some(("", _)) => return errors.push(invalid(path, "", "the domain must not be empty")),
        Some((_, "")) => return errors.push(invalid(path, "", "the name must not be empty")),
        Some((domain, id)) => {
            DRIVER.iter().for_each(|rule| rule.check(&domain.into(), path, errors));
            id
        }
    };
    if id.len() > MAX_IDENTIFIER_LENGTH {
        errors.push(too_long(path, MAX_IDENTIFIER_LENGTH));
    }
    if !id.starts_with(|c: char| !c.is_ascii_digit())
        || !id.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
    {
        errors.push(invalid(path, id, IDENTIFIER));
    }
}

fn fully_qualified_name(name: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let name = text(name, &[]);
    qualified_name(name, path, errors);
    if !name.contains('/') {
        errors.push(invalid(
            path,
            name,
            "a fully qualified name must be a domain and a name separated by a slash",
        ));
    }
}

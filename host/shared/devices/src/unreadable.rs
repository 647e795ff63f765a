//! Substitutes for objects that cannot be decoded. Each keeps the error and the names that other objects refer to, so
//! that the object is neither used nor taken for deleted.

use crate::api::{
    AllocationResult, Device, DeviceAllocationResult, DeviceClass, DeviceClassSpec, DeviceNodeSelector,
    DeviceRequestAllocationResult, Metadata, ResourceClaim, ResourceClaimStatus, ResourcePool,
    ResourceSliceSpec,
};
use orlop_apimachinery::json::{flag, items, text};
use serde_json::{Error, Value};
use std::sync::Arc;

fn node_selector(parent: &Value) -> Option<DeviceNodeSelector> {
    parent.get("nodeSelector").filter(|selector| !selector.is_null()).cloned().map(Into::into)
}

impl ResourceClaim {
    /// Returns a claim that holds the whole of each device that its allocation names, and never leaves.
    #[must_use]
    pub fn unreadable(object: &Value, error: &Error) -> Self {
        let allocation = object["status"].get("allocation").filter(|allocation| !allocation.is_null());
        let allocation = allocation.map(|allocation| {
            let results =
                items(&allocation["devices"]["results"]).map(|result| DeviceRequestAllocationResult {
                    driver: text(&result["driver"]).to_owned(),
                    pool: text(&result["pool"]).to_owned(),
                    device: text(&result["device"]).to_owned(),
                    admin_access: result["adminAccess"].as_bool(),
                    ..DeviceRequestAllocationResult::default()
                });
            let devices = DeviceAllocationResult { results: results.collect(), config: Vec::new() };
            Arc::new(AllocationResult { devices, node_selector: node_selector(allocation) })
        });

        Self {
            metadata: Metadata { uid: text(&object["metadata"]["uid"]).to_owned(), ..Metadata::default() },
            status: ResourceClaimStatus { allocation, ..ResourceClaimStatus::default() },
            error: Some(error.to_string()),
        }
    }
}

impl ResourceSliceSpec {
    /// Returns a slice that makes its pool unusable.
    #[must_use]
    pub fn unreadable(spec: &Value, error: &Error) -> Self {
        let pool = ResourcePool {
            name: text(&spec["pool"]["name"]).to_owned(),
            generation: spec["pool"]["generation"].as_i64().unwrap_or(i64::MAX),
            resource_slice_count: spec["pool"]["resourceSliceCount"].as_i64().unwrap_or(1),
        };
        let devices = items(&spec["devices"]).map(|device| Device {
            name: text(&device["name"]).to_owned(),
            node_name: text(&device["nodeName"]).to_owned(),
            node_selector: node_selector(device).map(Box::new),
            all_nodes: flag(&device["allNodes"]),
            ..Device::default()
        });

        Self {
            driver: text(&spec["driver"]).to_owned(),
            pool,
            node_name: text(&spec["nodeName"]).to_owned(),
            node_selector: node_selector(spec).map(Box::new),
            all_nodes: flag(&spec["allNodes"]),
            per_device_node_selection: flag(&spec["perDeviceNodeSelection"]),
            devices: devices.collect(),
            shared_counters: Vec::new(),
            error: Some(error.to_string()),
        }
    }
}

impl DeviceClass {
    /// Returns a class that selects no device, and fails the claims that name it.
    #[must_use]
    pub fn unreadable(object: &Value, error: &Error) -> Self {
        let creation_timestamp = text(&object["metadata"]["creationTimestamp"]).to_owned();
        let extended_resource_name = object["spec"]["extendedResourceName"].as_str().map(str::to_owned);
        Self {
            metadata: Metadata { creation_timestamp, ..Metadata::default() },
            spec: DeviceClassSpec { extended_resource_name, ..DeviceClassSpec::default() },
            error: Some(error.to_string()),
        }
    }
}

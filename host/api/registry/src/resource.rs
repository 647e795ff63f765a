//! `resource.k8s.io/v1`: devices

mod devices;

pub(crate) use devices::device_id;

use crate::row::{Resource, Subresource};

pub(crate) fn rows() -> Vec<Resource> {
    const GROUP: &str = "resource.k8s.io";
    vec![
        Resource::new(GROUP, "deviceclasses", "DeviceClass", devices::DeviceClasses).cluster(),
        Resource::new(GROUP, "resourceclaims", "ResourceClaim", devices::ResourceClaims)
            .with([Subresource::status()]),
        Resource::new(
            GROUP,
            "resourceclaimtemplates",
            "ResourceClaimTemplate",
            devices::ResourceClaimTemplates,
        ),
        Resource::new(GROUP, "resourceslices", "ResourceSlice", devices::ResourceSlices).cluster(),
    ]
}

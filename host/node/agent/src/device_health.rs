//! Reports the health of containers' devices in `allocatedResourcesStatus`.

use crate::allocations::Allocations;
use crate::devices::Devices;
use crate::dra::Dra;
use crate::dra::health::Health;
use crate::pod::model::spec_of;
use orlop_apimachinery::resources::is_native;
use orlop_types::core::v1::{Container, Pod, PodStatus, ResourceHealth, ResourceStatus};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Combines the reports of device plugins and DRA drivers.
pub(crate) struct DeviceHealth {
    pub(crate) dra: Arc<Dra>,
    pub(crate) devices: Arc<Devices>,
    pub(crate) allocations: Arc<Allocations>,
}

impl DeviceHealth {
    /// Sets the field of each container. After its devices are released, a container keeps the value in `previous`,
    /// which may explain why it failed.
    pub(crate) fn add_to(&self, pod: &Pod, uid: &str, status: &mut PodStatus, previous: Option<&PodStatus>) {
        let spec = spec_of(pod);
        let main = status.container_statuses.iter_mut().flatten().zip(&spec.containers);
        let init =
            status.init_container_statuses.iter_mut().flatten().zip(spec.init_containers.iter().flatten());
        for (status, container) in main.chain(init) {
            let last =
                || statuses(previous?).find(|(name, _)| *name == container.name).map(|(_, all)| all.clone());
            status.allocated_resources_status = self.of_container(pod, uid, container).or_else(last);
        }
    }

    fn of_container(&self, pod: &Pod, uid: &str, container: &Container) -> Option<Vec<ResourceStatus>> {
        let resources = container.resources.as_ref()?;
        let mut all: BTreeMap<String, Vec<ResourceHealth>> = BTreeMap::new();
        let mut add = |resource: &str, resource_id: String, (health, message): (Health, Option<String>)| {
            let list = all.entry(resource.to_owned()).or_default();
            let entry = ResourceHealth { resource_id, health: Some(health.as_str().to_owned()), message };
            match list.iter_mut().find(|other| other.resource_id == entry.resource_id) {
                // Devices can share a CDI name, and IDs must be unique.
                Some(other) if health == Health::Unhealthy => *other = entry,
                Some(_) => {}
                None => list.push(entry),
            }
        };
        for (used, claim) in self.dra.of_container(pod, uid, container).ok()? {
            for device in claim.devices_of(used.request) {
                let name = || format!("{}/{}/{}", device.driver, device.pool, device.device);
                let id = device.cdi_devices.first().cloned().unwrap_or_else(name);
                add(&used.resource, id, self.dra.drivers.health(device));
            }
        }
        if resources.limits.iter().flatten().any(|(name, _)| !is_native(name)) {
            for (resource, ids) in self.allocations.of_container(uid, &container.name).devices {
                for id in ids {
                    let health = self.devices.health(&resource, &id);
                    add(&resource, id, health);
                }
            }
        }
        let status = |(name, list)| ResourceStatus { name, resources: Some(list) };
        (!all.is_empty()).then(|| all.into_iter().map(status).collect())
    }
}

fn statuses(status: &PodStatus) -> impl Iterator<Item = (&str, &Vec<ResourceStatus>)> {
    let containers = status.container_statuses.iter().chain(&status.init_container_statuses).flatten();
    containers.filter_map(|c| Some((c.name.as_str(), c.allocated_resources_status.as_ref()?)))
}

/// Iterates over the unhealthy devices, each with the name of its resource.
fn unhealthy(status: &PodStatus) -> impl Iterator<Item = (&str, &ResourceHealth)> {
    statuses(status)
        .flat_map(|(_, all)| all)
        .flat_map(|status| status.resources.iter().flatten().map(|device| (status.name.as_str(), device)))
        .filter(|(_, device)| device.health.as_deref() == Some(Health::Unhealthy.as_str()))
}

/// Returns the message of an Event for each device that has become unhealthy.
pub(crate) fn new_failures(old: Option<&PodStatus>, new: &PodStatus) -> BTreeSet<String> {
    let is_known = |id: &str| old.into_iter().flat_map(unhealthy).any(|(_, device)| device.resource_id == id);
    let describe = |(resource, device): (&str, &ResourceHealth)| {
        let cause = device.message.as_ref().map(|message| format!(": {message}")).unwrap_or_default();
        format!("Device {} of {resource} is unhealthy{cause}", device.resource_id)
    };
    unhealthy(new).filter(|(_, device)| !is_known(&device.resource_id)).map(describe).collect()
}

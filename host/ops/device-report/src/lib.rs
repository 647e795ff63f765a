//! Which devices exist, who holds them, and why a pod cannot get any. `orlop why`, `orlop doctor` and the dashboard all
//! show this report.
//!
//! A [`Snapshot`] is read with the user's own client, and the [`Report`] is a pure function of it. The report therefore
//! reveals nothing that the user could not list. It draws no conclusion from objects that are hidden: a device is free
//! only for a user who can list the claims of all namespaces.
//!
//! `cluster` decodes and indexes the snapshot; an object that it cannot decode becomes a [`Problem`]. `devices` and
//! `extended` list the devices of DRA drivers and of device plugins. `pod` diagnoses a pod with the scheduler's allocator
//! (`search`), or else from the scheduler's `message`.
#![forbid(unsafe_code)]

mod cluster;
mod devices;
mod extended;
mod message;
mod pod;
mod problem;
mod search;
mod snapshot;
#[cfg(test)]
mod tests;
mod users;

pub use pod::PodReport;
pub use problem::{Kind, Problem};
pub use snapshot::Snapshot;
pub use users::{object_uses_devices, uses_devices};

use cluster::Cluster;
use orlop_responses::devices::{Device, ExtendedResource, Holder};
use orlop_types::core::v1::Pod;
use orlop_types::prelude::*;
use search::Search;

/// See the crate.
#[derive(Debug, Default)]
pub struct Report {
    /// The devices of DRA drivers, by driver and pool.
    pub devices: Vec<Device>,
    /// The devices of device plugins, by node.
    pub extended_resources: Vec<ExtendedResource>,
    /// The problems of pools and nodes, and the objects that cannot be read.
    pub problems: Vec<Problem>,
    /// The unfinished pods that request devices.
    pub pods: Vec<PodReport>,
    /// What the user may not list, such as `ResourceSlices`.
    pub hidden: Vec<&'static str>,
}

impl Report {
    /// Reports on the whole cluster. This can take seconds of CPU time.
    #[must_use]
    pub fn of_cluster(snapshot: &Snapshot) -> Self {
        let (cluster, mut search) = (Cluster::new(snapshot), Search::new(snapshot));
        let devices = devices::list(&cluster, &mut search.classes);
        let extended_resources = extended::list(&cluster);
        let mut problems = devices::problems(&cluster, &devices);
        problems.extend(extended_resources.iter().filter_map(extended::problem));
        let pods = cluster.pods.iter().map(|pod| PodReport::new(&cluster, &mut search, pod, None)).collect();
        Self { devices, extended_resources, problems, pods, hidden: snapshot.hidden() }
    }

    /// Reports on one pod: the devices that it has, and those of the classes that it waits for. `message` replaces the
    /// scheduler's message in the pod's condition, if the caller has a newer one.
    #[must_use]
    pub fn of_pod(snapshot: &Snapshot, pod: &Pod, message: Option<&str>) -> Self {
        let (cluster, mut search) = (Cluster::new(snapshot), Search::new(snapshot));
        let (own, requests) = (PodReport::new(&cluster, &mut search, pod, message), extended::requests(pod));
        let mut devices = devices::list(&cluster, &mut search.classes);
        let is_unplaced = pod.node_name().is_none();
        let open = own.claims.iter().filter(|claim| !claim.allocated).flat_map(|claim| &claim.classes);
        let backing = requests.keys().filter(|_| is_unplaced).filter_map(|name| search.classes.backing(name));
        let wanted: Vec<&str> = open.map(String::as_str).chain(backing).collect();
        let is_own = |holder: &Holder| {
            holder.namespace == own.namespace && own.claims.iter().any(|claim| claim.name == holder.claim)
        };
        devices.retain(|device| {
            device.holders.iter().any(is_own) || device.classes.iter().any(|it| wanted.contains(&&**it))
        });
        devices.sort_by_key(|device| !device.holders.iter().any(is_own));
        let mut extended_resources = extended::list(&cluster);
        extended_resources.retain(|it| requests.contains_key(&it.name) && snapshot.covers(&it.node));
        Self { devices, extended_resources, problems: Vec::new(), pods: vec![own], hidden: snapshot.hidden() }
    }
}

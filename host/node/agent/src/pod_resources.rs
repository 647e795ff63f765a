//! The pod resources API (`v1`), from which metrics exporters learn which container has which device.

use crate::allocations::Allocations;
use crate::allocations::memory::Amounts;
use crate::allocations::numa::NumaSet;
use crate::devices::{CdiDevice, Devices, NumaNode, TopologyInfo};
use crate::dra::Dra;
use crate::pod::handle::Handle;
use crate::pod::model::spec_of;
use crate::registry::Registry;
use orlop_grpc::{Call, Reply, Status};
use orlop_types::core::v1::{Container, Pod};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

orlop_grpc::messages! {
    ListResponse { pod_resources: Vec<PodResources> = 1 }
    GetRequest { pod_name: String = 1, pod_namespace: String = 2 }
    GetResponse { pod_resources: Option<PodResources> = 1 }
    AllocatableResponse { devices: Vec<ContainerDevices> = 1, cpu_ids: Vec<i64> = 2, memory: Vec<ContainerMemory> = 3 }
    PodResources { name: String = 1, namespace: String = 2, containers: Vec<ContainerResources> = 3 }
    ContainerResources {
        name: String = 1, devices: Vec<ContainerDevices> = 2, cpu_ids: Vec<i64> = 3, memory: Vec<ContainerMemory> = 4,
        dynamic_resources: Vec<DynamicResource> = 5,
    }
    ContainerDevices { resource_name: String = 1, device_ids: Vec<String> = 2, topology: Option<TopologyInfo> = 3 }
    ContainerMemory { memory_type: String = 1, size: i64 = 2, topology: Option<TopologyInfo> = 3 }
    DynamicResource { claim_name: String = 2, claim_namespace: String = 3, claim_resources: Vec<ClaimResource> = 4 }
    ClaimResource {
        cdi_devices: Vec<CdiDevice> = 1, driver_name: String = 2, pool_name: String = 3, device_name: String = 4,
        share_id: String = 5,
    }
}

pub(crate) struct PodResourcesServer {
    pub(crate) registry: Arc<Registry>,
    pub(crate) allocations: Arc<Allocations>,
    pub(crate) devices: Arc<Devices>,
    pub(crate) dra: Arc<Dra>,
}

fn topology(nodes: &NumaSet) -> Option<TopologyInfo> {
    (!nodes.is_empty())
        .then(|| TopologyInfo { nodes: nodes.iter().map(|id| NumaNode { id: (*id).into() }).collect() })
}

fn memory(amounts: &Amounts, nodes: &NumaSet) -> Vec<ContainerMemory> {
    let present = amounts.iter().filter(|(_, size)| **size > 0);
    present
        .map(|(name, size)| ContainerMemory {
            memory_type: name.clone(),
            size: *size,
            topology: topology(nodes),
        })
        .collect()
}

impl PodResourcesServer {
    /// Runs until it is dropped.
    pub(crate) async fn serve(self, socket: PathBuf) {
        match orlop_grpc::listen(&socket) {
            Ok(listener) => orlop_grpc::serve(listener, move |call| self.respond(&call)).await,
            Err(error) => {
                tracing::warn!(%error, socket = %socket.display(), "cannot serve the pod resources API; choose another --kubelet-dir");
            }
        }
    }

    fn respond(&self, call: &Call) -> Result<Reply, Status> {
        match call.method.as_str() {
            "List" => {
                let pod_resources =
                    self.registry.all().iter().filter_map(|handle| self.pod(handle)).collect();
                Ok(Reply::one(&ListResponse { pod_resources }))
            }
            "Get" => {
                let GetRequest { pod_name: name, pod_namespace: namespace } = call.request()?;
                match self.registry.find(&namespace, &name, None).and_then(|handle| self.pod(&handle)) {
                    None => Err(Status::unknown(format!("pod {name} in namespace {namespace} not found"))),
                    pod_resources => Ok(Reply::one(&GetResponse { pod_resources })),
                }
            }
            "GetAllocatableResources" => Ok(Reply::one(&self.allocatable())),
            other => Err(Status::unimplemented(format!("unknown method {other}"))),
        }
    }

    fn allocatable(&self) -> AllocatableResponse {
        let mut devices = Vec::new();
        for resource in self.devices.counts().keys() {
            let plugin = self.devices.plugin(resource);
            devices
                .extend(plugin.iter().flat_map(|plugin| &plugin.healthy).map(|id| self.device(resource, id)));
        }
        let nodes = self.allocations.allocatable_memory().iter();
        AllocatableResponse {
            devices,
            cpu_ids: self.allocations.allocatable_cpus().map(i64::from).collect(),
            memory: nodes.flat_map(|(node, amounts)| memory(amounts, &[*node].into())).collect(),
        }
    }

    fn device(&self, resource: &str, id: &str) -> ContainerDevices {
        let topology = self.devices.plugin(resource).ok().and_then(|plugin| topology(plugin.all.get(id)?));
        ContainerDevices { resource_name: resource.to_owned(), device_ids: vec![id.to_owned()], topology }
    }

    /// Returns `None` for a finished pod.
    fn pod(&self, handle: &Handle) -> Option<PodResources> {
        let pod = Some(handle.published()).filter(|snapshot| !snapshot.is_finished)?.pod;
        let spec = spec_of(&pod);
        let sidecars =
            spec.init_containers.iter().flatten().filter(|c| c.restart_policy.as_deref() == Some("Always"));
        Some(PodResources {
            name: pod.metadata.name.clone()?,
            namespace: pod.metadata.namespace.clone()?,
            containers: sidecars
                .chain(&spec.containers)
                .map(|c| self.container(&pod, &handle.uid, c))
                .collect(),
        })
    }

    fn container(&self, pod: &Pod, uid: &str, container: &Container) -> ContainerResources {
        let held = self.allocations.of_container(uid, &container.name);
        let devices =
            held.devices.iter().flat_map(|(resource, ids)| ids.iter().map(|id| self.device(resource, id)));
        ContainerResources {
            name: container.name.clone(),
            devices: devices.collect(),
            cpu_ids: held.cpus.iter().copied().map(i64::from).collect(),
            memory: memory(&held.memory, &held.memory_nodes),
            dynamic_resources: self.claims(pod, uid, container),
        }
    }

    fn claims(&self, pod: &Pod, uid: &str, container: &Container) -> Vec<DynamicResource> {
        let mut claims = BTreeMap::new();
        for (used, claim) in self.dra.of_container(pod, uid, container).unwrap_or_default() {
            let entry = claims.entry(used.claim).or_insert_with(|| DynamicResource {
                claim_name: claim.name.clone(),
                claim_namespace: claim.namespace.clone(),
                claim_resources: Vec::new(),
            });
            for device in claim.devices_of(used.request).cloned() {
                let resource = ClaimResource {
                    cdi_devices: device.cdi_devices.into_iter().map(|name| CdiDevice { name }).collect(),
                    driver_name: device.driver,
                    pool_name: device.pool,
                    device_name: device.device,
                    share_id: device.share_id,
                };
                if !entry.claim_resources.contains(&resource) {
                    entry.claim_resources.push(resource);
                }
            }
        }
        claims.into_values().collect()
    }
}

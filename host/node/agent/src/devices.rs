//! The device plugin API (`v1beta1`): tracks the plugins' devices and prepares them for containers.

use crate::container::nvidia;
use crate::dra::health::Health;
use crate::registry::Registry;
use crate::rpc::RpcError;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures::TryStreamExt;
use orlop_apimachinery::ErrorChain;
use orlop_container::cdi::ANNOTATION_PREFIX;
use orlop_container::cri::{self, ContainerConfig};
use orlop_container::nvidia::VISIBLE_DEVICES;
use orlop_grpc::{Client, Reply, Status, describe};
use orlop_record::{Bare, Record};
use parking_lot::Mutex;
use prost::Message;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

const TIMEOUT: Duration = Duration::from_secs(30);

orlop_grpc::messages! {
    RegisterRequest { version: String = 1, endpoint: String = 2, resource_name: String = 3 }
    Options { pre_start_required: bool = 1, get_preferred_allocation_available: bool = 2 }
    DeviceList { devices: Vec<Device> = 1 }
    Device { id: String = 1, health: String = 2, topology: Option<TopologyInfo> = 3 }
    TopologyInfo { nodes: Vec<NumaNode> = 1 }
    NumaNode { id: i64 = 1 }
    /// Stands for every message that is a list of devices. `size` is the number of preferred devices to return.
    Ids { ids: Vec<String> = 1, must_include: Vec<String> = 2, size: u64 = 3 }
    IdsOfContainers { containers: Vec<Ids> = 1 }
    AllocateResponse { containers: Vec<Grant> = 1 }
    Grant {
        envs: Map = 1, mounts: Vec<Mount> = 2, devices: Vec<DeviceSpec> = 3, annotations: Map = 4,
        cdi_devices: Vec<CdiDevice> = 5,
    }
    Mount { container_path: String = 1, host_path: String = 2, read_only: bool = 3 }
    DeviceSpec { container_path: String = 1, host_path: String = 2, permissions: String = 3 }
    CdiDevice { name: String = 1 }
}

/// Why a device plugin cannot be registered or used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DeviceError {
    /// The container's start is retried until the plugin runs.
    #[error("the device plugin for {resource} is not running on this node")]
    NotRunning { resource: String },
    #[error("the ResourceName {resource:?} is invalid: expected a name such as example.com/gpu")]
    InvalidResourceName { resource: String },
    #[error("cannot save the list of device resources")]
    Save(#[source] std::io::Error),
    #[error("{method} failed due to {status}")]
    Call { method: &'static str, status: RpcError },
    #[error("the device plugin allocated nothing")]
    EmptyAllocation,
    #[error("cannot create {path}, which the device plugin mounts")]
    MountSource { path: PathBuf, source: std::io::Error },
}

/// A plugin's response to `Allocate`. It is stored as it was received: as protobuf, in base64.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Allocated(Grant);

impl Serialize for Allocated {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&STANDARD.encode(self.0.encode_to_vec()))
    }
}

impl<'de> Deserialize<'de> for Allocated {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let bytes = STANDARD.decode(String::deserialize(deserializer)?).map_err(de::Error::custom)?;
        Grant::decode(bytes.as_slice()).map(Self).map_err(de::Error::custom)
    }
}

/// The plugin of one resource.
pub(crate) struct Plugin {
    client: Client,
    options: Options,
    /// The NUMA nodes of each device. The set is empty if they are unknown.
    pub(crate) all: BTreeMap<String, BTreeSet<u16>>,
    pub(crate) healthy: BTreeSet<String>,
}

/// The device plugins of this node.
pub(crate) struct Devices {
    /// Lists every resource that ever had a plugin, so that no pod that needs one starts without its devices.
    file: PathBuf,
    resources: Mutex<BTreeMap<String, Option<Arc<Plugin>>>>,
    watches: Mutex<BTreeMap<String, AbortOnDropHandle<()>>>,
    pub(crate) changed: Notify,
    /// Pods are notified when the health of a device may have changed.
    registry: Arc<Registry>,
}

impl Devices {
    pub(crate) fn load(root: &Path, registry: Arc<Registry>) -> Arc<Self> {
        let file = root.join("devices.json");
        let Bare(known) = Bare::<Vec<String>>::read_file_or_warn(&file).unwrap_or_default();
        Arc::new(Self {
            file,
            resources: Mutex::new(known.into_iter().map(|name| (name, None)).collect()),
            watches: Mutex::default(),
            changed: Notify::new(),
            registry,
        })
    }

    /// Has one plugin with healthy devices, each on a NUMA node.
    #[cfg(test)]
    pub(crate) fn for_tests(resource: &str, devices: &[(&str, u16)]) -> Arc<Self> {
        let this = Self::load(Path::new("/nonexistent"), Arc::default());
        let all: BTreeMap<_, _> =
            devices.iter().map(|(id, node)| ((*id).to_owned(), [*node].into())).collect();
        let healthy = all.keys().cloned().collect();
        this.set(
            resource,
            Some(Plugin { client: Client::new(""), options: Options::default(), all, healthy }),
        );
        this
    }

    /// Returns the total and the healthy number of devices of each resource.
    pub(crate) fn counts(&self) -> BTreeMap<String, [usize; 2]> {
        self.resources
            .lock()
            .iter()
            .map(|(name, plugin)| {
                (name.clone(), plugin.as_ref().map_or([0, 0], |p| [p.all.len(), p.healthy.len()]))
            })
            .collect()
    }

    pub(crate) fn plugin(&self, resource: &str) -> Result<Arc<Plugin>, DeviceError> {
        self.resources
            .lock()
            .get(resource)
            .cloned()
            .flatten()
            .ok_or_else(|| DeviceError::NotRunning { resource: resource.to_owned() })
    }

    /// Returns the health of a device, and a message.
    pub(crate) fn health(&self, resource: &str, id: &str) -> (Health, Option<String>) {
        match self.plugin(resource) {
            Err(_) => (Health::Unknown, None),
            Ok(plugin) if plugin.healthy.contains(id) => (Health::Healthy, None),
            Ok(plugin) if plugin.all.contains_key(id) => (Health::Unhealthy, None),
            Ok(_) => (Health::Unhealthy, Some("the device plugin no longer lists it".to_owned())),
        }
    }

    pub(crate) fn register(self: &Arc<Self>, resource: String, client: Client) -> Result<(), DeviceError> {
        if orlop_apimachinery::resources::is_native(&resource)
            || !orlop_apimachinery::names::qualified_name(&resource).is_empty()
        {
            return Err(DeviceError::InvalidResourceName { resource });
        }
        let mut resources = self.resources.lock();
        resources.entry(resource.clone()).or_default();
        Bare(resources.keys().cloned().collect::<Vec<_>>())
            .write_file_and_directory(&self.file)
            .map_err(DeviceError::Save)?;
        let (this, name) = (self.clone(), resource.clone());
        let watch = tokio::spawn(async move {
            loop {
                let ended = this.watch(&name, &client).await;
                if this.plugin(&name).is_ok() {
                    tracing::warn!(
                        resource = name,
                        error = ended.err().as_ref().map(describe),
                        "a device plugin disconnected"
                    );
                    this.set(&name, None);
                }
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        });
        self.watches.lock().insert(resource, AbortOnDropHandle::new(watch));
        Ok(())
    }

    fn set(&self, resource: &str, plugin: Option<Plugin>) {
        self.resources.lock().insert(resource.to_owned(), plugin.map(Arc::new));
        self.changed.notify_one();
        self.registry.devices_changed();
    }

    async fn watch(&self, resource: &str, client: &Client) -> Result<(), Status> {
        let options: Options =
            client.call("/v1beta1.DevicePlugin/GetDevicePluginOptions", &(), TIMEOUT).await?;
        let mut lists = client.watch("/v1beta1.DevicePlugin/ListAndWatch", &()).await?;
        while let Some(DeviceList { devices }) = lists.try_next().await? {
            let (all, healthy) = (
                devices.iter().map(|d| (d.id.clone(), d.numa_nodes())).collect(),
                devices.into_iter().filter(|d| d.health == "Healthy").map(|d| d.id).collect(),
            );
            self.set(
                resource,
                Some(Plugin { client: client.clone(), options: options.clone(), all, healthy }),
            );
        }
        Ok(())
    }

    /// Serves registrations on `kubelet.sock` in `directory` until `cancel`.
    pub(crate) async fn serve(self: Arc<Self>, directory: PathBuf, cancel: CancellationToken) {
        let devices = self.clone();
        let own = directory.join("kubelet.sock");
        if tokio::net::UnixStream::connect(&own).await.is_err() {
            // Plugins register again when their socket is removed.
            let sockets = std::fs::read_dir(&directory)
                .into_iter()
                .flatten()
                .flatten()
                .filter(|e| e.file_type().is_ok_and(|kind| kind.is_socket()));
            sockets.for_each(|socket| drop(std::fs::remove_file(socket.path())));
        }
        let register = move |call: orlop_grpc::Call| {
            let RegisterRequest { version, endpoint, resource_name } = call.request()?;
            if version != "v1beta1" {
                return Err(Status::invalid_argument(format!(
                    "requested API version {version:?} is not supported: use v1beta1"
                )));
            }
            devices
                .register(resource_name, Client::new(directory.join(endpoint.trim_start_matches('/'))))
                .map_err(|error| Status::invalid_argument(ErrorChain(&error).to_string()))?;
            Ok(Reply::one(&()))
        };
        match orlop_grpc::listen(&own) {
            Ok(listener) => {
                cancel.run_until_cancelled(orlop_grpc::serve(listener, register)).await;
            }
            Err(error) => {
                tracing::warn!(%error, socket = %own.display(), "device plugins cannot register; choose another --kubelet-dir")
            }
        }
        cancel.cancelled().await;
        self.watches.lock().clear();
    }
}

impl Device {
    fn numa_nodes(&self) -> BTreeSet<u16> {
        self.topology.iter().flat_map(|info| &info.nodes).filter_map(|node| node.id.try_into().ok()).collect()
    }
}

impl Plugin {
    async fn call<A: Message + Default>(
        &self,
        method: &'static str,
        request: &impl Message,
    ) -> Result<A, DeviceError> {
        let response = self.client.call(&format!("/v1beta1.DevicePlugin/{method}"), request, TIMEOUT).await;
        response.map_err(|status| DeviceError::Call { method, status: status.into() })
    }

    /// Picks `count` of the free devices, starting with `required` and then with those that the plugin prefers.
    pub(crate) async fn choose(
        &self,
        mut free: Vec<String>,
        required: &[String],
        count: usize,
    ) -> Result<Vec<String>, DeviceError> {
        if self.options.get_preferred_allocation_available && free.len() > count {
            let request = IdsOfContainers {
                containers: vec![Ids {
                    ids: free.clone(),
                    must_include: required.to_vec(),
                    size: count as u64,
                }],
            };
            let IdsOfContainers { containers } = self.call("GetPreferredAllocation", &request).await?;
            free.sort_by_key(|id| !containers.iter().any(|preferred| preferred.ids.contains(id)));
        }
        free.sort_by_key(|id| !required.contains(id));
        free.truncate(count);
        Ok(free)
    }

    /// Allocates devices to a container. Plugins expect one call for each container, however often it starts.
    pub(crate) async fn allocate(&self, ids: &[String]) -> Result<Allocated, DeviceError> {
        let request = IdsOfContainers { containers: vec![Ids { ids: ids.to_vec(), ..Ids::default() }] };
        let AllocateResponse { mut containers } = self.call("Allocate", &request).await?;
        containers.pop().map(Allocated).ok_or(DeviceError::EmptyAllocation)
    }

    /// Adds allocated devices to the configuration of a container that is about to start.
    pub(crate) async fn apply_to_container(
        &self,
        ids: Vec<String>,
        Allocated(mut grant): Allocated,
        config: &mut ContainerConfig,
    ) -> Result<(), DeviceError> {
        let mut cdi_devices: Vec<String> = grant.cdi_devices.into_iter().map(|device| device.name).collect();
        // As devices, they are also checked against what the runtime supports.
        for (_, names) in grant.annotations.extract_if(.., |key, _| key.starts_with(ANNOTATION_PREFIX)) {
            cdi_devices.extend(names.split(',').map(str::to_owned));
        }
        if let Some(gpus) = grant.envs.remove(VISIBLE_DEVICES) {
            nvidia::allocate(&gpus, !cdi_devices.is_empty(), config);
        }
        // The pod's own variables come later, so they win.
        config.envs.splice(0..0, grant.envs.into_iter().map(|(key, value)| cri::KeyValue { key, value }));
        // containerd creates a missing source as a directory, and some plugins rely on that.
        for path in grant.mounts.iter().map(|mount| Path::new(&mount.host_path)).filter(|path| !path.exists())
        {
            std::fs::create_dir_all(path)
                .map_err(|source| DeviceError::MountSource { path: path.to_owned(), source })?;
        }
        config.mounts.extend(grant.mounts.into_iter().map(|m| cri::Mount {
            container_path: m.container_path,
            host_path: m.host_path.into(),
            readonly: m.read_only,
            ..cri::Mount::default()
        }));
        config.devices.extend(grant.devices.into_iter().map(|d| cri::Device {
            container_path: d.container_path,
            host_path: d.host_path.into(),
            permissions: d.permissions,
        }));
        config.annotations.extend(grant.annotations);
        for name in cdi_devices {
            if !config.cdi_devices.contains(&name) {
                config.cdi_devices.push(name);
            }
        }

        let ids = Ids { ids, ..Ids::default() };
        if self.options.pre_start_required { self.call("PreStartContainer", &ids).await } else { Ok(()) }
    }
}

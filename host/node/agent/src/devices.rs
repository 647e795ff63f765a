//! The device plugin API (`v1beta1`): tracks the plugins' devices and prepares them for containers.

use crate::rpc::RpcError;
use futures::TryStreamExt;
use orlop_apimachinery::ErrorChain;
use orlop_container::cri::{self, ContainerConfig};
use orlop_grpc::{Client, Reply, Status, describe};
use parking_lot::Mutex;
use prost::Message;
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
    Device { id: String = 1, health: String = 2 }
    /// Stands for every message that is a list of devices. `size` is the number of preferred devices to return.
    Ids { ids: Vec<String> = 1, size: u64 = 3 }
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
}

/// The plugin of one resource.
pub(crate) struct Plugin {
    client: Client,
    options: Options,
    all: usize,
    pub(crate) healthy: BTreeSet<String>,
}

/// The device plugins of this node.
pub(crate) struct Devices {
    /// Lists every resource that ever had a plugin, so that no pod that needs one starts without its devices.
    file: PathBuf,
    resources: Mutex<BTreeMap<String, Option<Arc<Plugin>>>>,
    watches: Mutex<BTreeMap<String, AbortOnDropHandle<()>>>,
    pub(crate) changed: Notify,
}

impl Devices {
    pub(crate) fn load(root: &Path) -> Arc<Self> {
        let file = root.join("devices.json");
        let known: Vec<String> = crate::state_file::read(&file).unwrap_or_default();
        Arc::new(Self {
            file,
            resources: Mutex::new(known.into_iter().map(|name| (name, None)).collect()),
            watches: Mutex::default(),
            changed: Notify::new(),
        })
    }

    /// Returns the total and the healthy number of devices of each resource.
    pub(crate) fn counts(&self) -> BTreeMap<String, [usize; 2]> {
        self.resources
            .lock()
            .iter()
            .map(|(name, plugin)| {
                (name.clone(), plugin.as_ref().map_or([0, 0], |p| [p.all, p.healthy.len()]))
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

    pub(crate) fn register(self: &Arc<Self>, resource: String, client: Client) -> Result<(), DeviceError> {
        if orlop_apimachinery::resources::is_native(&resource)
            || !orlop_apimachinery::names::qualified_name(&resource).is_empty()
        {
            return Err(DeviceError::InvalidResourceName { resource });
        }
        let mut resources = self.resources.lock();
        resources.entry(resource.clone()).or_default();
        crate::state_file::write(&self.file, &resources.keys().collect::<Vec<_>>())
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
    }

    async fn watch(&self, resource: &str, client: &Client) -> Result<(), Status> {
        let options: Options =
            client.call("/v1beta1.DevicePlugin/GetDevicePluginOptions", &(), TIMEOUT).await?;
        let mut lists = client.watch("/v1beta1.DevicePlugin/ListAndWatch", &()).await?;
        while let Some(DeviceList { devices }) = lists.try_next().await? {
            let (all, healthy) = (
                devices.len(),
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
                cancel.run_until_cancelled(orlop_grpc::serve_single(listener, register)).await;
            }
            Err(error) => {
                tracing::warn!(%error, socket = %own.display(), "device plugins cannot register; choose another --kubelet-dir")
            }
        }
        cancel.cancelled().await;
        self.watches.lock().clear();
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

    /// Picks `count` of the free devices, starting with those that the plugin prefers.
    pub(crate) async fn choose(
        &self,
        mut free: Vec<String>,
        count: usize,
    ) -> Result<Vec<String>, DeviceError> {
        if self.options.get_preferred_allocation_available && free.len() > count {
            let request = IdsOfContainers { containers: vec![Ids { ids: free.clone(), size: count as u64 }] };
            let IdsOfContainers { containers } = self.call("GetPreferredAllocation", &request).await?;
            free.sort_by_key(|id| !containers.iter().any(|preferred| preferred.ids.contains(id)));
        }
        free.truncate(count);
        Ok(free)
    }

    /// Allocates devices to a container that is about to start, and adds them to its configuration.
    pub(crate) async fn apply_to_container(
        &self,
        ids: Vec<String>,
        config: &mut ContainerConfig,
    ) -> Result<(), DeviceError> {
        let ids = Ids { ids, size: 0 };
        let AllocateResponse { mut containers } =
            self.call("Allocate", &IdsOfContainers { containers: vec![ids.clone()] }).await?;
        let grant = containers.pop().ok_or(DeviceError::EmptyAllocation)?;
        // The pod's own variables come later, so they win.
        config.envs.splice(0..0, grant.envs.into_iter().map(|(key, value)| cri::KeyValue { key, value }));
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
        config.cdi_devices.extend(grant.cdi_devices.into_iter().map(|device| device.name));
        if self.options.pre_start_required { self.call("PreStartContainer", &ids).await } else { Ok(()) }
    }
}

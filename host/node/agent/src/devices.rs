//! Device plugins (`v1beta1`): which devices they have, and what a container needs to use some.

use crate::pod::actions::Shared;
use futures::TryStreamExt;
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
use tokio_util::task::AbortOnDropHandle;

const TIMEOUT: Duration = Duration::from_secs(30);

orlop_grpc::messages! {
    RegisterRequest { version: String = 1, endpoint: String = 2, resource_name: String = 3 }
    Options { pre_start_required: bool = 1, get_preferred_allocation_available: bool = 2 }
    DeviceList { devices: Vec<Device> = 1 }
    Device { id: String = 1, health: String = 2 }
    /// Every message that is a list of devices; `size` of them are to be preferred.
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

/// The plugin of one resource.
pub(crate) struct Plugin {
    client: Client,
    options: Options,
    all: usize,
    pub(crate) healthy: BTreeSet<String>,
}

/// See the module.
pub(crate) struct Devices {
    /// Names the resources that ever had a plugin: no pod gets one of them without it.
    file: PathBuf,
    resources: Mutex<BTreeMap<String, Option<Arc<Plugin>>>>,
    watches: Mutex<BTreeMap<String, AbortOnDropHandle<()>>>,
    pub(crate) changed: Notify,
}

impl Devices {
    pub(crate) fn load(root: &Path) -> Arc<Self> {
        let file = root.join("devices.json");
        let known: Vec<String> = crate::notes::read(&file).unwrap_or_default();
        Arc::new(Self {
            file,
            resources: Mutex::new(known.into_iter().map(|name| (name, None)).collect()),
            watches: Mutex::default(),
            changed: Notify::new(),
        })
    }

    /// Of each resource: all devices, and the healthy ones.
    pub(crate) fn counts(&self) -> BTreeMap<String, [usize; 2]> {
        self.resources
            .lock()
            .iter()
            .map(|(name, plugin)| {
                (name.clone(), plugin.as_ref().map_or([0, 0], |p| [p.all, p.healthy.len()]))
            })
            .collect()
    }

    pub(crate) fn plugin(&self, resource: &str) -> Result<Arc<Plugin>, String> {
        self.resources
            .lock()
            .get(resource)
            .cloned()
            .flatten()
            .ok_or_else(|| format!("the device plugin of {resource} does not run on this node"))
    }

    pub(crate) fn register(self: &Arc<Self>, resource: String, client: Client) -> Result<(), String> {
        if !resource.contains('/')
            || resource.contains("kubernetes.io/")
            || !orlop_apimachinery::names::qualified_name(&resource).is_empty()
        {
            return Err(format!(
                "the ResourceName {resource:?} is invalid: it is to be like example.com/gpu"
            ));
        }
        let mut resources = self.resources.lock();
        resources.entry(resource.clone()).or_default();
        crate::notes::write(&self.file, &resources.keys().collect::<Vec<_>>()).map_err(|e| e.to_string())?;
        let (this, name) = (self.clone(), resource.clone());
        let watch = tokio::spawn(async move {
            loop {
                let ended = this.watch(&name, &client).await;
                if this.plugin(&name).is_ok() {
                    tracing::warn!(
                        resource = name,
                        error = ended.err().as_ref().map(describe),
                        "a device plugin has gone"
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
}

/// Takes registrations at `device-plugins/kubelet.sock` until `cancel`.
pub(crate) async fn serve(shared: Arc<Shared>, cancel: tokio_util::sync::CancellationToken) {
    let (directory, devices) = (shared.config.kubelet_dir.join("device-plugins"), shared.devices.clone());
    let own = directory.join("kubelet.sock");
    if tokio::net::UnixStream::connect(&own).await.is_err() {
        // Plugins register again when their socket goes.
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
                "requested API version {version:?} is not supported: v1beta1 is"
            )));
        }
        devices
            .register(resource_name, Client::new(directory.join(endpoint.trim_start_matches('/'))))
            .map_err(Status::invalid_argument)?;
        Ok(Reply::one(&()))
    };
    match orlop_grpc::listen(&own) {
        Ok(listener) => drop(cancel.run_until_cancelled(orlop_grpc::serve_single(listener, register)).await),
        Err(error) => {
            tracing::warn!(%error, socket = %own.display(), "device plugins cannot register; choose another --kubelet-dir")
        }
    }
    cancel.cancelled().await;
    shared.devices.watches.lock().clear();
}

impl Plugin {
    async fn call<A: Message + Default>(&self, method: &str, request: &impl Message) -> Result<A, String> {
        let answer = self.client.call(&format!("/v1beta1.DevicePlugin/{method}"), request, TIMEOUT).await;
        answer.map_err(|status| format!("{method} failed due to {}", describe(&status)))
    }

    /// `count` of those that are free, first those that go well together.
    pub(crate) async fn choose(&self, mut free: Vec<String>, count: usize) -> Result<Vec<String>, String> {
        if self.options.get_preferred_allocation_available && free.len() > count {
            let request = IdsOfContainers { containers: vec![Ids { ids: free.clone(), size: count as u64 }] };
            let IdsOfContainers { containers } = self.call("GetPreferredAllocation", &request).await?;
            free.sort_by_key(|id| !containers.iter().any(|preferred| preferred.ids.contains(id)));
        }
        free.truncate(count);
        Ok(free)
    }

    /// Gives devices to a container that is about to start.
    pub(crate) async fn equip(&self, ids: Vec<String>, config: &mut ContainerConfig) -> Result<(), String> {
        let ids = Ids { ids, size: 0 };
        let AllocateResponse { mut containers } =
            self.call("Allocate", &IdsOfContainers { containers: vec![ids.clone()] }).await?;
        let grant = containers.pop().ok_or("the device plugin allocated nothing")?;
        // What the pod says comes later, and wins.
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

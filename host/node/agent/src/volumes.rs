//! Sets up, refreshes and removes the volumes of a pod.
//!
//! [`VolumeSet::mount`] is idempotent and also performs the refresh: a second call updates ConfigMaps, Secrets and
//! tokens. Each volume succeeds or fails by itself, and one whose source is missing or unreachable keeps its files.

pub(crate) mod atomic;
mod claim;
mod container;
mod csi;
mod empty_dir;
pub(crate) mod error;
mod file_system;
mod files;
mod host;
pub(crate) mod in_use;
mod kind;
pub(crate) mod layout;
mod local;
pub(crate) mod local_path;
pub(crate) mod memory;
pub(crate) mod metrics;
mod mount_options;
pub(crate) mod mounted;
mod nested;
mod nfs;
mod ownership;
mod payload;
pub(crate) mod space;
pub(crate) mod subpath;
pub(crate) mod teardown;
mod trusted_path;

use crate::budget::Budget;
use crate::config::NodeConfig;
use crate::container::env::{self, Names};
use crate::container::fields::PodFacts;
use crate::csi::Csi;
use crate::events::{Recorder, Severity, Subject};
use crate::objects::{FIRST_READ_TIMEOUT, Keep, ObjectError, Objects, REFRESH_TIMEOUT};
use crate::pod::ephemeral::all_containers;
use crate::pod::model::spec_of;
use crate::registry::Registry;
use crate::tokens::Tokens;
use error::{SetupError, VolumeError};
use kind::{Context, Identity, Step};
use mounted::{Access, Mounted, Place};
use orlop_apimachinery::ErrorChain;
use orlop_client::{ApiClient, Cache};
use orlop_container::cri::ImageSpec;
use orlop_types::core::v1::{Pod, Volume};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

const RECORD_TIMEOUT: Duration = Duration::from_secs(2);

/// A volume whose step is still to run.
struct Pending {
    name: String,
    /// `None` for a claim.
    plugin: Option<&'static str>,
    place: Place,
    step: Step,
    /// The time spent on preparation.
    took: Duration,
}

/// The image volumes of a container, by volume name. The runtime mounts them.
pub(crate) type ImageVolumes = BTreeMap<String, ImageSpec>;

/// Manages the volumes of all pods.
pub(crate) struct VolumeSet {
    config: Arc<NodeConfig>,
    objects: Arc<Objects>,
    client: Arc<dyn ApiClient>,
    tokens: Tokens,
    recorder: Recorder,
    csi: Arc<Csi>,
    registry: Arc<Registry>,
    /// The pods of this node in the API.
    pods: Cache,
}

/// The result of setting up or refreshing a pod's volumes.
#[derive(Default)]
pub(crate) struct Setup {
    /// The volumes that can be used, even if they could not be refreshed.
    pub(crate) mounted: Mounted,
    pub(crate) errors: Vec<VolumeError>,
}

/// Returns the volumes that the node sets up: those that a container uses, except images, which the runtime mounts.
pub(crate) fn used(pod: &Pod) -> Vec<&Volume> {
    let spec = spec_of(pod);
    let mut names = BTreeSet::new();
    for container in all_containers(spec) {
        names.extend(container.volume_mounts.iter().flatten().map(|mount| mount.name.clone()));
        names.extend(container.volume_devices.iter().flatten().map(|device| device.name.clone()));
    }

    let volumes = spec.volumes.iter().flatten();
    volumes.filter(|volume| volume.image.is_none() && names.contains(&volume.name)).collect()
}

/// Returns whether the content or size of any volume depends on API objects.
pub(crate) fn follows_api(pod: &Pod) -> bool {
    spec_of(pod).volumes.iter().flatten().any(is_refreshed)
}

fn is_refreshed(volume: &Volume) -> bool {
    plugin_of_files(volume).is_some()
        || volume.csi.is_some()
        || volume.persistent_volume_claim.is_some()
        || volume.ephemeral.is_some()
}

/// ConfigMaps and Secrets that the volumes refer to.
fn references<'v>(volumes: impl IntoIterator<Item = &'v Volume>) -> Names {
    let mut names = Names::default();
    for volume in volumes {
        names.config_maps.extend(volume.config_map.iter().map(|s| s.name.clone()));
        names.secrets.extend(volume.secret.iter().filter_map(|s| s.secret_name.clone()));
        for source in volume.projected.iter().flat_map(|p| p.sources.iter().flatten()) {
            names.config_maps.extend(source.config_map.iter().map(|s| s.name.clone()));
            names.secrets.extend(source.secret.iter().map(|s| s.name.clone()));
        }
    }
    names
}

/// ConfigMaps and Secrets that containers need when they start.
fn references_of_starts(pod: &Pod) -> Names {
    let spec = spec_of(pod);
    let mut names = Names::default();
    for container in all_containers(spec) {
        let Names { config_maps, secrets } = env::references(&container);
        names.config_maps.extend(config_maps);
        names.secrets.extend(secrets);
    }
    names.secrets.extend(spec.image_pull_secrets.iter().flatten().map(|r| r.name.clone()));
    names
}

/// How many different ConfigMaps and Secrets a pod refers to.
pub(crate) fn count_references(pod: &Pod) -> usize {
    let of_volumes = references(spec_of(pod).volumes.iter().flatten());
    let of_starts = references_of_starts(pod);
    of_volumes.config_maps.union(&of_starts.config_maps).count()
        + of_volumes.secrets.union(&of_starts.secrets).count()
}

/// Returns the plugin name of a volume whose files the node writes.
fn plugin_of_files(volume: &Volume) -> Option<&'static str> {
    kind::plugin(volume)
        .filter(|plugin| ["configmap", "downward-api", "projected", "secret"].contains(plugin))
}

/// Whether the volumes of a plugin are in the pod's directory.
fn is_in_pod_dir(plugin: &str) -> bool {
    !["csi", "host-path"].contains(&plugin)
}

/// Runs the step of a volume and makes it appear below the kubelet directory. Blocks.
fn finish(config: &NodeConfig, uid: &str, volume: Pending) -> Result<Mounted, VolumeError> {
    let mut mounted = Mounted::default();
    let Pending { name, plugin, place, step, took } = volume;
    let (began, pod_dir) = (Instant::now(), config.pod_dir(uid));
    let result = step();
    let identity = plugin.map(|plugin| Identity { plugin, name: name.clone() }).or_else(|| {
        let record_path = pod_dir.join(layout::kind_dir("claim")).join(&name);
        result.is_ok().then(|| claim::identity(&record_path, &place.path, &config.local_path_dir))
    });
    metrics::observe(
        "volume_mount",
        identity.as_ref().map(|it| it.plugin),
        result.is_ok(),
        took + began.elapsed(),
    );
    result.map_err(|why| VolumeError::set_up(&name, why))?;
    if let Some(Identity { plugin, name: directory }) = identity {
        // A `local` volume may be a block device.
        if is_in_pod_dir(plugin)
            && (plugin != "local-volume" || place.path.is_dir())
            && let Err(error) = layout::expose(&pod_dir, plugin, &directory, &place.path)
        {
            tracing::warn!(uid, volume = name, %error, "cannot mount a volume below the kubelet directory");
        }
        mounted.plugins.insert(name.clone(), plugin);
    }
    mounted.places.insert(name, place);
    Ok(mounted)
}

impl VolumeSet {
    pub(crate) fn new(
        config: Arc<NodeConfig>,
        objects: Arc<Objects>,
        client: Arc<dyn ApiClient>,
        recorder: Recorder,
        csi: Arc<Csi>,
        registry: Arc<Registry>,
        pods: Cache,
    ) -> Self {
        Self { config, objects, tokens: Tokens::new(client.clone()), client, recorder, csi, registry, pods }
    }

    fn warn(&self, pod: &Pod, uid: &str, reason: &str, message: String) {
        self.recorder.record(Subject::pod(pod, uid, None), Severity::Warning, reason, message);
    }

    /// Returns whether the node created the volume at `path`, for this pod or for a PVC.
    pub(crate) fn has_made(&self, uid: &str, path: &Path) -> bool {
        path.parent() == Some(&self.config.local_path_dir)
            || local_path::has_provisioned_name(path)
            || path.starts_with(self.config.pod_dir(uid)) && !path.starts_with(self.path(uid, "nfs", ""))
    }

    /// Returns the path of a volume of this plugin.
    pub(crate) fn path(&self, uid: &str, plugin: &str, volume: &str) -> PathBuf {
        layout::volume_path(&self.config.pod_dir(uid), plugin, volume)
    }

    /// Puts the pod's new volumes of these plugins below the kubelet directory. If that fails, they stay in the data directory.
    fn publish(&self, uid: &str, plugins: &[&str]) {
        let kubelet_dir = &self.config.kubelet_dir;
        if let Err(error) = layout::publish(kubelet_dir, &self.config.pod_dir(uid), plugins) {
            let path = kubelet_dir.display();
            tracing::warn!(uid, %path, %error, "cannot put a pod's volumes below the kubelet directory; check --kubelet-dir");
        }
    }

    /// Returns a volume whose files the node has written before, perhaps in an earlier run.
    async fn written(&self, uid: &str, volume: &Volume) -> Option<Mounted> {
        let plugin = plugin_of_files(volume)?;
        let place = Place { path: self.path(uid, plugin, &volume.name), access: Access::Managed };

        let path = place.path.clone();
        let is_written = tokio::task::spawn_blocking(move || atomic::is_written(&path)).await.ok()?;
        is_written.then(|| Mounted {
            places: [(volume.name.clone(), place)].into(),
            plugins: [(volume.name.clone(), plugin)].into(),
        })
    }

    /// Sets up the volumes of a pod that are not in `previous`, and refreshes the others.
    pub(crate) async fn mount(&self, pod: &Pod, uid: &str, facts: &PodFacts, previous: &Mounted) -> Setup {
        let mut volumes = used(pod);
        volumes.retain(|volume| is_refreshed(volume) || previous.path(&volume.name).is_none());
        // Tokens must not wait for a slow driver or file server.
        volumes.sort_by_key(|volume| plugin_of_files(volume).is_none());

        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        self.objects.follow(namespace, uid, &references_of_starts(pod), Keep::OnDisk);
        self.objects.follow(namespace, uid, &references(volumes.iter().copied()), Keep::InMemory);
        let plugins = volumes.iter().copied().filter_map(kind::plugin).filter(|plugin| is_in_pod_dir(plugin));
        self.publish(uid, &plugins.collect::<Vec<_>>());

        let began = Instant::now();
        let budget = &Budget::of_volumes();
        let mut setup = Setup { mounted: previous.clone(), errors: Vec::new() };
        for volume in volumes {
            let written = self.written(uid, volume).await;
            let timeout = if written.is_some() { REFRESH_TIMEOUT } else { FIRST_READ_TIMEOUT };
            let timeout = timeout.saturating_sub(began.elapsed());

            let names = references([volume]);
            let result = match self.objects.fetch(namespace, uid, &names, Keep::InMemory, timeout).await {
                Ok(sources) => {
                    let name = &volume.name;
                    let cx =
                        Context { set: self, pod, uid, facts, sources: &sources, budget, name, bound: None };
                    self.set_up(volume, &cx).await.map(Some)
                }
                // The API server has not responded since the agent started.
                Err(ObjectError::NotSynced { .. }) if written.is_some() => Ok(None),
                Err(error) => Err(VolumeError::set_up(&volume.name, error)),
            };

            let current = result.unwrap_or_else(|error| {
                setup.errors.push(error);
                None
            });
            setup.mounted.extend(current.or(written).unwrap_or_default());
        }

        if setup.mounted.places.values().any(|place| place.access != Access::Managed) {
            self.record_data(uid).await;
        }
        setup
    }

    /// Neither a master that is away nor a file server that hangs may hold up the pod.
    async fn record_data(&self, uid: &str) {
        let _ =
            tokio::time::timeout(RECORD_TIMEOUT, claim::record_data(&self.config, self.client.as_ref(), uid))
                .await;
    }

    async fn set_up(&self, volume: &Volume, cx: &Context<'_>) -> Result<Mounted, VolumeError> {
        let began = Instant::now();
        let plugin = kind::plugin(volume);
        let fail = |why: SetupError| {
            metrics::observe("volume_mount", plugin, false, began.elapsed());
            VolumeError::set_up(cx.name, why)
        };
        let (place, step) = kind::of(volume).map_err(fail)?.prepare(cx).await.map_err(fail)?;

        let pending = Pending { name: cx.name.to_owned(), plugin, place, step, took: began.elapsed() };
        let config = self.config.clone();
        let uid = cx.uid.to_owned();
        tokio::task::spawn_blocking(move || finish(&config, &uid, pending)).await?
    }

    /// Records that the pod's containers have stopped, so that its local volumes can be moved.
    pub(crate) async fn release(&self, uid: &str) {
        in_use::release(&self.config, uid).await;
        self.record_data(uid).await;
    }

    /// Removes the pod's volumes and managed files, and stops watching its objects.
    pub(crate) async fn unmount(&self, pod: &Pod, uid: &str) -> io::Result<()> {
        self.objects.release(uid);
        self.tokens.release(uid);
        self.release(uid).await;
        // Do this before calling the drivers, because subPath mounts keep their volumes busy.
        remove_pod_dir(self.config.pod_dir(uid)).await?;
        for why in self.csi.release(|of| of == uid, 2 * FIRST_READ_TIMEOUT).await {
            self.warn(pod, uid, "FailedUnmount", ErrorChain(&why).to_string());
        }
        Ok(())
    }
}

/// Removes a pod's directory with all its mounts.
async fn remove_pod_dir(dir: PathBuf) -> io::Result<()> {
    tokio::task::spawn_blocking(move || layout::remove(&dir)).await.map_err(io::Error::other)?
}

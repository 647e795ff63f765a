//! Sets up, refreshes and removes the volumes of a pod.
//!
//! [`VolumeSet::mount`] is idempotent and also performs the refresh: a second call updates ConfigMaps, Secrets and
//! tokens and leaves everything else unchanged. If the API server has not responded since the agent started, the
//! volumes on disk are used as they are.

pub(crate) mod atomic;
mod claim;
mod container;
mod csi;
mod empty_dir;
pub(crate) mod error;
mod files;
mod host;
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

use crate::budget::Budget;
use crate::config::NodeConfig;
use crate::container::env::{self, Names, Sources};
use crate::container::fields::PodFacts;
use crate::csi::Csi;
use crate::events::{Recorder, Severity, Subject};
use crate::objects::{FIRST_READ_TIMEOUT, Objects, REFRESH_TIMEOUT};
use crate::pod::ephemeral::all_containers;
use crate::pod::model::spec_of;
use crate::registry::Registry;
use crate::tokens::Tokens;
use error::{SetupError, VolumeError};
use k8s_openapi::api::core::v1::{Pod, Volume};
use kind::{Context, Identity, Step};
use mounted::{Access, Mounted, Place};
use orlop_apimachinery::ErrorChain;
use orlop_client::{ApiClient, Cache};
use orlop_container::cri::ImageSpec;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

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

/// Returns whether the content or size of any volume depends on API objects.
pub(crate) fn follows_api(pod: &Pod) -> bool {
    spec_of(pod).volumes.iter().flatten().any(|v| {
        v.config_map.is_some()
            || v.secret.is_some()
            || v.projected.is_some()
            || v.downward_api.is_some()
            || v.csi.is_some()
            || v.persistent_volume_claim.is_some()
            || v.ephemeral.is_some()
    })
}

/// ConfigMaps and Secrets that the volumes refer to.
fn references(pod: &Pod) -> Names {
    let mut names = Names::default();
    for volume in spec_of(pod).volumes.iter().flatten() {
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
    let (of_volumes, of_starts) = (references(pod), references_of_starts(pod));
    of_volumes.config_maps.union(&of_starts.config_maps).count()
        + of_volumes.secrets.union(&of_starts.secrets).count()
}

/// Returns the plugin name of a volume whose files come from the API.
fn plugin_of_api(volume: &Volume) -> Option<&'static str> {
    kind::plugin(volume).filter(|plugin| ["configmap", "secret", "projected"].contains(plugin))
}

/// Whether the volumes of a plugin are in the pod's directory.
fn is_in_pod_dir(plugin: &str) -> bool {
    !["csi", "host-path"].contains(&plugin)
}

/// Runs the step of a volume and makes it appear below the kubelet directory. Blocks.
fn finish(config: &NodeConfig, uid: &str, volume: Pending, mounted: &mut Mounted) -> Result<(), VolumeError> {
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
    Ok(())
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

    /// Returns the paths of the volumes whose files come from the API, if all of them are already written.
    async fn kept(&self, pod: &Pod, uid: &str) -> Option<BTreeMap<String, PathBuf>> {
        let volumes = spec_of(pod).volumes.iter().flatten();
        let paths: BTreeMap<String, PathBuf> = volumes
            .filter_map(|v| Some((v.name.clone(), self.path(uid, plugin_of_api(v)?, &v.name))))
            .collect();
        tokio::task::spawn_blocking(move || paths.values().all(|p| atomic::is_written(p)).then_some(paths))
            .await
            .ok()
            .flatten()
    }

    /// Sets up the volumes of a pod, or refreshes them.
    pub(crate) async fn mount(&self, pod: &Pod, uid: &str, facts: &PodFacts) -> Result<Mounted, VolumeError> {
        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        self.objects.follow(namespace, uid, &references_of_starts(pod));
        let kept = self.kept(pod, uid).await;
        let timeout = if kept.is_some() { REFRESH_TIMEOUT } else { FIRST_READ_TIMEOUT };
        let (sources, kept) =
            match (self.objects.fetch(namespace, uid, &references(pod), timeout).await, kept) {
                (Ok(sources), _) => (sources, BTreeMap::new()),
                (Err(_), Some(kept)) => (Sources::default(), kept),
                (Err(error), None) => return Err(VolumeError::Sources(error)),
            };
        let volumes = spec_of(pod).volumes.iter().flatten();
        let plugins: Vec<&str> =
            volumes.clone().filter_map(kind::plugin).filter(|p| is_in_pod_dir(p)).collect();
        self.publish(uid, &plugins);
        let mut pending = Vec::new();
        let budget = &Budget::of_volumes();
        // Images are mounted by the runtime.
        for volume in volumes.filter(|volume| volume.image.is_none()) {
            let (name, plugin, began) = (volume.name.as_str(), kind::plugin(volume), Instant::now());
            let fail = |why: SetupError| {
                metrics::observe("volume_mount", plugin, false, began.elapsed());
                VolumeError::set_up(name, why)
            };
            let cx = Context { set: self, pod, uid, facts, sources: &sources, budget, name, bound: None };
            let (place, step): (Place, Step) = match kept.get(name) {
                Some(path) => (Place { path: path.clone(), access: Access::Managed }, Box::new(|| Ok(()))),
                None => kind::of(volume).map_err(fail)?.prepare(&cx).await.map_err(fail)?,
            };
            pending.push(Pending { name: name.to_owned(), plugin, place, step, took: began.elapsed() });
        }
        let (config, uid) = (self.config.clone(), uid.to_owned());
        tokio::task::spawn_blocking(move || {
            let mut mounted = Mounted::default();
            pending.into_iter().try_for_each(|volume| finish(&config, &uid, volume, &mut mounted))?;
            Ok(mounted)
        })
        .await?
    }

    /// Removes the pod's volumes and managed files, and stops watching its objects.
    pub(crate) async fn unmount(&self, pod: &Pod, uid: &str) -> io::Result<()> {
        self.objects.release(uid);
        self.tokens.release(uid);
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

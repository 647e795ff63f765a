//! The volumes of a pod: made, kept up to date, and taken away.
//!
//! [`VolumeSet::mount`] is idempotent and is also the refresh: a second call brings ConfigMaps,
//! Secrets and tokens up to date and leaves everything else as it is. Where the API has not answered since the agent
//! started, volumes that are on disk are used as they are.

pub(crate) mod atomic;
mod claim;
mod container;
mod csi;
mod empty_dir;
mod files;
mod host;
mod kind;
mod local;
pub(crate) mod local_path;
mod memory;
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
use crate::objects::{FIRST_READ, KNOWN_READ, Objects};
use crate::pod::ephemeral::all_containers;
use crate::pod::model::spec_of;
use crate::tokens::Tokens;
use k8s_openapi::api::core::v1::{Pod, Volume};
use kind::{Access, Context, Place};
use orlop_client::ApiClient;
use orlop_container::cri::ImageSpec;
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

/// Why a volume could not be made: the message of the `FailedMount` event.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub(crate) struct VolumeError {
    pub(crate) message: String,
}

impl VolumeError {
    fn set_up(volume: &str, why: impl std::fmt::Display) -> Self {
        Self { message: format!("MountVolume.SetUp failed for volume \"{volume}\" : {why}") }
    }
}

/// Where the volumes of a pod are on the node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Mounted(BTreeMap<String, Place>);

/// Images that are volumes of a container, by volume. The runtime mounts them.
pub(crate) type ImageVolumes = BTreeMap<String, ImageSpec>;

/// See the module.
pub(crate) struct VolumeSet {
    config: Arc<NodeConfig>,
    objects: Arc<Objects>,
    client: Arc<dyn ApiClient>,
    tokens: Tokens,
    recorder: Recorder,
    pub(crate) csi: Csi,
}

/// Whether a volume's content or size follows objects of the API.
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

/// The kind of a volume whose files come from the API, as its folder is called.
fn plugin_of_api(volume: &Volume) -> Option<&'static str> {
    if volume.config_map.is_some() {
        Some("configmap")
    } else if volume.secret.is_some() {
        Some("secret")
    } else if volume.projected.is_some() {
        Some("projected")
    } else {
        None
    }
}

impl VolumeSet {
    pub(crate) fn new(
        config: Arc<NodeConfig>,
        objects: Arc<Objects>,
        client: Arc<dyn ApiClient>,
        recorder: Recorder,
    ) -> Self {
        let csi = Csi::load(config.clone(), client.clone());
        Self { config, objects, tokens: Tokens::new(client.clone()), client, recorder, csi }
    }

    fn warn(&self, pod: &Pod, uid: &str, reason: &str, message: String) {
        self.recorder.record(Subject::pod(pod, uid, None), Severity::Warning, reason, message);
    }

    /// Whether the node has made the volume at `path`, for this pod or for a claim.
    pub(crate) fn has_made(&self, uid: &str, path: &std::path::Path) -> bool {
        path.parent() == Some(&self.config.local_path_dir)
            || path.starts_with(self.config.pod_dir(uid)) && !path.starts_with(self.path(uid, "nfs", ""))
    }

    /// Where a volume of that kind is.
    pub(crate) fn path(&self, uid: &str, plugin: &str, volume: &str) -> PathBuf {
        self.config.pod_dir(uid).join("volumes").join(format!("kubernetes.io~{plugin}")).join(volume)
    }

    /// Paths of the volumes whose files come from the API, where all of them are there already.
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

    /// Makes the volumes of a pod, or brings them up to date.
    pub(crate) async fn mount(&self, pod: &Pod, uid: &str, facts: &PodFacts) -> Result<Mounted, VolumeError> {
        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        self.objects.follow(namespace, uid, &references_of_starts(pod));
        let kept = self.kept(pod, uid).await;
        let patience = if kept.is_some() { KNOWN_READ } else { FIRST_READ };
        let (sources, kept) =
            match (self.objects.fetch(namespace, uid, &references(pod), patience).await, kept) {
                (Ok(sources), _) => (sources, BTreeMap::new()),
                (Err(_), Some(kept)) => (Sources::default(), kept),
                (Err(message), None) => {
                    return Err(VolumeError { message: format!("MountVolume.SetUp failed : {message}") });
                }
            };
        let mut mounted = Mounted::default();
        let mut steps = Vec::new();
        let budget = &Budget::of_volumes();
        // Images are mounted by the runtime.
        for volume in spec_of(pod).volumes.iter().flatten().filter(|volume| volume.image.is_none()) {
            let name = volume.name.as_str();
            if let Some(path) = kept.get(name) {
                mounted.0.insert(name.to_owned(), Place { path: path.clone(), access: Access::Managed });
                continue;
            }
            let fail = |why: String| VolumeError::set_up(name, why);
            let cx = Context { set: self, pod, uid, facts, sources: &sources, budget, name, bound: None };
            let (place, step) = kind::of(volume).map_err(fail)?.prepare(&cx).await.map_err(fail)?;
            mounted.0.insert(name.to_owned(), place);
            steps.push((name.to_owned(), step));
        }
        tokio::task::spawn_blocking(move || {
            for (name, step) in steps {
                step().map_err(|why| VolumeError::set_up(&name, why))?;
            }
            Ok(mounted)
        })
        .await
        .map_err(|e| VolumeError { message: e.to_string() })?
    }

    /// Removes the pod's volumes and managed files, and stops following its objects.
    pub(crate) async fn unmount(&self, pod: &Pod, uid: &str) -> io::Result<()> {
        self.objects.release(uid);
        self.tokens.release(uid);
        // First, for the pins of subPaths hold on to the volumes.
        remove_pod_dir(self.config.pod_dir(uid)).await?;
        for why in self.csi.release(|of| of == uid, 2 * FIRST_READ).await {
            self.warn(pod, uid, "FailedUnmount", why);
        }
        Ok(())
    }
}

/// Removes one pod's folder with all its mounts.
pub(crate) async fn remove_pod_dir(dir: PathBuf) -> io::Result<()> {
    tokio::task::spawn_blocking(move || teardown::remove_tree(&dir)).await.map_err(io::Error::other)?
}

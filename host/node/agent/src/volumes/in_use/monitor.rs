//! Compares the volumes in use periodically, and reports conflicts in the log, as Events and on the Node.

use super::{InUseError, VolumeConflict, with_timeout};
use crate::config::NodeConfig;
use crate::events::{Recorder, Severity, Subject};
use crate::objects::FIRST_READ_TIMEOUT;
use crate::volumes::local_path::{expected, has_provisioned_name};
use futures::StreamExt;
use orlop_apimachinery::{ErrorChain, Object};
use orlop_client::{Api, ApiClient, Cache, DynamicApi, Patch};
use orlop_types::core::v1 as core;
use serde_json::json;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The annotation of a Node that lists its conflicts as JSON.
pub(crate) const ANNOTATION: &str = "orlop.dev/replaced-volumes";
const MAX_ANNOTATED: usize = 32;
const PERIOD: Duration = Duration::from_secs(5);
/// How many volumes are compared at a time, so that one that hangs does not delay the others.
const MAX_PARALLEL: usize = 4;

/// The conflicts by volume. Those of unreadable records have an empty path.
type Conflicts = BTreeMap<PathBuf, Vec<VolumeConflict>>;

pub(crate) struct Monitor {
    pub(crate) config: Arc<NodeConfig>,
    pub(crate) client: Arc<dyn ApiClient>,
    pub(crate) recorder: Recorder,
    /// This node's object.
    pub(crate) node: Cache,
}

impl Monitor {
    /// Runs until it is dropped.
    pub(crate) async fn run(self) {
        let mut known = Conflicts::new();
        let mut has_caught_up = false;
        loop {
            if !has_caught_up && let Some(node) = self.node.get("", &self.config.node_name) {
                has_caught_up = self.mark_volumes_that_left(node).await.is_ok();
            }

            if let Some(found) = self.compare_all(&known).await {
                self.announce(&known, &found);
                known = found;
                self.annotate(&known).await;
            }

            for path in known.keys().filter(|path| path.is_absolute()) {
                if let Err(error) = self.forget_if_deleted(path).await {
                    tracing::warn!(path = %path.display(), error = %ErrorChain(&error), "cannot check a volume");
                }
            }
            tokio::time::sleep(PERIOD).await;
        }
    }

    /// Marks the directories whose volumes were restored on other nodes while this one was away.
    async fn mark_volumes_that_left(&self, node: Arc<Object>) -> Result<(), InUseError> {
        let volumes = self.config.volumes_in_use.clone();
        let (mut paths, _) = with_timeout(move || Ok(volumes.list()?)).await?;
        paths.retain(|path| !has_provisioned_name(path));

        for path in paths {
            let volumes = self.config.volumes_in_use.clone();
            let directory = path.clone();
            let Ok(users) = with_timeout(move || volumes.users(&directory)).await else { continue };

            for name in users.keys() {
                let volume = match self.persistent_volumes().get(name).await {
                    Err(error) if error.is_not_found() => continue,
                    volume => volume.map_err(std::io::Error::other)?,
                };

                let config = self.config.clone();
                let node = node.clone();
                let directory = path.clone();
                let mark = move || Ok(expected::mark_if_left(&config, &node, &volume, &directory)?);
                if let Err(error) = with_timeout(mark).await {
                    tracing::warn!(volume = name, error = %ErrorChain(&error), "cannot mark an outdated directory");
                }
            }
        }
        Ok(())
    }

    /// A volume that cannot be compared keeps its `known` conflicts.
    async fn compare_all(&self, known: &Conflicts) -> Option<Conflicts> {
        let volumes = self.config.volumes_in_use.clone();
        let listed = with_timeout(move || Ok(volumes.list()?)).await;
        let (paths, unreadable) = listed
            .inspect_err(|error| tracing::warn!(error = %ErrorChain(error), "cannot list the volumes in use"))
            .ok()?;

        let comparisons = paths.into_iter().map(async |path| {
            let config = self.config.clone();
            let volume = path.clone();
            // A pod's directory is removed after its containers, also by a release that keeps no records.
            let compare = move || {
                let has_stopped = |uid: &str| config.pod_dir(uid).try_exists().is_ok_and(|exists| !exists);
                config.volumes_in_use.compare(&volume, has_stopped)
            };

            let conflicts = with_timeout(compare).await.unwrap_or_else(|error| {
                tracing::warn!(path = %path.display(), error = %ErrorChain(&error), "cannot check a volume");
                known.get(&path).cloned().unwrap_or_default()
            });
            (path, conflicts)
        });

        let mut found = Conflicts::from([(PathBuf::new(), unreadable)]);
        let mut comparisons =
            futures::stream::iter(Vec::from_iter(comparisons)).buffer_unordered(MAX_PARALLEL);
        while let Some((path, conflicts)) = comparisons.next().await {
            found.insert(path, conflicts);
        }
        found.retain(|_, conflicts| !conflicts.is_empty());
        Some(found)
    }

    /// Ends the conflicts of a path whose PersistentVolumes have all been deleted. Both copies stay.
    async fn forget_if_deleted(&self, path: &Path) -> Result<(), InUseError> {
        let volumes = self.config.volumes_in_use.clone();
        let volume = path.to_owned();
        let users = with_timeout(move || volumes.persistent_volumes(&volume)).await?;
        if users.is_empty() {
            return Ok(());
        }

        for (name, uid) in &users {
            match self.persistent_volumes().get(name).await {
                Ok(volume) if volume.uid() != uid => {}
                Err(error) if error.is_not_found() => {}
                _ => return Ok(()),
            }
        }

        let volumes = self.config.volumes_in_use.clone();
        let volume = path.to_owned();
        with_timeout(move || volumes.forget_deleted(&volume, &users)).await
    }

    fn announce(&self, known: &Conflicts, found: &Conflicts) {
        for VolumeConflict { cause, remedy, .. } in found.values().flatten() {
            if !known.values().flatten().any(|conflict| conflict.cause == *cause) {
                tracing::error!(cause, remedy, "no container can start on a volume");
                let node = Subject::node(&self.config.node_name);
                self.recorder.record(node, Severity::Warning, "VolumeReplaced", format!("{cause}; {remedy}"));
            }
        }

        for path in known.keys().filter(|path| !found.contains_key(*path)) {
            tracing::info!(path = %path.display(), "a replaced volume can be used again");
        }
    }

    fn persistent_volumes(&self) -> DynamicApi<'_> {
        Api::<core::PersistentVolume>::all(&*self.client).undecoded().with_timeout(FIRST_READ_TIMEOUT)
    }

    async fn annotate(&self, conflicts: &Conflicts) {
        let Some(node) = self.node.get("", &self.config.node_name) else { return };
        let listed: Vec<_> = conflicts.values().flatten().take(MAX_ANNOTATED).collect();
        let desired = (!listed.is_empty()).then(|| json!(listed).to_string());
        if node.annotation(ANNOTATION).as_deref() == desired.as_deref() {
            return;
        }

        let patch = json!({"metadata": {"annotations": {ANNOTATION: desired}}});
        let nodes = Api::<core::Node>::all(&*self.client).with_timeout(FIRST_READ_TIMEOUT);
        if let Err(error) = nodes.patch(&self.config.node_name, Patch::strategic(patch)).await {
            tracing::debug!(%error, "cannot report the replaced volumes yet");
        }
    }
}

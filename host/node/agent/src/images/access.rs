//! Decides whether a pod may run an image that is already on the node, like the kubelet's image pull manager (KEP-2535).
//!
//! The kubelet lists the images that it has pulled, and opens all others. Here a [`PullRecord`] lists who may run an
//! image, and only an imported image is open without one. So a lost file or an interrupted pull opens nothing.
//!
//! Records belong to image IDs, so a tag, a digest and another name all lead to the same one.

use super::pull_record::{self, Credential, PullRecord};
use crate::config::NodeConfig;
use crate::container::sandbox::{POD_NAMESPACE, POD_UID};
use crate::pod::ephemeral::all_containers;
use crate::pod::model::spec_of;
use crate::registry::Registry;
use orlop_apimachinery::{ErrorChain, Object};
use orlop_container::cri::{ContainerFilter, Image, ImageSpec};
use orlop_container::image::reference::ImageName;
use orlop_container::{ImageService, Runtime, RuntimeError};
use orlop_record::RecordError;
use orlop_types::core::v1::Pod;
use orlop_types::prelude::*;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::Path;
use std::sync::{Arc, Weak};

/// Why an image was not opened to all pods. The administrator repeats the command.
#[derive(Debug, thiserror::Error)]
pub enum ShareError {
    /// The runtime did not report the image.
    #[error(transparent)]
    Runtime(#[from] RuntimeError),
    /// The disk failed or is full.
    #[error("cannot record that all pods may run the image")]
    Record(#[source] RecordError),
}

/// Lets all pods run the images that an administrator has pulled or imported. `directory` is
/// [`NodeConfig::image_pull_dir`]. The agent may be running or stopped. Blocks briefly.
///
/// # Errors
/// [`ShareError`]
pub async fn share_images(
    images: &dyn ImageService,
    directory: &Path,
    names: &[String],
) -> Result<(), ShareError> {
    for name in names {
        if let Some(image) = images.image_status(&ImageSpec::new(name)).await?.filter(|it| !it.is_imported) {
            PullRecord::of_shared_image().save(directory, &image.id).map_err(ShareError::Record)?;
        }
    }
    Ok(())
}

/// A pull that has not ended.
pub(super) struct PullInProgress {
    repository: Arc<String>,
}

/// The pull records of a node's images.
pub(crate) struct ImageAccess {
    config: Arc<NodeConfig>,
    runtime: Arc<dyn Runtime>,
    registry: Arc<Registry>,
    /// By image ID. A record that could not be written still holds until the agent stops.
    records: tokio::sync::Mutex<HashMap<String, PullRecord>>,
    /// The repositories from which images are being pulled.
    pulling: parking_lot::Mutex<Vec<Weak<String>>>,
}

impl ImageAccess {
    pub(crate) fn new(config: Arc<NodeConfig>, runtime: Arc<dyn Runtime>, registry: Arc<Registry>) -> Self {
        Self { config, runtime, registry, records: Default::default(), pulling: Default::default() }
    }

    /// Writes a record for each image that containers use and that has none, so that their pods keep working.
    ///
    /// After an upgrade, the pods that replace them must work too, so their namespaces get access. A damaged record is
    /// replaced by one for the pods alone.
    pub(crate) async fn adopt(&self, saved_pods: &[Arc<Object>]) -> Result<(), RuntimeError> {
        let mut records = self.records.lock().await;
        for (id, mut record) in self.current_users(saved_pods).await? {
            match self.load(&id).await {
                Ok(Some(_)) => continue,
                Ok(None) => {}
                Err(_) => record.namespaces.clear(),
            }
            self.save(&id, &record).await;
            records.insert(id, record);
        }
        Ok(())
    }

    /// Returns the pods and namespaces that have a container with an image, by the image's ID.
    async fn current_users(
        &self,
        pods: &[Arc<Object>],
    ) -> Result<BTreeMap<String, PullRecord>, RuntimeError> {
        let mut users: BTreeMap<String, PullRecord> = BTreeMap::new();
        for container in self.runtime.list_containers(ContainerFilter::default()).await? {
            let Some((namespace, uid)) =
                container.labels.get(POD_NAMESPACE).zip(container.labels.get(POD_UID))
            else {
                continue;
            };

            // CRI does not report a container's image volumes. The node reports a pod that it cannot decode when it loads it.
            let pod = pods.iter().find(|pod| pod.uid() == uid).and_then(|pod| Pod::decode(pod).ok());
            let volumes = pod.map(|pod| image_volumes(&pod, &container.metadata.name)).unwrap_or_default();

            for name in volumes.into_iter().chain([container.image.image]) {
                let image = match self.runtime.image_status(&ImageSpec::new(name)).await {
                    Err(RuntimeError::InvalidImageName { .. }) => None,
                    found => found?,
                };
                if let Some(image) = image.filter(|image| !image.is_imported) {
                    let record = users.entry(image.id).or_default();
                    record.repositories.extend(image.repo_digests.iter().filter_map(|it| repository_of(it)));
                    record.pods.insert(uid.clone());
                    record.namespaces.insert(namespace.clone());
                }
            }
        }
        Ok(users)
    }

    /// Whether a pod may run an image without presenting credentials.
    pub(super) async fn allows(&self, image: &Image, namespace: &str, uid: &str) -> bool {
        if self.is_imported(image) {
            return true;
        }

        let mut records = self.records.lock().await;
        if records.get(&image.id).is_some_and(|record| record.allows(namespace, uid)) {
            return true;
        }
        self.current(&mut records, &image.id).await.allows(namespace, uid)
    }

    /// Whether one of a pod's credentials is known to pull an image. If so, the pod keeps its access.
    pub(super) async fn accepts(&self, id: &str, uid: &str, credentials: &[Credential]) -> bool {
        self.grant(id, uid, |record| credentials.iter().any(|credential| record.accepts(id, credential)))
            .await
    }

    /// Call this before a pull, and keep the result until the pull is recorded.
    pub(super) async fn begin_pull(&self, name: &str) -> PullInProgress {
        if let Err(error) = self.synchronize().await {
            tracing::warn!(error = %ErrorChain(&error), "cannot list the images to update their pull records");
        }

        let repository = Arc::new(repository_of(name).unwrap_or_default());
        let mut pulling = self.pulling.lock();
        pulling.retain(|pull| pull.strong_count() > 0);
        pulling.push(Arc::downgrade(&repository));
        PullInProgress { repository }
    }

    /// Whether a pull has ended at a private image that the node has only from other repositories.
    pub(super) async fn is_new_source(&self, pull: &PullInProgress, id: &str) -> bool {
        let mut records = self.records.lock().await;
        let known = &self.current(&mut records, id).await.repositories;
        !known.is_empty() && !known.contains(&*pull.repository)
    }

    /// Records that a pod has pulled an image with one of its credentials, or with none.
    pub(super) async fn record_pull(
        &self,
        pull: PullInProgress,
        id: &str,
        uid: &str,
        credential: Option<&Credential>,
    ) {
        let add = |record: &mut PullRecord| {
            record.repositories.insert(pull.repository.to_string());
            match credential {
                Some(credential) => record.add_secret(id, credential),
                None => record.node_pods_accessible = true,
            }
            true
        };
        self.grant(id, uid, add).await;
    }

    /// Lets `decide` change a record, and adds the pod to the record if it returns true.
    async fn grant(&self, id: &str, uid: &str, decide: impl FnOnce(&mut PullRecord) -> bool) -> bool {
        let mut records = self.records.lock().await;
        let record = self.current(&mut records, id).await;
        if !decide(record) {
            return false;
        }

        if record.node_pods_accessible {
            *record = PullRecord::of_shared_image();
        } else {
            // Just after the agent's start, a pod has its directory but no worker yet.
            record.pods.retain(|uid| self.registry.get(uid).is_some() || self.config.pod_dir(uid).exists());
            record.pods.insert(uid.to_owned());
        }
        self.save(id, record).await;
        true
    }

    /// Forgets the images that were removed. Also records the imported ones, because containerd no longer shows that
    /// an image was imported once any pod has pulled it.
    async fn synchronize(&self) -> Result<(), RuntimeError> {
        // While this is held, no record is written for an image that the list lacks.
        let mut records = self.records.lock().await;
        let images = self.runtime.list_images(None).await?;

        let ids: BTreeSet<_> = images.iter().map(|image| image.id.clone()).collect();
        records.retain(|id, _| ids.contains(id));
        let directory = self.config.image_pull_dir.clone();
        let removal = tokio::task::spawn_blocking(move || pull_record::retain(&directory, &ids));
        removal.await.map_err(RuntimeError::Task)?;

        for image in images.iter().filter(|image| self.is_imported(image)) {
            let shared = PullRecord::of_shared_image();
            if records.get(&image.id) != Some(&shared) {
                self.save(&image.id, &shared).await;
                records.insert(image.id.clone(), shared);
            }
        }
        Ok(())
    }

    /// Near the end of a pull, containerd shows the image without its digest, as it shows an imported one.
    fn is_imported(&self, image: &Image) -> bool {
        let is_being_pulled = || {
            let pulling: Vec<_> = self.pulling.lock().iter().filter_map(Weak::upgrade).collect();
            let mut repositories = image.repo_tags.iter().filter_map(|tag| repository_of(tag));
            repositories.any(|repository| pulling.iter().any(|pull| **pull == repository))
        };
        image.is_imported && !is_being_pulled()
    }

    /// Returns an image's record. The file is read again, because [`share_images`] may have replaced it.
    async fn current<'a>(
        &self,
        records: &'a mut HashMap<String, PullRecord>,
        id: &str,
    ) -> &'a mut PullRecord {
        if let Ok(Some(stored)) = self.load(id).await
            && (stored.node_pods_accessible || !records.contains_key(id))
        {
            records.insert(id.to_owned(), stored);
        }
        records.entry(id.to_owned()).or_default()
    }

    async fn load(&self, id: &str) -> Result<Option<PullRecord>, RecordError> {
        let id = id.to_owned();
        self.blocking("read", move |directory| PullRecord::load(directory, &id)).await.inspect_err(|error| {
            tracing::warn!(error = %ErrorChain(error), "ignoring an image's pull record; pods must pull it again");
        })
    }

    /// A full disk must not stop a pod whose image is present, so a failure is only logged.
    async fn save(&self, id: &str, record: &PullRecord) {
        let (id, record) = (id.to_owned(), record.clone());
        if let Err(error) = self.blocking("write", move |directory| record.save(directory, &id)).await {
            tracing::warn!(error = %ErrorChain(&error), "after a restart, pods may have to pull an image again");
        }
    }

    async fn blocking<T: Send + 'static>(
        &self,
        action: &'static str,
        work: impl FnOnce(&Path) -> Result<T, RecordError> + Send + 'static,
    ) -> Result<T, RecordError> {
        let config = self.config.clone();
        tokio::task::spawn_blocking(move || work(&config.image_pull_dir)).await.map_err(|error| {
            RecordError::Io { action, path: self.config.image_pull_dir.clone(), source: error.into() }
        })?
    }
}

fn repository_of(name: &str) -> Option<String> {
    ImageName::parse(name).ok().map(|name| name.repository())
}

/// Returns the images of the volumes that a container mounts.
fn image_volumes(pod: &Pod, container: &str) -> Vec<String> {
    let spec = spec_of(pod);
    let Some(container) = all_containers(spec).find(|it| it.name == container) else { return Vec::new() };

    let is_mounted = |name: &str| container.volume_mounts.iter().flatten().any(|mount| mount.name == name);
    let volumes = spec.volumes.iter().flatten().filter(|volume| is_mounted(&volume.name));
    volumes.filter_map(|volume| volume.image.as_ref()?.reference.clone()).collect()
}

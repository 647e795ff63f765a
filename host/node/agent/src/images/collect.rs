//! Garbage collection of images, like upstream's image manager. When the disk fills up, the least recently used images
//! are removed until there is enough free space.
//!
//! Images share layers, so the freed space is read from the file system. An image is in use if a container was created
//! from it or a pod on this node refers to it.

use crate::events::{Recorder, Severity, Subject};
use crate::pod::ephemeral::all_containers;
use crate::pod::model::spec_of;
use crate::registry::Registry;
use jiff::{SignedDuration, Timestamp};
use nix::sys::statvfs::statvfs;
use orlop_apimachinery::ErrorChain;
use orlop_container::cri::{ContainerFilter, Image, ImageSpec};
use orlop_container::{Runtime, RuntimeError};
use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// How often disk usage is checked, which costs one system call.
const INTERVAL: Duration = Duration::from_secs(60);

/// The settings for image garbage collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ImageCollection {
    /// The disk usage, in percent, above which images are removed. 100 disables garbage collection.
    pub high_threshold_percent: u8,
    /// The disk usage, in percent, at which removal stops.
    pub low_threshold_percent: u8,
    /// An image that was pulled or used more recently than this is kept.
    pub minimum_age: Duration,
}

impl Default for ImageCollection {
    fn default() -> Self {
        Self { high_threshold_percent: 85, low_threshold_percent: 80, minimum_age: Duration::from_secs(120) }
    }
}

/// The size of the image file system, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Disk {
    capacity: u64,
    available: u64,
}

impl Disk {
    fn read(path: &Path) -> std::io::Result<Self> {
        let s = statvfs(path)?;
        let bytes = |blocks: u64| blocks.saturating_mul(s.fragment_size());
        Ok(Self { capacity: bytes(s.blocks()), available: bytes(s.blocks_available()) })
    }

    /// Returns the number of bytes to free, or 0 if usage is below the high threshold.
    fn excess(self, limits: ImageCollection) -> u64 {
        let percent =
            |of: u64| u64::try_from(u128::from(of) * 100 / u128::from(self.capacity.max(1))).unwrap_or(0);
        if 100_u64.saturating_sub(percent(self.available)) < u64::from(limits.high_threshold_percent) {
            return 0;
        }
        let free = 100_u64.saturating_sub(u64::from(limits.low_threshold_percent));
        let wanted = u128::from(self.capacity) * u128::from(free) / 100;
        u64::try_from(wanted).unwrap_or(u64::MAX).saturating_sub(self.available)
    }
}

/// Why garbage collection did not free enough space.
#[derive(Debug, thiserror::Error)]
enum CollectError {
    /// The file system reports no capacity.
    #[error("invalid capacity 0 on image filesystem")]
    Capacity,
    /// Other data fills the disk. The operator must free up space.
    #[error(
        "Failed to garbage collect required amount of images. Attempted to free {wanted} bytes, but only found {freed} bytes eligible to free."
    )]
    TooLittle { wanted: u64, freed: u64 },
    /// Retried in the next round.
    #[error(transparent)]
    Runtime(#[from] RuntimeError),
    /// The size of the file system cannot be read. Retried in the next round.
    #[error(transparent)]
    Disk(#[from] std::io::Error),
}

/// Removes unused images.
#[derive(Clone)]
pub(crate) struct Collector {
    pub(crate) runtime: Arc<dyn Runtime>,
    pub(crate) registry: Arc<Registry>,
    pub(crate) recorder: Recorder,
    pub(crate) node_name: String,
    /// A path on the file system that holds the images.
    pub(crate) path: PathBuf,
    pub(crate) limits: ImageCollection,
}

impl Collector {
    /// Collects images periodically until `cancel`.
    pub(crate) async fn run(self, cancel: CancellationToken) {
        if self.limits.high_threshold_percent >= 100 {
            return;
        }
        let mut failed = false;
        while cancel.run_until_cancelled(tokio::time::sleep(INTERVAL)).await.is_some() {
            let result = self.collect(|| Disk::read(&self.path), Timestamp::now()).await;
            if let Err(error) = &result {
                self.report(error, failed);
            }
            failed = result.is_err();
        }
    }

    /// Removes all unused images, so that no pod has to be evicted.
    pub(crate) async fn remove_unused(&self) {
        if self.limits.high_threshold_percent < 100 {
            // Pretend that the disk stays full. The caller checks the real disk afterwards.
            let _ = self.collect(|| Ok(Disk { capacity: 100, available: 0 }), Timestamp::now()).await;
        }
    }

    fn report(&self, error: &CollectError, again: bool) {
        let event = |reason| {
            let about = Subject::node(&self.node_name);
            self.recorder.record(about, Severity::Warning, reason, ErrorChain(error).to_string());
        };
        match error {
            CollectError::Capacity => event("InvalidDiskCapacity"),
            CollectError::TooLittle { .. } => event("FreeDiskSpaceFailed"),
            CollectError::Runtime(_) | CollectError::Disk(_) => {}
        }
        if again {
            event("ImageGCFailed");
        } else {
            tracing::warn!(node = self.node_name, error = %ErrorChain(error), "unused images could not be collected");
        }
    }

    /// Removes images until there is enough free space.
    async fn collect(
        &self,
        disk: impl Fn() -> std::io::Result<Disk>,
        now: Timestamp,
    ) -> Result<(), CollectError> {
        let before = disk()?;
        if before.capacity == 0 {
            return Err(CollectError::Capacity);
        }
        let wanted = before.excess(self.limits);
        if wanted == 0 {
            return Ok(());
        }
        let freed = |now: Disk| now.available.saturating_sub(before.available);
        let images = self.runtime.list_images(None).await?;
        for image in unused(images, &self.in_use().await?, now, self.limits.minimum_age) {
            if freed(disk()?) >= wanted {
                break;
            }
            // A new pod may need the image by now.
            if self.in_use().await?.contains(&image.id) {
                continue;
            }
            tracing::info!(image = image.id, names = ?image.repo_tags, "removing an unused image to free space");
            self.runtime.remove_image(&ImageSpec::new(&image.id)).await?;
        }
        let freed = freed(disk()?);
        if freed < wanted { Err(CollectError::TooLittle { wanted, freed }) } else { Ok(()) }
    }

    /// Returns the IDs of the images that containers use or that pods on this node refer to.
    async fn in_use(&self) -> Result<HashSet<String>, RuntimeError> {
        let mut ids = HashSet::new();
        for container in self.runtime.list_containers(ContainerFilter::default()).await? {
            match self.runtime.container_status(&container.id).await {
                Ok(status) => drop(ids.insert(status.image_id)),
                Err(e) if e.is_not_found() => {}
                Err(e) => return Err(e),
            }
        }
        let mut names = HashSet::new();
        for published in self.registry.all().into_iter().map(|h| h.published()).filter(|p| !p.is_finished) {
            let spec = spec_of(&published.pod);
            names.extend(all_containers(spec).filter_map(|c| c.image.clone()));
            let volumes = spec.volumes.iter().flatten().filter_map(|v| v.image.as_ref());
            names.extend(volumes.filter_map(|image| image.reference.clone()));
        }
        for name in names {
            // An invalid name refers to no image.
            if let Ok(Some(image)) = self.runtime.image_status(&ImageSpec::new(name)).await {
                ids.insert(image.id);
            }
        }
        Ok(ids)
    }
}

/// Returns the removable images, least recently used first.
fn unused(images: Vec<Image>, in_use: &HashSet<String>, now: Timestamp, minimum_age: Duration) -> Vec<Image> {
    let age = SignedDuration::try_from(minimum_age).unwrap_or(SignedDuration::MAX);
    let newest = now.checked_sub(age).map_or(i128::MIN, |at| at.as_nanosecond());
    let mut unused: Vec<Image> = images
        .into_iter()
        .filter(|i| !i.pinned && !in_use.contains(&i.id) && i128::from(i.used_at) <= newest)
        .collect();
    unused.sort_by(|a, b| (a.used_at, &a.id).cmp(&(b.used_at, &b.id)));
    unused
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{Cluster, one};
    use serde_json::json;

    const GIB: u64 = 1 << 30;

    #[test]
    fn thresholds() {
        let excess = |available| {
            Disk { capacity: 100 * GIB, available: available * GIB }.excess(ImageCollection::default()) / GIB
        };
        assert_eq!((excess(50), excess(16), excess(15), excess(5)), (0, 0, 5, 15));
        assert_eq!(
            Disk { capacity: u64::MAX, available: 0 }.excess(ImageCollection::default()),
            u64::MAX / 5
        );
    }

    #[test]
    fn unused_images_are_ordered_by_last_use() {
        let image = |id: &str, used_at: i64, pinned| Image {
            foreign_platform: None,
            id: id.into(),
            repo_tags: Vec::new(),
            repo_digests: Vec::new(),
            size: 1,
            uid: None,
            username: String::new(),
            pinned,
            is_imported: false,
            used_at: used_at * 1_000_000_000,
        };
        let images = vec![
            image("new", 950, false),
            image("b", 500, false),
            image("imported", 1, true),
            image("a", 300, false),
            image("running", 100, false),
            image("unknown", 0, false),
        ];
        let now = Timestamp::from_second(1000).unwrap();
        let found = unused(images, &HashSet::from(["running".to_owned()]), now, Duration::from_secs(120));
        let ids: Vec<&str> = found.iter().map(|i| i.id.as_str()).collect();
        assert_eq!(ids, ["unknown", "a", "b"]);
    }

    /// Images of one GiB each on a disk of 20 GiB that holds 13 GiB of other things.
    #[tokio::test]
    async fn only_as_many_images_as_necessary_are_removed() {
        let mut c = Cluster::new();
        c.start();
        c.create("web", one());
        c.until_ready("web").await;
        c.runtime.add_images(["old:1", "old:2", "old:3", "old:4"]);
        let runtime = c.runtime.clone();
        // A pod that waits for an init container has no container for its main image yet.
        let waiting =
            json!({"metadata": {"name": "late"}, "spec": {"containers": [{"name": "c", "image": "old:4"}]}});
        let registry: Arc<Registry> = Arc::default();
        registry.put_for_tests("late", Arc::new(serde_json::from_value(waiting).unwrap()), "c", "none");
        let collector = Collector {
            runtime: Arc::new(runtime.clone()),
            registry,
            recorder: Recorder::new(c.client(), "node-a", CancellationToken::new()).0,
            node_name: "node-a".to_owned(),
            path: PathBuf::new(),
            limits: ImageCollection::default(),
        };
        let disk = |others: u64| {
            let runtime = runtime.clone();
            move || {
                Ok(Disk {
                    capacity: 20 * GIB,
                    available: (20 - others) * GIB - runtime.image_names().len() as u64 * GIB,
                })
            }
        };
        let later = Timestamp::now() + SignedDuration::from_secs(3600);
        collector.collect(disk(11), later).await.unwrap();
        assert_eq!(runtime.image_names().len(), 5, "80 percent are not too much");
        collector.collect(disk(12), later).await.unwrap();
        assert_eq!(runtime.image_names(), ["busybox:1", "old:2", "old:3", "old:4"]);
        collector.collect(disk(14), Timestamp::UNIX_EPOCH).await.unwrap_err();
        assert_eq!(runtime.image_names().len(), 4, "recent images are kept");
        let error = collector.collect(disk(16), later).await.unwrap_err();
        assert_eq!(runtime.image_names(), ["busybox:1", "old:4"], "images in use are kept");
        assert_eq!(
            error.to_string(),
            "Failed to garbage collect required amount of images. Attempted to free 4294967296 bytes, but only found 2147483648 bytes eligible to free."
        );
        c.stop().await;
    }
}

//! Keeps a new pod from starting if it would go on filling a low file system.
//!
//! Such a pod stays Pending. If it were rejected, its controller would create the next one at once, and each would leave a
//! failed Pod and its Events in the store. Holds survive a restart. They end with the `DiskPressure` condition, or once
//! half of their volume's growth is deleted.

use super::consumers::{VolumeSource, writable_volumes};
use super::thresholds::Signal;
use crate::admission::tolerates_pressure;
use crate::config::NodeConfig;
use crate::events::{Recorder, Severity};
use crate::pod::ephemeral::all_containers;
use crate::pod::model::spec_of;
use crate::{host_facts, images};
use jiff::Timestamp;
use orlop_container::Runtime;
use orlop_record::{Member, Record};
use orlop_types::core::v1::Pod;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

const FILE: &str = "disk-pressure.json";
/// How often a waiting pod gets an Event. Events expire.
const EVENT_INTERVAL: Duration = Duration::from_secs(600);

/// The contents of [`FILE`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct SavedHolds {
    /// The volumes that were filling a file system.
    volumes: Vec<HeldVolume>,
    /// For the [`workload`] of each pod that was evicted for its own files, the Unix time until which its successors wait.
    workloads: BTreeMap<String, i64>,
}

impl Record for SavedHolds {
    const FORMAT: u32 = 1;
    const MEMBER: Member = Member::Version;
}

/// A volume that was filling a file system.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct HeldVolume {
    pub(super) source: VolumeSource,
    pub(super) path: PathBuf,
    pub(super) counts_inodes: bool,
    /// The size at which the hold ends.
    pub(super) release_at: i64,
    /// The [`workload`] of each pod that was evicted for filling it.
    pub(super) workloads: BTreeSet<String>,
}

/// Why a pod waits.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum Hold {
    #[error(
        "{0} was filling the disk. Free some space, or delete what was added to it; a pod that tolerates the taint \
         node.kubernetes.io/disk-pressure can use the volume"
    )]
    Volume(VolumeSource),
    #[error("the pod that it replaces was evicted for its disk usage. Free some space")]
    Successor,
    #[error(
        "pulling the image {0} could fill the disk. Free some space, or tolerate the taint \
         node.kubernetes.io/disk-pressure"
    )]
    Image(String),
}

/// Identifies a pod and its successors: the pods of one controller, or of one ordinal of a StatefulSet.
fn workload(pod: &Pod) -> Option<String> {
    let meta = &pod.metadata;
    let controller = meta.owner_references.iter().flatten().find(|owner| owner.controller == Some(true))?;
    let ordinal = meta.labels.as_ref().and_then(|labels| labels.get("apps.kubernetes.io/pod-index"));
    Some(format!("{}/{}", controller.uid, ordinal.map_or("", String::as_str)))
}

impl SavedHolds {
    fn hold_of(&self, pod: &Pod, now: Timestamp) -> Option<Hold> {
        // A toleration does not release a successor, because every pod of a DaemonSet has one.
        let is_successor = workload(pod).is_some_and(|workload| {
            self.workloads.get(&workload).is_some_and(|&until| now.as_second() < until)
                || self.volumes.iter().any(|held| held.workloads.contains(&workload))
        });

        let mut volumes = writable_volumes(pod).into_iter().map(|(_, source)| source);
        match volumes.find(|source| self.volumes.iter().any(|held| held.source == *source)) {
            Some(source) if is_successor || !tolerates_pressure(pod, "disk") => Some(Hold::Volume(source)),
            _ => is_successor.then_some(Hold::Successor),
        }
    }
}

/// The volumes and workloads whose new pods wait.
pub(crate) struct Holds {
    config: Arc<NodeConfig>,
    runtime: Arc<dyn Runtime>,
    recorder: Recorder,
    /// A path on the file system that holds the images.
    imagefs: PathBuf,
    current: Mutex<SavedHolds>,
    saved: Mutex<SavedHolds>,
    /// When each waiting pod last got an Event, by UID.
    reported: Mutex<HashMap<String, Instant>>,
}

impl Holds {
    pub(crate) fn load(
        config: Arc<NodeConfig>,
        runtime: Arc<dyn Runtime>,
        recorder: Recorder,
        imagefs: PathBuf,
    ) -> Self {
        let record = SavedHolds::read_file_or_warn(&config.root_dir.join(FILE)).unwrap_or_default();
        Self {
            config,
            runtime,
            recorder,
            imagefs,
            current: Mutex::new(record.clone()),
            saved: Mutex::new(record),
            reported: Mutex::default(),
        }
    }

    /// Returns whether a new pod must wait, and reports the reason in an Event.
    pub(crate) async fn delays(&self, pod: &Pod) -> bool {
        let recorded = self.current.lock().hold_of(pod, Timestamp::now());
        let hold = if recorded.is_some() { recorded } else { self.image_hold(pod).await };
        let Some(hold) = hold else { return false };

        let uid = pod.metadata.uid.clone().unwrap_or_default();
        let mut reported = self.reported.lock();
        if reported.get(&uid).is_none_or(|at| at.elapsed() >= EVENT_INTERVAL) {
            let message = format!("The pod waits for disk space, because {hold}.");
            self.recorder.pod_event(pod, &uid, None, Severity::Warning, "DiskPressure", message);

            reported.retain(|_, at| at.elapsed() < EVENT_INTERVAL);
            reported.insert(uid, Instant::now());
        }
        true
    }

    /// The size of an image is unknown until it is pulled. Like a single writer, pulls may take half of the threshold.
    async fn image_hold(&self, pod: &Pod) -> Option<Hold> {
        let mut readings =
            [Signal::ImageFs, Signal::ImageFsInodes].into_iter().zip(host_facts::disk(&self.imagefs));
        let is_scarce = readings.any(|(signal, (available, capacity))| {
            capacity > 0 && available < self.config.eviction.hard_threshold(signal, capacity) / 2
        });
        if !is_scarce || tolerates_pressure(pod, "disk") {
            return None;
        }

        let pulling =
            all_containers(spec_of(pod)).filter(|it| it.image_pull_policy.as_deref() != Some("Never"));
        let images: Vec<_> = pulling.map(|container| images::spec_of_image("", &container)).collect();
        for image in images {
            if matches!(self.runtime.image_status(&image).await, Ok(None)) {
                return Some(Hold::Image(image.image));
            }
        }
        None
    }

    /// Holds a volume's writers, or updates its hold.
    pub(super) fn hold_volume(&self, mut volume: HeldVolume) {
        let volumes = &mut self.current.lock().volumes;
        let is_same =
            |held: &HeldVolume| held.path == volume.path && held.counts_inodes == volume.counts_inodes;

        if let Some(earlier) = volumes.iter().position(is_same) {
            volume.workloads.extend(volumes.remove(earlier).workloads);
        }
        volumes.push(volume);
    }

    pub(super) fn volumes(&self) -> Vec<HeldVolume> {
        self.current.lock().volumes.clone()
    }

    pub(super) fn release_volume(&self, volume: &HeldVolume) {
        self.current.lock().volumes.retain(|held| held != volume);
    }

    /// Holds the successors of a pod that filled a held volume, because they would continue where it stopped.
    pub(super) fn hold_successors_with(&self, pod: &Pod, volume: &Path) {
        for held in self.current.lock().volumes.iter_mut().filter(|held| held.path == volume) {
            held.workloads.extend(workload(pod));
        }
    }

    /// Holds the successors of an evicted pod. They start without its files, so they wait only for the pressure
    /// transition period.
    pub(super) fn hold_successors(&self, pod: &Pod) {
        let Some(workload) = workload(pod) else { return };
        let now = Timestamp::now().as_second();
        let period = self.config.eviction.pressure_transition_period.as_secs().cast_signed();

        let workloads = &mut self.current.lock().workloads;
        workloads.retain(|_, until| now < *until);
        workloads.insert(workload, now.saturating_add(period));
    }

    pub(super) fn release_all(&self) {
        *self.current.lock() = SavedHolds::default();
    }

    /// Writes the holds if they have changed. On a full disk this fails, and the next call tries again.
    pub(super) async fn save(&self) {
        let record = self.current.lock().clone();
        if record == *self.saved.lock() {
            return;
        }

        let file = self.config.root_dir.join(FILE);
        let write = move || record.write_file_and_directory(&file).map(|()| record);
        match tokio::task::spawn_blocking(write).await.map_err(std::io::Error::other).flatten() {
            Ok(record) => *self.saved.lock() = record,
            Err(error) => tracing::debug!(%error, "cannot save which pods wait for disk space"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{Cluster, one};
    use serde_json::json;

    #[test]
    fn format_1_holds_successors_and_the_writers_of_a_volume() {
        let text = r#"{"version":1,"workloads":{"db/0":100},"volumes":[
            {"source":{"claim":{"namespace":"n","name":"full"}},"path":"/v","countsInodes":false,"releaseAt":9,"workloads":[]},
            {"source":{"hostPath":"/srv"},"path":"/srv","countsInodes":true,"releaseAt":9,"workloads":["db/2"]}]}"#;
        let record = SavedHolds::decode(text.as_bytes(), FILE.as_ref()).unwrap();
        let full = || Some(Hold::Volume(VolumeSource::Claim { namespace: "n".into(), name: "full".into() }));

        // The ordinal, the claim, whether the mount is read-only, whether the pod tolerates the taint, and the time.
        for (ordinal, claim, is_read_only, tolerates, second, expected) in [
            ("0", "other", false, true, 99, Some(Hold::Successor)),
            ("0", "other", false, false, 100, None),
            ("0", "full", false, true, 99, full()),
            ("2", "other", false, true, 100, Some(Hold::Successor)),
            ("1", "other", false, false, 99, None),
            ("1", "full", false, false, 99, full()),
            ("1", "full", true, false, 99, None),
            ("1", "full", false, true, 99, None),
        ] {
            let owner = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "db", "uid": "db", "controller": true});
            let toleration = json!({"key": "node.kubernetes.io/disk-pressure", "operator": "Exists"});
            let pod = json!({
                "metadata": {"namespace": "n", "ownerReferences": [owner], "labels": {"apps.kubernetes.io/pod-index": ordinal}},
                "spec": {
                    "containers": [{"name": "c", "volumeMounts": [{"name": "v", "mountPath": "/v", "readOnly": is_read_only}]}],
                    "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": claim}}],
                    "tolerations": Vec::from_iter(tolerates.then_some(toleration)),
                },
            });

            let now = Timestamp::from_second(second).unwrap();
            assert_eq!(record.hold_of(&serde_json::from_value(pod.clone()).unwrap(), now), expected, "{pod}");
        }
    }

    #[tokio::test]
    async fn on_a_nearly_full_disk_a_pod_waits_for_its_pull_unless_it_tolerates_the_taint() {
        let mut c = Cluster::new();
        c.config.eviction.thresholds.push("imagefs.available<1Ei".parse().unwrap());
        c.start();

        // The node starts with the usual image, and may not have reclaimed it yet.
        let mut spec = one();
        spec["containers"][0]["image"] = "absent:1".into();

        c.create("waiting", spec.clone());
        c.until_event("DiskPressure", "pulling the image absent:1").await;
        assert_ne!(c.pod("waiting").unwrap()["status"]["phase"], "Failed");

        spec["tolerations"] = json!([{"key": "node.kubernetes.io/disk-pressure", "operator": "Exists"}]);
        c.create("tolerant", spec);
        c.until_ready("tolerant").await;

        // The image is on the node now.
        c.until_ready("waiting").await;
        c.stop().await;
    }
}

//! Relieves the file systems that are low on space or inodes, by the [`rule`](super::rule).
//!
//! Measuring walks every file of the pods, so it has its own loop and never delays an eviction for memory. It repeats when
//! the file system has lost an eighth of its free space, and otherwise takes a twentieth of the time at most.

use super::consumers::{Meter, VolumeSource};
use super::filesystem::Filesystem;
use super::holds::HeldVolume;
use super::rule::{Filling, Growth, Shortage};
use super::thresholds::{DISK_PRESSURE, Signal, Threshold};
use super::writers::{User, Writers};
use super::{Evictor, MONITOR_INTERVAL, expendable, finished, is_evictable, rank};
use crate::pod::handle::Handle;
use crate::pod::model::spec_of;
use crate::qos;
use jiff::Timestamp;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

const MIN_SCAN_INTERVAL: Duration = Duration::from_secs(2);
/// How many volumes the node's condition names.
const MAX_NAMED_VOLUMES: usize = 3;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Consumer {
    /// The files that are deleted with the pod that has this UID.
    Pod(Box<str>),
    Volume(PathBuf),
}

/// What is known about a file system since it became low.
#[derive(Default)]
struct Episode {
    began: Timestamp,
    growth: Growth<Consumer>,
    /// The volumes that pods have used. They are still measured after their pods have ended.
    sources: HashMap<PathBuf, VolumeSource>,
    writers: Writers,
    /// The PVCs whose last growth had no known writer.
    unexplained: HashSet<PathBuf>,
    /// `None` if a scan is due.
    next_scan: Option<Instant>,
    /// The most that was available since the last scan.
    most_available: i64,
    /// The message for the node's condition.
    summary: String,
}

/// A pod's use of the file system.
struct PodUsage {
    handle: Arc<Handle>,
    /// What an eviction would delete.
    ephemeral: i64,
    volumes: Vec<PathBuf>,
}

/// Why a pod is evicted for a volume that is filling the file system.
struct Blame {
    path: PathBuf,
    source: VolumeSource,
    /// If not, every pod that can write the volume has this blame.
    is_known_writer: bool,
}

impl Blame {
    fn cause(&self) -> String {
        let source = &self.source;
        if self.is_known_writer {
            return format!("The pod was filling the disk through {source}. ");
        }
        format!(
            "{source} was filling the disk and its writer is unknown, so all pods that can write to it are evicted. "
        )
    }
}

impl Episode {
    /// Returns the pods to evict for the volumes that are filling, by UID.
    fn blame(&mut self, pods: &[PodUsage], filling: &HashMap<Consumer, Filling>) -> HashMap<Box<str>, Blame> {
        let mut blamed = HashMap::new();
        for (path, source) in &self.sources {
            let Some(filling) = filling.get(&Consumer::Volume(path.clone())) else { continue };
            let blame =
                |is_known_writer| Blame { path: path.clone(), source: source.clone(), is_known_writer };

            if let Some(uid) = self.writers.of(path, filling.recent) {
                self.unexplained.remove(path);
                blamed.insert(uid.into(), blame(true));
                continue;
            }

            // The first time, the writer may have ended or only just started. The volume's hold keeps new ones out.
            if matches!(source, VolumeSource::Claim { .. }) && !self.unexplained.insert(path.clone()) {
                for usage in pods.iter().filter(|usage| usage.volumes.contains(path)) {
                    blamed.entry(usage.handle.uid.clone()).or_insert_with(|| blame(false));
                }
            }
        }
        blamed
    }

    fn is_scan_due(&mut self, available: i64) -> bool {
        self.most_available = self.most_available.max(available);
        let has_dropped = available < self.most_available - self.most_available / 8;
        has_dropped || self.next_scan.is_none_or(|at| at <= Instant::now())
    }

    /// Describes the shortage, and names the largest volumes.
    fn summarize(&mut self, disk: &Path, shortage: Shortage, sizes: &HashMap<Consumer, i64>) {
        let percent = |size: i64| i128::from(size) * 100 / i128::from(shortage.capacity.max(1));
        let mut volumes: Vec<_> = sizes
            .iter()
            .filter_map(|(consumer, &size)| match consumer {
                Consumer::Volume(path) if percent(size) > 0 => Some((Reverse(percent(size)), path)),
                _ => None,
            })
            .collect();
        volumes.sort();

        let resource = if shortage.signal.counts_inodes() { "inodes" } else { "space" };
        let mut parts = vec![format!("the disk of {} is low on {resource}", disk.display())];
        parts.extend(volumes.into_iter().take(MAX_NAMED_VOLUMES).map(|(Reverse(percent), path)| {
            let name = self
                .sources
                .get(path)
                .map_or_else(|| format!("volume {}", path.display()), ToString::to_string);
            format!("{name} uses {percent}%")
        }));
        self.summary = parts.join(", ");
    }
}

impl Evictor {
    /// Follows the thresholds that are due, until it is dropped.
    pub(super) async fn monitor_disks(&self, due: watch::Receiver<Vec<Threshold>>) {
        let mut episodes: BTreeMap<Signal, Episode> = BTreeMap::new();
        loop {
            // nodefs and imagefs are often the same file system.
            let mut seen = HashSet::new();
            let mut thresholds = due.borrow().clone();
            thresholds.retain(|it| {
                let pool = Filesystem::of(self.disk_of(it.signal)).map(|filesystem| filesystem.pool);
                seen.insert((pool, it.signal.counts_inodes()))
            });

            episodes.retain(|signal, _| thresholds.iter().any(|it| it.signal == *signal));
            for threshold in thresholds {
                let episode = episodes.entry(threshold.signal).or_insert_with(|| {
                    self.report_threshold(threshold.signal);
                    let sources =
                        self.holds.volumes().into_iter().map(|held| (held.path, held.source)).collect();
                    Episode { began: Timestamp::now(), sources, ..Episode::default() }
                });
                self.relieve(threshold, episode).await;
            }

            let summaries = episodes.values().map(|it| it.summary.as_str()).filter(|it| !it.is_empty());
            let summary = summaries.collect::<Vec<_>>().join("; ");
            self.disk_summary
                .send_if_modified(|before| std::mem::replace(before, summary.clone()) != summary);

            if !self.pressures.borrow().contains(&DISK_PRESSURE) {
                self.holds.release_all();
            }
            self.holds.save().await;
            orlop_polling::tick(MONITOR_INTERVAL).await;
        }
    }

    fn disk_of(&self, signal: Signal) -> &Path {
        match signal {
            Signal::NodeFs | Signal::NodeFsInodes => self.config.nodefs(),
            _ => &self.images.path,
        }
    }

    /// If a scan is due, removes unused files, and then evicts one pod, or the pods of one volume.
    async fn relieve(&self, threshold: Threshold, episode: &mut Episode) {
        if !self.shortage(threshold).is_some_and(|shortage| episode.is_scan_due(shortage.available)) {
            return;
        }
        let began = Instant::now();
        let disk = self.disk_of(threshold.signal);

        // Its own loop reports a failure.
        let _ = expendable::reclaim(&self.config, &self.recorder).await;
        if self.shortage(threshold).is_none() {
            return;
        }

        finished::remove_containers(&self.registry, &*self.runtime).await;
        self.images.remove_unused().await;
        if self.shortage(threshold).is_some() {
            finished::remove_large_logs(&self.registry, &self.config, disk).await;
        }

        let Some((before, filesystem)) = self.shortage(threshold).zip(Filesystem::of(disk)) else { return };
        let has_layers = filesystem.holds(&self.images.path);
        let (pods, sizes) =
            self.scan(Meter { signal: threshold.signal, filesystem, has_layers }, episode).await;
        episode.most_available = before.available;
        episode.next_scan = Some(Instant::now() + MIN_SCAN_INTERVAL.max(began.elapsed() * 20));

        let Some(shortage) = self.shortage(threshold) else { return };
        episode.summarize(disk, shortage, &sizes);
        self.release_volumes(shortage.signal, &sizes);
        let filling = episode.growth.observe(sizes, shortage);

        // A pod that has ended, such as one of a CronJob, may have filled a volume too.
        for (path, source) in &episode.sources {
            if let Some(filling) = filling.get(&Consumer::Volume(path.clone())) {
                self.holds.hold_volume(HeldVolume {
                    source: source.clone(),
                    path: path.clone(),
                    counts_inodes: shortage.signal.counts_inodes(),
                    release_at: filling.halfway,
                    workloads: BTreeSet::new(),
                });
            }
        }

        let blamed = episode.blame(&pods, &filling);
        if self.evict_next(threshold, shortage, &pods, &filling, &blamed).await {
            episode.growth.forget_latest();
            episode.next_scan = None;
        }
    }

    /// Ends the holds of the volumes that have shrunk or are gone.
    fn release_volumes(&self, signal: Signal, sizes: &HashMap<Consumer, i64>) {
        for held in self.holds.volumes().iter().filter(|held| held.counts_inodes == signal.counts_inodes()) {
            let size = sizes.get(&Consumer::Volume(held.path.clone()));
            if size
                .map_or_else(|| matches!(held.path.try_exists(), Ok(false)), |&size| size <= held.release_at)
            {
                self.holds.release_volume(held);
            }
        }
    }

    async fn scan(&self, meter: Meter, episode: &mut Episode) -> (Vec<PodUsage>, HashMap<Consumer, i64>) {
        let mut handles = self.registry.all();
        handles.retain(|handle| !handle.published.borrow().is_finished);
        let mut processes = meter.processes(handles.iter().map(|handle| handle.uid.clone()).collect()).await;

        let mut users = Vec::new();
        let mut pods = Vec::new();
        let mut sizes = HashMap::new();
        for handle in handles {
            let published = handle.published();
            let processes = processes.remove(&handle.uid).unwrap_or_default();
            let mut ephemeral = processes.deleted.values().sum();
            if let Some(stats) = self.stats(&handle).await {
                ephemeral += meter.ephemeral(&self.config, &published.pod, &stats).await;

                let consumer = Consumer::Pod(handle.uid.clone());
                let started = published.status.as_ref().and_then(|status| status.start_time.as_ref());
                if started.is_some_and(|started| started.0 >= episode.began) {
                    episode.growth.start_empty(consumer.clone());
                }
                sizes.insert(consumer, ephemeral);
            }

            let found = meter.volumes(&self.config, &published).await;
            let volumes: Vec<_> = found.iter().map(|(path, _)| path.clone()).collect();
            episode.sources.extend(found);
            if !volumes.is_empty() {
                users.push(User { uid: handle.uid.clone(), pids: processes.pids, volumes: volumes.clone() });
            }
            pods.push(PodUsage { handle, ephemeral, volumes });
        }

        let paths: HashSet<_> =
            episode.sources.keys().cloned().chain(meter.provisioned(&self.config)).collect();
        let volumes = meter.directories(paths.into_iter().collect()).await;
        episode.sources.retain(|path, _| volumes.contains_key(path));
        sizes.extend(volumes.into_iter().map(|(path, size)| (Consumer::Volume(path), size)));

        let mut writers = std::mem::take(&mut episode.writers);
        let observe = move || {
            writers.observe(&users, &meter.filesystem, meter.signal);
            writers
        };
        episode.writers = tokio::task::spawn_blocking(observe).await.unwrap_or_default();
        (pods, sizes)
    }

    /// Evicts a pod that fills the file system, or else one that frees space on it. Returns whether there was one.
    async fn evict_next(
        &self,
        threshold: Threshold,
        shortage: Shortage,
        pods: &[PodUsage],
        filling: &HashMap<Consumer, Filling>,
        blamed: &HashMap<Box<str>, Blame>,
    ) -> bool {
        let signal = shortage.signal;
        let fills = |usage: &PodUsage| {
            let uid = &usage.handle.uid;
            blamed.contains_key(uid) || filling.contains_key(&Consumer::Pod(uid.clone()))
        };
        let request =
            |usage: &PodUsage| qos::request_of(spec_of(&usage.handle.published().pod), signal.resource());

        let chosen = pods
            .iter()
            .filter(|usage| {
                is_evictable(&usage.handle) && (fills(usage) || shortage.is_relieved_by(usage.ephemeral))
            })
            .min_by_key(|usage| {
                let priority = spec_of(&usage.handle.published().pod).priority.unwrap_or(0);
                (!fills(usage), rank(signal, priority, usage.ephemeral, request(usage)))
            });
        let Some(usage) = chosen else { return false };

        let Some(blame) = blamed.get(&usage.handle.uid) else {
            self.holds.hold_successors(&usage.handle.published().pod);
            let cause = super::usage_message(usage.ephemeral, request(usage));
            self.evict_for(threshold, shortage, &usage.handle, &cause).await;
            return true;
        };

        let is_affected = |other: &&PodUsage| {
            if blame.is_known_writer {
                other.handle.uid == usage.handle.uid
            } else {
                other.volumes.contains(&blame.path)
            }
        };
        for PodUsage { handle, .. } in pods.iter().filter(is_affected).filter(|it| is_evictable(&it.handle)) {
            self.holds.hold_successors_with(&handle.published().pod, &blame.path);
            self.evict_for(threshold, shortage, handle, &blame.cause()).await;
        }
        true
    }
}

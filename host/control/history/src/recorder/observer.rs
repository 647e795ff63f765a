//! The recorder with a [file](crate::file) as its destination. It only lists and watches.
//!
//! A *session* begins with a checkpoint, and lasts while the watch of pods misses nothing. A second run, an expired watch
//! and an overflow of changes all begin a new session, which the file shows as a gap.

mod entries;
mod monitor;

use super::{Change, INTERVAL, MAX_PENDING, Pending, node_change, now, pod_change};
use crate::file::{EntryKind, FileError, Frame, Writer};
use crate::history::Millis;
use crate::objects::{KUEUE_JOBS, SCHEDULING_CONTEXT, Source, VOLCANO_JOBS};
use monitor::WatchMonitor;
use orlop_apimachinery::Gvr;
use orlop_client::{ApiClient, ApiError, Cache, Delta, DynamicApi, Informer, ListOptions};
use orlop_types::resources::{NAMESPACES, NODES, PODS};
use parking_lot::Mutex;
use std::io;
use std::path::Path;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// The namespace whose UID identifies a cluster.
const SYSTEM_NAMESPACE: &str = "kube-system";
/// How often progress is logged.
const PROGRESS_INTERVAL: Millis = 5 * 60 * 1000;

/// Why recording did not start, or has stopped.
#[derive(Debug, thiserror::Error)]
pub enum ObserveError {
    /// The first request failed.
    #[error("cannot list namespaces")]
    Api(#[source] ApiError),
    /// The cluster cannot be identified.
    #[error("the cluster has no namespace {SYSTEM_NAMESPACE}")]
    NoSystemNamespace,
    /// The file is refused.
    #[error(transparent)]
    File(#[from] FileError),
    /// The last write failed.
    #[error("the latest changes are lost, but the earlier ones are intact")]
    Unwritten(#[source] io::Error),
}

/// See the module.
pub struct Observer {
    client: Arc<dyn ApiClient>,
    cluster: String,
    sources: Vec<&'static Source>,
    writer: Arc<Mutex<Writer>>,
}

struct Session {
    pending: Arc<Pending>,
    monitor: Arc<WatchMonitor>,
    pods: Cache,
    nodes: Cache,
    others: Vec<(&'static Source, Cache)>,
}

impl Observer {
    /// Creates the file, or continues it if it has this cluster's history. Blocks while it reads the file.
    ///
    /// # Errors
    /// If the cluster cannot be identified, or the file is refused.
    pub async fn open(client: Arc<dyn ApiClient>, path: &Path, max_bytes: u64) -> Result<Self, ObserveError> {
        let options = ListOptions {
            field_selector: format!("metadata.name={SYSTEM_NAMESPACE}"),
            ..ListOptions::default()
        };
        let namespaces = DynamicApi::dynamic(&*client, &NAMESPACES, "")
            .list_matching(&options)
            .await
            .map_err(ObserveError::Api)?;
        let cluster = namespaces.first().ok_or(ObserveError::NoSystemNamespace)?.uid().to_owned();

        let writer = Arc::new(Mutex::new(Writer::open(path, &cluster, max_bytes)?));
        let sources = SCHEDULING_CONTEXT.iter().chain([&KUEUE_JOBS]).collect();
        Ok(Self { client, cluster, sources, writer })
    }

    /// Also records [`VOLCANO_JOBS`], which the cluster must serve.
    pub fn include_volcano_jobs(&mut self) {
        self.sources.push(&VOLCANO_JOBS);
    }

    /// Records until `cancel` fires. Failed requests and writes are retried.
    ///
    /// # Errors
    /// If the cluster or the file was replaced, the size limit is too small, or the last write failed.
    pub async fn run(self, cancel: &CancellationToken) -> Result<(), ObserveError> {
        while !cancel.is_cancelled() {
            self.run_session(cancel).await?;
        }
        self.writer.lock().flush().map_err(ObserveError::Unwritten)
    }

    async fn run_session(&self, cancel: &CancellationToken) -> Result<(), FileError> {
        let end = cancel.child_token();
        let pending = Arc::new(Pending::default());
        let monitor = Arc::new(WatchMonitor::new(self.client.clone(), end.clone()));

        let mut watches = Vec::new();
        let mut start = |informer: Informer| {
            let (cache, watch) = informer.start(end.clone());
            watches.push(watch);
            cache
        };
        let pods = start(pending.informer(monitor.clone(), &PODS, "", pod_change));
        let nodes = start(pending.informer(self.client.clone(), &NODES, "", node_change));
        let mut others = Vec::new();
        for &source in &self.sources {
            let gvr = Gvr::from_api_version(source.api_version, source.resource);
            let change = move |delta: &Delta| object_change(source, delta);
            others.push((
                source,
                start(pending.informer(self.client.clone(), &gvr, source.label_selector, change)),
            ));
        }

        // The informers run on this task, so their caches change only while it awaits.
        let session = Session { pending, monitor, pods, nodes, others };
        let record = async {
            let result = self.record(&session, &end).await;
            end.cancel();
            result
        };
        tokio::join!(record, futures::future::join_all(watches)).0
    }

    async fn record(&self, session: &Session, end: &CancellationToken) -> Result<(), FileError> {
        let Session { pending, monitor, pods, nodes, others } = session;
        let Some((_, namespaces)) = others.iter().find(|(source, _)| source.resource == "namespaces") else {
            return Ok(());
        };
        if !(pods.synced().await && nodes.synced().await && namespaces.synced().await) {
            return Ok(());
        }
        // An address such as a tunnel's can lead to another cluster after a reconnection.
        let check_cluster = || match namespaces.get("", SYSTEM_NAMESPACE) {
            Some(namespace) if namespace.uid() != self.cluster => Err(FileError::OtherCluster),
            _ => Ok(()),
        };
        check_cluster()?;

        pending.take();
        let mut written = now();
        self.write(EntryKind::Start, written, session.existing(written)).await?;
        tracing::info!(nodes = nodes.len(), pods = pods.len(), "recording");

        let mut next_progress = written;
        let mut total = 0;
        loop {
            let woken =
                end.run_until_cancelled(tokio::time::timeout(INTERVAL, pending.full.notified())).await;
            check_cluster()?;

            let changes = pending.take();
            let has_overflowed = changes.len() >= MAX_PENDING;
            let last_change = changes.last().map_or(written, |(at, _)| *at);
            let until = match woken {
                _ if has_overflowed => last_change,
                None if monitor.is_connected() => now(),
                _ => monitor.last_event().max(last_change),
            };
            let due = self.due_checkpoint().filter(|_| !has_overflowed);
            let checkpoint = due.map(|kind| (kind, session.existing(until)));

            total += changes.len();
            if !changes.is_empty() || until > written {
                self.write(EntryKind::Changes, until, changes).await?;
                written = until;
            }
            if let Some((kind, existing)) = checkpoint {
                self.write(kind, until, existing).await?;
            }

            if has_overflowed {
                tracing::warn!("pods change faster than the history is written; it has a gap");
            }
            if has_overflowed || woken.is_none() {
                return Ok(());
            }
            if until > next_progress {
                tracing::info!(changes = total, file_bytes = self.writer.lock().size(), "recorded");
                next_progress = until + PROGRESS_INTERVAL;
            }
        }
    }

    fn due_checkpoint(&self) -> Option<EntryKind> {
        let writer = self.writer.lock();
        writer.due_checkpoint().filter(|_| !writer.is_backlogged())
    }

    async fn write(
        &self,
        kind: EntryKind,
        until: Millis,
        changes: Vec<(Millis, Change)>,
    ) -> Result<(), FileError> {
        let writer = self.writer.clone();
        let write = move || -> Result<(), FileError> {
            let mut writer = writer.lock();
            writer.check_path()?;
            writer.enqueue(Frame::encode(&entries::build(kind, until, changes))?)?;
            if let Err(error) = writer.flush() {
                tracing::warn!(%error, "failed to write the file, retrying");
            }
            Ok(())
        };
        tokio::task::spawn_blocking(write).await.map_err(io::Error::other)?
    }
}

impl Session {
    /// Returns the contents of a checkpoint.
    fn existing(&self, at: Millis) -> Vec<(Millis, Change)> {
        let mut pods = self.pods.list();
        pods.sort_unstable_by(|a, b| {
            (&a.meta().creation_timestamp, a.name()).cmp(&(&b.meta().creation_timestamp, b.name()))
        });

        let mut changes: Vec<Change> = pods.into_iter().map(Change::ExistingPod).collect();
        changes
            .extend(self.nodes.list().into_iter().map(|object| Change::Node { object, is_deleted: false }));
        for (source, cache) in &self.others {
            changes.extend(cache.list().into_iter().map(|object| Change::Object { source, object }));
        }
        changes.into_iter().map(|change| (at, change)).collect()
    }
}

/// A replay uses the last state of these objects, so their deletion is not recorded.
fn object_change(source: &'static Source, delta: &Delta) -> Option<Change> {
    let new = delta.new.as_ref()?;
    let is_same = delta
        .old
        .as_ref()
        .is_some_and(|old| source.fields.iter().all(|path| old.written(path) == new.written(path)));
    (!is_same).then(|| Change::Object { source, object: new.clone() })
}

//! Watches pods and nodes, and writes their changes as segments. An idle cluster causes no writes.

mod archive;
mod observer;
#[cfg(test)]
mod tests;

pub use observer::{ObserveError, Observer};

use crate::history::{History, Millis, Stage};
use crate::objects::Source;
use crate::segment::Segment;
use archive::Archive;
use futures::future::BoxFuture;
use orlop_apimachinery::{Gvr, Object};
use orlop_client::{ApiClient, Delta, Informer, ListOptions};
use orlop_types::resources::{NODES, PODS};
use parking_lot::Mutex;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// How long changes are collected before they are written.
const INTERVAL: Duration = Duration::from_secs(10);
/// The number of changes at which they are written early, because each keeps an object in memory.
const BATCH: usize = 8_000;
/// The number of unwritten changes above which new ones are dropped.
const MAX_PENDING: usize = 4 * BATCH;
/// The size of JSON at which a new segment is started. Even incompressible data then fits in an object.
const SEGMENT_BYTES: usize = 700 << 10;
/// How long the last write may take when the recorder stops.
const FINAL_WRITE_TIMEOUT: Duration = Duration::from_secs(1);

enum Change {
    Pod {
        object: Arc<Object>,
        from: Option<Stage>,
        to: Option<Stage>,
    },
    Node {
        object: Arc<Object>,
        is_deleted: bool,
    },
    ExistingPod(Arc<Object>),
    Object {
        source: &'static Source,
        object: Arc<Object>,
    },
    Started,
    /// `scheduler.yaml` changed. Every segment includes it.
    Configured,
}

impl Change {
    fn add_to(&self, history: &mut History, at: Millis) {
        match self {
            Self::Pod { object, from, to } => history.add_transition(object, *from, *to, at),
            Self::Node { object, is_deleted } => history.add_node(object, *is_deleted, at),
            Self::ExistingPod(object) => history.add_pod(object),
            Self::Object { source, object } => history.objects.push(source.reduce(object)),
            Self::Started => history.starts.push(at),
            Self::Configured => {}
        }
    }
}

/// The changes that are not written yet.
#[derive(Default)]
struct Pending {
    /// `None` until the informers have listed what exists.
    changes: Mutex<Option<Vec<(Millis, Change)>>>,
    full: Notify,
}

impl Pending {
    /// Returns an informer that adds the changes of a resource.
    fn informer(
        self: &Arc<Self>,
        client: Arc<dyn ApiClient>,
        gvr: &Gvr,
        label_selector: &str,
        change: impl Fn(&Delta) -> Option<Change> + Send + Sync + 'static,
    ) -> Informer {
        let pending = self.clone();
        let options = ListOptions { label_selector: label_selector.to_owned(), ..ListOptions::default() };
        Informer::new(client, gvr.clone(), options)
            .with_handler(Box::new(move |delta| pending.push(|| change(delta))))
    }

    fn push(&self, change: impl FnOnce() -> Option<Change>) {
        let mut changes = self.changes.lock();
        let Some(changes) = changes.as_mut().filter(|changes| changes.len() < MAX_PENDING) else { return };
        changes.extend(change().map(|change| (now(), change)));
        if changes.len() == BATCH {
            self.full.notify_one();
        }
    }

    fn take(&self) -> Vec<(Millis, Change)> {
        self.changes.lock().replace(Vec::new()).unwrap_or_default()
    }
}

/// See the module.
#[derive(Clone)]
pub struct Recorder {
    /// A client that can watch pods and nodes, and write segments.
    pub client: Arc<dyn ApiClient>,
    /// The size that all segments together may have. With 0, the history is deleted and nothing is recorded.
    pub max_bytes: u64,
    /// `scheduler.yaml`, which need not exist.
    pub scheduler_config: Option<PathBuf>,
}

impl Recorder {
    /// Records until `cancel` fires. Only one recorder may run in a cluster.
    pub fn run(self, cancel: CancellationToken) -> BoxFuture<'static, ()> {
        // Boxed, so that this crate compiles the future, and not the one that polls it.
        Box::pin(self.run_until(cancel))
    }

    async fn run_until(self, cancel: CancellationToken) {
        let opened = cancel.run_until_cancelled(Archive::open(self.client.clone(), self.max_bytes)).await;
        let Some(mut archive) = opened else { return };
        if self.max_bytes == 0 {
            cancel.run_until_cancelled(archive.trim(now())).await;
            return;
        }
        let pending = Arc::new(Pending::default());
        let informer = |gvr: &Gvr, change: fn(&Delta) -> Option<Change>| {
            pending.informer(self.client.clone(), gvr, "", change).start(cancel.clone())
        };
        let ((pods, watch_pods), (nodes, watch_nodes)) =
            (informer(&PODS, pod_change), informer(&NODES, node_change));
        let record = async {
            if !(pods.synced().await && nodes.synced().await) {
                return;
            }
            pending.take();
            pending.push(|| Some(Change::Started));
            let mut existing = nodes.list();
            existing.sort_unstable_by(|a, b| a.name().cmp(b.name()));
            existing
                .into_iter()
                .for_each(|object| pending.push(|| Some(Change::Node { object, is_deleted: false })));
            self.write_until(&cancel, &pending, &mut archive).await;
        };
        tokio::join!(watch_pods, watch_nodes, record);
    }

    async fn write_until(&self, cancel: &CancellationToken, pending: &Pending, archive: &mut Archive) {
        let mut config = self.read_config().await;
        loop {
            let woken =
                cancel.run_until_cancelled(tokio::time::timeout(INTERVAL, pending.full.notified())).await;
            let current = self.read_config().await;
            if current != config {
                config = current;
                pending.push(|| Some(Change::Configured));
            }
            let changes = pending.take();
            if changes.len() >= MAX_PENDING {
                tracing::warn!("pods change faster than the scheduling history is written; it has a gap");
            }
            if !changes.is_empty() {
                let config = config.clone();
                let segments =
                    tokio::task::spawn_blocking(move || segments(changes, config.as_deref())).await;
                archive.enqueue(segments.unwrap_or_default());
            }
            if woken.is_none() {
                _ = tokio::time::timeout(FINAL_WRITE_TIMEOUT, archive.write()).await;
                return;
            }
            cancel.run_until_cancelled(archive.maintain(now())).await;
        }
    }

    async fn read_config(&self) -> Option<String> {
        tokio::fs::read_to_string(self.scheduler_config.as_ref()?).await.ok()
    }
}

fn pod_change(delta: &Delta) -> Option<Change> {
    let (from, to) = (delta.old.as_deref().map(Stage::of), delta.new.as_deref().map(Stage::of));
    let is_unseen = to == Some(Stage::Gated) || (from, to) == (Some(Stage::Gated), None);
    (from != to && from != Some(Stage::Ended) && !is_unseen).then_some(Change::Pod {
        object: delta.latest()?.clone(),
        from,
        to,
    })
}

fn node_change(delta: &Delta) -> Option<Change> {
    // Most updates are heartbeats, so this avoids parsing.
    let is_same = |old: &Object, new: &Object| {
        let paths = ["spec.taints", "spec.unschedulable", "status.allocatable", "status.declaredFeatures"];
        old.meta().labels == new.meta().labels
            && paths.iter().all(|path| old.written(path) == new.written(path))
    };
    match (&delta.old, &delta.new) {
        (Some(old), Some(new)) if is_same(old, new) => None,
        _ => Some(Change::Node { object: delta.latest()?.clone(), is_deleted: delta.new.is_none() }),
    }
}

fn segments(changes: Vec<(Millis, Change)>, config: Option<&str>) -> Vec<Segment> {
    let mut segments: Vec<Segment> = Vec::new();
    for (at, change) in changes {
        if segments.last().is_none_or(|last| last.history.bytes() >= SEGMENT_BYTES) {
            let mut history = History::default();
            history.scheduler_config = config.map(str::to_owned);
            segments.push(Segment { from: at, until: at, history });
        }
        let Some(Segment { until, history, .. }) = segments.last_mut() else { continue };
        *until = at;
        change.add_to(history, at);
    }
    segments
}

fn now() -> Millis {
    jiff::Timestamp::now().as_millisecond()
}

//! The interface of a pod worker: an inbox for notifications, and a snapshot of its state.

use crate::pod::probe::metrics::ProbeMetrics;
use crate::volumes::mounted::Mounted;
use jiff::Timestamp;
use orlop_types::core::v1::{ContainerStatus, Pod, PodStatus};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

/// A new version of a pod from its source.
#[derive(Clone, Debug)]
pub(crate) struct Update {
    /// The pod without its status, except for the names of its ResourceClaims.
    pub(crate) pod: Arc<Pod>,
    /// The API object that carries the status: the pod itself, or a static pod's mirror.
    pub(crate) api: Option<ApiObject>,
}

impl Update {
    /// Returns whether the API object has a terminal phase.
    pub(crate) fn has_ended(&self) -> bool {
        self.api.as_ref().is_some_and(ApiObject::has_ended)
    }
}

/// The API object of a pod, as last seen.
#[derive(Clone, Debug)]
pub(crate) struct ApiObject {
    pub(crate) uid: String,
    pub(crate) resource_version: u64,
    pub(crate) status: PodStatus,
}

impl ApiObject {
    pub(crate) fn has_ended(&self) -> bool {
        matches!(self.status.phase.as_deref(), Some("Succeeded" | "Failed"))
    }
}

/// The node rejects or terminates a pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    /// `status.reason`
    pub(crate) reason: Box<str>,
    /// `status.message`
    pub(crate) message: Box<str>,
    /// The message of the `DisruptionTarget` condition, if the pod is not at fault.
    pub(crate) disruption: Option<Box<str>>,
    /// The maximum grace period in seconds; `None` for a rejected pod.
    pub(crate) grace: Option<i64>,
}

#[derive(Default)]
pub(super) struct Inbox {
    pub(super) update: Option<Update>,
    pub(super) gone: bool,
    /// It is gone because a client deleted it without a grace period.
    pub(super) is_forced: bool,
    pub(super) containers: BTreeSet<Box<str>>,
    pub(super) sandboxes: BTreeSet<Box<str>>,
    pub(super) sources: bool,
    pub(super) devices: bool,
    pub(super) failure: Option<Failure>,
}

/// The state that a worker publishes.
#[derive(Clone, Debug, Default)]
pub(crate) struct PodSnapshot {
    pub(crate) pod: Arc<Pod>,
    pub(crate) status: Option<Arc<PodStatus>>,
    pub(crate) sandbox_id: Option<Box<str>>,
    pub(crate) containers: Vec<ContainerSnapshot>,
    pub(crate) mounted: Arc<Mounted>,
    /// All containers have stopped and will not restart.
    pub(crate) is_finished: bool,
    /// The API object has a terminal phase, so the pod's containers are no longer needed to tell how it ended.
    pub(crate) has_final_status: bool,
}

impl PodSnapshot {
    /// Iterates over the statuses of regular, init and ephemeral containers.
    pub(crate) fn container_statuses(&self) -> impl Iterator<Item = &ContainerStatus> {
        self.status.iter().flat_map(|s| {
            s.container_statuses
                .iter()
                .chain(&s.init_container_statuses)
                .chain(&s.ephemeral_container_statuses)
                .flatten()
        })
    }

    /// When the running container with this ID in the runtime started.
    pub(crate) fn started_at(&self, id: &str) -> Option<Timestamp> {
        let status =
            self.container_statuses().find(|s| s.container_id.as_ref().is_some_and(|it| it.ends_with(id)))?;
        Some(status.state.as_ref()?.running.as_ref()?.started_at.as_ref()?.0)
    }
}

/// One container of a [`PodSnapshot`].
#[derive(Clone, Debug)]
pub(crate) struct ContainerSnapshot {
    pub(crate) name: String,
    pub(crate) tty: bool,
    /// The newest instance: its ID, its attempt, and whether it is running.
    pub(crate) current: Option<(Box<str>, u32, bool)>,
    /// The attempt of the previous instance.
    pub(crate) previous: Option<u32>,
}

/// A handle to a pod worker.
pub(crate) struct Handle {
    pub(crate) uid: Box<str>,
    pub(crate) is_static: bool,
    pub(super) inbox: Mutex<Inbox>,
    pub(super) wake: Notify,
    pub(crate) published: watch::Sender<PodSnapshot>,
    pub(crate) probes: Mutex<ProbeMetrics>,
    /// Locked for writing while a backup freezes the containers, and for reading by probes and hooks, which would fail.
    pub(crate) freeze: Arc<tokio::sync::RwLock<()>>,
    left: AtomicBool,
    /// Set when the host shuts down: the longest grace period, in seconds.
    pub(super) suspend_within: OnceLock<i64>,
    /// Cancelled when the worker has stopped its containers for the shutdown, or has exited.
    pub(super) suspended: CancellationToken,
}

impl Handle {
    /// `is_finished` is true if the pod had already finished before its worker started.
    pub(crate) fn new(uid: &str, is_static: bool, pod: Arc<Pod>, is_finished: bool) -> Arc<Self> {
        Arc::new(Self {
            uid: uid.into(),
            is_static,
            inbox: Mutex::default(),
            wake: Notify::new(),
            published: watch::Sender::new(PodSnapshot { pod, is_finished, ..PodSnapshot::default() }),
            probes: Mutex::default(),
            freeze: Arc::default(),
            left: AtomicBool::new(false),
            suspend_within: OnceLock::new(),
            suspended: CancellationToken::new(),
        })
    }

    fn post(&self, change: impl FnOnce(&mut Inbox)) {
        change(&mut self.inbox.lock());
        self.wake.notify_one();
    }

    /// The source has a new version of the pod.
    pub(crate) fn update(&self, update: Update) {
        self.post(|inbox| inbox.update = Some(update));
    }

    /// The source no longer has the pod.
    pub(crate) fn gone(&self) {
        self.left.store(true, Ordering::Relaxed);
        self.post(|inbox| inbox.gone = true);
    }

    /// Like [`Self::gone`], for a pod that a client has deleted without a grace period.
    pub(crate) fn force_deleted(&self) {
        self.post(|inbox| inbox.is_forced = true);
        self.gone();
    }

    /// Returns whether the pod was removed from its source or failed by the node.
    pub(crate) fn is_terminating(&self) -> bool {
        self.left.load(Ordering::Relaxed)
    }

    /// The runtime reported a change of a container.
    pub(crate) fn container_changed(&self, id: &str) {
        self.post(|inbox| {
            inbox.containers.insert(id.into());
        });
    }

    /// The runtime reported a change of a sandbox.
    pub(crate) fn sandbox_changed(&self, id: &str) {
        self.post(|inbox| {
            inbox.sandboxes.insert(id.into());
        });
    }

    /// A ConfigMap or Secret of the pod changed.
    pub(crate) fn sources_changed(&self) {
        self.post(|inbox| inbox.sources = true);
    }

    /// A DRA driver connected or disconnected, or the health of a device changed.
    pub(crate) fn devices_changed(&self) {
        self.post(|inbox| inbox.devices = true);
    }

    /// The node rejects or evicts the pod.
    pub(crate) fn fail(&self, failure: Failure) {
        self.left.store(true, Ordering::Relaxed);
        self.post(|inbox| inbox.failure = Some(failure));
    }

    /// Stops the pod's containers within `seconds` and waits for that. The pod starts again with the next agent.
    pub(crate) async fn suspend(&self, seconds: i64) {
        self.suspend_within.get_or_init(|| seconds);
        self.wake.notify_one();
        self.suspended.cancelled().await;
    }

    /// Returns the worker's latest snapshot.
    pub(crate) fn published(&self) -> PodSnapshot {
        self.published.borrow().clone()
    }

    #[cfg(test)]
    pub(crate) fn publish_for_tests(&self, container: &str, id: &str) {
        self.published.send_modify(|p| {
            p.sandbox_id = Some("sandbox".into());
            p.containers = vec![ContainerSnapshot {
                name: container.to_owned(),
                tty: false,
                current: Some((id.into(), 0, true)),
                previous: None,
            }];
        });
    }

    /// Subscribes to the worker's snapshots.
    pub(crate) fn subscribe(&self) -> watch::Receiver<PodSnapshot> {
        self.published.subscribe()
    }
}

//! The outside of a pod worker: what others tell it, and what it tells them.

use crate::pod::probe::metrics::ProbeMetrics;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ContainerStatus, Pod, PodStatus};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

/// A pod as its source says.
#[derive(Clone, Debug)]
pub(crate) struct Update {
    /// Without status.
    pub(crate) pod: Arc<Pod>,
    /// The API object that carries the status: the pod itself, or a static pod's mirror.
    pub(crate) api: Option<ApiSide>,
}

/// The API object of a pod, as last seen.
#[derive(Clone, Debug)]
pub(crate) struct ApiSide {
    pub(crate) uid: String,
    pub(crate) resource_version: u64,
    pub(crate) status: PodStatus,
}

/// The node ends a pod, or never begins it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    /// `status.reason`
    pub(crate) reason: Box<str>,
    /// `status.message`
    pub(crate) message: Box<str>,
    /// What the condition `DisruptionTarget` says, where the pod is not at fault.
    pub(crate) disruption: Option<Box<str>>,
    /// Most seconds in which it may end; `None` for one that is refused.
    pub(crate) grace: Option<i64>,
}

#[derive(Default)]
pub(super) struct Inbox {
    pub(super) update: Option<Update>,
    pub(super) gone: bool,
    pub(super) containers: BTreeSet<Box<str>>,
    pub(super) sandboxes: BTreeSet<Box<str>>,
    pub(super) sources: bool,
    pub(super) failure: Option<Failure>,
}

/// What the worker tells others.
#[derive(Clone, Debug, Default)]
pub(crate) struct Published {
    pub(crate) pod: Arc<Pod>,
    pub(crate) status: Option<Arc<PodStatus>>,
    pub(crate) sandbox_id: Option<Box<str>>,
    pub(crate) containers: Vec<PublishedContainer>,
    pub(crate) mounted: Arc<crate::volumes::Mounted>,
    /// The pod is over: all its containers are done for good.
    pub(crate) over: bool,
}

impl Published {
    /// Those of all three kinds of containers.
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

/// One container of a [`Published`] pod.
#[derive(Clone, Debug)]
pub(crate) struct PublishedContainer {
    pub(crate) name: String,
    pub(crate) tty: bool,
    /// Newest instance: id, attempt, whether it runs.
    pub(crate) current: Option<(Box<str>, u32, bool)>,
    /// The one before.
    pub(crate) previous: Option<u32>,
}

/// The outside of a worker.
pub(crate) struct Handle {
    pub(crate) uid: Box<str>,
    pub(crate) is_static: bool,
    pub(super) inbox: Mutex<Inbox>,
    pub(super) wake: Notify,
    pub(crate) published: watch::Sender<Published>,
    pub(crate) probes: Mutex<ProbeMetrics>,
    left: AtomicBool,
    /// Set when the host shuts down: the longest grace period, in seconds.
    pub(super) suspend_within: OnceLock<i64>,
    /// Cancelled when the worker has stopped its containers for that, or has ended.
    pub(super) suspended: CancellationToken,
}

impl Handle {
    /// `over`: the pod had ended before its worker began.
    pub(crate) fn new(uid: &str, is_static: bool, pod: Arc<Pod>, over: bool) -> Arc<Self> {
        Arc::new(Self {
            uid: uid.into(),
            is_static,
            inbox: Mutex::default(),
            wake: Notify::new(),
            published: watch::Sender::new(Published { pod, over, ..Published::default() }),
            probes: Mutex::default(),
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

    /// Whether the source no longer has the pod, or the node has ended it: what is left of it is about to end.
    pub(crate) fn is_leaving(&self) -> bool {
        self.left.load(Ordering::Relaxed)
    }

    /// The runtime has something to say about a container.
    pub(crate) fn container_changed(&self, id: &str) {
        self.post(|inbox| {
            inbox.containers.insert(id.into());
        });
    }

    /// The runtime has something to say about a sandbox.
    pub(crate) fn sandbox_changed(&self, id: &str) {
        self.post(|inbox| {
            inbox.sandboxes.insert(id.into());
        });
    }

    /// A ConfigMap or Secret of the pod changed.
    pub(crate) fn sources_changed(&self) {
        self.post(|inbox| inbox.sources = true);
    }

    /// The node refuses or evicts the pod.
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

    /// What the worker last told.
    pub(crate) fn published(&self) -> Published {
        self.published.borrow().clone()
    }

    #[cfg(test)]
    pub(crate) fn publish_for_tests(&self, container: &str, id: &str) {
        self.published.send_modify(|p| {
            p.sandbox_id = Some("sandbox".into());
            p.containers = vec![PublishedContainer {
                name: container.to_owned(),
                tty: false,
                current: Some((id.into(), 0, true)),
                previous: None,
            }];
        });
    }

    /// Follows what the worker tells.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Published> {
        self.published.subscribe()
    }
}

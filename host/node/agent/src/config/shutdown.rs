//! The grace periods of a node shutdown, and the handle that starts it.

use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::mpsc::UnboundedSender;
use tokio_util::sync::CancellationToken;

/// Extra time to kill containers after the grace period, and to write the last statuses.
pub(crate) const MARGIN: Duration = Duration::from_secs(2);
/// The default maximum grace periods of regular and critical pods. `TimeoutStopSec` in the systemd unit covers both.
const DEFAULT_GRACES: [Duration; 2] = [Duration::from_secs(120), Duration::from_secs(30)];

/// An operator waits for each pod's own grace period. This bound only keeps the timers in range.
const UNLIMITED_GRACES: [Duration; 2] = [Duration::from_hours(365 * 24); 2];

/// A step in stopping a node's pods, for the operator who waits. `pod` is `NAMESPACE/NAME`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Progress {
    /// Its hooks are about to run, and its containers to get their stop signals.
    Stopping {
        /// The pod.
        pod: String,
        /// Its grace period, in seconds.
        grace: i64,
    },
    /// One of its `preStop` hooks has failed. The container is stopped anyway.
    HookFailed {
        /// The pod.
        pod: String,
    },
    /// Its containers have exited.
    Stopped {
        /// The pod.
        pod: String,
    },
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stopping { pod, grace } => write!(f, "stopping pod {pod}, for up to {grace} s"),
            Self::HookFailed { pod } => write!(f, "warning: a preStop hook of pod {pod} failed"),
            Self::Stopped { pod } => write!(f, "stopped pod {pod}"),
        }
    }
}

/// Configures and triggers a graceful node shutdown. Clones refer to the same shutdown.
#[derive(Clone, Debug, Default)]
pub struct Shutdown {
    graces: [Duration; 2],
    /// Set if an operator stops the node, and no deadline of the host applies.
    operator: Arc<OnceLock<UnboundedSender<Progress>>>,
    pub(crate) begun: CancellationToken,
    pub(crate) done: CancellationToken,
}

impl Shutdown {
    /// `total` is the time for all pods. Its last `critical` part is reserved for critical pods.
    #[must_use]
    pub fn new(total: Duration, critical: Duration) -> Self {
        Self { graces: [total.saturating_sub(critical), critical], ..Self::default() }
    }

    /// Returns whether pods are marked as failed, instead of restarting after the reboot.
    pub(crate) fn fails_pods(&self) -> bool {
        self.graces != [Duration::ZERO; 2] && self.operator.get().is_none()
    }

    pub(crate) fn graces(&self) -> [Duration; 2] {
        match self.operator.get() {
            Some(_) => UNLIMITED_GRACES,
            None if self.fails_pods() => self.graces,
            None => DEFAULT_GRACES,
        }
    }

    pub(crate) fn report(&self, progress: Progress) {
        if let Some(operator) = self.operator.get() {
            // The pods stop even if nobody waits any more.
            let _ = operator.send(progress);
        }
    }

    /// Like [`Self::end_pods`], but each pod gets its whole grace period, and none is marked as failed.
    pub async fn stop_pods(&self, progress: UnboundedSender<Progress>) {
        self.operator.get_or_init(|| progress);
        self.end_pods().await;
    }

    /// Marks the node NotReady and waits until its containers have stopped or the grace periods have expired.
    pub async fn end_pods(&self) {
        self.begun.cancel();
        let [ordinary, critical] = self.graces();
        let _ = tokio::time::timeout(ordinary + critical + 3 * MARGIN, self.done.cancelled()).await;
    }
}

//! The grace periods of a node shutdown, and the handle that starts it.

use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Extra time to kill containers after the grace period, and to write the last statuses.
pub(crate) const MARGIN: Duration = Duration::from_secs(2);
/// The default maximum grace periods of regular and critical pods. `TimeoutStopSec` in the systemd unit covers both.
const DEFAULT_GRACES: [Duration; 2] = [Duration::from_secs(120), Duration::from_secs(30)];

/// Configures and triggers a graceful node shutdown. Clones refer to the same shutdown.
#[derive(Clone, Debug, Default)]
pub struct Shutdown {
    graces: [Duration; 2],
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
        self.graces != [Duration::ZERO; 2]
    }

    pub(crate) fn graces(&self) -> [Duration; 2] {
        if self.fails_pods() { self.graces } else { DEFAULT_GRACES }
    }

    /// Marks the node NotReady and waits until its containers have stopped or the grace periods have expired.
    pub async fn end_pods(&self) {
        self.begun.cancel();
        let [ordinary, critical] = self.graces();
        let _ = tokio::time::timeout(ordinary + critical + 3 * MARGIN, self.done.cancelled()).await;
    }
}

//! Background tasks that end when the server stops.

use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The tracker on which the server spawns its tasks, and the token that stops them.
#[derive(Clone)]
pub struct Tasks {
    pub tracker: TaskTracker,
    pub cancel: CancellationToken,
}

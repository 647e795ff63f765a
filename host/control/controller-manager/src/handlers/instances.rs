//! The instances of one revision. A handler keeps its instance while it waits for a step, so other keys need their own.
//!
//! Invariant: only the holder of the turn runs guest code, so a revision uses at most one CPU.

use crate::framework::ControllerPlugin;
use crate::thread::PluginThread;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, MutexGuard, Notify};

/// How long a key waits for an instance before it gets a new one. Most steps are faster, and an interpreter's instance takes
/// longer to start.
const GROWTH_DELAY: Duration = Duration::from_millis(25);

/// The right to run guest code. It also guards the idle instances.
pub(super) type Turn<'i> = MutexGuard<'i, Vec<PluginThread>>;

pub(super) struct Instances {
    plugin: Arc<dyn ControllerPlugin>,
    /// The last one is used first, so that the threads of the others time out.
    idle: Mutex<Vec<PluginThread>>,
    /// Held by the first key that waits for an instance.
    queue: Mutex<()>,
    released: Notify,
}

impl Instances {
    pub(super) fn new(plugin: Arc<dyn ControllerPlugin>) -> Self {
        let idle = Mutex::new(vec![PluginThread::new(plugin.clone())]);
        Self { plugin, idle, queue: Mutex::new(()), released: Notify::new() }
    }

    pub(super) async fn acquire(&self) -> (PluginThread, Turn<'_>) {
        let _first = self.queue.lock().await;
        let mut has_waited = false;
        loop {
            let mut turn = self.turn().await;
            if let Some(thread) = turn.pop() {
                return (thread, turn);
            }
            if has_waited {
                return (PluginThread::new(self.plugin.clone()), turn);
            }

            drop(turn);
            has_waited = tokio::time::timeout(GROWTH_DELAY, self.released.notified()).await.is_err();
        }
    }

    pub(super) async fn turn(&self) -> Turn<'_> {
        self.idle.lock().await
    }

    pub(super) fn release(&self, thread: PluginThread, mut turn: Turn<'_>) {
        turn.push(thread);
        self.released.notify_one();
    }
}

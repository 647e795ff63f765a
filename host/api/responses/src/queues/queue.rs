//! A BatchQueue, and its state in one word.

use orlop_batch::{BatchQueue, Quantities, QueueReason, QueueSpec, QueueStatus};
use orlop_types::kind;
use orlop_types::resources::BATCH_QUEUES;
use serde::{Deserialize, Serialize};

/// A BatchQueue. It deserializes from the API's object.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(from = "BatchQueue")]
pub struct Queue {
    /// Its name.
    pub name: String,
    /// The number of queues above it in the hierarchy.
    pub depth: usize,
    /// `Ready`, `Paused`, the reason why it is not ready, or `Pending` until the scheduler has checked it.
    pub state: String,
    /// Why it is not ready, or empty.
    pub problem: String,
    /// Its spec.
    pub spec: QueueSpec,
    /// Its status.
    pub status: QueueStatus,
}

kind!(Queue, BATCH_QUEUES);

impl From<BatchQueue> for Queue {
    fn from(BatchQueue { metadata, spec, status }: BatchQueue) -> Self {
        let (state, problem) = match status.ready() {
            None => ("Pending", ""),
            Some(ready) if ready.is_true() => (if spec.paused { "Paused" } else { "Ready" }, ""),
            Some(ready) => (
                ready.reason.as_ref().map_or("NotReady", QueueReason::as_str),
                ready.message.as_deref().unwrap_or_default(),
            ),
        };

        Self {
            name: metadata.name.unwrap_or_default(),
            depth: 0,
            state: state.to_owned(),
            problem: problem.to_owned(),
            spec,
            status,
        }
    }
}

impl Queue {
    /// Returns the requests of its running jobs. The number of pods is included only if it has a guarantee or limit.
    #[must_use]
    pub fn allocated(&self) -> Quantities {
        let counts_pods = self.spec.guaranteed.contains_key("pods") || self.spec.limit.contains_key("pods");
        let mut allocated = self.status.allocated.clone();
        allocated.retain(|name, _| counts_pods || name != "pods");
        allocated
    }
}

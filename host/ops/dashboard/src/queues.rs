//! The batch queue as `orlop queue`, `orlop why` and the Queues page show it.

mod advice;
mod budgets;
pub(crate) mod capacity;
mod hints;
pub(crate) mod nodes;
pub(crate) mod page;
#[cfg(test)]
mod tests;
mod tree;
pub(crate) mod usage;

pub use advice::{advise, amounts, hours, moment, relative};
pub use budgets::{budgets, charges, date_of};
pub use orlop_responses::queues::{Advice, Job, Queue};
pub use tree::QueueTree;

use orlop_apimachinery::{Gvr, Object, Status};
use orlop_client::{ApiClient, DynamicApi, ListOptions};
use std::sync::Arc;

/// The field selector for the QueuedJobs that have not finished.
pub const ACTIVE_JOBS: &str = "status.phase!=Finished";

/// Lists objects without decoding them, which their callers do on a blocking thread.
async fn list(
    client: &dyn ApiClient,
    gvr: &Gvr,
    namespace: &str,
    fields: &str,
) -> Result<Vec<Arc<Object>>, Status> {
    DynamicApi::dynamic(client, gvr, namespace)
        .list_matching(&ListOptions::fields(fields))
        .await
        .map_err(crate::status)
}

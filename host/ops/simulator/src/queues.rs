//! The batch queue in a simulation: its objects, and which jobs are submitted to it.

use crate::span::Span;
use crate::workload::{ContextObject, Job, Workload};
use orlop_apimachinery::Gvr;
use orlop_batch::Submission;
use orlop_types::resources::BATCH_QUEUES;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The queue of the jobs for which the input suggests none.
const DEFAULT_QUEUE: &str = "default";

/// Which jobs a simulation submits to queues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Queued {
    /// None, and there is no planner.
    None,
    /// Those that the input puts in a queue.
    AsSpecified,
    /// All but the replicas of services, because a variant names a planner for an input without queues.
    All,
}

/// Returns what admission would know about a job that can be queued.
pub(crate) fn submission(queue: Option<&str>, user: &str, time_limit: Option<Span>) -> Arc<Submission> {
    let queue = queue.unwrap_or(DEFAULT_QUEUE).to_owned();
    Arc::new(Submission { queue, user: user.to_owned(), time_limit, ..Submission::default() })
}

/// Returns a cluster-scoped object.
pub(crate) fn object(gvr: &Gvr, name: &str, spec: Value) -> ContextObject {
    let object = json!({ "metadata": { "name": name }, "spec": spec });
    ContextObject { api_version: gvr.api_version(), resource: gvr.resource.to_string(), object }
}

/// Returns the names of the BatchQueues among some objects.
pub(crate) fn names<'a>(objects: impl IntoIterator<Item = &'a ContextObject>) -> BTreeSet<&'a str> {
    let queues = objects.into_iter().filter(|object| object.resource == *BATCH_QUEUES.resource);
    // A queue with malformed metadata is reported when it is loaded.
    queues.flat_map(ContextObject::identity).map(|queue| queue.name).collect()
}

impl Queued {
    /// Returns a job's submission if it is queued.
    pub(crate) fn submission(self, job: &Job) -> Option<&Submission> {
        job.submission
            .as_deref()
            .filter(|_| self == Self::All || (self == Self::AsSpecified && job.is_queued))
    }

    /// Returns the queues that jobs are submitted to although the input does not define them.
    pub(crate) fn implied_queues(self, workload: &Workload) -> Vec<ContextObject> {
        let submissions =
            workload.jobs.iter().filter(|_| self == Self::All).filter_map(|job| self.submission(job));
        let used: BTreeSet<&str> = submissions.map(|submission| submission.queue.as_str()).collect();
        let defined = names(&workload.objects);
        used.difference(&defined)
            .map(|name| object(&BATCH_QUEUES, name, json!({ "namespaces": ["*"] })))
            .collect()
    }
}

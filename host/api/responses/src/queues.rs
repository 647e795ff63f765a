//! The batch queues, their jobs and the plan.

mod job;
mod node;
mod queue;
mod usage;

pub use job::Job;
pub use node::QueueNode;
pub use queue::Queue;
pub use usage::{BudgetUse, ClusterCapacity, OwnUsage, ResourceCapacity};

use jiff::Timestamp;
use orlop_batch::Window;
use serde::Serialize;
use std::collections::BTreeMap;

/// The response of `api/queues`.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct QueuePlan {
    /// The server's time.
    pub now: Timestamp,
    /// Each queue is followed by its descendants.
    pub queues: Vec<Queue>,
    /// Includes the queues that are left out.
    pub queue_count: usize,
    /// The number of jobs in each phase.
    pub phases: BTreeMap<String, usize>,
    /// One page of the jobs, in the order of the plan.
    pub jobs: Vec<Job>,
    /// The number of jobs on earlier pages.
    pub offset: usize,
    /// The number of jobs on all pages.
    pub total: usize,
    /// The jobs that end or start next.
    pub timeline: Vec<Job>,
    pub selected: Option<SelectedJob>,
    pub reservations: Vec<UpcomingReservation>,
    /// The error, if the user may not list the jobs.
    pub forbidden: Option<String>,
}

/// The job that the query names.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct SelectedJob {
    pub job: Job,
    pub advice: Advice,
}

/// An AdvanceReservation, with its windows that have not ended.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct UpcomingReservation {
    pub name: String,
    /// Whether no queue or namespace may use it.
    pub is_maintenance: bool,
    pub windows: Vec<Window>,
}

/// The explanation of a job's state.
#[derive(Debug, Default, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Advice {
    /// The state and its reason.
    pub summary: String,
    /// Its requests, its place in the plan, and the limits of its queues.
    pub details: Vec<String>,
    /// What the user can do.
    pub hints: Vec<String>,
}

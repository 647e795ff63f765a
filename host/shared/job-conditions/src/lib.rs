//! The conditions through which the scheduler and the Job controller cooperate.
//!
//! They are in the status, so tenants cannot write them, and a copy of a Job does not inherit them. The crate is
//! separate from `orlop-batch` because the controller, which is compiled to WebAssembly, uses it too.
#![forbid(unsafe_code)]

mod rejection;
mod timed_out;

pub use rejection::{QuotaShortage, rejection_cause};
pub use timed_out::TimedOutPods;

/// On a pod, by the scheduler: it is being stopped at its time limit. On a Job, by its controller: such pods have ended.
/// The Job's condition stores [`TimedOutPods`].
pub const TIME_LIMIT_EXCEEDED: &str = "TimeLimitExceeded";
/// On a pod, by the scheduler: its grace period is over, and its node has not reported its end. Queues, Jobs and
/// ResourceQuotas treat it as ended.
pub const TERMINATION_OVERDUE: &str = "TerminationOverdue";
/// On a Job, by the scheduler: a Job with dependencies creates no pods until this is true. While it is false, the message
/// lists the dependencies that are satisfied.
pub const DEPENDENCIES_MET: &str = "DependenciesMet";
/// On a Job, by the scheduler: the Job must delete its pods that have no node, and create none.
pub const PODS_WITHHELD: &str = "PodsWithheld";
/// On a Job, by its controller: the API server rejected a pod with this [`rejection_cause`]. Removing it causes a new
/// attempt.
pub const PODS_REJECTED: &str = "PodsRejected";

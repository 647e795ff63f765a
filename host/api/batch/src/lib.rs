//! The API of the batch queue: its objects in `orlop.dev/v1`, and the labels and annotations that submit work to it.
//!
//! Administrators write a [`BatchQueue`] or an [`AdvanceReservation`]. The scheduler writes a [`QueuedJob`] for each job,
//! and a [`QueueUsage`] for each user of a queue. Each of these types is shared by its writer and all its readers.
//!
//! Admission writes a [`Submission`] on each queued pod and Job. The scheduler reads no other kind of owner.
#![forbid(unsafe_code)]

mod counts;
mod dependency;
pub mod file_systems;
mod hardware;
mod job;
mod queue;
mod reservation;
mod span;
mod submission;
mod usage;

pub use counts::{JobProgress, PodCounts};
pub use dependency::{After, Dependency, DependencyError, MAX_DEPENDENCIES};
pub use hardware::{GPU_RESOURCE, GPU_TYPE_PREFIX, GpuType, NodeFeature};
pub use job::{JobPhase, JobSpec, JobStatus, Outcome, QueuedJob, reason};
pub use orlop_job_conditions as condition;
pub use queue::{
    BatchQueue, Budget, DEFAULT_RETENTION, Homes, Period, Quantities, QueueCondition, QueueReason, QueueSpec,
    QueueStatus,
};
pub use reservation::{AdvanceReservation, ReservationSpec, Window};
pub use span::{Span, SpanError};
pub use submission::*;
pub use usage::{Hours, QueueUsage, UsageDay, UsageRecord, unit};

//! The API of the batch queue: its objects in `orlop.dev/v1`, and the labels and annotations that submit work to it.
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

pub use counts::PodCounts;
pub use dependency::{After, Dependency, DependencyError, MAX_DEPENDENCIES};
pub use hardware::{GPU_RESOURCE, GPU_TYPE_PREFIX, GpuType, NodeFeature};
pub use job::{JobPhase, JobSpec, JobStatus, Outcome, QUEUED_JOBS, QueuedJob, reason};
pub use orlop_job_conditions as condition;
pub use queue::{
    BATCH_QUEUES, BatchQueue, Budget, DEFAULT_RETENTION, Homes, Period, Quantities, QueueSpec, QueueStatus,
};
pub use reservation::{ADVANCE_RESERVATIONS, AdvanceReservation, ReservationSpec, Window};
pub use span::{Span, SpanError};
pub use submission::*;
pub use usage::{Hours, QUEUE_USAGES, QueueUsage, UsageDay, UsageRecord, unit};

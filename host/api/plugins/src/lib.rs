//! The API of the plugin system: its objects in `orlop.dev/v1`, and their labels and annotations.
//!
//! A user writes a [`Plugin`]. The plugin manager records each version of it in a [`PluginRevision`], and reports in
//! [`PluginStatus`]. Large modules are stored in [`PluginChunk`]s. [`PluginPolicy`] and [`SchedulerProfile`] configure the
//! plugins, and share [`PolicyStatus`]. A [`PolicyException`] exempts objects from admission plugins.
//!
//! These types describe what is stored, and validate nothing. A Plugin with a wrong spec is still readable, so that its
//! status can say what is wrong; see [`Unchecked`]. `orlop-plugin-set` validates a spec and reads its module.
//!
//! A section stays JSON if its type belongs to a crate that this one cannot depend on. Its comment names that type.
#![forbid(unsafe_code)]

pub mod annotations;
mod condition;
mod exception;
pub mod labels;
mod plugin;
mod policy;
mod revision;
mod spec;
mod status;
#[cfg(test)]
mod tests;
mod unchecked;

pub use condition::{Condition, ConditionReason, ConditionType};
pub use exception::{ExceptedObject, ExceptionSpec, PolicyException};
pub use plugin::Plugin;
pub use policy::{PluginPolicy, PolicyStatus, ProfileRemark, RemarkReason, SchedulerProfile};
pub use revision::{PluginChunk, PluginRevision, RevisionSignature, RevisionSpec, RevisionStatus};
pub use spec::{AuditSpec, EndpointRef, FinalizerPolicy, StoredProgram, StoredSource, StoredSpec};
pub use status::audit::{AuditState, AuditStatus, AuditSummary};
pub use status::finalizers::{Finalizer, Namespaces};
pub use status::history::{ActiveHistory, Previous};
pub use status::masters::{AdmissionSettings, CandidateReport, MasterReport, RollbackCause};
pub use status::rollout::{
    CanaryStatus, Example, HookDifferences, MIN_SAMPLES, Microseconds, Numbers, RolloutMetrics, ShadowStatus,
    Times,
};
pub use status::{EndpointProblem, PinRecord, PluginState, PluginStatus, Stage};
pub use unchecked::Unchecked;

//! Runs an admission plugin over existing objects.
//!
//! - [`auditor`]: checks one object, for the leader and for `orlop plugin audit`
//! - [`policy_trial`]: tries a new revision on the objects that [`sample`] chooses, in the form that [`tried`] gives them
//! - [`supervisor`]: starts and stops the continuous audits of the leader
//! - [`runner`]: one continuous audit, of the objects that [`targets`] watches
//! - [`report`], [`publisher`], [`crds`], [`status`]: what it writes
//!
//! Invariants: an audit has its own instance, has no side effects, and never affects a plugin's health. An object or a
//! resource that could not be checked is reported as an error.

mod auditor;
mod crds;
mod policy_trial;
mod publisher;
mod report;
mod runner;
mod sample;
mod status;
mod supervisor;
mod targets;
mod tried;

pub use auditor::{AuditedResource, Auditor, Finding};
pub use policy_trial::PolicyTrials;
pub use supervisor::Supervisor;

use orlop_apimachinery::UserInfo;
use orlop_apimachinery::user::GROUP_MASTERS;
use orlop_client::admission::AdmissionRequest;

/// The user that writes reports.
pub const USER: &str = "system:plugin-auditor";
/// The field manager of its writes.
const FIELD_MANAGER: &str = "orlop-plugin-auditor";

/// Whether an audit makes this request. A policy for all resources must not deny its own reports.
pub(super) fn writes_report(request: &AdmissionRequest) -> bool {
    request.user.name == USER && request.user.in_group(GROUP_MASTERS)
}

/// The user in whose name a stored object is checked.
pub(super) fn requester() -> UserInfo {
    UserInfo::new(auditor::REQUESTER, ["system:authenticated"])
}

//! Runs an admission plugin over existing objects.
//!
//! - [`auditor`]: checks one object, for the leader and for `orlop plugin audit`
//! - [`supervisor`]: starts and stops the continuous audits of the leader
//! - [`runner`]: one continuous audit, of the objects that [`targets`] watches
//! - [`report`], [`publisher`], [`crds`], [`status`]: what it writes
//!
//! Invariants: an audit has its own instance, has no side effects, and never affects a plugin's health. An object or a
//! resource that could not be checked is reported as an error.

mod auditor;
mod crds;
mod publisher;
mod report;
mod runner;
mod status;
mod supervisor;
mod targets;

pub use auditor::{AuditedResource, Auditor, Finding};
pub(crate) use supervisor::Supervisor;

use orlop_apimachinery::user::GROUP_MASTERS;
use orlop_client::WriteOptions;
use orlop_client::admission::AdmissionRequest;
use orlop_plugin::Manifest;
use orlop_plugin::manifest::Permission;

/// The user that writes reports.
pub(crate) const USER: &str = "system:plugin-auditor";

/// The verbs that a plugin needs on a resource for its objects to be audited.
const VERBS: [&str; 2] = ["list", "watch"];

/// Returns the permissions that a plugin needs, with or without a continuous audit. Receiving requests needs none, but
/// an audit also shows it the objects that nobody writes.
#[must_use]
pub fn needs(manifest: &Manifest, has_audit: bool) -> Vec<Permission> {
    let mut needs = crate::access::needs(manifest);
    for rule in manifest.admission.iter().filter(|_| has_audit).flat_map(|admission| &admission.rules) {
        let is_write =
            rule.operations.iter().any(|operation| matches!(&**operation, "CREATE" | "UPDATE" | "*"));
        let resources = rule.resources.iter().map(|resource| resource.trim_end_matches("/*"));
        let resources: Vec<_> =
            resources.filter(|resource| !resource.contains('/')).map(str::to_owned).collect();

        let read = Permission {
            api_groups: rule.api_groups.clone(),
            resources,
            verbs: VERBS.map(str::to_owned).into(),
        };
        if is_write && !read.resources.is_empty() && !needs.contains(&read) {
            needs.push(read);
        }
    }
    needs
}

/// Whether an audit makes this request. A policy for all resources must not deny its own reports.
pub(super) fn writes_report(request: &AdmissionRequest) -> bool {
    request.user.name == USER && request.user.in_group(GROUP_MASTERS)
}

fn write_options() -> WriteOptions {
    WriteOptions { field_manager: "orlop-plugin-auditor".to_owned(), ..WriteOptions::default() }
}

//! `status.audit` of a Plugin.

use super::report::Summary;
use super::write_options;
use orlop_client::{ApiClient, ApiError, PatchType, ResourceRef};
use orlop_plugin_set::object::PLUGINS;
use serde::Serialize;
use serde_json::json;
use std::time::Duration;

/// The minimum time between writes that change only the numbers of violations.
const VIOLATIONS_INTERVAL: Duration = Duration::from_secs(5);
/// The same for less important changes. A Plugin can contain its module, so writing it is expensive.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub(super) enum State {
    /// The revision has not checked all objects yet.
    Running,
    /// All objects were checked, and all reports were written.
    Complete,
    /// The message says what is missing.
    Incomplete,
}

/// Absent fields are `null`, so that a merge patch removes them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct AuditStatus {
    pub(super) state: State,
    pub(super) message: Option<String>,
    pub(super) revision: Option<u64>,
    /// Absent until all objects have been tried.
    pub(super) summary: Option<Summary>,
    pub(super) last_pass_time: Option<String>,
}

impl AuditStatus {
    /// Whether it should replace a status that was written `age` ago.
    pub(super) fn supersedes(&self, written: &Self, age: Duration) -> bool {
        let violations = |status: &Self| status.summary.map(|summary| Summary { pass: 0, ..summary });

        if self.state != written.state || self.summary.is_some() != written.summary.is_some() {
            true
        } else if self.message != written.message || violations(self) != violations(written) {
            age >= VIOLATIONS_INTERVAL
        } else {
            self != written && age >= PROGRESS_INTERVAL
        }
    }
}

/// Sets or removes the status of the Plugin with this name and UID.
pub(super) async fn write(
    client: &dyn ApiClient,
    name: &str,
    uid: &str,
    status: Option<&AuditStatus>,
) -> Result<(), ApiError> {
    let patch = json!({ "metadata": { "uid": uid }, "status": { "audit": status } });
    let at = ResourceRef::new(&PLUGINS, "", name).subresource("status");
    client.patch(at, PatchType::Merge, patch.to_string().into(), &write_options()).await.map(drop)
}

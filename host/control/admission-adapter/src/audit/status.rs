//! `status.audit` of a Plugin.

use super::FIELD_MANAGER;
use orlop_client::{Api, ApiClient, ApiError, Patch};
use orlop_plugin_api::{AuditStatus, AuditSummary, Plugin};
use serde_json::json;
use std::time::Duration;

/// The minimum time between writes that change only the numbers of violations.
const VIOLATIONS_INTERVAL: Duration = Duration::from_secs(5);
/// The same for less important changes. A Plugin can contain its module, so writing it is expensive.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(60);

/// Whether `status` should replace one that was written `age` ago.
pub(super) fn supersedes(status: &AuditStatus, written: &AuditStatus, age: Duration) -> bool {
    let violations = |status: &AuditStatus| status.summary.map(|summary| AuditSummary { pass: 0, ..summary });

    if status.state != written.state || status.summary.is_some() != written.summary.is_some() {
        true
    } else if status.message != written.message || violations(status) != violations(written) {
        age >= VIOLATIONS_INTERVAL
    } else {
        status != written && age >= PROGRESS_INTERVAL
    }
}

/// Sets or removes the status of the Plugin with this name and UID.
pub(super) async fn write(
    client: &dyn ApiClient,
    name: &str,
    uid: &str,
    status: Option<&AuditStatus>,
) -> Result<(), ApiError> {
    let patch = Patch::merge(json!({ "status": { "audit": status } })).if_uid(uid);
    Api::<Plugin>::all(client).with_field_manager(FIELD_MANAGER).patch_status(name, patch).await.map(drop)
}

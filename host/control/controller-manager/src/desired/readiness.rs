//! Finds out whether a primary's `Ready` condition is the controller's, when a failed run cannot tell. Pure.
//!
//! The primary may be a Pod, or another operator's object, whose readiness does not depend on this controller.

use super::lists;
use crate::plan::{Condition, ConditionStatus};
use orlop_apimachinery::json::list;
use orlop_apimachinery::{ErrorChain, Object};

const READY: &str = "Ready";

/// Adds `Ready` to the conditions of a failed run, if `manager` has written the primary's.
pub(crate) fn include_own_ready(conditions: &mut Vec<Condition>, primary: &Object, manager: &str) {
    if conditions.iter().all(|condition| condition.kind != READY) && has_written_ready(primary, manager) {
        conditions.push(Condition {
            kind: READY.to_owned(),
            status: ConditionStatus::False,
            reason: String::new(),
            message: String::new(),
        });
    }
}

fn has_written_ready(primary: &Object, manager: &str) -> bool {
    let conditions = primary.value_at("status.conditions");
    let entries = match lists::managed_entries(primary) {
        Ok(entries) => entries,
        Err(error) => {
            tracing::warn!(error = %ErrorChain(&error), "the condition Ready is left unchanged");
            return false;
        }
    };
    let (own, others): (Vec<_>, Vec<_>) = entries
        .iter()
        .filter(|entry| entry.subresource == "status")
        .partition(|entry| entry.manager == manager);

    // An atomic list belongs to its last writer, which may have changed only another condition.
    let has_ready = list(&conditions).iter().any(|condition| condition["type"] == READY);
    let is_only_writer = others.is_empty() || list(&conditions).len() == 1;
    own.iter().any(|entry| {
        let owned = &entry.fields["f:status"]["f:conditions"];
        let is_atomic = owned.as_object().is_some_and(serde_json::Map::is_empty);
        owned[r#"k:{"type":"Ready"}"#]["f:status"].is_object() || is_atomic && has_ready && is_only_writer
    })
}

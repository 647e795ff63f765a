//! Finds out whether a primary's `Ready` condition is the controller's, when a failed run cannot tell. Pure.
//!
//! The primary may be a Pod, or another operator's object, whose readiness does not depend on this controller.

use crate::plan::{Condition, ConditionStatus};
use orlop_apimachinery::Object;
use orlop_apimachinery::json::list;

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
    let entries = primary.value_at("metadata.managedFields");
    let (own, others): (Vec<_>, Vec<_>) = list(&entries)
        .iter()
        .filter(|entry| entry["subresource"] == "status")
        .partition(|entry| entry["manager"] == manager);

    // An atomic list belongs to its last writer, which may have changed only another condition.
    let has_ready = list(&conditions).iter().any(|condition| condition["type"] == READY);
    let is_only_writer = others.is_empty() || list(&conditions).len() == 1;
    own.iter().any(|entry| {
        let owned = &entry["fieldsV1"]["f:status"]["f:conditions"];
        let is_atomic = owned.as_object().is_some_and(serde_json::Map::is_empty);
        owned[r#"k:{"type":"Ready"}"#]["f:status"].is_object() || is_atomic && has_ready && is_only_writer
    })
}

//! `flowcontrol.apiserver.k8s.io/v1`: API Priority and Fairness.
//!
//! Source: `pkg/apis/flowcontrol` and `pkg/registry/flowcontrol`.

mod defaults;
mod flowschemas;
mod prioritylevelconfigurations;

pub use defaults::{flow_schemas, priority_levels};

use crate::json::{items, text};
use crate::row::{Resource, Subresource};
use orlop_apimachinery::field::{Path, duplicate, required};
use orlop_apimachinery::status::Cause;
use serde_json::Value;
use std::collections::BTreeSet;

/// Group of both types.
pub const GROUP: &str = "flowcontrol.apiserver.k8s.io";

pub(crate) fn rows() -> Vec<Resource> {
    let schemas = Resource::new(GROUP, "flowschemas", "FlowSchema", flowschemas::FlowSchemas);
    let levels = Resource::new(
        GROUP,
        "prioritylevelconfigurations",
        "PriorityLevelConfiguration",
        prioritylevelconfigurations::PriorityLevelConfigurations,
    );
    [schemas, levels].into_iter().map(|row| row.cluster().with([Subresource::status()])).collect()
}

/// Validates `status.conditions`.
fn condition_errors(object: &Value) -> Vec<Cause> {
    let path = Path::new("status").child("conditions");
    let mut seen = BTreeSet::new();
    let mut out = Vec::new();
    for (i, condition) in items(object, &["status", "conditions"]).iter().enumerate() {
        let (kind, here) = (text(condition, &["type"]), path.index(i).child("type"));
        if !seen.insert(kind) {
            out.push(duplicate(&here, kind));
        }
        if kind.is_empty() {
            out.push(required(&here, "must not be empty"));
        }
    }
    out
}

#[cfg(test)]
mod tests;

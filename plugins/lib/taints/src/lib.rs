//! Computes how long node and device taints are tolerated, and evicts pods afterwards.

use orlop_sdk::apimachinery::toleration;
use orlop_sdk::controller::{Condition, Event, Meta, Write, now_text};
use orlop_sdk::serde_json::json;
use serde::Deserialize;

/// A toleration of a pod or of a device request.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Toleration {
    key: String,
    operator: String,
    value: String,
    effect: String,
    toleration_seconds: Option<i64>,
}

/// A taint of a node or of a device.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Taint {
    key: String,
    value: String,
    pub effect: String,
    pub time_added: Option<String>,
}

impl Toleration {
    fn tolerates(&self, taint: &Taint) -> bool {
        let Self { key, operator, value, effect, .. } = self;
        let taint = toleration::Taint { key: &taint.key, value: &taint.value, effect: &taint.effect };
        toleration::Toleration { key, operator, value, effect }.tolerates(&taint)
    }
}

/// How long a set of taints is tolerated.
pub enum Grant {
    Nothing,
    Forever,
    Milliseconds(i64),
}

/// Returns the shortest time for which any of the taints is tolerated.
#[must_use]
pub fn grant(tolerations: &[Toleration], taints: &[&Taint]) -> Grant {
    let mut shortest: Option<i64> = None;
    for taint in taints {
        let mut used = tolerations.iter().filter(|t| t.tolerates(taint)).peekable();
        if used.peek().is_none() {
            return Grant::Nothing;
        }
        for seconds in used.filter_map(|t| t.toleration_seconds) {
            let seconds = seconds.max(0);
            shortest = Some(shortest.map_or(seconds, |s| s.min(seconds)));
        }
    }
    shortest.map_or(Grant::Forever, |s| Grant::Milliseconds(s.saturating_mul(1000)))
}

/// Sets a pod's `DisruptionTarget` condition with the given reason and message, and deletes the pod.
#[must_use]
pub fn evict(pod: &Meta, conditions: &[Condition], why: (&str, &str), event: Event, now: i64) -> [Write; 2] {
    let mut conditions: Vec<Condition> =
        conditions.iter().filter(|c| c.kind != "DisruptionTarget").cloned().collect();
    conditions.push(Condition {
        kind: "DisruptionTarget".into(),
        status: "True".into(),
        last_transition_time: Some(now_text(now)),
        reason: why.0.into(),
        message: why.1.into(),
        ..Condition::default()
    });
    let mark = Write::patch("v1", "pods", pod, json!({"status": {"conditions": conditions}}));
    [
        mark.subresource("status").at_revision(pod).ignoring("NotFound"),
        Write::delete("v1", "pods", pod).then(event),
    ]
}

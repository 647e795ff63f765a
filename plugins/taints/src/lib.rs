//! How long taints of nodes and devices are tolerated, and the eviction that follows.

use orlop_sdk::controller::{Condition, Event, Meta, Write, now_text};
use orlop_sdk::serde_json::json;
use serde::Deserialize;

/// Of a pod, or of a request for a device.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Toleration {
    key: String,
    operator: String,
    value: String,
    effect: String,
    toleration_seconds: Option<i64>,
}

/// Of a node, or of a device.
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
        let effect = self.effect.is_empty() || self.effect == taint.effect;
        let key = self.key.is_empty() || self.key == taint.key;
        let value = match self.operator.as_str() {
            "Exists" => true,
            "" | "Equal" => !self.key.is_empty() && self.value == taint.value,
            _ => false,
        };
        effect && key && value
    }
}

/// What tolerations grant against a set of taints.
pub enum Grant {
    Nothing,
    Forever,
    Milliseconds(i64),
}

/// The least that any of the taints is granted.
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

/// Says in a pod's conditions why it goes, by a reason and a message, and deletes it.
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

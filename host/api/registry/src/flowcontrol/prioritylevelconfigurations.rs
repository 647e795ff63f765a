//! PriorityLevelConfigurations, which set a level's share of the server's concurrency and how excess requests are
//! handled.

use super::{condition_errors, priority_levels};
use crate::json::{object, set_default, text};
use crate::{
    AGE_COLUMN, Column, Context, GenerationRule, NAME_COLUMN, Strategy, age_cell, at, keep_all_but_status,
    name_cell,
};
use orlop_apimachinery::field::{Path, forbidden, invalid, not_supported, required};
use orlop_apimachinery::json::key::number;
use orlop_apimachinery::status::Cause;
use serde_json::{Map, Value};

const MAX_QUEUES: i64 = 10_000_000;
/// The number of hash bits available for shuffle sharding.
const HASH_BITS: i64 = 60;

/// The strategy of prioritylevelconfigurations.
#[derive(Clone, Copy, Debug)]
pub(super) struct PriorityLevelConfigurations;

impl Strategy for PriorityLevelConfigurations {
    fn generation_rule(&self) -> GenerationRule {
        GenerationRule::Spec
    }

    fn default(&self, level: &mut Value) {
        let Some(spec) = level.as_object_mut().and_then(|map| object(map, "spec")) else { return };
        if spec.get("type").is_some_and(|kind| kind == "Exempt") {
            set_default(spec, "exempt", Map::new());
        }
        if let Some(exempt) = spec.get_mut("exempt").and_then(Value::as_object_mut) {
            set_default(exempt, "nominalConcurrencyShares", 0);
            set_default(exempt, "lendablePercent", 0);
        }
        let Some(limited) = spec.get_mut("limited").and_then(Value::as_object_mut) else { return };
        set_default(limited, "nominalConcurrencyShares", 30);
        set_default(limited, "lendablePercent", 0);
        let queuing = limited.get_mut("limitResponse").and_then(|response| response.get_mut("queuing"));
        if let Some(queuing) = queuing.and_then(Value::as_object_mut) {
            for (key, value) in [("queues", 64), ("handSize", 8), ("queueLengthLimit", 50)] {
                if queuing.get(key).is_none_or(|known| known.is_null() || *known == 0) {
                    queuing.insert(key.to_owned(), value.into());
                }
            }
        }
    }

    fn prepare_for_create(&self, _cx: &Context<'_>, level: &mut Value) {
        if let Value::Object(map) = level {
            map.remove("status");
        }
    }

    fn prepare_for_status_update(&self, _cx: &Context<'_>, new: &mut Value, old: &Value) {
        keep_all_but_status(new, old);
    }

    fn validate(&self, _cx: &Context<'_>, level: &Value) -> Vec<Cause> {
        errors(level)
    }

    fn validate_status_update(&self, _cx: &Context<'_>, new: &Value, _old: &Value) -> Vec<Cause> {
        condition_errors(new)
    }

    fn columns(&self) -> &'static [Column] {
        const {
            &[
                NAME_COLUMN,
                Column::new(
                    "Type",
                    "`type` indicates whether this priority level is subject to limitation on request execution.",
                ),
                Column::new(
                    "NominalConcurrencyShares",
                    "`nominalConcurrencyShares` (NCS) contributes to the computation of the NominalConcurrencyLimit (NominalCL) of this level.",
                ),
                Column::new("Queues", "`queues` is the number of queues for this priority level."),
                Column::new(
                    "HandSize",
                    "`handSize` is a small positive number that configures the shuffle sharding of requests into queues.",
                ),
                Column::new(
                    "QueueLengthLimit",
                    "`queueLengthLimit` is the maximum number of requests allowed to be waiting in a given queue of this priority level at a time.",
                ),
                AGE_COLUMN,
            ]
        }
    }

    fn cells(&self, cx: &Context<'_>, level: &Value) -> Vec<Value> {
        let cell = |path: &[&str]| at(level, path).cloned().unwrap_or_else(|| "<none>".into());
        let queuing = |key| cell(&["spec", "limited", "limitResponse", "queuing", key]);
        vec![
            name_cell(level),
            text(level, &["spec", "type"]).into(),
            cell(&["spec", "limited", "nominalConcurrencyShares"]),
            queuing("queues"),
            queuing("handSize"),
            queuing("queueLengthLimit"),
            age_cell(cx, level),
        ]
    }
}

pub(super) fn errors(level: &Value) -> Vec<Cause> {
    let mut out = Vec::new();
    let (name, path) = (text(level, &["metadata", "name"]), Path::new("spec"));
    let kind = text(level, &["spec", "type"]);
    let part = |key| at(level, &["spec", key]).filter(|part| !part.is_null());
    if (name == "exempt") != (kind == "Exempt") {
        let reason = "type must be 'Exempt' if and only if name is 'exempt'";
        out.push(invalid(&path.child("type"), kind, reason));
    }
    match (kind, part("limited"), part("exempt")) {
        ("Exempt", limited, exempt) => {
            if limited.is_some() {
                out.push(forbidden(&path.child("limited"), "must be nil if the type is not Limited"));
            }
            exempt.into_iter().for_each(|exempt| shares(exempt, &path.child("exempt"), &mut out));
        }
        ("Limited", limited, exempt) => {
            if exempt.is_some() {
                out.push(forbidden(&path.child("exempt"), "must be nil if the type is Limited"));
            }
            match limited {
                None => out.push(required(&path.child("limited"), "must not be empty when type is Limited")),
                Some(limited) => limited_errors(limited, &path.child("limited"), &mut out),
            }
        }
        (other, ..) => out.push(not_supported(&path.child("type"), other, &["Exempt", "Limited"])),
    }
    // The exempt level is not compared, because its shares may be changed.
    let fixed = priority_levels().into_iter().nth(1).filter(|_| name == "catch-all");
    if fixed.is_some_and(|fixed| fixed.get("spec") != level.get("spec")) {
        let spec = level.get("spec").cloned().unwrap_or_default();
        out.push(invalid(&path, spec, &format!("spec of '{name}' must equal the fixed value")));
    }
    out
}

fn shares(part: &Value, path: &Path, out: &mut Vec<Cause>) {
    let nominal = number(part, "nominalConcurrencyShares");
    if nominal < 0 {
        out.push(invalid(&path.child("nominalConcurrencyShares"), nominal, "must be a non-negative integer"));
    }
    let lendable = number(part, "lendablePercent");
    if !(0..=100).contains(&lendable) {
        out.push(invalid(&path.child("lendablePercent"), lendable, "must be between 0 and 100, inclusive"));
    }
}

fn limited_errors(limited: &Value, path: &Path, out: &mut Vec<Cause>) {
    shares(limited, path, out);
    let borrowing = number(limited, "borrowingLimitPercent");
    if borrowing < 0 {
        let reason = "if specified, must be a non-negative integer";
        out.push(invalid(&path.child("borrowingLimitPercent"), borrowing, reason));
    }
    let here = path.child("limitResponse");
    let queuing = at(limited, &["limitResponse", "queuing"]).filter(|queuing| !queuing.is_null());
    match (text(limited, &["limitResponse", "type"]), queuing) {
        ("Reject", None) => {}
        ("Reject", Some(_)) => {
            let reason = "must be nil if limited.limitResponse.type is not Limited";
            out.push(forbidden(&here.child("queuing"), reason));
        }
        ("Queue", None) => {
            let reason = "must not be empty if limited.limitResponse.type is Limited";
            out.push(required(&here.child("queuing"), reason));
        }
        ("Queue", Some(queuing)) => queuing_errors(queuing, &here.child("queuing"), out),
        (other, _) => out.push(not_supported(&here.child("type"), other, &["Queue", "Reject"])),
    }
}

fn queuing_errors(queuing: &Value, path: &Path, out: &mut Vec<Cause>) {
    let mut error = |key: &str, value: i64, reason: &str| out.push(invalid(&path.child(key), value, reason));
    let [length, queues, hand] = ["queueLengthLimit", "queues", "handSize"].map(|key| number(queuing, key));
    if length <= 0 {
        error("queueLengthLimit", length, "must be positive");
    }
    if queues <= 0 {
        error("queues", queues, "must be positive");
    } else if queues > MAX_QUEUES {
        error("queues", queues, &format!("must not be greater than {MAX_QUEUES}"));
    }
    if hand <= 0 {
        error("handSize", hand, "must be positive");
    } else if hand > queues {
        error("handSize", hand, &format!("should not be greater than queues ({queues})"));
    } else if entropy(queues, hand) > HASH_BITS {
        let reason = format!(
            "required entropy bits of deckSize {queues} and handSize {hand} should not be greater than {HASH_BITS}"
        );
        error("handSize", hand, &reason);
    }
}

/// Returns the number of hash bits needed to choose any hand of queues.
fn entropy(queues: i64, hand: i64) -> i64 {
    // A larger hand always exceeds the limit, so stop counting there.
    let bits = (0..hand.min(HASH_BITS + 1)).map(|dealt| ((queues - dealt) as f64).log2()).sum::<f64>();
    bits.ceil() as i64
}

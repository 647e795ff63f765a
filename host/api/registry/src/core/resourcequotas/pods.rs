//! Computes the quota usage of a pod.
//!
//! Source: `pkg/quota/v1/evaluator/core/pods.go`, `component-helpers/resource`.

use super::footprint::IMPLICIT_PREFIX;
use super::{Amounts, amounts};
use crate::at;
use crate::json::{items, number, text};
use orlop_apimachinery::quantity::{Format, Quantity};
use orlop_apimachinery::resources::{is_extended, is_hugepages, is_pod_level, pod_limits, pod_requests};
use serde_json::Value;
use std::collections::BTreeSet;

/// Resources that every container must specify if a quota tracks them. Upstream considers this a mistake and does not
/// extend it to other resources.
const REQUIRED_RESOURCES: [&str; 6] =
    ["cpu", "limits.cpu", "limits.memory", "memory", "requests.cpu", "requests.memory"];

/// How long a working node can take to remove a pod whose grace period is short. The removal of an overdue pod refunds
/// nothing, because a recount may have done that already.
const MIN_OVERDUE_SECONDS: i64 = 30;

/// Returns whether a pod no longer counts: it has terminated, or its deletion is overdue by its grace period, because
/// its node may be lost.
fn is_terminal(pod: &Value, now: jiff::Timestamp) -> bool {
    if matches!(text(pod, &["status", "phase"]), "Failed" | "Succeeded") {
        return true;
    }
    let is_overdue =
        |it: &Value| it["type"] == orlop_batch::condition::TERMINATION_OVERDUE && it["status"] == "True";
    if items(pod, &["status", "conditions"]).iter().any(is_overdue) {
        return true;
    }
    let end = text(pod, &["metadata", "deletionTimestamp"]).parse::<jiff::Timestamp>();
    let grace = number(pod, &["metadata", "deletionGracePeriodSeconds"]);
    end.is_ok_and(|end| now.as_second() > end.as_second().saturating_add(grace.max(MIN_OVERDUE_SECONDS)))
}

pub(super) fn usage(pod: &Value, now: jiff::Timestamp) -> Amounts {
    if is_terminal(pod, now) {
        return Amounts::new();
    }
    let spec = pod.get("spec").unwrap_or(&Value::Null);
    let mut out = named(&pod_requests(spec), &pod_limits(spec));
    out.insert("pods".to_owned(), Quantity::new(1, Format::DecimalSi));
    out
}

/// Maps requests and limits to quota resource names.
fn named(requests: &Amounts, limits: &Amounts) -> Amounts {
    let mut out = Amounts::new();
    for (name, amount) in requests {
        let is_own = matches!(name.as_str(), "cpu" | "memory" | "ephemeral-storage") || is_hugepages(name);
        if is_own {
            out.insert(name.clone(), *amount);
        }
        if is_own || is_extended(name) || name.starts_with(IMPLICIT_PREFIX) {
            out.insert(format!("requests.{name}"), *amount);
        }
    }
    for name in ["cpu", "memory", "ephemeral-storage"] {
        out.extend(limits.get(name).map(|amount| (format!("limits.{name}"), *amount)));
    }
    out
}

/// Returns the required resources that containers omit, each with the names of those containers.
pub(super) fn unspecified(pod: &Value) -> Vec<(&'static str, BTreeSet<String>)> {
    let whole = |kind| at(pod, &["spec", "resources", kind]).and_then(Value::as_object).into_iter().flatten();
    if ["requests", "limits"].into_iter().flat_map(whole).any(|(name, _)| is_pod_level(name)) {
        return Vec::new();
    }
    let containers =
        ["containers", "initContainers"].into_iter().flat_map(|list| items(pod, &["spec", list]));
    let said = containers.map(|container| {
        let of = |kind| amounts(at(container, &["resources", kind]));
        (text(container, &["name"]), named(&of("requests"), &of("limits")))
    });
    let said: Vec<(&str, Amounts)> = said.collect();
    let lacking = REQUIRED_RESOURCES.into_iter().map(|name| {
        let lacks = said.iter().filter(|(_, said)| !said.contains_key(name));
        let containers: BTreeSet<String> = lacks.map(|(container, _)| (*container).to_owned()).collect();
        (name, containers)
    });
    lacking.filter(|(_, containers)| !containers.is_empty()).collect()
}

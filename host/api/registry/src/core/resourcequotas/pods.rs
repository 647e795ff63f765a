//! What a pod takes.
//!
//! Source: `pkg/quota/v1/evaluator/core/pods.go`, `component-helpers/resource`.

use super::{Amounts, amounts, footprint};
use crate::at;
use crate::json::{items, number, text};
use orlop_apimachinery::quantity::{Format, Quantity};
use serde_json::Value;
use std::collections::BTreeSet;

/// What containers must say where a quota counts it. Upstream calls it a mistake, which nothing else repeats.
const DEMANDED: [&str; 6] =
    ["cpu", "limits.cpu", "limits.memory", "memory", "requests.cpu", "requests.memory"];

/// What has ended takes nothing, and what should have been gone for as long as it was given does not either: its node may
/// be lost.
fn is_over(pod: &Value, now: jiff::Timestamp) -> bool {
    if matches!(text(pod, &["status", "phase"]), "Failed" | "Succeeded") {
        return true;
    }
    let end = text(pod, &["metadata", "deletionTimestamp"]).parse::<jiff::Timestamp>();
    let grace = number(pod, &["metadata", "deletionGracePeriodSeconds"]);
    end.is_ok_and(|end| now.as_second() > end.as_second().saturating_add(grace))
}

pub(super) fn usage(pod: &Value, now: jiff::Timestamp) -> Amounts {
    if is_over(pod, now) {
        return Amounts::new();
    }
    let (requests, limits) = (effective(pod, "requests"), effective(pod, "limits"));
    let mut out = named(&requests, &limits);
    out.insert("pods".to_owned(), Quantity::new(1, Format::DecimalSi));
    out
}

fn add(sum: &mut Amounts, more: &Amounts) {
    for (name, amount) in more {
        sum.entry(name.clone()).and_modify(|sum| *sum = sum.add(*amount)).or_insert(*amount);
    }
}

fn raise(to: &mut Amounts, least: &Amounts) {
    for (name, amount) in least {
        to.entry(name.clone()).and_modify(|to| *to = (*to).max(*amount)).or_insert(*amount);
    }
}

fn is_set_for_pods(name: &str) -> bool {
    matches!(name, "cpu" | "memory") || name.starts_with("hugepages-")
}

/// Requests or limits of a pod: the sum of what runs together, or what its init containers take where that is more.
fn effective(pod: &Value, kind: &str) -> Amounts {
    let of = |owner: &Value| amounts(at(owner, &["resources", kind]));
    let (mut total, mut sidecars, mut peak) = (Amounts::new(), Amounts::new(), Amounts::new());
    for container in items(pod, &["spec", "containers"]) {
        add(&mut total, &of(container));
    }
    for container in items(pod, &["spec", "initContainers"]) {
        let mut now = sidecars.clone();
        add(&mut now, &of(container));
        raise(&mut peak, &now);
        if text(container, &["restartPolicy"]) == "Always" {
            sidecars = now;
        }
    }
    add(&mut total, &sidecars);
    raise(&mut total, &peak);
    // What is said of the pod as a whole stands for all containers.
    let whole = at(pod, &["spec"]).map(of).unwrap_or_default();
    total.extend(whole.into_iter().filter(|(name, _)| is_set_for_pods(name)));
    let mut overhead = amounts(at(pod, &["spec", "overhead"]));
    if kind == "limits" {
        // Nothing limits what has no limit.
        overhead.retain(|name, _| total.get(name).is_some_and(|limit| !limit.is_zero()));
    }
    add(&mut total, &overhead);
    total
}

/// The names that quotas have for requests and limits.
fn named(requests: &Amounts, limits: &Amounts) -> Amounts {
    let mut out = Amounts::new();
    for (name, amount) in requests {
        let is_own =
            matches!(name.as_str(), "cpu" | "memory" | "ephemeral-storage") || name.starts_with("hugepages-");
        if is_own {
            out.insert(name.clone(), *amount);
        }
        if is_own || footprint::is_extended(name) {
            out.insert(format!("requests.{name}"), *amount);
        }
    }
    for name in ["cpu", "memory", "ephemeral-storage"] {
        out.extend(limits.get(name).map(|amount| (format!("limits.{name}"), *amount)));
    }
    out
}

/// Which of the demanded resources which containers leave out.
pub(super) fn unspecified(pod: &Value) -> Vec<(&'static str, BTreeSet<String>)> {
    let whole = |kind| at(pod, &["spec", "resources", kind]).and_then(Value::as_object).into_iter().flatten();
    if ["requests", "limits"].into_iter().flat_map(whole).any(|(name, _)| is_set_for_pods(name)) {
        return Vec::new();
    }
    let containers =
        ["containers", "initContainers"].into_iter().flat_map(|list| items(pod, &["spec", list]));
    let said = containers.map(|container| {
        let of = |kind| amounts(at(container, &["resources", kind]));
        (text(container, &["name"]), named(&of("requests"), &of("limits")))
    });
    let said: Vec<(&str, Amounts)> = said.collect();
    let lacking = DEMANDED.into_iter().map(|name| {
        let lacks = said.iter().filter(|(_, said)| !said.contains_key(name));
        let containers: BTreeSet<String> = lacks.map(|(container, _)| (*container).to_owned()).collect();
        (name, containers)
    });
    lacking.filter(|(_, containers)| !containers.is_empty()).collect()
}

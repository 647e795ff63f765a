//! What a write does to a quota, and whether it may.

use super::footprint::{Footprint, counted};
use super::{Amounts, amounts, scopes};
use crate::at;
use crate::json::text;
use orlop_apimachinery::quantity::Quantity;
use serde_json::{Map, Value};
use std::collections::BTreeSet;

/// What a write changes of what a namespace takes.
#[derive(Clone, Debug)]
pub struct Consumption {
    /// The object before; `None` where it is new.
    pub old: Option<Footprint>,
    /// The object after; `None` where it goes.
    pub new: Option<Footprint>,
    /// Whether the write may be refused. What has happened already is counted in any case.
    pub is_limited: bool,
}

fn counts(quota: &Value, footprint: &Footprint) -> bool {
    scopes::match_all(quota, footprint.facts.as_ref())
}

fn names(quota: &Value, footprint: &Footprint, hard: &Amounts) -> Vec<String> {
    let is_of =
        |name: &&String| counted(name) == Some((footprint.group.as_str(), footprint.resource.as_str()));
    if counts(quota, footprint) { hard.keys().filter(is_of).cloned().collect() } else { Vec::new() }
}

/// Whether an object says what a quota wants to know, and the quota what is used.
///
/// # Errors
/// Why not, in upstream's words.
pub fn demand(quota: &Value, consumption: &Consumption) -> Result<(), String> {
    let Some(new) = consumption.new.as_ref().filter(|_| consumption.is_limited) else { return Ok(()) };
    let names = names(quota, new, &amounts(at(quota, &["status", "hard"])));
    let quota_name = text(quota, &["metadata", "name"]);
    // Only what is new can still be told to say more.
    if consumption.old.is_none() {
        let missing = new.unspecified.iter().filter(|(name, _)| names.iter().any(|n| n == name));
        let missing = missing.map(|(name, containers)| {
            format!("{name} for: {}", containers.iter().map(String::as_str).collect::<Vec<_>>().join(","))
        });
        let missing: Vec<String> = missing.collect();
        if !missing.is_empty() {
            return Err(format!("failed quota: {quota_name}: must specify {}", missing.join("; ")));
        }
    }
    let used = amounts(at(quota, &["status", "used"]));
    if names.iter().any(|name| !used.contains_key(name)) {
        return Err(format!("status unknown for quota: {quota_name}, resources: {}", names.join(",")));
    }
    Ok(())
}

/// `status.used` after the write; `None` where it stays as it is.
///
/// # Errors
/// What is exceeded, in upstream's words.
pub fn charge(quota: &Value, consumption: &Consumption) -> Result<Option<Value>, String> {
    let hard = amounts(at(quota, &["status", "hard"]));
    let used = amounts(at(quota, &["status", "used"]));
    let of = |footprint: &Option<Footprint>| {
        let counted = footprint.as_ref().filter(|footprint| counts(quota, footprint));
        counted.map(|footprint| footprint.amounts.clone()).unwrap_or_default()
    };
    let (before, after) = (of(&consumption.old), of(&consumption.new));
    let (mut now, mut requested, mut exceeded) = (used.clone(), Amounts::new(), BTreeSet::new());
    for (name, limit) in &hard {
        let amount = |list: &Amounts| list.get(name).copied().unwrap_or_default();
        let (had, has) = (amount(&before), amount(&after));
        if had == has || !used.contains_key(name) {
            continue;
        }
        let sum = amount(&used).add(has).sub(had);
        if has > had {
            requested.insert(name.clone(), has.sub(had));
            if sum > *limit {
                exceeded.insert(name.as_str());
            }
        }
        now.insert(name.clone(), if sum.signum() < 0 { Quantity::default() } else { sum });
    }
    if consumption.is_limited && !exceeded.is_empty() {
        let shown = |list: &Amounts| {
            let amount = |name: &&str| format!("{name}={}", list.get(*name).copied().unwrap_or_default());
            exceeded.iter().map(amount).collect::<Vec<_>>().join(",")
        };
        return Err(format!(
            "exceeded quota: {}, requested: {}, used: {}, limited: {}",
            text(quota, &["metadata", "name"]),
            shown(&requested),
            shown(&used),
            shown(&hard)
        ));
    }
    Ok((now != used).then(|| list(&now)))
}

fn list(amounts: &Amounts) -> Value {
    amounts
        .iter()
        .map(|(name, amount)| (name.clone(), amount.to_string().into()))
        .collect::<Map<_, _>>()
        .into()
}

/// Group and resource of all objects that a quota counts.
#[must_use]
pub fn tracked(quota: &Value) -> BTreeSet<(String, String)> {
    let hard = amounts(at(quota, &["status", "hard"]));
    let known = hard.keys().filter_map(|name| counted(name));
    known.map(|(group, resource)| (group.to_owned(), resource.to_owned())).collect()
}

/// `status.used` of a quota in a namespace with these objects.
pub fn count(quota: &Value, objects: impl Iterator<Item = Footprint>) -> Value {
    let hard = amounts(at(quota, &["status", "hard"]));
    let names = hard.into_keys().filter(|name| counted(name).is_some());
    let mut used: Amounts = names.map(|name| (name, Quantity::default())).collect();
    for footprint in objects.filter(|footprint| counts(quota, footprint)) {
        for (name, amount) in footprint.amounts {
            if let Some(sum) = used.get_mut(&name) {
                *sum = sum.add(amount);
            }
        }
    }
    list(&used)
}

/// Whether the status says of everything in the spec how much is used.
#[must_use]
pub fn is_settled(quota: &Value) -> bool {
    let (spec, hard) = (amounts(at(quota, &["spec", "hard"])), amounts(at(quota, &["status", "hard"])));
    let used = amounts(at(quota, &["status", "used"]));
    spec == hard && hard.keys().all(|name| used.contains_key(name) || counted(name).is_none())
}

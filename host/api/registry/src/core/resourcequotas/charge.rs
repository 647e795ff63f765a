//! Computes how a write changes a quota's usage, and whether the quota allows it.

use super::footprint::{Footprint, counted, is_extended_request};
use super::{Amounts, amounts, scopes};
use crate::at;
use crate::json::text;
use orlop_apimachinery::quantity::Quantity;
use orlop_apimachinery::resources::ResourceList;
use serde_json::{Map, Value};
use std::collections::BTreeSet;

/// The change in usage that a write causes.
#[derive(Clone, Debug)]
pub struct Consumption {
    /// The old object's usage; `None` for a create.
    pub old: Option<Footprint>,
    /// The new object's usage; `None` for a delete.
    pub new: Option<Footprint>,
    /// Whether the write may be rejected. A change that has already happened is always counted.
    pub is_limited: bool,
}

/// The reason a quota rejects a write. The messages are upstream's, and are returned as 403 Forbidden.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum QuotaError {
    /// Containers omit requests or limits that the quota tracks. The user must set them.
    #[error("failed quota: {quota}: must specify {}", missing_list(missing))]
    Unspecified {
        quota: String,
        /// Each missing resource with the names of the containers that omit it.
        missing: Vec<(&'static str, BTreeSet<String>)>,
    },
    /// The quota's usage has not been computed yet. Retryable.
    #[error("status unknown for quota: {quota}, resources: {}", resources.join(","))]
    StatusUnknown { quota: String, resources: Vec<String> },
    /// The write would exceed the quota. The lists hold only the exceeded resources.
    #[error(
        "exceeded quota: {quota}, requested: {}, used: {}, limited: {}",
        amount_list(requested),
        amount_list(used),
        amount_list(limited)
    )]
    Exceeded { quota: String, requested: ResourceList, used: ResourceList, limited: ResourceList },
}

fn missing_list(missing: &[(&str, BTreeSet<String>)]) -> String {
    let entries = missing.iter().map(|(name, containers)| {
        format!("{name} for: {}", containers.iter().map(String::as_str).collect::<Vec<_>>().join(","))
    });
    entries.collect::<Vec<_>>().join("; ")
}

fn amount_list(amounts: &ResourceList) -> String {
    amounts.iter().map(|(name, amount)| format!("{name}={amount}")).collect::<Vec<_>>().join(",")
}

fn counts(quota: &Value, footprint: &Footprint) -> bool {
    scopes::match_all(quota, footprint.facts.as_ref())
}

fn names(quota: &Value, footprint: &Footprint, hard: &Amounts) -> Vec<String> {
    let is_of =
        |name: &&String| counted(name) == Some((footprint.group.as_str(), footprint.resource.as_str()));
    if counts(quota, footprint) { hard.keys().filter(is_of).cloned().collect() } else { Vec::new() }
}

/// Checks that an object specifies the resources that the quota tracks, and that the quota's usage is known.
///
/// # Errors
/// [`QuotaError::Unspecified`] or [`QuotaError::StatusUnknown`].
pub fn demand(quota: &Value, consumption: &Consumption) -> Result<(), QuotaError> {
    let Some(new) = consumption.new.as_ref().filter(|_| consumption.is_limited) else { return Ok(()) };
    let names = names(quota, new, &amounts(at(quota, &["status", "hard"])));
    let quota_name = text(quota, &["metadata", "name"]);
    // Only a new object can be required to specify more.
    if consumption.old.is_none() {
        let missing = new.unspecified.iter().filter(|(name, _)| names.iter().any(|n| n == name));
        let missing: Vec<_> = missing.cloned().collect();
        if !missing.is_empty() {
            return Err(QuotaError::Unspecified { quota: quota_name.to_owned(), missing });
        }
    }
    let used = amounts(at(quota, &["status", "used"]));
    if names.iter().any(|name| !used.contains_key(name)) {
        return Err(QuotaError::StatusUnknown { quota: quota_name.to_owned(), resources: names });
    }
    Ok(())
}

/// Returns `status.used` after the write, or `None` if it does not change.
///
/// # Errors
/// [`QuotaError::Exceeded`]
pub fn charge(quota: &Value, consumption: &Consumption) -> Result<Option<Value>, QuotaError> {
    let hard = amounts(at(quota, &["status", "hard"]));
    let used = amounts(at(quota, &["status", "used"]));
    let of = |footprint: &Option<Footprint>| {
        let counted = footprint.as_ref().filter(|footprint| counts(quota, footprint));
        counted.map(|footprint| footprint.charged_to(quota)).unwrap_or_default()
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
        let only_exceeded = |list: &Amounts| {
            let amount = |name: &&str| ((*name).to_owned(), list.get(*name).copied().unwrap_or_default());
            exceeded.iter().map(amount).collect()
        };
        return Err(QuotaError::Exceeded {
            quota: text(quota, &["metadata", "name"]).to_owned(),
            requested: only_exceeded(&requested),
            used: only_exceeded(&used),
            limited: only_exceeded(&hard),
        });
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
    let claims =
        hard.keys().any(|name| is_extended_request(name)).then_some(("resource.k8s.io", "resourceclaims"));
    let known = hard.keys().filter_map(|name| counted(name)).chain(claims);
    known.map(|(group, resource)| (group.to_owned(), resource.to_owned())).collect()
}

/// `status.used` of a quota in a namespace with these objects.
pub fn count(quota: &Value, objects: impl Iterator<Item = Footprint>) -> Value {
    let hard = amounts(at(quota, &["status", "hard"]));
    let names = hard.into_keys().filter(|name| counted(name).is_some());
    let mut used: Amounts = names.map(|name| (name, Quantity::default())).collect();
    for footprint in objects.filter(|footprint| counts(quota, footprint)) {
        for (name, amount) in footprint.charged_to(quota) {
            if let Some(sum) = used.get_mut(&name) {
                *sum = sum.add(amount);
            }
        }
    }
    list(&used)
}

/// Returns whether the status reports the usage of every resource in the spec.
#[must_use]
pub fn is_settled(quota: &Value) -> bool {
    let (spec, hard) = (amounts(at(quota, &["spec", "hard"])), amounts(at(quota, &["status", "hard"])));
    let used = amounts(at(quota, &["status", "used"]));
    spec == hard && hard.keys().all(|name| used.contains_key(name) || counted(name).is_none())
}

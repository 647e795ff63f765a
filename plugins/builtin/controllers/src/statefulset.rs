//! The `statefulset-controller`, which maintains the pods of a StatefulSet, each with a stable name and volumes.
//!
//! Source of the behavior and messages: `k8s.io/kubernetes/pkg/controller/statefulset`.

mod claims;
mod identity;
mod model;
mod replicas;
mod revisions;
mod rollout;
mod status;
mod steps;

use orlop_replicas::claim_pods;
use orlop_sdk::apimachinery::Selector;
use orlop_sdk::controller::{Controller, Item, OwnerReference, Plan};

/// The plugin; it has no configuration.
#[derive(Debug)]
pub struct StatefulSet;

impl Controller for StatefulSet {
    fn new(_config: &[u8]) -> Result<Self, String> {
        Ok(Self)
    }

    fn reconcile(&self, item: &Item<'_>, now: i64) -> Plan {
        plan(item, now).unwrap_or_else(Plan::error)
    }
}

fn plan(item: &Item<'_>, now: i64) -> Result<Plan, String> {
    let Some(set) = item.object::<model::StatefulSet>()? else { return Ok(Plan::default()) };
    let Ok(selector) = Selector::from_label_selector(&set.spec.selector) else { return Ok(Plan::default()) };
    let owner = OwnerReference::controller_of("apps/v1", "StatefulSet", &set.metadata);
    let (pods, claimed) = claim_pods(item, &owner, |meta| {
        identity::ordinal(&set.metadata.name, &meta.name).is_some()
            && selector.matches_with(|key| meta.labels.get(key).map(String::as_str))
    })?;
    let Some(revisions) = revisions::Revisions::of(item, &set, &selector, &owner)? else {
        let count = set.status.collision_count.unwrap_or(0) + 1;
        let status = model::Status { collision_count: Some(count), ..set.status.clone() };
        return Ok(Plan::write(status::report(&set, &status)));
    };
    let claims = item.input("claims")?;
    let state = replicas::State::new(&set, &owner, &revisions, &pods, &claims, now);
    let status = state.status();
    let reports = (status != set.status).then(|| status::report(&set, &status));
    if set.metadata.is_being_deleted() {
        return Ok(Plan::writes(reports.into_iter().collect()));
    }
    let steps = state.steps();
    let mut plan = Plan::default();
    plan.writes.extend(revisions.writes.iter().cloned().chain(claimed));
    if steps.changes_no_pods() {
        plan.writes.extend(revisions.clean_up(&set, &pods));
    }
    // After successful steps, the key is reconciled again and reports the result then. However, the revisions must be
    // in the status before their pods are created or deleted.
    let is_news = (&status.current_revision, &status.update_revision)
        != (&set.status.current_revision, &set.status.update_revision);
    if steps.changes_no_pods() || is_news || item.failure.is_some() {
        plan.writes.extend(reports);
    }
    for left in [steps.wait, state.next_available()].into_iter().flatten() {
        plan.look_again(left);
    }
    plan.writes.extend(steps.into_writes());
    Ok(plan)
}

/// The manifest.
pub const MANIFEST: &str = include_str!("statefulset/manifest.json");

#[cfg(test)]
mod tests;

//! The plan for one DaemonSet.

use crate::daemonset::backoff::Backoff;
use crate::daemonset::manage::State;
use crate::daemonset::model::{DaemonSet, Node, PodSpec, Status};
use crate::daemonset::placement::{Placement, tolerate};
use crate::daemonset::revisions::{HASH, History};
use crate::daemonset::status::report;
use orlop_replicas::{claim_pods, from_template};
use orlop_sdk::apimachinery::Selector;
use orlop_sdk::controller::{Item, OwnerReference, Plan};
use serde_json::{Value, json};

/// The set's annotation and the pods' label that predate ControllerRevisions.
const GENERATION: (&str, &str) = ("deprecated.daemonset.template.generation", "pod-template-generation");

pub(crate) fn reconcile(item: &Item<'_>, now: i64) -> Result<Plan, String> {
    let Some(set) = item.object::<DaemonSet>()? else { return Ok(Plan::default()) };
    let Ok(selector) = Selector::from_label_selector(&set.spec.selector) else { return Ok(Plan::default()) };
    // The API rejects an empty selector, which would match every pod in the namespace.
    if set.metadata.is_being_deleted() || selector.is_everything() {
        return Ok(Plan::default());
    }
    let owner = OwnerReference::controller_of("apps/v1", "DaemonSet", &set.metadata);
    let (pods, claims) = claim_pods::<PodSpec>(item, &owner, |meta| {
        selector.matches_with(|key| meta.labels.get(key).map(String::as_str))
    })?;
    let Some(mut history) = History::of(item, &set, &selector, &owner, &pods)? else {
        let count = set.status.collision_count.unwrap_or(0) + 1;
        return Ok(Plan::write(report(&set, &Status { collision_count: Some(count), ..set.status.clone() })));
    };
    if history.relabels {
        return Ok(Plan { writes: history.writes, memo: item.memo.clone(), ..Plan::default() });
    }
    let nodes: Vec<Node> = item.input("nodes")?;
    let pod = template(&set, &owner, &history.hash);
    let placement = Placement::of(&pod["spec"])?;
    let state = State::new(&set, &history.hash, &placement, &nodes, &pods, now);

    let mut backoff = Backoff::new(&item.memo, set.status.observed_generation, now);
    let mut changes = state.manage(&mut backoff);
    let wait = changes.wait;
    if changes.is_empty() {
        changes = state.roll();
    }
    let mut plan = Plan { memo: backoff.into_memo(), ..Plan::default() };
    plan.writes.append(&mut history.writes);
    plan.writes.extend(claims);
    if changes.is_empty() {
        let limit = set.spec.revision_history_limit.and_then(|l| usize::try_from(l).ok()).unwrap_or(10);
        plan.writes.extend(history.clean_up(limit, &pods));
    }
    // After successful changes, the key is reconciled again and reports the result then.
    if changes.is_empty() || item.failure.is_some() {
        let status = state.status();
        plan.writes.extend((status != set.status).then(|| report(&set, &status)));
    }
    plan.writes.extend(changes.into_writes(&set.metadata.namespace, &pod));
    for left in [wait, state.next_available()].into_iter().flatten() {
        plan.look_again(left);
    }
    Ok(plan)
}

/// Builds a pod of the current revision that is not yet assigned to a node.
fn template(set: &DaemonSet, owner: &OwnerReference, hash: &str) -> Value {
    let mut pod = from_template(&set.spec.template, owner);
    pod["metadata"]["labels"][HASH] = json!(hash);
    if let Some(generation) = set.metadata.annotations.get(GENERATION.0).filter(|g| g.parse::<i64>().is_ok())
    {
        pod["metadata"]["labels"][GENERATION.1] = json!(generation);
    }
    tolerate(&mut pod["spec"]);
    pod
}

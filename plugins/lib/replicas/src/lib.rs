//! The logic of ReplicaSets and ReplicationControllers: adopts, releases, creates and deletes pods, and reports status.
//! Other workload controllers share [`Pod`] and [`history`].
//!
//! The logic is pure: the same item at the same time yields the same plan. Repeating any part of a plan has no effect,
//! because every write has a UID precondition and creations are counted against existing pods.
//!
//! Source of the behavior: `k8s.io/kubernetes/pkg/controller/replicaset`.
//!
//! This is a separate crate because a plugin's crate exports that plugin and cannot be a dependency of another.
#![forbid(unsafe_code)]

pub mod history;
mod ownership;
mod pod;
mod ranking;

pub use ownership::{adopt, claim_pods, release};
pub use pod::{ContainerStatus, Pod, PodCondition, PodSpec, PodStatus, from_template};

use orlop_sdk::apimachinery::Selector;
use orlop_sdk::controller::{Condition, Event, Failure, Item, Object, OwnerReference, Plan, Write, now_text};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The maximum number of creations or deletions in one plan; upstream's `BurstReplicas`.
const BURST: usize = 500;

/// The differences between ReplicaSets and ReplicationControllers.
pub struct Flavor {
    pub api_version: &'static str,
    pub resource: &'static str,
    pub kind: &'static str,
    pub selector: fn(&Value) -> Result<Selector, String>,
    pub terminating_replicas: bool,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Spec {
    replicas: Option<i64>,
    min_ready_seconds: i64,
    selector: Value,
    template: Value,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Status {
    replicas: i64,
    fully_labeled_replicas: i64,
    ready_replicas: i64,
    available_replicas: i64,
    terminating_replicas: Option<i64>,
    observed_generation: i64,
    conditions: Vec<Condition>,
}

type Owner = Object<Spec, Status>;

/// A number of pods that agree in labels, phase, readiness and deletion.
#[derive(Deserialize)]
struct Group {
    count: usize,
    /// Has only those fields, unless the group is one pod of the input `pods` or `orphans`.
    object: Pod,
}

impl Group {
    fn each_of(pods: Vec<Pod>) -> Vec<Self> {
        pods.into_iter().map(|object| Self { count: 1, object }).collect()
    }
}

fn total<'g>(groups: impl IntoIterator<Item = &'g &'g Group>) -> usize {
    groups.into_iter().map(|group| group.count).sum()
}

/// The plan for one ReplicaSet or ReplicationController.
///
/// Counts of pods suffice to create pods and to report status. Individual pods are requested in the memo for as long as
/// some must be released or deleted, or `minReadySeconds` makes the time of their readiness matter.
pub fn reconcile(flavor: &Flavor, item: &Item<'_>, now: i64) -> Result<Plan, String> {
    let Some(owner) = item.object::<Owner>()? else { return Ok(Plan::default()) };
    let Ok(selector) = (flavor.selector)(&owner.spec.selector) else { return Ok(Plan::default()) };
    let has = |input: &str| {
        item.memo["want"].as_array().is_some_and(|names| names.iter().any(|name| name == input))
    };
    let owned = if has("pods") { Group::each_of(item.input("pods")?) } else { item.input("counts")? };
    let orphans = Group::each_of(item.input("orphans")?);
    let matches = |pod: &Pod| selector.matches(&pod.metadata.label_pairs());
    let deleting = owner.metadata.is_being_deleted();
    let reference = OwnerReference::controller_of(flavor.api_version, flavor.kind, &owner.metadata);
    let mut plan = Plan::default();

    let mut active: Vec<&Group> = Vec::new();
    let mut terminating = 0;
    for group in owned.iter().filter(|group| !group.object.is_over()) {
        let pod = &group.object;
        if !matches(pod) {
            if !deleting && !pod.metadata.is_being_deleted() {
                plan.writes.push(release(&reference, "v1", "pods", &pod.metadata));
            }
        } else if pod.metadata.is_being_deleted() {
            terminating += group.count;
        } else {
            active.push(group);
        }
    }
    let releases = !plan.writes.is_empty();
    if !deleting {
        for group in orphans.iter().filter(|group| group.object.is_active() && matches(&group.object)) {
            plan.writes.push(adopt(&reference, "v1", "pods", &group.object.metadata));
            active.push(group);
        }
    }
    active.sort_by(|a, b| a.object.metadata.name.cmp(&b.object.metadata.name));

    let wanted = usize::try_from(owner.spec.replicas.unwrap_or(1)).unwrap_or(0);
    let min_ready = owner.spec.min_ready_seconds;
    let needed: &[&str] = if !deleting && total(&active) > wanted {
        &["pods", "siblings", "related"]
    } else if releases || (min_ready > 0 && active.iter().any(|group| group.object.is_ready())) {
        &["pods"]
    } else {
        &[]
    };
    if !needed.is_empty() {
        plan.memo = json!({"want": needed});
    }
    if !needed.iter().all(|input| has(input)) {
        return Ok(Plan { memo: plan.memo, after_milliseconds: Some(0), ..Plan::default() });
    }

    let changes = if deleting { Vec::new() } else { manage(&reference, &owner, &active, wanted, item, now)? };
    let failure = item.failure.as_ref().filter(|f| f.resource == "pods" && !changes.is_empty());
    let status = status(flavor, &owner, &active, terminating, wanted, failure, now);
    let report = (status != owner.status).then(|| report(flavor, &owner, &status));
    // After successful changes, the key is reconciled again and reports the result then. After a failure, report it
    // before retrying.
    if changes.is_empty() || failure.is_some() {
        plan.writes.extend(report);
    }
    plan.writes.extend(changes);

    let wanted = owner.spec.replicas.unwrap_or(1);
    if min_ready > 0 && status.ready_replicas == wanted && status.available_replicas != wanted {
        let times = active.iter().filter_map(|group| group.object.available_at(min_ready));
        plan.look_again(times.filter(|at| *at > now).min().map_or(min_ready * 1000, |at| at - now));
    }
    Ok(plan)
}

/// Returns the creations or deletions that move the number of active pods toward the desired count.
fn manage(
    reference: &OwnerReference,
    owner: &Owner,
    active: &[&Group],
    wanted: usize,
    item: &Item<'_>,
    now: i64,
) -> Result<Vec<Write>, String> {
    let replicas = total(active);
    if replicas < wanted {
        let mut create = Write::create(
            "v1",
            "pods",
            &owner.metadata.namespace,
            from_template(&owner.spec.template, reference),
        )
        .ignoring("NamespaceTerminating")
        .then(Event::normal("SuccessfulCreate", "Created pod: {name}"))
        .or_else(Event::warning("FailedCreate", "Error creating: {error}"));
        create.count = Some((wanted - replicas).min(BURST));
        return Ok(vec![create]);
    }
    let surplus = (replicas - wanted).min(BURST);
    if surplus == 0 {
        return Ok(Vec::new());
    }
    let related: Vec<Pod> = item.input("related")?;
    let pods: Vec<&Pod> = active.iter().map(|group| &group.object).collect();
    let going = ranking::to_delete(&pods, &related, surplus, now);
    let delete = |pod: &&Pod| {
        Write::delete("v1", "pods", &pod.metadata)
            .in_parallel()
            .then(Event::normal("SuccessfulDelete", format!("Deleted pod: {}", pod.metadata.name)))
            .or_else(Event::warning("FailedDelete", "Error deleting: {error}"))
    };
    Ok(going.iter().map(delete).collect())
}

fn status(
    flavor: &Flavor,
    owner: &Owner,
    active: &[&Group],
    terminating: usize,
    wanted: usize,
    failure: Option<&Failure>,
    now: i64,
) -> Status {
    let template_labels =
        owner.spec.template.pointer("/metadata/labels").cloned().unwrap_or_else(|| json!({}));
    let template = Selector::from_map(&template_labels);
    let min_ready = owner.spec.min_ready_seconds;
    let signed = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
    let count = |f: &dyn Fn(&Pod) -> bool| signed(total(active.iter().filter(|group| f(&group.object))));
    let mut conditions = owner.status.conditions.clone();
    let known = conditions.iter().position(|c| c.kind == "ReplicaFailure");
    match (failure, known) {
        (Some(failure), None) => conditions.push(Condition {
            kind: "ReplicaFailure".into(),
            status: "True".into(),
            last_transition_time: Some(now_text(now)),
            reason: if total(active) < wanted { "FailedCreate" } else { "FailedDelete" }.into(),
            message: failure.message.clone(),
            ..Condition::default()
        }),
        (None, Some(at)) => {
            conditions.remove(at);
        }
        _ => {}
    }
    Status {
        replicas: count(&|_| true),
        fully_labeled_replicas: count(&|p| template.matches(&p.metadata.label_pairs())),
        ready_replicas: count(&Pod::is_ready),
        available_replicas: count(&|p| p.is_available(min_ready, now)),
        terminating_replicas: flavor.terminating_replicas.then(|| signed(terminating)),
        observed_generation: owner.metadata.generation,
        conditions,
    }
}

fn report(flavor: &Flavor, owner: &Owner, status: &Status) -> Write {
    let unless_zero = |n: i64| if n == 0 { Value::Null } else { json!(n) };
    let mut body = json!({"status": {
        "replicas": status.replicas,
        "fullyLabeledReplicas": unless_zero(status.fully_labeled_replicas),
        "readyReplicas": unless_zero(status.ready_replicas),
        "availableReplicas": unless_zero(status.available_replicas),
        "observedGeneration": status.observed_generation,
        "conditions": if status.conditions.is_empty() { Value::Null } else { json!(status.conditions) },
    }});
    if let Some(terminating) = status.terminating_replicas {
        body["status"]["terminatingReplicas"] = json!(terminating);
    }
    Write::patch(flavor.api_version, flavor.resource, &owner.metadata, body)
        .subresource("status")
        .at_revision(&owner.metadata)
}

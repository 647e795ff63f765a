//! Summarizes an object's state in one word, with its problem if it has one.

use orlop_apimachinery::resources::ResourceList;
use orlop_apimachinery::{ErrorChain, Gvr, Object};
use orlop_plugin_api::{PluginState, PluginStatus};
use orlop_types::nullable;
use orlop_types::resources::{
    DAEMON_SETS, DEPLOYMENTS, JOBS, NODES, PERSISTENT_VOLUME_CLAIMS, PLUGINS, PODS, RESOURCE_QUOTAS,
    SERVICES, STATEFUL_SETS,
};
use serde::Deserialize;

/// Messages are truncated to this many characters.
const MAX_MESSAGE_CHARS: usize = 240;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Judged {
    pub(super) state: &'static str,
    pub(super) problem: Option<String>,
}

pub(super) struct Kind {
    pub(super) gvr: &'static Gvr,
    pub(super) namespaced: bool,
    health: fn(&Object, &Status) -> Judged,
}

impl Kind {
    pub(super) fn judge(&self, object: &Object) -> Judged {
        judge(self.health, object)
    }
}

fn judge(health: fn(&Object, &Status) -> Judged, object: &Object) -> Judged {
    let status = object.part("status").map_or(Ok(None), |text| serde_json::from_slice(&text));
    match status {
        Ok(status) => health(object, &status.unwrap_or_default()),
        Err(error) => ill("Unreadable", &format!("cannot parse its status: {error}")),
    }
}

pub(super) static KINDS: [Kind; 10] = [
    Kind { gvr: &NODES, namespaced: false, health: node },
    Kind { gvr: &DEPLOYMENTS, namespaced: true, health: replicated },
    Kind { gvr: &STATEFUL_SETS, namespaced: true, health: replicated },
    Kind { gvr: &DAEMON_SETS, namespaced: true, health: daemon_set },
    Kind { gvr: &JOBS, namespaced: true, health: job },
    Kind { gvr: &RESOURCE_QUOTAS, namespaced: true, health: quota },
    Kind { gvr: &SERVICES, namespaced: true, health: service },
    Kind { gvr: &PERSISTENT_VOLUME_CLAIMS, namespaced: true, health: claim },
    Kind { gvr: &PLUGINS, namespaced: false, health: plugin },
    Kind { gvr: &PODS, namespaced: true, health: pod },
];

/// The status fields of all supported kinds.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Status {
    phase: String,
    conditions: Vec<Condition>,
    init_container_statuses: Vec<Container>,
    container_statuses: Vec<Container>,
    active: u64,
    ready_replicas: u64,
    number_ready: u64,
    desired_number_scheduled: u64,
    load_balancer: LoadBalancer,
    #[serde(deserialize_with = "nullable")]
    hard: ResourceList,
    #[serde(deserialize_with = "nullable")]
    used: ResourceList,
}

/// The spec fields of all supported kinds.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Spec {
    unschedulable: bool,
    replicas: u64,
    r#type: String,
}

/// Judges by the spec, which is parsed only where the status is not enough.
fn by_spec(object: &Object, health: impl FnOnce(Spec) -> Judged) -> Judged {
    match object.part("spec").map_or(Ok(None), |text| serde_json::from_slice(&text)) {
        Ok(spec) => health(spec.unwrap_or_default()),
        Err(error) => ill("Unreadable", &format!("cannot parse its spec: {error}")),
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Condition {
    r#type: String,
    status: String,
    reason: String,
    message: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Container {
    name: String,
    state: State,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct State {
    waiting: Option<Condition>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct LoadBalancer {
    ingress: Vec<serde::de::IgnoredAny>,
}

impl Status {
    fn condition(&self, kind: &str) -> Option<&Condition> {
        self.conditions.iter().find(|condition| condition.r#type == kind)
    }

    fn is(&self, kind: &str) -> bool {
        self.condition(kind).is_some_and(|condition| condition.status == "True")
    }
}

const fn healthy(state: &'static str) -> Judged {
    Judged { state, problem: None }
}

fn ill(state: &'static str, why: &str) -> Judged {
    Judged {
        state,
        problem: Some(if why.is_empty() { state } else { why }.chars().take(MAX_MESSAGE_CHARS).collect()),
    }
}

fn node(object: &Object, status: &Status) -> Judged {
    if !status.is("Ready") {
        return ill("Not ready", status.condition("Ready").map_or("", |ready| &ready.message));
    }
    let pressures = ["MemoryPressure", "DiskPressure", "PIDPressure", "NetworkUnavailable"];
    match pressures.into_iter().find(|pressure| status.is(pressure)) {
        Some(pressure) => ill("Under pressure", pressure),
        None => by_spec(object, |spec| healthy(if spec.unschedulable { "Cordoned" } else { "Ready" })),
    }
}

fn pod(object: &Object, status: &Status) -> Judged {
    let stuck = |container: &Container| {
        let reason = &container.state.waiting.as_ref()?.reason;
        let is_normal = matches!(&**reason, "" | "ContainerCreating" | "PodInitializing");
        (!is_normal).then(|| format!("{}: {reason}", container.name))
    };
    let unplaced =
        status.condition("PodScheduled").filter(|c| c.status == "False" && c.reason != "SchedulingGated");
    match &*status.phase {
        "Succeeded" => healthy("Completed"),
        // Its owner has either replaced it, or is reported as unhealthy itself.
        "Failed" => healthy("Failed"),
        _ if object.is_being_deleted() => healthy("Terminating"),
        _ if status.is("Ready") => healthy("Running"),
        phase => match (
            unplaced,
            status.init_container_statuses.iter().chain(&status.container_statuses).find_map(stuck),
        ) {
            // A pod in a batch queue is `Unschedulable` even while it has a reservation.
            (Some(_), _) if object.label(orlop_batch::JOB_LABEL).is_some() => healthy("Queued"),
            (Some(condition), _) => ill("Unschedulable", &condition.message),
            (None, Some(why)) => ill("Failing", &why),
            (None, None) if phase == "Running" => ill("Not ready", ""),
            (None, None) => healthy("Pending"),
        },
    }
}

fn ready(ready: u64, wanted: u64) -> Judged {
    match ready {
        _ if ready >= wanted => healthy("Ready"),
        0 => ill("Unavailable", &format!("0 of {wanted} ready")),
        _ => ill("Partly ready", &format!("{ready} of {wanted} ready")),
    }
}

fn replicated(object: &Object, status: &Status) -> Judged {
    match status.condition("Progressing").filter(|condition| condition.status == "False") {
        Some(stalled) => ill("Stalled", &stalled.message),
        None => by_spec(object, |spec| ready(status.ready_replicas, spec.replicas)),
    }
}

fn daemon_set(_: &Object, status: &Status) -> Judged {
    ready(status.number_ready, status.desired_number_scheduled)
}

fn job(_: &Object, status: &Status) -> Judged {
    let failure = ["Failed", "FailureTarget"].into_iter().find(|kind| status.is(kind));
    match failure.and_then(|kind| status.condition(kind)) {
        Some(failure) => ill("Failed", &failure.message),
        None if status.is("Complete") || status.is("SuccessCriteriaMet") => healthy("Complete"),
        None if status.is("Suspended") => healthy("Suspended"),
        None if status.active > 0 => healthy("Running"),
        None => healthy("Pending"),
    }
}

/// A full quota is not a problem by itself. A limit of zero forbids a resource, and does not make the quota full.
fn quota(_: &Object, Status { hard, used, .. }: &Status) -> Judged {
    let is_full =
        used.iter().any(|(name, used)| !used.is_zero() && hard.get(name).is_some_and(|hard| used >= hard));
    healthy(if is_full { "Full" } else { "Available" })
}

fn service(object: &Object, status: &Status) -> Judged {
    by_spec(object, |spec| match spec.r#type == "LoadBalancer" && status.load_balancer.ingress.is_empty() {
        true => ill("No address", "its load balancer has no address"),
        false => healthy("Ready"),
    })
}

fn claim(_: &Object, status: &Status) -> Judged {
    match &*status.phase {
        "Bound" => healthy("Bound"),
        "Lost" => ill("Lost", "its volume no longer exists"),
        // The PVC may be waiting for its first pod. If there is a problem, that pod reports it.
        _ => healthy("Pending"),
    }
}

fn plugin(object: &Object, _: &Status) -> Judged {
    let status = match PluginStatus::of(object) {
        Ok(status) => status,
        Err(error) => return ill("Unreadable", &ErrorChain(&error).to_string()),
    };

    match status.state.unwrap_or_default() {
        PluginState::Degraded => ill("Degraded", &status.message),
        PluginState::Refused => ill("Refused", &status.message),
        PluginState::RolledBack => ill("RolledBack", &status.message),
        PluginState::Suspended => ill("Suspended", &status.message),
        PluginState::Active => healthy("Active"),
        PluginState::Shadow => healthy("Shadow"),
        PluginState::Canary => healthy("Canary"),
        PluginState::Disabled => healthy("Disabled"),
        PluginState::Loading | PluginState::Waiting | PluginState::Other(_) => healthy("Loading"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn objects_that_are_starting_are_not_problems() {
        let waiting = |reason| json!([{"name": "c", "state": {"waiting": {"reason": reason}}}]);
        let unplaced = |reason| json!([{"type": "PodScheduled", "status": "False", "reason": reason, "message": "full"}]);
        for (status, wanted) in [
            (
                json!({"phase": "Pending", "containerStatuses": waiting("ContainerCreating")}),
                healthy("Pending"),
            ),
            (json!({"phase": "Pending", "conditions": unplaced("SchedulingGated")}), healthy("Pending")),
            (
                json!({"phase": "Pending", "conditions": unplaced("Unschedulable")}),
                ill("Unschedulable", "full"),
            ),
            (json!({"initContainerStatuses": waiting("ErrImagePull")}), ill("Failing", "c: ErrImagePull")),
            (
                json!({"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}),
                healthy("Running"),
            ),
            (json!({"phase": "Running"}), ill("Not ready", "")),
        ] {
            let object = Object::from_value(&json!({"metadata": {"name": "p"}, "status": status})).unwrap();
            assert_eq!(judge(pod, &object), wanted, "{status}");
        }
        for reason in ["Queued", "Unschedulable"] {
            let metadata = json!({"name": "p", "labels": {orlop_batch::JOB_LABEL: "train"}});
            let queued = json!({"metadata": metadata, "status": {"conditions": unplaced(reason)}});
            assert_eq!(judge(pod, &Object::from_value(&queued).unwrap()), healthy("Queued"));
        }
    }

    fn with_status(status: &Value) -> Object {
        Object::from_value(&json!({"metadata": {"name": "o"}, "status": status})).unwrap()
    }

    #[test]
    fn only_a_failed_job_is_a_problem() {
        let has = |kind, status| json!({"conditions": [{"type": kind, "status": status, "message": "why"}]});
        for (status, wanted) in [
            (json!({}), healthy("Pending")),
            (json!({"active": 2, "failed": 1}), healthy("Running")),
            (has("Suspended", "True"), healthy("Suspended")),
            (has("Suspended", "False"), healthy("Pending")),
            (has("Complete", "True"), healthy("Complete")),
            (has("FailureTarget", "True"), ill("Failed", "why")),
            (has("Failed", "True"), ill("Failed", "why")),
        ] {
            assert_eq!(judge(job, &with_status(&status)), wanted, "{status}");
        }
    }

    #[test]
    fn a_quota_is_full_if_a_resource_is_used_up() {
        for (used, hard, wanted) in
            [("999m", "1", "Available"), ("1000m", "1", "Full"), ("0", "0", "Available")]
        {
            let status = json!({"used": {"cpu": used, "pods": "1"}, "hard": {"cpu": hard, "pods": "9"}});
            assert_eq!(judge(quota, &with_status(&status)), healthy(wanted), "{status}");
        }
    }

    #[test]
    fn an_unreadable_status_is_a_problem() {
        let judged = judge(pod, &with_status(&json!({"phase": 7})));
        assert_eq!(judged.state, "Unreadable");
        assert!(judged.problem.unwrap().starts_with("cannot parse its status"));
    }
}

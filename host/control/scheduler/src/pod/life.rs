//! What a pod's object says about its start and its end. Preemption and the batch queue read it when they need it.

use jiff::Timestamp;
use orlop_apimachinery::Object;
use orlop_apimachinery::protocol::planner::Time;
use orlop_types::pods::PodPhase;
use orlop_types::resources::PODS;
use orlop_types::{ConditionStatus, decode_or_warn, kind, nullable};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// The default of `spec.terminationGracePeriodSeconds`.
const DEFAULT_GRACE_SECONDS: i64 = 30;

/// See the module.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct PodLife {
    #[serde(deserialize_with = "nullable")]
    pub(crate) metadata: Metadata,
    #[serde(deserialize_with = "nullable")]
    pub(crate) spec: Spec,
    #[serde(deserialize_with = "nullable")]
    pub(crate) status: Status,
}

kind!(PodLife, PODS);

impl PodLife {
    /// Reads a pod, and logs why if that is not possible.
    pub(crate) fn of(pod: &Object) -> Option<Self> {
        decode_or_warn(pod)
    }

    pub(crate) fn grace_seconds(&self) -> i64 {
        self.spec.termination_grace_period_seconds.unwrap_or(DEFAULT_GRACE_SECONDS)
    }
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Metadata {
    pub(crate) deletion_grace_period_seconds: Option<i64>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Spec {
    #[serde(deserialize_with = "nullable")]
    pub(crate) node_name: String,
    pub(crate) restart_policy: Option<String>,
    pub(crate) termination_grace_period_seconds: Option<i64>,
    #[serde(deserialize_with = "nullable")]
    pub(crate) init_containers: Vec<InitContainer>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct InitContainer {
    #[serde(deserialize_with = "nullable")]
    pub(crate) name: String,
    pub(crate) restart_policy: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Status {
    #[serde(deserialize_with = "nullable")]
    pub(crate) phase: PodPhase,
    #[serde(deserialize_with = "nullable")]
    pub(crate) reason: String,
    #[serde(deserialize_with = "nullable")]
    pub(crate) start_time: TimeText,
    #[serde(deserialize_with = "nullable")]
    pub(crate) conditions: Conditions,
    #[serde(deserialize_with = "nullable")]
    pub(crate) container_statuses: Vec<ContainerStatus>,
    #[serde(deserialize_with = "nullable")]
    pub(crate) init_container_statuses: Vec<ContainerStatus>,
}

impl Status {
    /// Returns the ends of the containers, followed by those of the init containers.
    pub(crate) fn terminated(&self) -> impl Iterator<Item = &Terminated> {
        let containers = self.container_statuses.iter().chain(&self.init_container_statuses);
        containers.filter_map(|container| container.state.terminated.as_ref())
    }
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ContainerStatus {
    #[serde(deserialize_with = "nullable")]
    pub(crate) name: String,
    pub(crate) started: Option<bool>,
    #[serde(deserialize_with = "nullable")]
    pub(crate) state: ContainerState,
    #[serde(deserialize_with = "nullable")]
    pub(crate) last_state: ContainerState,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ContainerState {
    pub(crate) waiting: Option<Waiting>,
    pub(crate) running: Option<IgnoredAny>,
    pub(crate) terminated: Option<Terminated>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Waiting {
    #[serde(deserialize_with = "nullable")]
    pub(crate) reason: String,
    #[serde(deserialize_with = "nullable")]
    pub(crate) message: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Terminated {
    pub(crate) exit_code: Option<i32>,
    #[serde(deserialize_with = "nullable")]
    pub(crate) reason: String,
    #[serde(deserialize_with = "nullable")]
    pub(crate) message: String,
    #[serde(deserialize_with = "nullable")]
    pub(crate) started_at: TimeText,
    #[serde(deserialize_with = "nullable")]
    pub(crate) finished_at: TimeText,
}

/// A time as it is stored, or empty. kube-apiserver accepts times that `jiff` cannot read, and one of those must not
/// hide the rest of its object.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct TimeText(pub(crate) String);

impl TimeText {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn parse(&self) -> Option<Time> {
        self.0.parse().ok().map(Timestamp::as_millisecond)
    }
}

/// The conditions of a pod or a Job.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Conditions(pub(crate) Vec<Condition>);

impl Conditions {
    pub(crate) fn get(&self, type_: &str) -> Option<&Condition> {
        self.0.iter().find(|condition| condition.r#type == type_)
    }

    /// Returns the condition of this type if it is true.
    pub(crate) fn get_true(&self, type_: &str) -> Option<&Condition> {
        self.0.iter().find(|condition| condition.r#type == type_ && condition.status == ConditionStatus::True)
    }
}

/// It keeps all fields, because the conditions of a Job are written back as a whole.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Condition {
    pub(crate) r#type: String,
    #[serde(deserialize_with = "nullable")]
    pub(crate) status: ConditionStatus,
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub(crate) reason: String,
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub(crate) message: String,
    #[serde(deserialize_with = "nullable", skip_serializing_if = "TimeText::is_empty")]
    pub(crate) last_transition_time: TimeText,
    #[serde(flatten)]
    other: Map<String, Value>,
}

impl Condition {
    pub(crate) fn new(type_: &str, status: ConditionStatus, reason: &str, message: String) -> Self {
        Self { r#type: type_.to_owned(), status, reason: reason.to_owned(), message, ..Self::default() }
    }

    pub(crate) fn transition_time(&self) -> Option<Time> {
        self.last_transition_time.parse()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn conditions_are_written_back_unchanged() {
        let stored = json!([
            {"type": "Failed", "status": "True", "lastProbeTime": null, "lastTransitionTime": "2026-01-31T10:00:00Z"},
            {"type": "example.com/Own", "status": "Perhaps", "reason": "R", "message": "m", "weight": 2},
            {"type": "Late", "status": "False", "lastTransitionTime": "9999-12-31T23:59:59Z"},
        ]);
        assert_eq!(json!(Conditions::deserialize(&stored).unwrap()), stored);
    }

    #[test]
    fn a_time_out_of_range_counts_as_absent() {
        let pod = json!({"status": {"phase": "Failed", "startTime": "9999-12-31T23:59:59Z"}});
        let PodLife { status, .. } = PodLife::deserialize(&pod).unwrap();
        assert_eq!((status.phase, status.start_time.parse()), (PodPhase::Failed, None));
    }
}

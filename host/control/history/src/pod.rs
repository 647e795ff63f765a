//! The fields of a pod from which its record is made, when the time of a change is not known from the watch.
//!
//! Times stay text, because kube-apiserver accepts some that `jiff` cannot read.

use crate::history::{Millis, parse_time};
use orlop_apimachinery::{ErrorChain, Object};
use orlop_types::resources::PODS;
use orlop_types::{ConditionStatus, Decode, kind, nullable};
use serde::Deserialize;
use serde::de::IgnoredAny;

/// See the module.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct PodView {
    #[serde(deserialize_with = "nullable")]
    pub(crate) spec: Spec,
    #[serde(deserialize_with = "nullable")]
    status: Status,
}

kind!(PodView, PODS);

impl PodView {
    /// Reads a pod, and logs why if that is not possible.
    pub(crate) fn of(pod: &Object) -> Option<Self> {
        Self::decode(pod)
            .inspect_err(|error| tracing::warn!(error = %ErrorChain(error), "a pod is not recorded in full"))
            .ok()
    }

    pub(crate) fn scheduled_at(&self) -> Option<Millis> {
        let scheduled = self.true_conditions().find(|it| it.r#type == "PodScheduled")?;
        parse_time(scheduled.last_transition_time.as_ref()?)
    }

    pub(crate) fn finished_at(&self) -> Option<Millis> {
        let containers = self.status.container_statuses.iter();
        let times = containers.filter_map(|it| parse_time(it.state.terminated.finished_at.as_ref()?));
        // Runtimes report 1970 for some containers that never ran.
        times.max().filter(|time| *time > 0)
    }

    pub(crate) fn was_preempted(&self) -> bool {
        self.true_conditions().any(|it| it.reason == "PreemptionByScheduler")
    }

    pub(crate) fn has_volume_claims(&self) -> bool {
        self.spec.volumes.iter().any(|it| it.persistent_volume_claim.is_some() || it.ephemeral.is_some())
    }

    fn true_conditions(&self) -> impl Iterator<Item = &Condition> {
        self.status.conditions.iter().filter(|it| it.status == ConditionStatus::True)
    }
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Spec {
    #[serde(deserialize_with = "nullable")]
    pub(crate) node_name: String,
    #[serde(deserialize_with = "nullable")]
    pub(crate) resource_claims: Vec<IgnoredAny>,
    #[serde(deserialize_with = "nullable")]
    volumes: Vec<Volume>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Volume {
    persistent_volume_claim: Option<IgnoredAny>,
    ephemeral: Option<IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Status {
    #[serde(deserialize_with = "nullable")]
    conditions: Vec<Condition>,
    #[serde(deserialize_with = "nullable")]
    container_statuses: Vec<ContainerStatus>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Condition {
    #[serde(deserialize_with = "nullable")]
    r#type: String,
    #[serde(deserialize_with = "nullable")]
    status: ConditionStatus,
    #[serde(deserialize_with = "nullable")]
    reason: String,
    last_transition_time: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ContainerStatus {
    #[serde(deserialize_with = "nullable")]
    state: ContainerState,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ContainerState {
    #[serde(deserialize_with = "nullable")]
    terminated: Terminated,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Terminated {
    finished_at: Option<String>,
}

//! Reads the Job that runs a submission, and its pods.

use orlop_client::{Api, ApiError, HttpsClient, ListOptions};
use orlop_dashboard::queues::Job;
use orlop_types::batch::v1::JobStatus;
use orlop_types::core::v1::{ContainerState, ContainerStateTerminated, PodStatus};
use orlop_types::meta::v1::ObjectMeta;
use orlop_types::pods::PodPhase;
use orlop_types::resources::{JOBS, PODS};
use orlop_types::{ConditionRef, HasConditions, HasMetadata, Kind, kind, nullable};
use serde::Deserialize;

pub(crate) const INDEX_ANNOTATION: &str = "batch.kubernetes.io/job-completion-index";

/// A Job without its pod template, which holds a script and its launcher.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct BatchJob {
    pub(crate) metadata: ObjectMeta,
    #[serde(deserialize_with = "nullable")]
    pub(crate) status: JobStatus,
}

kind!(BatchJob, JOBS, metadata);

impl HasConditions for BatchJob {
    fn conditions(&self) -> impl Iterator<Item = ConditionRef<'_>> {
        self.status.conditions.as_deref().unwrap_or_default().conditions()
    }
}

impl BatchJob {
    /// Returns the message of the condition `Failed`, if that is true.
    pub(crate) fn failure(&self) -> Option<&str> {
        self.condition("Failed").filter(ConditionRef::is_true).map(|failed| failed.message)
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.is_condition_true("Complete") || self.failure().is_some()
    }
}

/// A pod without its containers and volumes. An array can have thousands.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct JobPod {
    metadata: ObjectMeta,
    spec: Placement,
    #[serde(deserialize_with = "nullable")]
    pub(crate) status: PodStatus,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Placement {
    node_name: Option<String>,
}

kind!(JobPod, PODS, metadata);

impl HasConditions for JobPod {
    fn conditions(&self) -> impl Iterator<Item = ConditionRef<'_>> {
        self.status.conditions.as_deref().unwrap_or_default().conditions()
    }
}

impl JobPod {
    pub(crate) fn node_name(&self) -> Option<&str> {
        self.spec.node_name.as_deref().filter(|name| !name.is_empty())
    }

    pub(crate) fn is_running(&self) -> bool {
        self.status.phase.as_deref().map(PodPhase::from) == Some(PodPhase::Running)
    }

    /// Returns the pod's index in its Job.
    pub(crate) fn index(&self) -> Option<u32> {
        self.annotation(INDEX_ANNOTATION)?.parse().ok()
    }

    /// Returns the state of the first container, which runs the script.
    pub(crate) fn state(&self) -> Option<&ContainerState> {
        self.status.container_statuses.as_ref()?.first()?.state.as_ref()
    }

    pub(crate) fn exit(&self) -> Option<&ContainerStateTerminated> {
        self.state()?.terminated.as_ref()
    }
}

/// Returns the Job of a queued job, unless that has another kind of owner or its Job was deleted.
pub(crate) async fn owner_of<K: Kind + HasMetadata>(
    client: &HttpsClient,
    job: &Job,
) -> Result<Option<K>, ApiError> {
    let owner = &job.status.owner;
    if owner.kind != "Job" {
        return Ok(None);
    }

    let found = Api::<K>::namespaced(client, &job.namespace).get_opt(&owner.name).await?;
    Ok(found.filter(|found| found.uid() == owner.uid))
}

/// Lists the pods of a Job that match a field selector.
pub(crate) async fn pods_of(
    client: &HttpsClient,
    namespace: &str,
    job: &str,
    fields: &str,
) -> Result<Vec<JobPod>, ApiError> {
    let label_selector = format!("batch.kubernetes.io/job-name={job}");
    Api::namespaced(client, namespace)
        .list_matching(&ListOptions { label_selector, ..ListOptions::fields(fields) })
        .await
}

//! Lists the PriorityClasses that a queue's workloads use, now that a queue allows only those that it lists.
//!
//! Existing pods keep their priority anyway, but their controllers could not create further ones.

use super::Setting;
use orlop_apimachinery::{ErrorChain, Gvr, Object};
use orlop_batch::{BatchQueue, JOB_LABEL, QUEUE_LABEL, Submission};
use orlop_client::{Api, ApiClient, ApiError, ListOptions};
use orlop_types::batch::v1::JobCondition;
use orlop_types::core::v1::{Namespace, Pod};
use orlop_types::meta::v1::ObjectMeta;
use orlop_types::prelude::*;
use orlop_types::resources::{BATCH_QUEUES, CRON_JOBS, DEPLOYMENTS, JOBS, STATEFUL_SETS};
use orlop_types::scheduling::v1::PriorityClass;
use orlop_types::{DecodeError, nullable};
use serde::Deserialize;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

/// The kinds that can create pods later without having any now.
static WORKLOADS: [&Gvr; 4] = [&JOBS, &CRON_JOBS, &DEPLOYMENTS, &STATEFUL_SETS];
const KUEUE_LABEL: &str = "kueue.x-k8s.io/queue-name";

/// The queues and the classes that the default changes.
#[derive(Debug)]
pub struct Affected {
    /// Those that have no list, and inherit none.
    pub queues: Vec<String>,
    /// Those that such a queue allowed, and no longer does.
    pub classes: Vec<String>,
}

/// One of [`WORKLOADS`], or a template inside it.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Workload {
    #[serde(deserialize_with = "nullable")]
    metadata: ObjectMeta,
    #[serde(deserialize_with = "nullable")]
    spec: WorkloadSpec,
    #[serde(deserialize_with = "nullable")]
    status: WorkloadStatus,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct WorkloadSpec {
    job_template: Option<Box<Workload>>,
    template: Option<Box<Workload>>,
    priority_class_name: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct WorkloadStatus {
    #[serde(deserialize_with = "nullable")]
    conditions: Vec<JobCondition>,
}

/// Returns nothing unless there are both such queues and such classes.
///
/// # Errors
/// If the cluster cannot be read.
pub async fn affected(client: &dyn ApiClient) -> Result<Option<Affected>, ApiError> {
    let queues = Api::<BatchQueue>::all(client).list().await?;
    let specs: BTreeMap<&str, _> = queues.iter().map(|queue| (queue.name(), &queue.spec)).collect();
    let has_list = |name: &str| {
        let ancestry = std::iter::successors(specs.get(name), |spec| specs.get(spec.parent.as_str()));
        // The parents can form a cycle.
        ancestry.take(specs.len()).any(|spec| spec.priority_classes.is_some())
    };
    let queues: Vec<String> =
        specs.keys().filter(|name| !has_list(name)).map(|name| (*name).to_owned()).collect();

    let mut classes = Api::<PriorityClass>::all(client).list().await?;
    classes.retain(|class| !class.name().starts_with("system-") && class.global_default != Some(true));
    let classes: Vec<String> = classes.iter().map(|class| class.name().to_owned()).collect();

    Ok((!queues.is_empty() && !classes.is_empty()).then_some(Affected { queues, classes }))
}

pub(super) async fn settings(client: &dyn ApiClient) -> Result<Vec<Setting>, ApiError> {
    let Some(Affected { queues, classes }) = affected(client).await? else { return Ok(Vec::new()) };
    let uses = uses(client).await?;

    let setting = |queue: String| {
        let is_used = |class: &&str| uses.contains(&Use { queue: queue.clone(), class: (*class).to_owned() });
        let used: Vec<&str> = classes.iter().map(String::as_str).filter(is_used).collect();
        (!used.is_empty()).then(|| Setting {
            description: format!(
                "batchqueue {queue} gets priorityClasses: [{}], because its workloads use them.\n  Remove a class with \
                 which its users should not evict each other's jobs",
                used.join(", ")
            ),
            resource: &BATCH_QUEUES,
            namespace: String::new(),
            name: queue,
            patch: json!({"spec": {"priorityClasses": used}}),
        })
    };
    Ok(queues.into_iter().filter_map(setting).collect())
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Use {
    queue: String,
    class: String,
}

async fn uses(client: &dyn ApiClient) -> Result<BTreeSet<Use>, ApiError> {
    let mut uses = BTreeSet::new();
    for pod in Api::<Pod>::all(client).undecoded().list_matching(&ListOptions::labels(JOB_LABEL)).await? {
        uses.extend(or_warn(use_of_pod(&pod)));
    }

    let namespaces = Api::<Namespace>::all(client).undecoded().list().await?;
    let mandatory: BTreeMap<&str, &str> =
        namespaces.iter().filter_map(|it| Some((it.name(), it.label(QUEUE_LABEL)?))).collect();
    for resource in WORKLOADS {
        for object in Api::dynamic(client, resource, "").list().await? {
            let workload = object.parse().map_err(|source| DecodeError::new(resource, &object, source));
            let mandatory = mandatory.get(object.namespace()).copied();
            uses.extend(or_warn(workload.map(|workload| use_of_workload(&workload, mandatory))));
        }
    }
    Ok(uses)
}

/// A tenant's unreadable object must not stop the migration.
fn or_warn(found: Result<Option<Use>, DecodeError>) -> Option<Use> {
    found.unwrap_or_else(|error| {
        tracing::warn!(error = %ErrorChain(&error), "cannot tell which PriorityClass a workload uses");
        None
    })
}

/// Covers the kinds of operators, whose templates are unknown.
fn use_of_pod(object: &Object) -> Result<Option<Use>, DecodeError> {
    let Ok(Some((_, submission))) = Submission::of(object) else { return Ok(None) };

    let pod = Pod::decode(object)?;
    let creates_more = pod.controller_ref().is_some() && !pod.phase().is_finished();
    let class = pod.spec().priority_class_name.clone().filter(|_| creates_more);
    Ok(class.map(|class| Use { queue: submission.queue, class }))
}

fn use_of_workload(workload: &Workload, mandatory: Option<&str>) -> Option<Use> {
    if ["Complete", "Failed"].into_iter().any(|type_| workload.status.conditions.is_condition_true(type_)) {
        return None;
    }

    let job = workload.spec.job_template.as_deref().unwrap_or(workload);
    let template = job.spec.template.as_deref()?;
    let named = [template, job, workload].into_iter().find_map(|source| {
        [QUEUE_LABEL, KUEUE_LABEL].into_iter().find_map(|label| source.metadata.label(label))
    });

    let class = template.spec.priority_class_name.clone()?;
    Some(Use { queue: mandatory.or(named)?.to_owned(), class })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_workload_needs_its_class_until_it_has_finished() {
        let used = |queue: &str| Some(Use { queue: queue.to_owned(), class: "high".to_owned() });
        let read = |manifest: &serde_json::Value| Workload::deserialize(manifest).unwrap();
        let mut job = json!({"spec": {"template": {"spec": {"priorityClassName": "high"}}}});
        assert_eq!(use_of_workload(&read(&job), None), None);
        assert_eq!(use_of_workload(&read(&job), Some("course")), used("course"));

        let cron_job = json!({"metadata": {"labels": {QUEUE_LABEL: "lab"}}, "spec": {"jobTemplate": job}});
        assert_eq!(use_of_workload(&read(&cron_job), None), used("lab"));

        job["status"] = json!({"conditions": [{"type": "Complete", "status": "True"}]});
        assert_eq!(use_of_workload(&read(&job), Some("course")), None);
    }
}

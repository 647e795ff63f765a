//! Lists the PriorityClasses that a queue's workloads use, now that a queue allows only those that it lists.
//!
//! Existing pods keep their priority anyway, but their controllers could not create further ones.

use super::{NAMESPACES, Setting};
use orlop_apimachinery::json::{items, text};
use orlop_apimachinery::{Gvr, Object};
use orlop_batch::{BATCH_QUEUES, JOB_LABEL, QUEUE_LABEL, Submission};
use orlop_client::{ApiClient, ApiError, ListOptions};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

static CLASSES: Gvr = Gvr::new("scheduling.k8s.io", "v1", "priorityclasses");
static PODS: Gvr = Gvr::new("", "v1", "pods");
/// The kinds that can create pods later without having any now.
static WORKLOADS: [Gvr; 4] = [
    Gvr::new("batch", "v1", "jobs"),
    Gvr::new("batch", "v1", "cronjobs"),
    Gvr::new("apps", "v1", "deployments"),
    Gvr::new("apps", "v1", "statefulsets"),
];
const KUEUE_LABEL: &str = "kueue.x-k8s.io/queue-name";

/// The queues and the classes that the default changes.
#[derive(Debug)]
pub struct Affected {
    /// Those that have no list, and inherit none.
    pub queues: Vec<String>,
    /// Those that such a queue allowed, and no longer does.
    pub classes: Vec<String>,
}

async fn all(client: &dyn ApiClient, resource: &Gvr) -> Result<Vec<Arc<Object>>, ApiError> {
    Ok(client.list(resource, &ListOptions::default()).await?.items)
}

/// Returns nothing unless there are both such queues and such classes.
///
/// # Errors
/// If the cluster cannot be read.
pub async fn affected(client: &dyn ApiClient) -> Result<Option<Affected>, ApiError> {
    let queues = all(client, &BATCH_QUEUES).await?;
    let specs: BTreeMap<&str, Value> = queues.iter().map(|it| (it.name(), it.value_at("spec"))).collect();
    let has_list = |name: &str| {
        let ancestry = std::iter::successors(specs.get(name), |spec| specs.get(text(&spec["parent"])));
        // The parents can form a cycle.
        ancestry.take(specs.len()).any(|spec| spec["priorityClasses"].is_array())
    };
    let queues: Vec<String> =
        specs.keys().filter(|name| !has_list(name)).map(|name| (*name).to_owned()).collect();

    let mut classes = all(client, &CLASSES).await?;
    classes.retain(|class| !class.name().starts_with("system-") && class.value_at("globalDefault") != true);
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
    let queued = ListOptions { label_selector: JOB_LABEL.to_owned(), ..ListOptions::default() };
    let pods = client.list(&PODS, &queued).await?.items;
    let mut uses: BTreeSet<Use> = pods.iter().filter_map(|pod| use_of_pod(pod)).collect();

    let namespaces = all(client, &NAMESPACES).await?;
    let mandatory: BTreeMap<&str, &str> =
        namespaces.iter().filter_map(|it| Some((it.name(), it.label(QUEUE_LABEL)?))).collect();
    for resource in &WORKLOADS {
        for workload in all(client, resource).await? {
            uses.extend(use_of_workload(&workload.to_value(), mandatory.get(workload.namespace()).copied()));
        }
    }
    Ok(uses)
}

/// Covers the kinds of operators, whose templates are unknown.
fn use_of_pod(pod: &Object) -> Option<Use> {
    pod.controller_ref()?;
    if matches!(text(&pod.value_at("status.phase")), "Succeeded" | "Failed") {
        return None;
    }

    let (_, submission) = Submission::of(pod).ok()??;
    Some(Use { queue: submission.queue, class: pod.value_at("spec.priorityClassName").as_str()?.to_owned() })
}

fn use_of_workload(workload: &Value, mandatory: Option<&str>) -> Option<Use> {
    let is_final = |it: &Value| matches!(text(&it["type"]), "Complete" | "Failed") && it["status"] == "True";
    if items(&workload["status"]["conditions"]).any(is_final) {
        return None;
    }

    let job = workload["spec"].get("jobTemplate").unwrap_or(workload);
    let template = &job["spec"]["template"];
    let named = [template, job, workload].into_iter().find_map(|source| {
        [QUEUE_LABEL, KUEUE_LABEL].into_iter().find_map(|label| source["metadata"]["labels"][label].as_str())
    });

    let class = template["spec"]["priorityClassName"].as_str()?;
    Some(Use { queue: mandatory.or(named)?.to_owned(), class: class.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_workload_needs_its_class_until_it_has_finished() {
        let used = |queue: &str| Some(Use { queue: queue.to_owned(), class: "high".to_owned() });
        let mut job = json!({"spec": {"template": {"spec": {"priorityClassName": "high"}}}});
        assert_eq!(use_of_workload(&job, None), None);
        assert_eq!(use_of_workload(&job, Some("course")), used("course"));

        let cron_job = json!({"metadata": {"labels": {QUEUE_LABEL: "lab"}}, "spec": {"jobTemplate": job}});
        assert_eq!(use_of_workload(&cron_job, None), used("lab"));

        job["status"] = json!({"conditions": [{"type": "Complete", "status": "True"}]});
        assert_eq!(use_of_workload(&job, Some("course")), None);
    }
}

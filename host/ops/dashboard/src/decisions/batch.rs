//! Explains a pod that was submitted to a batch queue, from its QueuedJob. Everything is read as the user.

use super::explanation::{condition, sentence};
use super::scheduling;
use crate::queues::{Advice, Job, QueueTree, advise};
use jiff::Timestamp;
use orlop_apimachinery::json::pointer::{list, text};
use orlop_batch::{BATCH_QUEUES, JOB_LABEL, QUEUED_JOBS, reason};
use orlop_client::{ApiClient, ListOptions, ResourceRef};
use orlop_responses::explanation::{Explanation, PodState};
use serde_json::Value;

pub(super) async fn add(client: &dyn ApiClient, pod: &Value, explanation: &mut Explanation) {
    let Some(name) = pod["metadata"]["labels"][JOB_LABEL].as_str() else { return };
    explanation.queued_job = Some(name.to_owned());
    let has_ended = matches!(explanation.state, PodState::Succeeded | PodState::Failed);
    if !has_ended && !is_in_queue(pod, explanation) {
        return;
    }
    let job = client.get(ResourceRef::new(&QUEUED_JOBS, &explanation.namespace, name)).await;
    let job = job.ok().and_then(|job| job.parse().ok());
    let queues = client.list(&BATCH_QUEUES, &ListOptions::default()).await.map(|list| list.items);
    let tree = QueueTree::new(queues.iter().flatten().filter_map(|queue| queue.parse().ok()));

    if !has_ended {
        explain(pod, job.as_ref(), &tree, Timestamp::now(), explanation);
    } else if let Some(job) = job {
        add_result(&job, &tree, Timestamp::now(), explanation);
    }
}

/// Adds the state of the whole job to the explanation of a pod that has ended.
fn add_result(job: &Job, tree: &QueueTree, now: Timestamp, explanation: &mut Explanation) {
    let advice = advise(job, tree, now);
    explanation.details.push(format!("The pod belongs to the QueuedJob {}. {}", job.name, advice.summary));

    if job.status.outcome.is_some() {
        explanation.details.extend(advice.details);
        explanation.hints.extend(advice.hints);
    }
}

/// Returns whether the planner is what the pod waits for.
fn is_in_queue(pod: &Value, explanation: &Explanation) -> bool {
    scheduling::is_pending(pod)
        && list(pod, "/spec/schedulingGates").is_empty()
        && !matches!(explanation.state, PodState::Waiting | PodState::Binding)
}

/// Replaces the explanation, which describes the scheduler's ordinary queue. Without the job, it uses the pod's condition.
fn explain(pod: &Value, job: Option<&Job>, tree: &QueueTree, now: Timestamp, explanation: &mut Explanation) {
    let scheduled = condition(pod, "PodScheduled");
    let advice = match job {
        Some(job) => {
            let mut advice = advise(job, tree, now);
            advice.details.insert(0, format!("The pod belongs to the QueuedJob {}.", job.name));
            advice
        }
        None if scheduled["reason"] == reason::QUEUED => Advice {
            summary: sentence("The pod waits in a batch queue", text(scheduled, "/message")),
            details: vec!["Its QueuedJob does not exist yet, or you may not read it.".to_owned()],
            hints: Vec::new(),
        },
        None => return,
    };
    explanation.conclude(PodState::InBatchQueue, advice.summary);
    (explanation.details, explanation.hints) = (advice.details, advice.hints);
    (explanation.fit, explanation.node) = (None, None);
}

#[cfg(test)]
mod tests {
    use super::super::explanation::{SchedulerView, of_pod};
    use super::*;
    use serde_json::json;

    #[test]
    fn an_ended_pod_keeps_its_state_and_gets_the_result_of_its_job() {
        let status = json!({"phase": "Finished", "outcome": "TimedOut"});
        let job = serde_json::from_value(json!({"metadata": {"name": "train"}, "status": status})).unwrap();
        let mut explanation = of_pod(&json!({"status": {"phase": "Failed"}}), &SchedulerView::default());

        add_result(&job, &QueueTree::default(), Timestamp::UNIX_EPOCH, &mut explanation);
        assert_eq!(explanation.state, PodState::Failed);
        assert!(explanation.details.concat().ends_with("the QueuedJob train. The job timed out."));
        assert!(explanation.hints.concat().contains("a longer time limit"));
    }

    #[test]
    fn a_queued_pod_is_explained_by_its_job_or_else_its_condition() {
        let scheduled =
            json!({"type": "PodScheduled", "status": "False", "reason": "Queued", "message": "in gpu"});
        let pod = json!({"spec": {}, "status": {"conditions": [scheduled]}});
        let stored = json!({"metadata": {"name": "train"}, "status": {"queue": "gpu", "position": 3}});
        let job: Job = serde_json::from_value(stored).unwrap();
        for (job, summary) in [
            (Some(&job), "The job waits in the queue gpu, at position 3 among the jobs of all queues."),
            (None, "The pod waits in a batch queue: in gpu."),
        ] {
            let mut explanation = of_pod(&pod, &SchedulerView::default());
            assert!(is_in_queue(&pod, &explanation));
            explain(&pod, job, &QueueTree::default(), Timestamp::UNIX_EPOCH, &mut explanation);
            assert_eq!((explanation.state, &*explanation.summary), (PodState::InBatchQueue, summary));
            assert!(!explanation.details.concat().contains("could not be queried"));
        }
        for spec in [json!({"nodeName": "n"}), json!({"schedulingGates": [{"name": "g"}]})] {
            assert!(!is_in_queue(&json!({"spec": spec}), &Explanation::default()));
        }
    }
}

//! Explains a pod that was submitted to a batch queue, from its QueuedJob. Everything is read as the user.

use super::explanation::sentence;
use super::scheduling;
use crate::queues::{Advice, Job, Queue, QueueTree, advise};
use jiff::Timestamp;
use orlop_batch::{JOB_LABEL, reason};
use orlop_client::{Api, ApiClient};
use orlop_responses::explanation::{Explanation, PodState};
use orlop_types::core::v1::Pod;
use orlop_types::decode_or_warn;
use orlop_types::prelude::*;

pub(super) async fn add(client: &dyn ApiClient, pod: &Pod, explanation: &mut Explanation) {
    let Some(name) = pod.label(JOB_LABEL) else { return };
    explanation.queued_job = Some(name.to_owned());
    let has_ended = matches!(explanation.state, PodState::Succeeded | PodState::Failed);
    if !has_ended && !is_in_queue(pod, explanation) {
        return;
    }

    // The user may lack the permission for either.
    let job = Api::<Job>::namespaced(client, pod.namespace()).undecoded().get(name).await;
    let job = job.ok().and_then(|job| decode_or_warn(&job));
    let queues = Api::<Queue>::all(client).undecoded().list().await;
    let tree = QueueTree::new(queues.iter().flatten().filter_map(|queue| decode_or_warn(queue)));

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
fn is_in_queue(pod: &Pod, explanation: &Explanation) -> bool {
    scheduling::is_pending(pod)
        && scheduling::gates(pod).is_empty()
        && !matches!(explanation.state, PodState::Waiting | PodState::Binding)
}

/// Replaces the explanation, which describes the scheduler's ordinary queue. Without the job, it uses the pod's condition.
fn explain(pod: &Pod, job: Option<&Job>, tree: &QueueTree, now: Timestamp, explanation: &mut Explanation) {
    let queued = pod.condition("PodScheduled").filter(|it| it.reason == reason::QUEUED);
    let advice = match (job, queued) {
        (Some(job), _) => {
            let mut advice = advise(job, tree, now);
            advice.details.insert(0, format!("The pod belongs to the QueuedJob {}.", job.name));
            advice
        }
        (None, Some(queued)) => Advice {
            summary: sentence("The pod waits in a batch queue", queued.message),
            details: vec!["Its QueuedJob does not exist yet, or you may not read it.".to_owned()],
            hints: Vec::new(),
        },
        (None, None) => return,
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
        let mut explanation = of_pod(
            &Pod::from_manifest(&json!({"status": {"phase": "Failed"}})).unwrap(),
            &SchedulerView::default(),
        );

        add_result(&job, &QueueTree::default(), Timestamp::UNIX_EPOCH, &mut explanation);
        assert_eq!(explanation.state, PodState::Failed);
        assert!(explanation.details.concat().ends_with("the QueuedJob train. The job timed out."));
        assert!(explanation.hints.concat().contains("a longer time limit"));
    }

    #[test]
    fn a_queued_pod_is_explained_by_its_job_or_else_its_condition() {
        let scheduled =
            json!({"type": "PodScheduled", "status": "False", "reason": "Queued", "message": "in gpu"});
        let pod = Pod::from_manifest(&json!({"spec": {}, "status": {"conditions": [scheduled]}})).unwrap();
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
            assert!(!is_in_queue(
                &Pod::from_manifest(&json!({"spec": spec})).unwrap(),
                &Explanation::default()
            ));
        }
    }
}

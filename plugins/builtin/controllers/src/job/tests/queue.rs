//! Time limits, lost pods, dependencies and rejected pods of Jobs in a batch queue.

use super::cluster::Cluster;
use serde_json::{Value, json};

const START: &str = "2026-01-01T00:00:00Z";

fn queued(spec: Value) -> Cluster {
    let mut c = Cluster::new(spec);
    c.job["metadata"]["labels"] = json!({"orlop.dev/queued-job": "job-pi"});
    c
}

fn condition(kind: &str) -> Value {
    json!([{"type": kind, "status": "True", "reason": kind, "lastTransitionTime": START}])
}

/// Stops a pod at its time limit. Its program handles SIGTERM and exits with 0.
fn time_out(c: &mut Cluster, pod: usize) {
    c.end(pod, "Succeeded");
    c.pods[pod]["status"]["conditions"] = condition("TimeLimitExceeded");
    c.settle();
}

#[test]
fn a_task_that_timed_out_is_not_rerun_and_the_others_continue() {
    let fail = json!({"rules": [{"action": "FailJob", "onPodConditions": [{"type": "TimeLimitExceeded", "status": "True"}]}]});
    let specs = [
        json!({}),
        json!({"podFailurePolicy": fail}),
        json!({"completionMode": "Indexed"}),
        json!({"completionMode": "Indexed", "backoffLimitPerIndex": 2}),
    ];
    for (mut spec, breaks_after) in specs.iter().flat_map(|it| [(it.clone(), 1), (it.clone(), usize::MAX)]) {
        spec["completions"] = json!(3);
        spec["backoffLimit"] = json!(0);
        let mut c = queued(spec.clone());
        c.breaks_after = breaks_after;
        c.settle();

        time_out(&mut c, 0);
        c.delete("pod-1");
        time_out(&mut c, 0);
        c.end(1, "Succeeded");
        c.settle();

        assert_eq!(c.conditions().last().unwrap(), "Failed DeadlineExceeded", "{spec}");
        assert_eq!(json!([c.status()["succeeded"], c.status()["failed"], c.pods.len()]), json!([1, 2, 2]));
        if spec["completionMode"] == "Indexed" {
            assert_eq!(c.status()["completedIndexes"], "2");
            assert_eq!(c.status()["conditions"][0]["message"], "pods: 2; indexes: 0,1");
        }
    }
}

#[test]
fn a_gang_that_timed_out_keeps_the_pods_that_ran() {
    for completions in [json!(3), Value::Null] {
        let mut c = queued(json!({"parallelism": 3, "completions": completions, "backoffLimit": 0}));
        c.settle();
        c.pods[1]["spec"]["nodeName"] = json!("node");

        time_out(&mut c, 0);
        assert_eq!((c.pods.len(), c.living().len()), (2, 1));

        time_out(&mut c, 1);
        assert_eq!(c.conditions().last().unwrap(), "Failed DeadlineExceeded");
        assert_eq!(c.pods.len(), 2);
    }
}

#[test]
fn a_pod_whose_termination_is_overdue_is_replaced() {
    let mut c = queued(json!({"podReplacementPolicy": "Failed"}));
    c.is_graceful = true;
    c.settle();
    c.delete("pod-1");
    c.pass(60);
    c.settle();
    assert_eq!(c.living().len(), 0);

    c.pods[0]["status"]["conditions"] = condition("TerminationOverdue");
    c.settle();
    c.end(1, "Succeeded");
    c.settle();
    assert_eq!(c.conditions().last().unwrap(), "Complete CompletionsReached");
}

#[test]
fn pods_exist_only_while_the_scheduler_allows_them() {
    let mut c = queued(json!({"parallelism": 2}));
    c.job["metadata"]["annotations"] = json!({"orlop.dev/dependencies": "afterok:other"});
    c.settle();
    assert_eq!(c.pods.len(), 0);

    c.job["status"]["conditions"] = condition("DependenciesMet");
    c.settle();
    assert_eq!(c.pods.len(), 2);

    c.pods[1]["spec"]["nodeName"] = json!("node");
    c.job["status"]["conditions"].as_array_mut().unwrap().push(condition("PodsWithheld")[0].take());
    c.settle();
    assert_eq!((c.pods.len(), c.status().get("failed")), (1, None));
    assert_eq!(c.pods[0]["metadata"]["uid"], "pod-2");
}

#[test]
fn a_rejected_pod_is_reported_and_created_later() {
    let shortage = "exceeded quota: q, requested: pods=1, used: pods=2, limited: pods=2";
    for (cause, reason, seconds) in [
        (shortage, "ResourceQuota", 300),
        ("exceeded quota: says a webhook", "FailedCreate", 2),
        ("denied", "FailedCreate", 2),
    ] {
        let mut c = queued(json!({}));
        let message = format!("pods \"pi-x\" is forbidden: {cause}");
        c.failure = json!({"op": "create", "resource": "pods", "message": message});
        c.settle();
        assert_eq!(c.conditions(), [format!("PodsRejected {reason}")]);
        assert_eq!(c.status()["conditions"][0]["message"], cause);
        assert_eq!((c.pods.len(), c.again), (0, Some(seconds * 1000)));

        c.pass(seconds);
        c.settle();
        assert_eq!((c.pods.len(), c.conditions()), (1, vec![]));
    }
}

#[test]
fn a_requeued_pod_that_is_later_marked_as_timed_out_has_not_succeeded() {
    let mut c = queued(json!({}));
    c.settle();

    c.delete("pod-1");
    c.end(0, "Succeeded");
    c.pods[0]["status"]["conditions"] = json!([
        {"type": "DisruptionTarget", "status": "True", "reason": "RequeuedByScheduler", "lastTransitionTime": START},
        {"type": "TimeLimitExceeded", "status": "True", "reason": "TimeLimitExceeded",
         "lastTransitionTime": "2026-01-02T00:00:00Z"},
    ]);
    c.settle();

    assert_eq!(c.conditions().last().unwrap(), "Failed DeadlineExceeded");
}

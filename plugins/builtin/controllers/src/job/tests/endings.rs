//! Tests the ways in which a Job finishes, other than by enough successes.

use super::cluster::Cluster;
use serde_json::json;

#[test]
fn a_deadline_ends_a_job_with_its_pods() {
    let mut c = Cluster::new(json!({"completions": 3, "parallelism": 2, "activeDeadlineSeconds": 30}));
    c.is_graceful = true;
    c.settle();
    assert_eq!(c.again, Some(30_000));
    c.pass(30);
    c.settle();
    assert_eq!((c.conditions(), c.living().len()), (vec!["FailureTarget DeadlineExceeded".to_owned()], 0));
    assert_eq!((&c.status()["terminating"], &c.status()["failed"]), (&json!(2), &json!(2)));
    c.stop();
    c.settle();
    assert_eq!(c.conditions()[1], "Failed DeadlineExceeded", "once its pods are gone");
    assert_eq!((c.pods.len(), &c.status()["failed"]), (0, &json!(2)));
}

#[test]
fn a_rule_may_fail_the_job_or_ignore_a_pod() {
    let rules = json!([
        {"action": "FailJob", "onExitCodes": {"containerName": "c", "operator": "In", "values": [42]}},
        {"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget", "status": "True"}]},
    ]);
    let mut c = Cluster::new(
        json!({"completions": 2, "parallelism": 2, "backoffLimit": 0, "podFailurePolicy": {"rules": rules}}),
    );
    c.settle();
    c.end(0, "Failed");
    c.pods[0]["status"]["conditions"] = json!([{"type": "DisruptionTarget", "status": "True"}]);
    c.settle();
    assert_eq!((c.conditions().len(), c.status().get("failed")), (0, None));
    c.pass(10);
    c.settle();
    assert_eq!(c.living().len(), 2);
    c.exit(1, "Failed", 42);
    c.settle();
    assert_eq!(c.conditions(), ["FailureTarget PodFailurePolicy", "Failed PodFailurePolicy"]);
    assert_eq!(
        c.status()["conditions"][0]["message"],
        "Container c for pod default/pi-2 failed with exit code 42 matching FailJob rule at index 0"
    );
}

#[test]
fn a_deleted_pod_counts_as_failed_and_is_replaced() {
    let mut c = Cluster::new(json!({"completions": 1}));
    c.is_graceful = true;
    c.settle();
    c.delete("pod-1");
    c.pass(10);
    c.settle();
    assert_eq!(
        (c.living().len(), &c.status()["failed"], &c.status()["terminating"]),
        (1, &json!(1), &json!(1))
    );

    let mut c = Cluster::new(json!({"completions": 1, "podReplacementPolicy": "Failed"}));
    c.is_graceful = true;
    c.settle();
    c.delete("pod-1");
    c.pass(10);
    c.settle();
    assert_eq!((c.living().len(), c.status().get("failed")), (0, None), "it may still succeed");
    c.end(0, "Failed");
    c.settle();
    assert_eq!(c.status()["failed"], 1);
    c.pass(10);
    c.settle();
    assert_eq!(c.living().len(), 1);
}

#[test]
fn restarts_within_a_pod_count() {
    let template = json!({"spec": {"restartPolicy": "OnFailure"}});
    let mut c = Cluster::new(json!({"completions": 1, "backoffLimit": 2, "template": template}));
    c.settle();
    let restarted = |n: i64| json!({"phase": "Running", "containerStatuses": [{"name": "c", "restartCount": n, "state": {}}]});
    c.pods[0]["status"] = restarted(1);
    c.settle();
    assert_eq!(c.conditions().len(), 0);
    c.pods[0]["status"] = restarted(2);
    c.settle();
    assert_eq!(c.conditions()[0], "FailureTarget BackoffLimitExceeded");
}

#[test]
fn a_deleted_job_removes_its_pods_finalizers() {
    let mut c = Cluster::new(json!({"completions": 2, "parallelism": 2}));
    c.settle();
    c.job["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
    c.settle();
    assert_eq!(c.living().len(), 2, "the garbage collector deletes them");
    assert!(c.pods.iter().all(|p| p["metadata"]["finalizers"] == json!([])));
}

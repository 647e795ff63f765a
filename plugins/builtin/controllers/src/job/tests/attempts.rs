//! Jobs whose pods end together.

use super::cluster::Cluster;
use serde_json::{Value, json};

const START: &str = "2026-01-01T00:00:00Z";

pub(super) fn job(requeues: &str, mut spec: Value) -> Cluster {
    let disrupted = json!({"type": "DisruptionTarget", "status": "True"});
    spec["podFailurePolicy"] = json!({"rules": [{"action": "Ignore", "onPodConditions": [disrupted]}]});
    spec["completionMode"] = json!("Indexed");
    spec["completions"] = json!(2);
    spec["parallelism"] = spec.get("parallelism").cloned().unwrap_or(json!(2));

    let mut c = Cluster::new(spec);
    c.job["metadata"]["annotations"] = json!({"orlop.dev/requeues-left": requeues});
    c.is_graceful = true;
    start(&mut c);
    c
}

pub(super) fn gang(requeues: &str) -> Cluster {
    job(requeues, json!({"backoffLimit": 0}))
}

/// Creates the pods of the next attempt, and forgets those of the earlier ones.
fn start(c: &mut Cluster) {
    c.pass(100);
    c.settle();
    c.pods.retain(|pod| pod["status"]["phase"] == "Pending");
    for pod in &mut c.pods {
        pod["spec"]["nodeName"] = json!("node");
        pod["status"] = json!({"phase": "Running"});
    }
}

pub(super) fn disrupt(c: &mut Cluster, pod: usize, reason: &str) {
    c.exit(pod, "Failed", 143);
    let condition =
        json!({"type": "DisruptionTarget", "status": "True", "reason": reason, "lastTransitionTime": START});
    c.pods[pod]["status"]["conditions"] = json!([condition]);
}

pub(super) fn restart_counts(c: &Cluster) -> Vec<&Value> {
    c.living().iter().map(|pod| &pod["metadata"]["annotations"]["orlop.dev/restart-count"]).collect()
}

#[test]
fn an_eviction_requeues_all_pods_however_the_others_end_until_no_requeue_is_left() {
    let mut c = gang("2");
    for (phase, count) in [("Failed", "1"), ("Succeeded", "2")] {
        c.end(0, phase);
        if phase == "Succeeded" {
            c.settle();
        }
        disrupt(&mut c, 1, "EvictionByEvictionAPI");
        c.breaks_after = 1;
        start(&mut c);
        assert_eq!(restart_counts(&c), [count, count]);
        assert_eq!((c.conditions(), c.status().get("succeeded")), (vec![], None));
    }

    disrupt(&mut c, 1, "EvictionByEvictionAPI");
    c.settle();
    assert_eq!((c.living().len(), c.conditions()), (0, vec![]), "the other pod still runs");
    c.end(0, "Failed");
    c.settle();
    assert_eq!(c.conditions(), ["FailureTarget Evicted", "Failed Evicted"]);
}

#[test]
fn a_failure_counts_only_if_the_other_nodes_are_alive() {
    for is_lost in [false, true] {
        let mut c = gang("1");
        c.exit(0, "Failed", 3);
        c.settle();
        assert_eq!((c.living().len(), c.conditions()), (0, vec![]));

        c.pass(45);
        if is_lost {
            c.pods[1]["status"]["conditions"] = json!([{"type": "TerminationOverdue", "status": "True"}]);
            c.settle();
            assert_eq!(restart_counts(&c), ["1", "1"]);
        } else {
            c.end(1, "Succeeded");
            c.settle();
            assert_eq!(c.conditions(), ["FailureTarget NonZeroExitCode", "Failed NonZeroExitCode"]);
        }
    }
}

#[test]
fn only_an_eviction_that_can_be_repeated_is_requeued() {
    for (requeues, reason, status, is_requeued) in [
        ("1", "RequeuedByScheduler", "", true),
        ("0", "RequeuedByScheduler", "", false),
        ("0", "EvictionByEvictionAPI", "", false),
        ("1", "TerminationByKubelet", "Terminated", true),
        ("1", "TerminationByKubelet", "Evicted", false),
    ] {
        for mut c in [gang(requeues), job(requeues, json!({"backoffLimitPerIndex": 0}))] {
            for pod in 0..2 {
                disrupt(&mut c, pod, reason);
                c.pods[pod]["status"]["reason"] = json!(status);
            }
            start(&mut c);
            assert_eq!(restart_counts(&c), vec!["1"; 2 * usize::from(is_requeued)], "{requeues} {reason}");
            assert_eq!(c.conditions().is_empty(), is_requeued, "{requeues} {reason}");
        }
    }
}

#[test]
fn a_suspension_ends_an_attempt() {
    for (requeues, expected) in [("1", vec!["1", "1"]), ("0", vec![])] {
        let mut c = gang(requeues);
        c.is_graceful = false;
        for is_suspended in [true, false] {
            c.job["spec"]["suspend"] = json!(is_suspended);
            c.settle();
        }
        assert_eq!(restart_counts(&c), expected);
    }
}

#[test]
fn a_reboot_is_the_loss_of_a_node() {
    for mut c in [gang("1"), job("1", json!({"backoffLimitPerIndex": 0}))] {
        for pod in 0..2 {
            c.exit(pod, "Failed", 137);
            c.pods[pod]["status"]["containerStatuses"][0]["state"]["terminated"]["reason"] =
                json!("ContainerStatusUnknown");
        }
        start(&mut c);
        assert_eq!(restart_counts(&c), ["1", "1"]);
    }
}

#[test]
fn a_node_that_returns_after_the_others_have_failed_tells_what_came_first() {
    let lost = json!({"reason": "ContainerStatusUnknown", "exitCode": 137, "startedAt": START});
    let never_started = json!({"reason": "ContainerStatusUnknown", "exitCode": 137});
    let stopped = json!({"reason": "Error", "exitCode": 143, "finishedAt": "2036-01-01T00:00:00Z"});

    for (exit, shutdown, is_requeued) in [
        (&lost, None, true),
        (&never_started, None, false),
        (&stopped, Some(START), true),
        (&stopped, Some("2036-01-01T00:00:00Z"), false),
    ] {
        let mut c = gang("1");
        c.exit(0, "Failed", 3);
        c.settle();

        c.pass(45);
        c.exit(1, "Failed", 1);
        if let Some(time) = shutdown {
            disrupt(&mut c, 1, "TerminationByKubelet");
            c.pods[1]["status"]["conditions"][0]["lastTransitionTime"] = json!(time);
        }
        c.pods[1]["status"]["containerStatuses"][0]["state"]["terminated"] = exit.clone();
        c.settle();
        assert_eq!(restart_counts(&c), vec!["1"; 2 * usize::from(is_requeued)], "{exit} {shutdown:?}");
    }
}

#[test]
fn an_attempt_succeeds_with_all_pods_or_by_its_policy() {
    let policy = json!({"backoffLimit": 0, "successPolicy": {"rules": [{"succeededIndexes": "0"}]}});
    for mut c in [gang("1"), job("1", policy)] {
        c.end(0, "Succeeded");
        c.settle();
        c.end(1, "Succeeded");
        c.settle();
        assert!(c.conditions()[1].starts_with("Complete"));
    }
}

#[test]
fn a_cancelled_task_is_stopped_or_never_starts() {
    for (cancelled, remaining) in [("0", "1"), ("1", "0")] {
        let mut c = job("1", json!({"backoffLimitPerIndex": 0, "parallelism": 1}));
        c.job["metadata"]["annotations"]["orlop.dev/cancelled-indexes"] = json!(cancelled);
        c.is_graceful = false;
        c.settle();

        c.end(0, "Succeeded");
        c.settle();
        assert_eq!(["failedIndexes", "completedIndexes"].map(|it| &c.status()[it]), [cancelled, remaining]);
        assert_eq!((c.pods.len(), c.conditions().len()), (1, 2));
    }
}

//! Pods that request a requeue.

use super::attempts::{disrupt, gang, job, restart_counts};
use super::cluster::Cluster;
use serde_json::{Value, json};

const START: &str = "2026-01-01T00:00:00Z";

/// A gang whose first pod decides about its success.
fn script(requeues: &str) -> Cluster {
    job(requeues, json!({"backoffLimit": 0, "successPolicy": {"rules": [{"succeededIndexes": "0"}]}}))
}

fn array(requeues: &str) -> Cluster {
    job(requeues, json!({"backoffLimitPerIndex": 0}))
}

fn set_message(c: &mut Cluster, pod: usize, message: &str) {
    c.pods[pod]["status"]["containerStatuses"][0]["state"]["terminated"]["message"] = json!(message);
}

fn request(c: &mut Cluster, pod: usize) {
    c.exit(pod, "Failed", 99);
    set_message(c, pod, "orlop.dev/requeue");
}

fn time_out(c: &mut Cluster, pod: usize) {
    let kind = "TimeLimitExceeded";
    c.pods[pod]["status"]["conditions"] =
        json!([{"type": kind, "status": "True", "reason": kind, "lastTransitionTime": START}]);
}

/// Runs the new pods, and removes the deleted ones. No time passes, so a backoff would show.
fn run(c: &mut Cluster) {
    c.settle();
    for pod in c.pods.iter_mut().filter(|pod| pod["status"]["phase"] == "Pending") {
        pod["spec"]["nodeName"] = json!("node");
        pod["status"] = json!({"phase": "Running"});
    }
    c.settle();
    c.stop();
}

fn annotation<'c>(c: &'c Cluster, key: &str) -> &'c Value {
    &c.job["metadata"]["annotations"][key]
}

#[test]
fn a_request_wins_however_and_whenever_the_other_pod_ends() {
    for (requester, other) in [(0, 1), (1, 0)] {
        for (phase, is_first) in
            [("Succeeded", true), ("Succeeded", false), ("Failed", true), ("Failed", false)]
        {
            let mut c = script("0");
            c.breaks_after = 1;
            if is_first {
                c.end(other, phase)
            } else {
                request(&mut c, requester)
            }
            c.settle();
            assert_eq!((c.pods.len(), c.conditions()), (2, vec![]), "a pod still runs");

            if is_first {
                request(&mut c, requester)
            } else {
                c.end(other, phase)
            }
            run(&mut c);
            assert_eq!(restart_counts(&c), ["1", "1"], "{requester} {phase} {is_first}");
            assert_eq!((c.pods.len(), c.conditions()), (2, vec![]));
        }
    }
}

#[test]
fn requests_are_unlimited_and_leave_nothing_behind() {
    for mut c in [script("2"), array("2")] {
        for _ in 0..300 {
            request(&mut c, 0);
            request(&mut c, 1);
            run(&mut c);
        }

        assert_eq!(restart_counts(&c), ["300", "300"]);
        assert_eq!((c.pods.len(), c.status().get("failed")), (2, None));
        assert_eq!(annotation(&c, "orlop.dev/requeues-left"), "2");
        assert_eq!(c.pods[0]["metadata"]["annotations"]["orlop.dev/requeue-time"], "2026-01-01T00:01:40Z");

        disrupt(&mut c, 0, "EvictionByEvictionAPI");
        disrupt(&mut c, 1, "EvictionByEvictionAPI");
        c.pass(10);
        run(&mut c);
        assert_eq!(restart_counts(&c), ["301", "301"]);
    }
}

#[test]
fn a_gang_times_out_only_if_its_last_pod_makes_no_request() {
    for is_requested in [true, false] {
        let mut c = script("0");
        c.end(1, "Succeeded");
        time_out(&mut c, 1);
        time_out(&mut c, 0);
        c.settle();
        assert_eq!((c.living().len(), c.conditions()), (1, vec![]));

        if is_requested {
            request(&mut c, 0)
        } else {
            c.end(0, "Succeeded")
        }
        time_out(&mut c, 0);
        run(&mut c);
        assert_eq!(restart_counts(&c), vec!["1"; 2 * usize::from(is_requested)]);
        assert_eq!(c.conditions().contains(&"Failed DeadlineExceeded".to_owned()), !is_requested);
        assert_eq!(c.pods.len(), 2);
    }
}

#[test]
fn only_the_task_that_asks_outlives_its_time_limit() {
    let mut c = array("0");
    c.job["metadata"]["annotations"]["orlop.dev/submission"] = json!(r#"{"task": true}"#);
    request(&mut c, 0);
    c.end(1, "Failed");
    time_out(&mut c, 0);
    time_out(&mut c, 1);
    run(&mut c);

    assert_eq!(restart_counts(&c), ["1"]);
    assert_eq!((&c.status()["failedIndexes"], &c.status()["failed"]), (&json!("1"), &json!(1)));
}

#[test]
fn a_request_during_an_eviction_is_one_restart_and_costs_no_requeue() {
    for reason in ["RequeuedByScheduler", "EvictionByEvictionAPI"] {
        for mut c in [gang("0"), array("0")] {
            for pod in 0..2 {
                disrupt(&mut c, pod, reason);
                set_message(&mut c, pod, "orlop.dev/requeue");
                c.pods[pod]["metadata"]["deletionTimestamp"] = json!(START);
            }
            run(&mut c);
            assert_eq!(restart_counts(&c), ["1", "1"], "{reason}");
            assert_eq!(annotation(&c, "orlop.dev/requeues-left"), "0");
        }
    }
}

#[test]
fn a_task_keeps_its_count_if_its_waiting_pod_is_withdrawn() {
    let mut c = array("1");
    c.is_graceful = false;
    request(&mut c, 0);
    c.end(1, "Succeeded");
    for is_suspended in [false, true, false] {
        c.job["spec"]["suspend"] = json!(is_suspended);
        c.settle();
    }
    assert_eq!(restart_counts(&c), ["1"]);
}

#[test]
fn a_cancelled_job_or_task_is_not_requeued() {
    let mut c = gang("1");
    c.job["metadata"]["deletionTimestamp"] = json!(START);
    request(&mut c, 0);
    request(&mut c, 1);
    run(&mut c);
    assert_eq!((c.living().len(), annotation(&c, "orlop.dev/restart-count")), (0, &Value::Null));

    for has_ended in [true, false] {
        let mut c = array("1");
        c.job["metadata"]["annotations"]["orlop.dev/cancelled-indexes"] = json!("0");
        if !has_ended {
            c.settle();
        }
        request(&mut c, 0);
        run(&mut c);
        assert_eq!(restart_counts(&c), ["0"]);
        assert_eq!(c.status()["failedIndexes"], "0");
    }
}

#[test]
fn a_request_needs_the_annotation_a_failure_and_the_exact_message() {
    for (is_annotated, code, message) in [
        (false, 1, "orlop.dev/requeue"),
        (true, 0, "orlop.dev/requeue"),
        (true, 1, "orlop.dev/requeue failed"),
    ] {
        let mut c = gang("1");
        if !is_annotated {
            c.job["metadata"]["annotations"] = json!({});
        }
        for pod in 0..2 {
            c.exit(pod, if code == 0 { "Succeeded" } else { "Failed" }, code);
            set_message(&mut c, pod, message);
        }
        run(&mut c);
        assert_eq!((c.living().len(), c.conditions().len()), (0, 2), "{code} {message}");
    }
}

#[test]
fn pods_that_are_stopped_after_a_success_do_not_count() {
    let mut c = script("1");
    c.end(0, "Succeeded");
    c.settle();
    c.exit(1, "Failed", 137);
    c.settle();

    assert_eq!(c.conditions(), ["SuccessCriteriaMet SuccessPolicy", "Complete SuccessPolicy"]);
    assert_eq!(c.status().get("failed"), None);
}

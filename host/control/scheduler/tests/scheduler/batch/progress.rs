//! Every job ends or has a true reason for waiting, also across changes of leader.

use super::job_cluster::JobCluster;
use super::lab::{GPU, SECOND, START, timestamp};
use orlop_batch::{DEPENDENCIES_ANNOTATION, END_TIME_ANNOTATION, TIME_LIMIT_ANNOTATION};
use orlop_scheduler::batch::BatchKind;
use serde_json::{Value, json};

fn annotate(job: &mut Value, key: &str, value: &str) {
    job["metadata"]["annotations"][key] = json!(value);
}

/// Runs a job that evicts all others.
fn evict_all(c: &mut JobCluster) {
    c.submit("urgent", 8)["spec"]["template"]["spec"]["priority"] = json!(100);
    c.pass(5);
    assert_eq!(c.state("urgent"), "Running//8");
    c.delete_job("urgent");
    c.pass(5);
}

#[test]
fn an_evicted_gang_waits_only_for_the_pods_that_its_jobs_still_want() {
    let mut c = JobCluster::new(json!({}));
    let spec = &mut c.submit("sweep", 4)["spec"];
    spec["completionMode"] = json!("Indexed");
    spec["backoffLimitPerIndex"] = json!(0);
    spec["backoffLimit"] = json!(9);
    c.submit_part("leader", 1, "set", 4);
    c.submit_part("workers", 3, "set", 4);
    c.pass(2);

    c.exit("sweep", 1, 7);
    c.exit("sweep", 1, 0);
    c.exit("set", 1, 0);
    evict_all(&mut c);
    assert_eq!([c.state("sweep"), c.state("set")], ["Running//2", "Running//3"]);

    c.exit("sweep", 2, 0);
    c.pass(3);
    let status = c.status("sweep").unwrap();
    assert_eq!(c.state("sweep"), "Failed/FailedIndexes/0");
    assert_eq!((status.exit_code, status.succeeded_pods, status.failed_pods), (Some(7), Some(3), Some(1)));
}

#[test]
fn a_pod_group_does_not_wait_for_members_that_have_ended() {
    let mut c = JobCluster::new(json!({}));
    let template = c.submit("group", 3)["spec"]["template"].take();
    c.delete_job("group");
    (0..3).for_each(|_| c.create_pod("group", &template));
    c.pass(2);

    c.exit("group", 1, 0);
    evict_all(&mut c);
    assert_eq!(c.state("group"), "Failed/Evicted/0");

    c.change_leader();
    c.create_pod("group", &template);
    c.pass(2);
    assert_eq!(c.state("group"), "Waiting/WaitingForPods/1");
    c.create_pod("group", &template);
    c.pass(2);
    c.exit("group", 2, 0);
    c.pass(4);
    assert_eq!(c.state("group"), "Succeeded//0");
}

#[test]
fn a_gang_follows_suspension_and_parallelism() {
    let mut c = JobCluster::new(json!({}));
    c.submit("a", 9)["spec"]["suspend"] = json!(true);
    c.pass(2);
    assert_eq!(c.state("a"), "Held/Suspended/0");
    assert_eq!(c.status("a").unwrap().requests[GPU], "9");

    c.job("a")["spec"]["suspend"] = json!(false);
    c.pass(3);
    assert_eq!(c.state("a"), "Blocked/CannotFit/9");

    c.job("a")["spec"]["parallelism"] = json!(5);
    c.pass(3);
    assert_eq!(c.state("a"), "Running//5");
}

#[test]
fn a_pod_on_a_dead_node_leaves_its_queue_but_not_its_node() {
    let mut c = JobCluster::new(json!({"limit": {GPU: 6}}));
    annotate(c.submit("lost", 4), TIME_LIMIT_ANNOTATION, "10s");
    c.pass(2);
    c.is_node_dead = true;
    c.submit("next", 4);
    c.pass(30);
    assert_eq!([c.state("lost"), c.state("next")], ["TimedOut/TimeLimitExceeded/4", "Running//4"]);
    assert_eq!(c.status("lost").unwrap().hours[GPU], 4.0 * 27.0 / 3600.0);

    c.change_leader();
    c.submit("extra", 1);
    c.pass(5);
    assert_eq!(c.object(BatchKind::Queue, "main")["status"]["allocated"][GPU], "4");
    assert_eq!(c.state("extra"), "Waiting/Reserved/1");
}

#[test]
fn gangs_take_turns_in_a_quota() {
    let mut c = JobCluster::new(json!({}));
    c.quota = Some(4);
    c.submit("first", 2);
    c.pass(2);
    c.submit("a", 4);
    c.submit("huge", 5);
    c.pass(5);
    c.submit_part("leader", 1, "set", 4);
    c.submit_part("workers", 3, "set", 4);
    c.pass(5);
    c.change_leader();
    c.pass(2);
    let states = |c: &JobCluster| ["a", "set", "huge"].map(|name| c.state(name));
    assert_eq!(states(&c), ["Waiting/ResourceQuota/0", "Waiting/ResourceQuota/0", "Blocked/ResourceQuota/0"]);

    c.delete_job("first");
    c.pass(5);
    assert_eq!(states(&c), ["Running//4", "Waiting/ResourceQuota/0", "Blocked/ResourceQuota/0"]);
    assert_eq!(c.state("first"), "Cancelled//0");

    c.exit("a", 4, 0);
    c.pass(5);
    assert_eq!(states(&c), ["Succeeded//0", "Running//4", "Blocked/ResourceQuota/0"]);
}

#[test]
fn jobs_that_cannot_start_leave_their_quota_to_others() {
    let mut c = JobCluster::new(json!({"limit": {GPU: 3}}));
    c.quota = Some(4);
    c.submit("large", 4);
    c.pass(3);
    assert_eq!(c.state("large"), "Blocked/CannotFit/4");

    c.submit("small", 2);
    c.pass(10);
    assert_eq!(c.state("small"), "Running//2");

    c.delete_job("large");
    c.submit("held", 2);
    c.pass(5);
    assert_eq!(c.status("held").unwrap().waiting_pods, 2);
    c.object(BatchKind::Job, "held")["spec"]["hold"] = json!(true);
    c.pass(5);
    assert_eq!(c.state("held"), "Held/Held/0");

    c.exit("small", 2, 0);
    c.object(BatchKind::Job, "held")["spec"]["hold"] = json!(false);
    c.pass(5);
    assert_eq!(c.state("held"), "Running//2");
}

#[test]
fn an_array_that_is_larger_than_its_quota_runs_each_task_once() {
    let mut c = JobCluster::new(json!({"defaultTimeLimit": "3s"}));
    c.quota = Some(2);
    c.submit_part("array", 4, "array", 1)["spec"]["completions"] = json!(5);
    c.pass(22);
    assert_eq!(c.state("array"), "TimedOut/TimeLimitExceeded/0");
    assert_eq!((c.pods.len(), c.status("array").unwrap().failed_pods), (5, Some(5)));
}

#[test]
fn a_job_that_never_starts_is_held_and_a_slow_one_gets_more_time() {
    let mut c = JobCluster::new(json!({"startTimeout": "5s"}));
    c.waiting_reason = Some("ImagePullBackOff");
    c.submit("a", 2);
    c.pass(3);
    let message = "The container \"c\" of the pod \"a-1\" has not started: ImagePullBackOff.";
    assert_eq!(c.status("a").unwrap().message, message);

    c.pass(5);
    c.change_leader();
    c.pass(2);
    assert_eq!(c.state("a"), "Waiting/StartTimeout/2");
    c.pass(22);
    assert_eq!(c.state("a"), "Held/StartTimeout/2");

    c.change_leader();
    c.pass(2);
    assert!(c.status("a").unwrap().message.ends_with("ImagePullBackOff."));

    c.waiting_reason = Some("ContainerCreating");
    c.object(BatchKind::Job, "a")["spec"]["hold"] = json!(false);
    c.pass(38);
    assert_eq!(c.state("a"), "Running/ContainersNotStarted/2");
    assert_eq!(c.status("a").unwrap().start_timeouts, Some(3));
}

#[test]
fn a_changed_time_limit_takes_effect_and_is_told_to_the_pod() {
    let end = |c: &JobCluster| {
        let written = c.pods["a-1"]["metadata"]["annotations"][END_TIME_ANNOTATION].as_str().unwrap();
        written.parse::<i64>().unwrap() - START / SECOND - 2
    };
    let mut c = JobCluster::new(json!({"maxTimeLimit": "10s"}));
    annotate(c.submit("a", 1), TIME_LIMIT_ANNOTATION, "1h");
    c.pass(2);
    assert_eq!(c.state("a"), "Blocked/TimeLimitTooLong/1");

    for (limit, expected) in [("5s", 5), ("8s", 8), ("1h", 10)] {
        annotate(c.job("a"), TIME_LIMIT_ANNOTATION, limit);
        c.pass(2);
        assert_eq!(end(&c), expected);
    }

    c.object(BatchKind::Job, "a")["spec"]["timeLimit"] = json!("20s");
    c.change_leader();
    c.pass(12);
    assert_eq!((c.state("a").as_str(), end(&c)), ("Running//1", 20));
    c.pass(5);
    assert_eq!((c.state("a").as_str(), c.pods.len()), ("TimedOut/TimeLimitExceeded/0", 1));
}

#[test]
fn a_satisfied_dependency_outlives_its_job() {
    let mut c = JobCluster::new(json!({}));
    annotate(c.submit("both", 1), DEPENDENCIES_ANNOTATION, "afterok:a,afterany:b");
    annotate(c.submit("never", 1), DEPENDENCIES_ANNOTATION, "afternotok:a");
    c.pass(2);
    assert_eq!(c.state("both"), "Blocked/DependencyNeverSatisfied/0");

    c.submit("a", 1);
    c.submit("b", 1);
    c.pass(2);
    c.exit("a", 1, 0);
    c.pass(2);
    assert_eq!(c.state("never"), "Blocked/DependencyNeverSatisfied/0");

    c.delete_job("a");
    c.change_leader();
    c.pass(2);
    assert_eq!(c.state("both"), "Waiting/Dependency/0");
    c.delete_job("b");
    c.pass(3);
    assert_eq!(c.state("both"), "Running//1");
}

#[test]
fn a_dependent_job_waits_for_the_pods_of_a_deleted_job() {
    for changes_leader in [false, true] {
        let mut c = JobCluster::new(json!({}));
        c.submit("a", 1);
        annotate(c.submit("next", 1), DEPENDENCIES_ANNOTATION, "afterany:a,afternotok:a");
        c.pass(2);

        let pods = c.pods.clone();
        c.object(BatchKind::Job, "a")["status"]["owner"] = json!({"kind": "Job", "name": "a", "uid": "a"});
        c.delete_job("a");
        c.pods = pods;
        if changes_leader {
            c.change_leader();
        }
        c.pass(5);
        assert_eq!(c.state("next"), "Waiting/Dependency/0");

        c.exit("a", 1, 143);
        c.pass(4);
        assert_eq!(c.state("next"), "Running//1");
    }
}

#[test]
fn a_later_job_follows_a_cancelled_one_by_its_record() {
    for changes_leader in [false, true] {
        let mut c = JobCluster::new(json!({}));
        let owner = json!({"kind": "Job", "name": "a", "uid": "a"});
        let stamp = json!({"queue": "main", "mandatory": true, "owner": owner, "gangSize": 1});
        let job = c.submit_part("a", 1, "record", 1);
        annotate(job, orlop_batch::SUBMISSION_ANNOTATION, &stamp.to_string());
        annotate(&mut job["spec"]["template"], orlop_batch::SUBMISSION_ANNOTATION, &stamp.to_string());
        c.pass(2);

        let pods = c.pods.clone();
        c.delete_job("a");
        c.pods = pods;
        c.pass(2);
        annotate(c.submit("early", 1), DEPENDENCIES_ANNOTATION, "afternotok:record");
        if changes_leader {
            c.change_leader();
        }
        c.pass(5);
        assert_eq!(c.state("early"), "Waiting/Dependency/0", "the cancelled job still runs");

        c.exit("record", 1, 143);
        c.pass(6);
        assert_eq!([c.state("record"), c.state("early")], ["Cancelled//0", "Running//1"]);

        c.pass(70);
        for after in ["afterany", "afternotok", "afterok"] {
            annotate(c.submit(after, 1), DEPENDENCIES_ANNOTATION, &format!("{after}:record"));
        }
        annotate(c.submit("reused", 1), DEPENDENCIES_ANNOTATION, "afterany:a");
        if changes_leader {
            c.change_leader();
        }
        c.pass(4);
        assert_eq!(["afterany", "afternotok"].map(|it| c.state(it)), ["Running//1"; 2]);
        assert_eq!(["afterok", "reused"].map(|it| c.state(it)), ["Blocked/DependencyNeverSatisfied/0"; 2]);
        assert!(c.status("afterok").unwrap().message.contains("was cancelled"));
    }
}

#[test]
fn a_record_is_kept_unchanged_for_the_retention() {
    let mut c = JobCluster::new(json!({"retention": "90s"}));
    c.submit("a", 2);
    c.pass(9);
    c.exit("a", 2, 0);
    c.change_leader();
    c.pass(4);

    let status = c.status("a").unwrap();
    assert_eq!((c.state("a").as_str(), status.exit_code), ("Succeeded//0", Some(0)));
    assert_eq!(json!([status.nodes, status.requests[GPU], status.hours[GPU]]), json!([["n"], "2", 0.005]));
    assert_eq!(status.end_time.unwrap().as_second() - status.start_time.unwrap().as_second(), 9);

    c.delete_job("a");
    c.pass(70);
    c.change_leader();
    c.pass(10);
    assert_eq!(c.status("a"), Some(status));
    c.pass(10);
    assert_eq!(c.status("a"), None);
}

#[test]
fn a_held_job_reports_a_changed_time_limit() {
    let mut c = JobCluster::new(json!({"defaultTimeLimit": "1h"}));
    c.submit("a", 9);
    c.pass(2);

    c.object(BatchKind::Job, "a")["spec"] = json!({"hold": true, "timeLimit": "3h"});
    c.pass(2);
    assert_eq!(c.state("a"), "Held/Held/9");
    assert_eq!(c.status("a").unwrap().time_limit.unwrap().to_string(), "3h");
}

#[test]
fn a_limit_just_above_the_maximum_is_shown_exactly() {
    let mut c = JobCluster::new(json!({"maxTimeLimit": "2h"}));
    annotate(c.submit("a", 1), TIME_LIMIT_ANNOTATION, "7201s");
    c.pass(2);

    let message = c.status("a").unwrap().message;
    assert!(message.contains("7201s is above the maximum of 7200s"), "{message}");
}

#[test]
fn the_run_of_a_failed_init_container_does_not_count_toward_the_start_timeout() {
    let report = |c: &mut JobCluster, status: Value| {
        c.pods.get_mut("a-1").unwrap()["status"]["initContainerStatuses"] = json!([status]);
    };
    let mut c = JobCluster::new(json!({"startTimeout": "10s"}));
    c.waiting_reason = Some("PodInitializing");
    c.submit("a", 1);
    c.pass(2);

    let started = timestamp(c.now);
    report(&mut c, json!({"state": {"running": {}}}));
    c.pass(30);

    let run = json!({"exitCode": 1, "startedAt": started, "finishedAt": timestamp(c.now)});
    let waiting = json!({"reason": "CrashLoopBackOff"});
    report(&mut c, json!({"state": {"waiting": waiting}, "lastState": {"terminated": run}}));
    c.pass(4);
    assert_eq!(c.state("a"), "Running/ContainersNotStarted/1");

    c.pass(8);
    assert_eq!(c.status("a").unwrap().start_timeouts, Some(1));
}

#[test]
fn a_running_sidecar_does_not_suspend_the_start_timeout() {
    let mut c = JobCluster::new(json!({"startTimeout": "10s"}));
    c.waiting_reason = Some("PodInitializing");
    c.submit("a", 1)["spec"]["template"]["spec"]["initContainers"] =
        json!([{"name": "proxy", "restartPolicy": "Always"}]);
    c.pass(2);

    c.pods.get_mut("a-1").unwrap()["status"]["initContainerStatuses"] =
        json!([{"name": "proxy", "started": false, "state": {"running": {}}}]);
    c.pass(3);
    assert!(c.status("a").unwrap().message.ends_with("has not passed its startup probe."));

    c.pass(9);
    assert_eq!(c.status("a").unwrap().start_timeouts, Some(1));
}

#[test]
fn a_deletion_between_two_leaders_satisfies_only_afterany() {
    let mut c = JobCluster::new(json!({}));
    c.submit("a", 1);
    annotate(c.submit("any", 1), DEPENDENCIES_ANNOTATION, "afterany:a");
    annotate(c.submit("notok", 1), DEPENDENCIES_ANNOTATION, "afternotok:a");
    c.pass(2);

    c.object(BatchKind::Job, "a")["status"]["owner"] = json!({"kind": "Job", "name": "a", "uid": "a"});
    c.delete_job("a");
    c.change_leader();
    c.pass(4);
    assert_eq!([c.state("any"), c.state("notok")], ["Running//1", "Blocked/DependencyNeverSatisfied/0"]);
}

#[test]
fn jobs_are_blocked_while_their_dependencies_form_a_cycle() {
    let states = |c: &JobCluster| ["a", "b", "c"].map(|name| c.state(name));
    let mut c = JobCluster::new(json!({}));
    for (name, dependency) in [("a", "afterok:b"), ("b", "afterok:c"), ("c", "afterok:a")] {
        annotate(c.submit(name, 1), DEPENDENCIES_ANNOTATION, dependency);
        c.pass(2);
    }
    assert_eq!(states(&c), ["Blocked/DependencyNeverSatisfied/0"; 3]);

    c.submit("d", 1);
    annotate(c.job("c"), DEPENDENCIES_ANNOTATION, "afterok:d");
    c.pass(2);
    assert_eq!(states(&c), ["Waiting/Dependency/0"; 3]);
}

#[test]
fn a_job_that_is_scaled_to_zero_reports_it() {
    let mut c = JobCluster::new(json!({}));
    c.submit("a", 1)["spec"]["parallelism"] = json!(0);
    c.pass(2);
    assert!(c.status("a").unwrap().message.contains("spec.parallelism"));
}

use super::page::{Selection, page, upcoming};
use super::*;
use jiff::Timestamp;
use orlop_apimachinery::Object;
use serde_json::{Value, json};
use std::sync::Arc;

fn minute(minute: i64) -> Timestamp {
    Timestamp::from_second(minute * 60).unwrap()
}

fn job(name: &str, mut status: Value) -> Job {
    status.as_object_mut().unwrap().entry("queue").or_insert("gpu".into());
    serde_json::from_value(json!({"metadata": {"namespace": "lab", "name": name}, "status": status})).unwrap()
}

fn tree(specs: &[(&str, Value)]) -> QueueTree {
    let status =
        json!({"conditions": [{"type": "Ready", "status": "True"}], "allocated": {"cpu": "3", "pods": "1"}});
    QueueTree::new(specs.iter().map(|(name, spec)| {
        serde_json::from_value(json!({"metadata": {"name": name}, "spec": spec, "status": status})).unwrap()
    }))
}

fn names(jobs: &Value) -> Vec<&str> {
    jobs.as_array().unwrap().iter().map(|job| job["name"].as_str().unwrap()).collect()
}

#[test]
fn the_tree_has_every_queue_once_despite_cycles_and_unknown_parents() {
    let under = |parent: &str| json!({"parent": parent});
    let tree = tree(&[
        ("below-cycle", under("y")),
        ("x", under("y")),
        ("y", under("x")),
        ("own", under("own")),
        ("orphan", under("gone")),
        ("lab", json!({"paused": true})),
        ("gpu", under("lab")),
        ("a100", under("gpu")),
    ]);
    let lines: Vec<_> = tree.queues().iter().map(|queue| "-".repeat(queue.depth) + &queue.name).collect();
    assert_eq!(lines, ["lab", "-gpu", "--a100", "orphan", "y", "-below-cycle", "-x", "own"]);
    assert_eq!(tree.subtree("gpu").iter().map(|queue| &queue.state).collect::<Vec<_>>(), ["Paused"; 2]);
    assert_eq!(tree.ancestry("x").map(|queue| &queue.name).collect::<Vec<_>>(), ["x", "y"]);
    assert_eq!(tree.selected_by("gone"), ["gone"].into());
}

#[test]
fn jobs_are_in_the_order_of_the_plan() {
    let jobs = [
        job("blocked", json!({"phase": "Blocked", "position": 1})),
        job("far-new", json!({"submitTime": minute(2)})),
        job("far-old", json!({"submitTime": minute(1)})),
        job("tenth", json!({"position": 10})),
        job("second", json!({"position": 2, "submitTime": minute(9)})),
        job("running", json!({"phase": "Running", "position": 11})),
        job("elsewhere", json!({"queue": "cpu", "position": 3})),
    ];
    let tree = tree(&[("lab", json!({})), ("gpu", json!({"parent": "lab"}))]);
    let selection = Selection { queue: "lab".to_owned(), ..Selection::default() };
    let page = json!(page(&tree, &jobs, &selection, minute(10)));
    assert_eq!(names(&page["jobs"]), ["running", "second", "tenth", "far-old", "far-new", "blocked"]);
    assert_eq!(page["phases"], json!({"Running": 1, "Waiting": 4, "Blocked": 1}));
}

#[test]
fn a_page_is_bounded_and_keeps_the_reservation_and_the_selected_job() {
    let waiting = (1..=1000).map(|at| {
        job(
            &format!("w{at}"),
            json!({"position": at, "expectedStartTime": minute(at), "reserved": at == 500}),
        )
    });
    let running = (1..=100).map(|at| {
        let limit = format!("{}m", 101 - at);
        job(
            &format!("r{at}"),
            json!({"phase": "Running", "runningPods": 1, "startTime": minute(0), "timeLimit": limit}),
        )
    });
    let jobs: Vec<Job> = waiting.chain(running).collect();
    let (phase, job) = ("Waiting".to_owned(), "lab/w900".to_owned());
    let selection = Selection { phase, job, offset: usize::MAX, ..Selection::default() };
    let page = json!(page(&QueueTree::default(), &jobs, &selection, minute(0)));
    assert_eq!(
        (names(&page["jobs"]).len(), &page["offset"], &page["total"]),
        (50, &json!(950), &json!(1000))
    );
    let timeline = names(&page["timeline"]);
    assert_eq!((timeline.len(), timeline[0], timeline[10]), (31, "r100", "w1"));
    assert_eq!(timeline[29..], ["w500", "w900"]);
}

#[test]
fn past_windows_are_left_out() {
    let reservation = |name: &str, starts: &[i64]| {
        let windows: Vec<_> =
            starts.iter().map(|at| json!({"start": minute(*at), "end": minute(at + 5)})).collect();
        Arc::new(
            Object::from_value(&json!({"metadata": {"name": name}, "spec": {"windows": windows}})).unwrap(),
        )
    };
    let all = [reservation("later", &[0, 30]), reservation("over", &[0]), reservation("open", &[50, 8])];
    let shown = json!(upcoming(&all, minute(10)));
    assert_eq!(names(&shown), ["open", "later"]);
    assert_eq!(shown[1]["windows"], json!([{"start": minute(30), "end": minute(35)}]));
}

#[test]
fn a_waiting_job_is_explained_with_its_reservation_and_all_limits_above_it() {
    let budgets = json!([{"resource": "cpu", "hours": 100, "period": "Week", "perUser": true}]);
    let tree = tree(&[
        ("lab", json!({"limit": {"cpu": "8"}, "budgets": budgets, "paused": true})),
        ("gpu", json!({"parent": "lab"})),
    ]);
    let status = json!({
        "position": 1, "reason": "Resources", "message": "Too few CPUs are free.", "waitingPods": 2, "requests": {"cpu": "6", "pods": "2"},
        "timeLimit": "1h", "reserved": true, "reservationTime": minute(90), "expectedStartTime": minute(30),
        "nodes": ["n1", "n2"],
    });
    let advice = advise(&job("train", status), &tree, minute(0));
    assert_eq!(
        advice.summary,
        "The job waits in the queue gpu, at position 1 among the jobs of all queues (Resources). Too few CPUs are free."
    );
    let details = [
        "It requests cpu=6 for 2 pods. Its time limit is 1h.",
        "It has a reservation on n1, n2, which is free by 1970-01-01 01:30 UTC (in 1h30m).",
        "It is expected to start at 1970-01-01 00:30 UTC (in 30m).",
        "The queue lab has a limit of cpu=8; a budget of 100 cpu hours per user and week. Its running jobs use cpu=3.",
    ];
    assert_eq!(advice.details, details);
    assert_eq!(advice.hints, ["The queue lab is paused. An administrator must unset `spec.paused`."]);
}

#[test]
fn a_blocked_job_gets_a_hint_that_fits_its_queues() {
    let tree = tree(&[
        ("lab", json!({"maxTimeLimit": "4h", "namespaces": ["other"]})),
        ("gpu", json!({"parent": "lab", "maxTimeLimit": "1d", "namespaces": ["lab"]})),
    ]);
    for (queue, reason, expected) in [
        ("gpu", "TimeLimitTooLong", "at most 4h."),
        ("gpus", "UnknownQueue", "accepts its namespace (gpu)"),
        ("gpu", "CannotFit", "`orlop queue cancel train -n lab`"),
    ] {
        let job = job("train", json!({"phase": "Blocked", "queue": queue, "reason": reason}));
        let hints = advise(&job, &tree, minute(0)).hints;
        assert!(hints.len() == 1 && hints[0].contains(expected), "{hints:?}");
    }
}

#[test]
fn a_job_that_can_start_by_itself_is_not_told_to_cancel() {
    for reason in
        ["UnqueuedPods", "Dependency", "ResourceQuota", "ContainersNotStarted", "NodeLost", "Budget"]
    {
        let hints = advise(&job("train", json!({"reason": reason})), &tree(&[]), minute(0)).hints;
        assert!(hints.len() == 1 && !hints[0].contains("cancel"), "{reason}: {hints:?}");
    }
}

#[test]
fn only_a_job_with_several_pods_is_told_how_to_run_them_as_tasks() {
    for pods in [1, 100] {
        let status =
            json!({"phase": "Blocked", "reason": "CannotFit", "owner": {"kind": "Job"}, "waitingPods": pods});
        let hints = advise(&job("array", status), &tree(&[]), minute(0)).hints;
        assert_eq!(hints.concat().contains(r#"`orlop.dev/gang-size: "1"`"#), pods > 1, "{hints:?}");
    }
}

#[test]
fn a_finished_job_is_explained_with_its_result_and_output() {
    let status = json!({
        "phase": "Finished", "outcome": "Failed", "exitCode": 3, "startTime": minute(0), "endTime": minute(90),
        "succeededPods": 1, "failedPods": 2, "hours": {"cpu": 4.504, "pods": 4.5},
    });
    let advice = advise(&job("train", status), &tree(&[]), minute(95));

    assert_eq!(advice.summary, "The job failed with exit code 3.");
    let details = [
        "It ran for 1h30m, and ended at 1970-01-01 01:30 UTC (5m ago).",
        "Of its pods, 1 succeeded and 2 failed.",
        "Its usage in hours was cpu=4.50.",
    ];
    assert_eq!(advice.details, details);
    assert!(advice.hints[0].contains("`kubectl logs -n lab -l orlop.dev/queued-job=train --tail=-1`"));
}

#[test]
fn a_longer_time_limit_is_suggested_only_if_the_queue_allows_it() {
    let tree = tree(&[("gpu", json!({"maxTimeLimit": "4h"}))]);
    for (limit, expected) in [("1h", "a longer time limit, of at most 4h"), ("4h", "orlop queue extend")] {
        let job = job("train", json!({"phase": "Finished", "outcome": "TimedOut", "timeLimit": limit}));
        let hints = advise(&job, &tree, minute(0)).hints;
        assert!(hints[0].contains(expected), "{hints:?}");
    }
}

#[test]
fn the_latest_finished_job_follows_the_active_ones() {
    let finished = |name, end| job(name, json!({"phase": "Finished", "endTime": minute(end)}));
    let jobs = [finished("earlier", 1), finished("later", 2), job("waiting", json!({}))];
    let page = json!(page(&tree(&[]), &jobs, &Selection::default(), minute(3)));
    assert_eq!(names(&page["jobs"]), ["waiting", "later", "earlier"]);
}

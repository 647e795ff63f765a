//! Jobs that request a requeue, also across changes of leader.

use super::job_cluster::JobCluster;
use super::lab::GPU;
use orlop_batch::{
    DEPENDENCIES_ANNOTATION, REQUEUES_LEFT_ANNOTATION, RESTART_COUNT_ANNOTATION, TIME_LIMIT_ANNOTATION,
};
use serde_json::{Value, json};

/// Submits the Job `train`, whose two pods fill the node. They are a gang or the tasks of an array.
fn submit_script(c: &mut JobCluster, is_array: bool) -> &mut Value {
    let job = c.submit_part("train", 2, "train", if is_array { 1 } else { 2 });
    job["metadata"]["annotations"][REQUEUES_LEFT_ANNOTATION] = json!("0");
    job["spec"]["completionMode"] = json!("Indexed");
    job["spec"]["podReplacementPolicy"] = json!("Failed");
    job["spec"]["template"]["spec"]["containers"][0]["resources"]["requests"][GPU] = json!("4");
    if is_array {
        job["spec"]["backoffLimitPerIndex"] = json!(0);
        job["spec"]["backoffLimit"] = json!(9);
    }
    job
}

fn restart_counts(c: &JobCluster) -> Vec<&Value> {
    let counts = c.pods.values().map(|pod| &pod["metadata"]["annotations"][RESTART_COUNT_ANNOTATION]);
    counts.filter(|count| !count.is_null()).collect()
}

#[test]
fn a_request_at_the_time_limit_gets_a_new_limit_behind_the_waiting_jobs() {
    for is_array in [false, true] {
        // The leader changes in each second around the limit, or never.
        for change in (3..10).chain([-1]) {
            let mut c = JobCluster::new(json!({"defaultTimeLimit": "1h"}));
            submit_script(&mut c, is_array)["metadata"]["annotations"][TIME_LIMIT_ANNOTATION] = json!("8s");
            c.traps_sigterm = true;
            c.pass(3);
            c.submit("other", 8);
            for second in 0..12 {
                if second == change {
                    c.change_leader();
                }
                c.pass(1);
            }
            assert_eq!(c.state("other"), "Running//8", "{is_array} {change}");
            assert!(c.status("train").unwrap().submit_time > c.status("other").unwrap().submit_time);

            c.traps_sigterm = false;
            c.exit("other", 8, 0);
            c.pass(7);
            assert_eq!(c.state("train"), "Running//2");
            assert_eq!(restart_counts(&c), ["1", "1"]);

            c.pass(5);
            assert_eq!(c.state("train"), "TimedOut/TimeLimitExceeded/0");
            assert_eq!(c.status("train").unwrap().exit_code, Some(143));
        }
    }
}

#[test]
fn a_request_during_an_eviction_loses_the_age_too() {
    for is_array in [false, true] {
        let mut c = JobCluster::new(json!({}));
        submit_script(&mut c, is_array);
        c.traps_sigterm = true;
        c.pass(3);

        // Another job arrives while the evicted pods still run.
        c.is_node_dead = true;
        c.submit("urgent", 8)["spec"]["template"]["spec"]["priority"] = json!(100);
        c.pass(3);
        c.submit("other", 8);
        c.pass(2);
        c.is_node_dead = false;
        c.pass(5);
        assert_eq!(c.state("urgent"), "Running//8");
        let [train, other] = ["train", "other"].map(|name| c.status(name).unwrap());
        assert!(train.submit_time > other.submit_time, "{train:?}");

        c.exit("urgent", 8, 0);
        c.pass(3);
        assert_eq!(c.state("other"), "Running//8");

        c.exit("other", 8, 0);
        c.pass(3);
        assert_eq!(restart_counts(&c), ["1", "1"]);
    }
}

#[test]
fn only_the_last_attempt_ends_a_job_and_all_are_charged() {
    for (code, expected) in [(0, "Succeeded//0"), (3, "Failed/NonZeroExitCode/0")] {
        let mut c = JobCluster::new(json!({}));
        submit_script(&mut c, false);
        for after in ["afterok", "afternotok", "afterany"] {
            c.submit(after, 1)["metadata"]["annotations"][DEPENDENCIES_ANNOTATION] =
                json!(format!("{after}:train"));
        }
        c.pass(10);

        c.exit("train", 1, 7);
        c.request_requeue("train");
        for _ in 0..10 {
            c.pass(1);
            assert_eq!(c.status("train").unwrap().outcome, None);
            for after in ["afterok", "afternotok", "afterany"] {
                assert_eq!(c.state(after), "Waiting/Dependency/0");
            }
        }
        assert_eq!(c.status("train").unwrap().exit_code, None);

        c.exit("train", 2, code);
        c.pass(3);
        let status = c.status("train").unwrap();
        assert_eq!([c.state("train"), c.state("afterany")], [expected, "Running//1"]);
        assert_eq!((status.exit_code, status.failed_pods), (Some(code), Some(if code == 0 { 0 } else { 2 })));
        assert!(status.hours[GPU].as_f64().unwrap() > 8.0 * 18.0 / 3600.0);
    }
}

//! Gangs start and stop as a whole.

use super::lab::{HOUR, Lab, MINUTE, SECOND, Spec, job};
use crate::scripted::{Shared, scripted, wait};
use orlop_batch::{JobPhase, Topology};
use orlop_scheduler::batch::BatchKind;
use orlop_scheduler::framework::{Hooks, Verdict};
use serde_json::json;

#[test]
fn two_gangs_that_do_not_fit_together_run_in_turn() {
    let mut lab = Lab::new(4);
    lab.submit("a", job(6, 4, HOUR));
    lab.submit("b", job(6, 4, HOUR));
    lab.pass(MINUTE);
    assert_eq!((lab.nodes_of("a").len(), lab.nodes_of("b").len()), (6, 0));
    let status = lab.status("b").unwrap();
    assert_eq!((status.phase, status.position, status.reserved), (JobPhase::Waiting, Some(1), true));
    assert_eq!(status.expected_start_time.unwrap().to_string(), "2026-03-02T23:00:00Z");
    assert_eq!(
        lab.objects[&(BatchKind::Queue, "main".into())]["status"]["allocated"]["nvidia.com/gpu"],
        "24"
    );
    lab.pass(8 * 24 * HOUR);
    assert_eq!(lab.starts("b"), [3600]);
    assert!(lab.status("a").is_none() && lab.engine.next_wakeup().is_none());
    assert!((lab.gpu_hours() - 48.0).abs() < 1e-9, "{}", lab.gpu_hours());
}

#[test]
fn an_expected_start_that_has_passed_is_renewed() {
    let mut lab = Lab::new(1);
    for (name, run_time) in [("history", MINUTE), ("overruns", HOUR), ("waits", HOUR)] {
        lab.submit(name, Spec { time_limit: Some(HOUR), ..job(1, 8, run_time) });
        lab.pass(MINUTE);
    }
    lab.pass(20 * MINUTE);
    let expected = lab.status("waits").unwrap().expected_start_time.unwrap().as_millisecond();
    assert!(expected >= lab.now - 30 * SECOND, "{} s ago", (lab.now - expected) / SECOND);
}

#[test]
fn a_gang_waits_for_all_its_pods() {
    let mut lab = Lab::new(1);
    lab.submit("a", job(3, 1, HOUR));
    lab.end_pod("a-1", true);
    lab.pass(MINUTE);
    assert!(lab.nodes_of("a").is_empty());
    assert_eq!(
        lab.status("a").unwrap().message,
        "The job starts with 3 pods, and 2 are ready to be scheduled."
    );
    lab.create_pod("a");
    lab.pass(0);
    assert_eq!(lab.starts("a"), [60]);
}

#[test]
fn a_large_gang_starts_while_small_jobs_keep_arriving() {
    for (queue, time_limit) in [("main", Some(10 * MINUTE)), ("main", None)] {
        let mut lab = Lab::new(2);
        for number in 0..120 {
            if number == 20 {
                lab.submit("large", Spec { user: "bob".into(), ..job(2, 8, 10 * MINUTE) });
            }
            let small = Spec { queue: queue.into(), time_limit, ..job(1, 1, 10 * MINUTE) };
            lab.submit(&format!("small{number}"), small);
            lab.pass(MINUTE);
        }
        assert!(matches!(lab.starts("large")[..], [start] if start <= 30 * 60), "{:?}", lab.starts("large"));
    }
}

#[test]
fn an_urgent_gang_evicts_whole_gangs_and_only_if_it_then_fits() {
    let mut lab = Lab::new(2);
    lab.submit("low", job(4, 4, 5 * HOUR));
    lab.pass(MINUTE);
    // The total suffices, but each node takes only one such pod.
    lab.submit("impossible", Spec { priority: 10, ..job(3, 5, HOUR) });
    lab.pass(MINUTE);
    assert_eq!(lab.jobs["low"].evicted_pods, 0);
    let status = lab.status("impossible").unwrap();
    assert_eq!((status.phase, status.reason.as_str()), (JobPhase::Blocked, "CannotFit"));
    assert!(status.message.contains("only 2 of its 3 pods fit"), "{}", status.message);
    lab.submit("urgent", Spec { priority: 10, ..job(1, 4, HOUR) });
    lab.pass(2 * HOUR);
    assert_eq!(
        (lab.jobs["low"].evicted_pods, lab.starts("urgent"), lab.starts("low")),
        (4, vec![120], vec![0, 3720])
    );
}

#[test]
fn a_pod_without_a_queue_preempts_a_gang_as_a_whole() {
    let mut lab = Lab::new(2);
    lab.submit("gang", job(2, 8, 5 * HOUR));
    lab.pass(MINUTE);
    lab.submit("service", Spec { queue: String::new(), priority: 10, ..job(1, 1, HOUR) });
    lab.pass(MINUTE);
    assert_eq!(
        (lab.jobs["gang"].evicted_pods, lab.nodes_of("gang").len(), lab.nodes_of("service").len()),
        (2, 0, 1)
    );
}

#[test]
fn a_gang_stays_in_one_rack_if_it_asks_for_that() {
    let rack = |required| Some(Topology { key: "rack".into(), required });
    let mut lab = Lab::new(4);
    lab.submit("a", Spec { topology: rack(true), ..job(3, 4, HOUR) });
    lab.submit("b", Spec { topology: rack(false), ..job(3, 4, 2 * HOUR) });
    lab.pass(SECOND);
    let racks = |lab: &Lab, job| {
        let mut racks: Vec<_> = lab
            .nodes_of(job)
            .iter()
            .map(|it| lab.nodes[*it]["metadata"]["labels"]["rack"].to_string())
            .collect();
        racks.dedup();
        racks.len()
    };
    assert_eq!((racks(&lab, "a"), racks(&lab, "b")), (1, 1));
    lab.submit("required", Spec { topology: rack(true), ..job(2, 4, MINUTE) });
    lab.submit("preferred", Spec { topology: rack(false), ..job(2, 4, MINUTE) });
    lab.pass(SECOND);
    assert_eq!((racks(&lab, "required"), racks(&lab, "preferred")), (0, 2));
    lab.pass(2 * HOUR);
    assert_eq!(lab.starts("required"), [3600]);
}

#[test]
fn no_pod_is_bound_before_plugins_have_approved_all() {
    let script = Shared::default();
    let shared = script.clone();
    let mut lab = Lab::with_plugins(1, move || vec![scripted("Approver", Hooks::PERMIT, &shared)]);
    let allow = || (Verdict::Allow, Vec::new());
    let reject = (Verdict::Reject { message: "no licence".into() }, Vec::new());
    script.lock().unwrap().permit.extend([allow(), allow(), reject, allow(), wait(5), allow()]);
    lab.submit("a", job(3, 1, HOUR));
    lab.pass(SECOND / 2);
    assert!(lab.nodes_of("a").is_empty());
    assert!(lab.status("a").unwrap().message.ends_with("no licence"), "{:?}", lab.status("a"));
    // The second attempt times out after 5 s, and the third follows 2 s later.
    lab.pass(7 * SECOND);
    assert!(lab.nodes_of("a").is_empty());
    lab.pass(SECOND);
    assert_eq!(lab.starts("a"), [8]);
}

#[test]
fn a_lost_pod_is_replaced_or_the_gang_is_evicted() {
    let mut lab = Lab::new(3);
    lab.submit("a", job(2, 8, HOUR));
    lab.pass(MINUTE);
    let node = lab.nodes_of("a")[0].to_owned();
    lab.lose_node(&node);
    lab.pass(MINUTE);
    assert_eq!((lab.nodes_of("a").len(), lab.jobs["a"].evicted_pods), (2, 0));
    let node = lab.nodes_of("a")[0].to_owned();
    lab.lose_node(&node);
    lab.pass(MINUTE - SECOND);
    assert_eq!(lab.nodes_of("a").len(), 1);
    lab.pass(SECOND);
    assert_eq!((lab.nodes_of("a").len(), lab.jobs["a"].evicted_pods), (0, 1));
}

#[test]
fn a_job_is_stopped_at_its_time_limit_which_a_queue_can_supply() {
    let mut lab = Lab::new(1);
    lab.queue("root", json!({"defaultTimeLimit": "10m", "maxTimeLimit": "1h"}));
    lab.queue("main", json!({"parent": "root"}));
    lab.submit("a", Spec { time_limit: None, ..job(2, 1, HOUR) });
    lab.pass(5 * MINUTE);
    // A running job keeps its limit, also under a new leader.
    lab.queue("root", json!({"defaultTimeLimit": "1m", "maxTimeLimit": "1h"}));
    lab.change_leader(SECOND);
    lab.pass(5 * MINUTE - 2 * SECOND);
    assert_eq!(lab.jobs["a"].result, None);
    lab.pass(5 * SECOND);
    assert_eq!(lab.jobs["a"].result, Some(Err(())));
    let status = lab.status("a").unwrap();
    assert_eq!(
        (status.phase, status.message.as_str()),
        (JobPhase::Finished, "The time limit of 10m was exceeded.")
    );
}

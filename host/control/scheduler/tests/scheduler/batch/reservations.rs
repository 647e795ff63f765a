//! Backfill, advance reservations, and pods that have no queue.

use super::lab::{HOUR, Lab, MINUTE, START, Spec, job, timestamp};
use orlop_scheduler::batch::BatchKind;
use serde_json::{Value, json};

fn reserve(lab: &mut Lab, (start, end): (i64, i64), mut spec: Value) {
    spec["nodeSelector"] = json!({"matchLabels": {"rack": "r0"}});
    spec["windows"] = json!([{"start": timestamp(START + start), "end": timestamp(START + end)}]);
    lab.put(BatchKind::Reservation, "course", "spec", spec);
}

#[test]
fn only_jobs_that_do_not_delay_the_reservation_are_backfilled() {
    let mut lab = Lab::new(2);
    lab.submit("running", job(2, 4, HOUR));
    lab.pass(MINUTE);
    lab.submit("head", job(1, 8, HOUR));
    lab.pass(MINUTE);
    let reserved = lab.status("head").unwrap().nodes;
    // The totals would allow both long jobs, but one of them would take a part of the reserved node.
    lab.submit("long1", job(1, 4, 5 * HOUR));
    lab.submit("long2", job(1, 4, 5 * HOUR));
    lab.pass(MINUTE);
    lab.submit("short", job(1, 4, 30 * MINUTE));
    lab.pass(MINUTE);
    assert_eq!((lab.starts("long1"), lab.starts("long2")), (vec![120], vec![]));
    assert_eq!(lab.nodes_of("short"), reserved);
    lab.change_leader(MINUTE);
    lab.pass(HOUR);
    assert_eq!(lab.starts("head"), [3600]);
}

#[test]
fn a_new_leader_keeps_the_order_of_two_reservations() {
    let mut lab = Lab::new(2);
    lab.submit("unlimited", Spec { time_limit: None, ..job(1, 8, 10 * MINUTE) });
    lab.submit("limited", job(1, 8, HOUR));
    lab.pass(MINUTE);
    lab.submit("large", job(2, 8, HOUR));
    lab.pass(MINUTE);
    lab.submit("small", job(1, 8, HOUR));
    lab.pass(8 * MINUTE - 1);
    let promises =
        ["large", "small"].map(|job| lab.status(job).map(|it| (it.reserved, it.reservation_time.is_some())));
    assert_eq!(promises, [Some((true, false)), Some((true, true))]);
    lab.change_leader(MINUTE);
    lab.pass(3 * HOUR);
    assert!(lab.starts("small")[0] <= 3600, "{:?}", lab.starts("small"));
}

#[test]
fn a_pod_without_a_queue_takes_reserved_capacity_only_with_a_higher_priority() {
    let mut lab = Lab::new(1);
    lab.submit("running", job(1, 4, HOUR));
    lab.pass(MINUTE);
    lab.submit("head", job(1, 8, HOUR));
    lab.pass(MINUTE);
    let unqueued = |gpus, priority| Spec { queue: String::new(), priority, ..job(1, gpus, 10 * MINUTE) };
    lab.submit("cpu", unqueued(0, 0));
    lab.submit("gpu", unqueued(1, 0));
    lab.pass(MINUTE);
    assert_eq!(["cpu", "gpu"].map(|job| lab.nodes_of(job).len()), [1, 0]);
    assert!(lab.conditions[&lab.pods_of("gpu")[0]].1.contains("1 node(s) were reserved for the batch queue"));
    lab.put(BatchKind::Job, "head", "spec", json!({"hold": true}));
    lab.pass(MINUTE);
    assert_eq!((lab.nodes_of("gpu").len(), lab.status("head").unwrap().reason.as_str()), (1, "Held"));
    lab.change_leader(0);
    lab.pass(2 * HOUR);
    assert!(lab.starts("head").is_empty());
    lab.put(BatchKind::Job, "head", "spec", json!({"hold": false}));
    lab.pass(0);
    assert_eq!(lab.nodes_of("head"), ["n0"]);

    lab.submit("next", job(1, 8, HOUR));
    lab.submit("important", unqueued(1, 1));
    lab.pass(MINUTE);
    assert_eq!(lab.nodes_of("important"), ["n0"]);
}

#[test]
fn an_advance_reservation_keeps_its_nodes_for_its_queues() {
    let mut lab = Lab::new(2);
    lab.queue("teaching", json!({}));
    lab.queue("class", json!({"parent": "teaching"}));
    lab.submit("earlier", job(1, 1, 9 * HOUR));
    lab.pass(MINUTE);
    reserve(&mut lab, (HOUR, 2 * HOUR), json!({"queues": ["teaching"]}));
    lab.submit("overlaps", job(1, 1, HOUR));
    lab.submit("before", job(1, 1, 30 * MINUTE));
    lab.pass(HOUR);
    assert_eq!((lab.starts("before"), lab.jobs["earlier"].evicted_pods), (vec![60], 1));
    lab.submit("student", Spec { queue: "class".into(), ..job(2, 8, 30 * MINUTE) });
    lab.submit("unqueued", Spec { queue: String::new(), ..job(1, 0, MINUTE) });
    lab.change_leader(0);
    lab.pass(2 * HOUR);
    assert_eq!(lab.starts("student"), [3660]);
    assert_eq!(["overlaps", "unqueued"].map(|job| lab.starts(job)), [[7200], [7200]]);
}

//! Jobs that can use different nodes, and jobs that pods without a queue keep from fitting.

use super::lab::{GPU, HOUR, Lab, MINUTE, Spec, job};
use crate::scripted::object;
use orlop_batch::JobPhase;
use serde_json::json;

/// Submits a job that can use only one node.
fn submit_to(lab: &mut Lab, node: &str, name: &str, spec: Spec) {
    lab.submit(name, spec);
    let now = lab.instant();
    for name in lab.pods_of(name) {
        let pod = &mut lab.pods.get_mut(&name).unwrap().value;
        pod["spec"]["nodeSelector"] = json!({"kubernetes.io/hostname": node});
        lab.engine.pod("ns", &name, None, now);
        lab.engine.pod("ns", &name, Some(&object(pod)), now);
    }
}

#[test]
fn jobs_for_different_nodes_each_have_a_reservation() {
    // With the longer time limit, the second reservation begins after the first, and overlaps it.
    for time_limit in [Some(HOUR), Some(100 * HOUR)] {
        let mut lab = Lab::new(2);
        lab.queue("main", json!({"limit": {GPU: 24}}));
        for name in ["first", "second"] {
            submit_to(&mut lab, "n0", name, job(1, 8, 100 * HOUR));
        }

        for number in 0..12 {
            submit_to(
                &mut lab,
                "n1",
                &format!("small{number}"),
                Spec { time_limit, ..job(1, 1, 50 * MINUTE) },
            );
            lab.pass(5 * MINUTE);
            match number {
                4 => submit_to(&mut lab, "n1", "large", job(1, 8, 100 * HOUR)),
                5 => lab.change_leader(0),
                _ => {}
            }
            lab.pass(10 * MINUTE);
        }
        assert_eq!(lab.starts("large"), [110 * 60]);
        assert_eq!(lab.status("second").unwrap().reason, "Reserved");
    }
}

#[test]
fn a_job_waits_for_pods_without_a_queue_unless_it_could_never_fit() {
    let mut lab = Lab::new(2);
    lab.submit("notebook", Spec { queue: String::new(), ..job(1, 1, HOUR) });
    lab.pass(MINUTE);
    lab.submit("impossible", job(3, 5, HOUR));
    lab.submit("large", job(2, 8, HOUR));
    lab.submit("small", job(1, 1, MINUTE));
    lab.pass(MINUTE);

    let status = lab.status("large").unwrap();
    assert_eq!((status.phase, status.reason.as_str()), (JobPhase::Waiting, "UnqueuedPods"));
    assert_eq!(lab.status("impossible").unwrap().reason, "CannotFit");

    lab.pass(HOUR);
    assert_eq!([lab.starts("small"), lab.starts("large")], [[60], [3600]]);
}

#[test]
fn a_reservation_leaves_the_idle_node_to_a_longer_job() {
    for idle in 0..6 {
        let mut lab = Lab::new(6);
        submit_to(&mut lab, &format!("n{idle}"), "short", job(1, 8, 2 * MINUTE));
        lab.pass(MINUTE);
        lab.submit("runs", job(5, 8, 4 * HOUR));
        lab.pass(2 * MINUTE);

        lab.submit("waits", job(5, 8, 4 * HOUR));
        lab.pass(MINUTE);
        lab.submit("beside", job(1, 8, 8 * HOUR));
        lab.pass(5 * HOUR);
        assert_eq!([lab.starts("beside"), lab.starts("waits")], [[240], [4 * 3600 + 60]]);
    }
}

#[test]
fn a_reservation_moves_off_a_node_that_becomes_idle() {
    for early in 0..3 {
        let mut lab = Lab::new(3);
        for node in 0..3 {
            let run_time = if node == early { HOUR } else { 4 * HOUR };
            submit_to(
                &mut lab,
                &format!("n{node}"),
                &format!("runs{node}"),
                Spec { run_time, ..job(1, 8, 4 * HOUR) },
            );
        }
        lab.pass(MINUTE);

        lab.submit("waits", job(2, 8, 4 * HOUR));
        lab.pass(MINUTE);
        lab.submit("beside", job(1, 8, 8 * HOUR));
        lab.pass(5 * HOUR);
        assert_eq!([lab.starts("beside"), lab.starts("waits")], [[3600], [4 * 3600]]);
    }
}

//! Tests that no pod is lost or counted twice, wherever the controller is interrupted.

use super::cluster::Cluster;
use serde_json::json;

/// Runs a Job to completion, interrupting every plan after `breaks_after` writes.
fn run(spec: &serde_json::Value, breaks_after: usize) -> (i64, i64, usize) {
    let mut c = Cluster::new(spec.clone());
    c.breaks_after = breaks_after;
    for round in 0..400 {
        for _ in 0..3 {
            c.step();
        }
        if c.conditions().iter().any(|c| c.starts_with("Complete ")) {
            let count = |key: &str| c.status()[key].as_i64().unwrap_or(0);
            let over = |p: &&serde_json::Value| p["status"]["phase"] == "Failed";
            return (count("succeeded"), count("failed"), c.pods.iter().filter(over).count());
        }
        let running = c.pods.iter().position(|p| p["status"]["phase"] == "Pending");
        if let Some(pod) = running {
            c.end(pod, if round % 3 == 0 { "Failed" } else { "Succeeded" });
        }
        c.pass(600);
    }
    panic!("no end after {breaks_after}: {:#}", c.job["status"]);
}

#[test]
fn counters_are_correct_wherever_a_plan_is_interrupted() {
    let plain = json!({"completions": 7, "parallelism": 3, "backoffLimit": 100});
    let mut indexed = plain.clone();
    indexed["completionMode"] = json!("Indexed");
    for spec in [plain, indexed] {
        for breaks_after in 1..6 {
            let (succeeded, failed, seen) = run(&spec, breaks_after);
            assert_eq!(succeeded, 7, "{breaks_after}");
            assert_eq!(usize::try_from(failed), Ok(seen), "{breaks_after}");
        }
    }
}

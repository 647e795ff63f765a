//! Gangs that the batch queue has evicted.

use super::cluster::Cluster;
use serde_json::{Value, json};

fn gang(mut spec: Value) -> Cluster {
    spec["completions"] = json!(3);
    spec["parallelism"] = json!(3);
    let mut c = Cluster::new(spec);
    c.settle();
    c
}

/// Evicts the pods from `first` on, which exit with `code` at the start of the test.
fn evict(c: &mut Cluster, first: usize, code: i64, reason: &str, at: &str) {
    for i in first..c.pods.len() {
        c.exit(i, if code == 0 { "Succeeded" } else { "Failed" }, code);
        let pod = &mut c.pods[i];
        pod["status"]["conditions"] = json!([{"type": "DisruptionTarget", "status": "True", "reason": reason, "lastTransitionTime": at}]);
        pod["metadata"]["deletionTimestamp"] = json!(at);
    }
}

const REQUEUED: &str = "RequeuedByScheduler";
const START: &str = "2026-01-01T00:00:00Z";

#[test]
fn a_requeued_gang_is_replaced_at_once_and_nothing_is_counted() {
    let fail = json!({"rules": [{"action": "FailJob", "onExitCodes": {"operator": "NotIn", "values": [0]}}]});
    let per_index = json!({"completionMode": "Indexed", "backoffLimitPerIndex": 0});
    for spec in [json!({"backoffLimit": 0}), json!({"podFailurePolicy": fail}), per_index] {
        let mut c = gang(spec.clone());
        for code in [137, 0, 143] {
            evict(&mut c, 0, code, REQUEUED, START);
            c.settle();
            assert_eq!((c.pods.len(), c.living().len(), c.conditions()), (3, 3, vec![]), "{spec} {code}");
            assert_eq!(
                (c.status().get("failed"), c.status().get("succeeded")),
                (None, None),
                "{spec} {code}"
            );
        }
        let annotations = &c.pods[0]["metadata"]["annotations"];
        assert!(annotations["batch.kubernetes.io/job-index-ignored-failure-count"].is_null());
    }
}

#[test]
fn other_disruptions_and_earlier_successes_count() {
    let mut c = gang(json!({"backoffLimit": 0}));
    evict(&mut c, 0, 137, "PreemptionByScheduler", START);
    c.settle();
    assert_eq!(c.status()["failed"], 3);

    let mut c = gang(json!({}));
    evict(&mut c, 0, 0, REQUEUED, "2026-01-01T00:00:01Z");
    c.settle();
    assert_eq!(c.status()["succeeded"], 3);
}

/// Admission derives the size of the gang from the status.
#[test]
fn a_smaller_gang_is_created_only_after_the_status_shows_its_size() {
    for mode in ["Indexed", "NonIndexed"] {
        let mut c = gang(json!({"completionMode": mode}));
        c.end(0, "Succeeded");
        evict(&mut c, 1, 137, REQUEUED, START);
        c.breaks_after = 1;
        c.step();
        let status = c.status();
        assert!(
            status["succeeded"] == 1 || status["uncountedTerminatedPods"]["succeeded"] == json!(["pod-1"])
        );
        assert_eq!(c.living().len(), 0);
        c.breaks_after = usize::MAX;
        c.settle();
        assert_eq!((c.living().len(), &c.status()["succeeded"]), (2, &json!(1)));
    }
}

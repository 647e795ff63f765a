//! Tests indexed Jobs.

use super::cluster::Cluster;
use serde_json::{Value, json};

fn indexed(more: Value) -> Cluster {
    let mut c = Cluster::new(json!({"completionMode": "Indexed"}));
    for (key, value) in more.as_object().unwrap() {
        c.job["spec"][key] = value.clone();
    }
    c
}

fn indexes(c: &Cluster) -> Vec<&str> {
    let index = |p: &&Value| p["metadata"]["annotations"]["batch.kubernetes.io/job-completion-index"].clone();
    let mut found: Vec<(Value, &str)> =
        c.living().iter().map(|p| (index(p), p["metadata"]["generateName"].as_str().unwrap())).collect();
    found.sort_by_key(|(index, _)| index.as_str().map(str::to_owned));
    found.into_iter().map(|(_, name)| name).collect()
}

#[test]
fn every_pod_knows_its_index() {
    let mut c = indexed(json!({"completions": 4, "parallelism": 3}));
    c.settle();
    assert_eq!(indexes(&c), ["pi-0-", "pi-1-", "pi-2-"]);
    let pod = &c.pods[1];
    assert_eq!(pod["metadata"]["labels"]["batch.kubernetes.io/job-completion-index"], "1");
    assert_eq!(pod["spec"]["hostname"], "pi-1");
    assert_eq!(
        pod["spec"]["containers"][0]["env"],
        json!([{"name": "JOB_COMPLETION_INDEX", "valueFrom": {"fieldRef": {"fieldPath":
            "metadata.labels['batch.kubernetes.io/job-completion-index']"}}}])
    );
    assert_eq!(pod["spec"].get("initContainers"), None);
    for pod in [0, 2] {
        c.end(pod, "Succeeded");
    }
    c.settle();
    assert_eq!((&c.status()["completedIndexes"], indexes(&c)), (&json!("0,2"), vec!["pi-1-", "pi-3-"]));
    c.end(1, "Succeeded");
    c.end(3, "Succeeded");
    c.settle();
    assert_eq!((&c.status()["completedIndexes"], &c.status()["succeeded"]), (&json!("0-3"), &json!(4)));
    assert_eq!(c.conditions()[1], "Complete CompletionsReached");
}

#[test]
fn indexes_fail_independently() {
    let mut c = indexed(
        json!({"completions": 2, "parallelism": 2, "backoffLimitPerIndex": 1, "backoffLimit": i32::MAX}),
    );
    c.settle();
    c.end(0, "Failed");
    c.end(1, "Succeeded");
    c.settle();
    assert_eq!((c.living().len(), c.again), (0, Some(10_000)));
    assert_eq!(
        c.pods[0]["metadata"]["finalizers"].as_array().unwrap().len(),
        1,
        "until another knows of its failure"
    );
    c.pass(10);
    c.settle();
    assert_eq!(c.pods[2]["metadata"]["annotations"]["batch.kubernetes.io/job-index-failure-count"], "1");
    assert_eq!((&c.pods[0]["metadata"]["finalizers"], &c.status()["failed"]), (&json!([]), &json!(1)));
    c.end(2, "Failed");
    c.settle();
    let status = c.status();
    assert_eq!((&status["failedIndexes"], &status["completedIndexes"]), (&json!("0"), &json!("1")));
    assert_eq!(c.conditions(), ["FailureTarget FailedIndexes", "Failed FailedIndexes"]);
    assert_eq!(c.status()["failed"], 2);
}

#[test]
fn too_many_failed_indexes_end_the_job() {
    let rules = json!([{"action": "FailIndex", "onExitCodes": {"operator": "NotIn", "values": [1]}}]);
    let mut c =
        indexed(json!({"completions": 9, "parallelism": 3, "backoffLimitPerIndex": 5, "maxFailedIndexes": 1,
        "podFailurePolicy": {"rules": rules}}));
    c.settle();
    c.exit(0, "Failed", 3);
    c.settle();
    assert_eq!((&c.status()["failedIndexes"], indexes(&c)), (&json!("0"), vec!["pi-1-", "pi-2-", "pi-3-"]));
    c.exit(1, "Failed", 3);
    c.settle();
    assert_eq!(c.conditions(), ["FailureTarget MaxFailedIndexesExceeded", "Failed MaxFailedIndexesExceeded"]);
    assert_eq!((c.living().len(), &c.status()["failedIndexes"]), (0, &json!("0,1")));
}

#[test]
fn a_success_policy_may_require_only_some_indexes() {
    let rules = json!([{"succeededIndexes": "0,2-3", "succeededCount": 2}]);
    let mut c = indexed(json!({"completions": 5, "parallelism": 5, "successPolicy": {"rules": rules}}));
    c.settle();
    for pod in [1, 2] {
        c.end(pod, "Succeeded");
    }
    c.settle();
    assert_eq!((c.conditions().len(), c.living().len()), (0, 3));
    c.end(3, "Succeeded");
    c.settle();
    assert_eq!(c.conditions(), ["SuccessCriteriaMet SuccessPolicy", "Complete SuccessPolicy"]);
    assert_eq!(c.status()["conditions"][0]["message"], "Matched rules at index 0");
    assert_eq!((c.living().len(), c.status().get("failed")), (0, None), "the others have not failed");
}

#[test]
fn an_elastic_job_shrinks_and_grows() {
    let mut c = indexed(json!({"completions": 3, "parallelism": 3}));
    c.settle();
    c.end(0, "Succeeded");
    c.end(2, "Succeeded");
    c.settle();
    let resize = |c: &mut Cluster, size: i64| {
        c.job["spec"]["completions"] = json!(size);
        c.job["spec"]["parallelism"] = json!(size);
        c.settle();
    };
    resize(&mut c, 2);
    assert_eq!((&c.status()["completedIndexes"], &c.status()["succeeded"]), (&json!("0"), &json!(1)));
    resize(&mut c, 4);
    assert_eq!(indexes(&c), ["pi-1-", "pi-2-", "pi-3-"]);
    resize(&mut c, 2);
    assert_eq!((indexes(&c), c.status().get("failed")), (vec!["pi-1-"], None));
}

#[test]
fn large_pods_are_created_in_several_plans() {
    let mut c = indexed(json!({"completions": 100, "parallelism": 100}));
    c.job["spec"]["template"]["metadata"]["annotations"] = json!({"script": "a".repeat(200 << 10)});

    c.step();
    assert_eq!(c.pods.len(), 40);
    c.settle();
    assert_eq!(c.pods.len(), 100);
}

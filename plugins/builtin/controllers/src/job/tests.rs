//! Tests Jobs against a simulated cluster that applies the plans' writes.

mod attempts;
mod cluster;
mod endings;
mod indexed;
mod interruptions;
mod queue;
mod requests;
mod requeue;

use cluster::Cluster;
use serde_json::json;

#[test]
fn a_job_runs_until_enough_pods_have_succeeded() {
    let mut c = Cluster::new(json!({"completions": 3, "parallelism": 2}));
    c.settle();
    assert_eq!((c.living().len(), &c.status()["active"]), (2, &json!(2)));
    assert_eq!(c.status()["startTime"], "2026-01-01T00:00:00Z");
    let pod = &c.pods[0];
    assert_eq!(pod["metadata"]["generateName"], "pi-");
    assert_eq!(pod["metadata"]["finalizers"], json!(["batch.kubernetes.io/job-tracking"]));
    assert_eq!(pod["metadata"]["ownerReferences"][0]["kind"], "Job");
    c.end(0, "Succeeded");
    c.settle();
    assert_eq!((c.living().len(), &c.status()["succeeded"]), (2, &json!(1)));
    c.end(1, "Succeeded");
    c.settle();
    assert_eq!(c.living().len(), 1, "no more pods than there are completions left");
    c.end(2, "Succeeded");
    c.pass(7);
    c.settle();
    assert_eq!(c.conditions(), ["SuccessCriteriaMet CompletionsReached", "Complete CompletionsReached"]);
    let status = c.status();
    assert_eq!(
        (&status["succeeded"], &status["completionTime"]),
        (&json!(3), &json!("2026-01-01T00:00:07Z"))
    );
    assert_eq!(
        (&status["ready"], &status["terminating"], &status["uncountedTerminatedPods"]),
        (&json!(0), &json!(0), &json!({}))
    );
    assert!(
        status.get("active").is_none()
            && c.pods.iter().all(|p| p["metadata"].get("finalizers") == Some(&json!([])))
    );
    assert_eq!(c.events, ["SuccessfulCreate", "SuccessfulCreate", "SuccessfulCreate", "Completed"]);
    assert_eq!(c.step(), 0, "a finished Job is left alone");
}

#[test]
fn one_success_is_enough_without_completions() {
    let mut c = Cluster::new(json!({"parallelism": 3}));
    c.settle();
    c.end(1, "Succeeded");
    c.end(0, "Failed");
    c.settle();
    assert_eq!((c.living().len(), c.conditions()), (1, vec![]), "the others end as they like");
    c.end(2, "Succeeded");
    c.settle();
    assert_eq!(c.conditions().len(), 2);
    assert_eq!((&c.status()["succeeded"], &c.status()["failed"]), (&json!(2), &json!(1)));
}

#[test]
fn failures_make_a_job_wait_longer_each_time() {
    let mut c = Cluster::new(json!({"completions": 1, "backoffLimit": 2}));
    c.settle();
    for (i, wait) in [10, 20].into_iter().enumerate() {
        c.end(i, "Failed");
        c.settle();
        assert_eq!((c.living().len(), c.again), (0, Some(wait * 1000)));
        c.pass(wait - 1);
        c.settle();
        assert_eq!((c.living().len(), c.again), (0, Some(1000)));
        c.pass(1);
        c.settle();
        assert_eq!(c.living().len(), 1, "after {wait} s");
    }
    c.end(2, "Failed");
    c.settle();
    assert_eq!(c.conditions(), ["FailureTarget BackoffLimitExceeded", "Failed BackoffLimitExceeded"]);
    assert_eq!(c.status()["failed"], 3);
    assert_eq!(c.events.last().map(String::as_str), Some("BackoffLimitExceeded"));
}

#[test]
fn a_suspended_job_has_no_pods_and_restarts_on_resume() {
    let mut c = Cluster::new(
        json!({"completions": 2, "parallelism": 2, "suspend": true, "activeDeadlineSeconds": 60}),
    );
    c.settle();
    assert_eq!((c.pods.len(), c.status().get("startTime")), (0, None));
    assert_eq!(
        (c.conditions(), &c.events[..]),
        (vec!["Suspended JobSuspended".to_owned()], &["Suspended".to_owned()][..])
    );
    c.job["spec"]["suspend"] = json!(false);
    c.pass(5);
    c.settle();
    assert_eq!(c.living().len(), 2);
    assert_eq!(c.status()["startTime"], "2026-01-01T00:00:05Z");
    c.job["spec"]["suspend"] = json!(true);
    c.settle();
    assert_eq!((c.living().len(), c.status().get("failed")), (0, None), "its pods have not failed");
    c.job["spec"]["suspend"] = json!(false);
    c.pass(100);
    c.settle();
    assert_eq!((c.living().len(), &c.status()["startTime"]), (2, &json!("2026-01-01T00:01:45Z")));
    assert_eq!(c.status()["conditions"][0]["reason"], "JobResumed");
}

#[test]
fn pods_that_match_are_adopted_and_others_released() {
    let mut c = Cluster::new(json!({"completions": 2, "parallelism": 2}));
    c.settle();
    c.pods[0]["metadata"]["labels"]["batch.kubernetes.io/controller-uid"] = json!("other");
    c.settle();
    assert_eq!(c.pods[0]["metadata"].get("ownerReferences"), None);
    assert_eq!(c.pods[0]["metadata"].get("finalizers"), None);
    assert_eq!(c.pods.len(), 3, "it is replaced");
    c.pods[0]["metadata"]["labels"]["batch.kubernetes.io/controller-uid"] = json!("job");
    c.settle();
    assert_eq!(c.pods[0]["metadata"]["ownerReferences"][0]["uid"], "job");
    assert_eq!(c.pods[0]["metadata"]["finalizers"], json!(["batch.kubernetes.io/job-tracking"]));
    assert_eq!(c.living().len(), 2, "there is one too many then");
    assert_eq!(c.status().get("failed"), None);
}

#[test]
fn an_orphaned_pod_loses_its_finalizer() {
    let ask = |owner: &str, job: Option<serde_json::Value>| {
        let pod = json!({"metadata": {"name": "pi-x", "namespace": "default", "uid": "p", "finalizers": ["a", "batch.kubernetes.io/job-tracking"],
            "ownerReferences": [{"apiVersion": "batch/v1", "kind": owner, "name": "pi", "uid": "job", "controller": true}]}});
        let inputs = json!({"pod": [pod], "itsJob": job.into_iter().collect::<Vec<_>>()});
        let plan = cluster::ask(
            &json!({"key": {"namespace": "default", "name": "pi-x"}, "object": null, "inputs": inputs}),
            0,
        );
        plan["writes"][0]["body"].clone()
    };
    let gone = ask("Job", None);
    assert_eq!(gone[2], json!({"op": "remove", "path": "/metadata/finalizers/1"}));
    assert_eq!(gone[0], json!({"op": "test", "path": "/metadata/uid", "value": "p"}));
    let with = |condition: &str| json!({"status": {"conditions": [{"type": condition, "status": "True"}]}});
    assert_eq!(ask("Job", Some(with("Complete"))), gone);
    assert!(ask("Job", Some(with("SuccessCriteriaMet"))).is_null(), "its Job counts it");
    assert!(ask("TrainingJob", None).is_null(), "another controller's concern");
}

#[test]
fn another_controller_may_manage_a_job() {
    let mut c = Cluster::new(json!({"managedBy": "acme.io/foo"}));
    assert_eq!(c.step(), 0);
    let mut c = Cluster::new(json!({"managedBy": "kubernetes.io/job-controller"}));
    assert!(c.step() > 0);
}

//! A queue setting takes effect, or the client is told that it does not.

use super::*;
use orlop_batch::{DEPENDENCIES_ANNOTATION, REQUIRED_TOPOLOGY_ANNOTATION, TIME_LIMIT_ANNOTATION};

const QUEUED_JOBS: &str = "/apis/orlop.dev/v1/namespaces/default/queuedjobs";

fn limited(object: Value, limit: &str) -> Value {
    with(object, "annotations", TIME_LIMIT_ANNOTATION, limit)
}

#[track_caller]
fn is_accepted_silently(response: TestResponse) {
    assert_eq!(warnings(&response), "");
    response.ok();
}

#[test]
fn only_an_administrator_extends_a_running_job() {
    run(async {
        let f = cluster().await;
        f.bind("default", "edit", "operator").await;
        f.grant("", "operator", "update", "batchqueues").await;
        f.patch(&format!("{QUEUES}/gpu"), "merge-patch+json", &json!({"spec": {"maxTimeLimit": "4h"}}))
            .await
            .ok();

        let path = format!("{JOBS}/j");
        let change =
            async |user: &str, limit: &str| f.merge_as(user, &path, &limited(json!({}), limit)).await;
        let made = f.r#as("ann", "POST", JOBS, &limited(queued(job("j", json!({})), "gpu"), "1h")).await.ok();
        let member = f.post(PODS, &owned(pod("p"), &made)).await.ok();
        is_accepted_silently(change("ann", "2h").await);

        let binding = json!({"metadata": {"name": "p"}, "target": {"name": "n1"}});
        f.post(&format!("{PODS}/p/binding"), &binding).await.ok();
        is_accepted_silently(change("ann", "30m").await);
        says(&change("ann", "40m").await.refused(403), "it has started");
        f.merge_as("ann", &path, &json!({"metadata": {"annotations": null}})).await.refused(403);
        is_accepted_silently(change("operator", "3h").await);
        says(&warnings(&change("operator", "5h").await), "exceeds the maximum");

        let name = job_name(&member);
        f.post(QUEUED_JOBS, &json!({"metadata": {"name": name}, "status": {"queue": "gpu"}})).await.ok();
        let set = async |user: &str, spec: Value| {
            f.merge_as(user, &format!("{QUEUED_JOBS}/{name}"), &json!({"spec": spec})).await
        };
        set("bob", json!({"timeLimit": "9h"})).await.refused(403);
        set("operator", json!({"timeLimit": "9"})).await.refused(422);
        set("operator", json!({"timeLimit": "9h"})).await.ok();
        set("bob", json!({"timeLimit": null})).await.refused(403);
        set("bob", json!({"hold": true})).await.ok();
        says(&warnings(&change("ann", "10m").await), "sets the limit to 9h");
    });
}

#[test]
fn queueing_its_job_later_does_not_extend_a_running_pod() {
    run(async {
        let f = cluster().await;
        let made = f.r#as("ann", "POST", JOBS, &limited(job("j", json!({"suspend": true})), "4h")).await.ok();
        f.post(PODS, &limited(queued(owned(pod("p"), &made), "gpu"), "10m")).await.ok();
        let binding = json!({"metadata": {"name": "p"}, "target": {"name": "n1"}});
        f.post(&format!("{PODS}/p/binding"), &binding).await.ok();

        let labelled = f.merge_as("ann", &format!("{JOBS}/j"), &queued(json!({}), "gpu")).await;
        says(&labelled.refused(403), "it has started");
    });
}

#[test]
fn a_setting_without_effect_gets_a_warning() {
    run(async {
        let f = cluster().await;
        for (path, object) in [(PODS, pod("x")), (DEPLOYMENTS, deployment("x"))] {
            let unqueued = f.post(&format!("{path}?dryRun=All"), &limited(object.clone(), "1h")).await;
            says(&warnings(&unqueued), "no effect without a queue");

            is_accepted_silently(f.post(path, &limited(queued(object, "gpu"), "1h")).await);
            for (key, value) in [(TIME_LIMIT_ANNOTATION, "2h"), (REQUIRED_TOPOLOGY_ANNOTATION, "rack")] {
                let patch = with(json!({}), "annotations", key, value);
                let changed = f.merge_as("ann", &format!("{path}/x"), &patch).await;
                says(&warnings(&changed), &format!("{key} does not apply to existing pods"));
            }
        }
    });
}

#[test]
fn only_queued_jobs_have_dependencies() {
    run(async {
        let f = cluster().await;
        let after = |object, list| with(object, "annotations", DEPENDENCIES_ANNOTATION, list);
        let plain = || queued(job("j", json!({})), "gpu");
        let in_template = |mut object: Value, field: &str| {
            object["spec"][field] = after(object["spec"][field].take(), "afterok:a");
            object
        };

        for (path, object, error) in [
            (JOBS, after(plain(), "a"), "afterok:JOB"),
            (JOBS, after(plain(), "afterany:a:j"), "itself"),
            (JOBS, after(job("j", json!({})), "afterok:a"), "only on a queued Job"),
            (JOBS, in_template(plain(), "template"), "move it there"),
            (PODS, after(queued(pod("p"), "gpu"), "afterok:a"), "move it there"),
            (DEPLOYMENTS, after(queued(deployment("d"), "gpu"), "afterok:a"), "move it there"),
        ] {
            says(&f.post(path, &object).await.refused(422), error);
        }

        is_accepted_silently(f.post(JOBS, &after(plain(), "afterok:a")).await);
        let cron = f.post(CRON_JOBS, &in_template(queued(cron_job("c"), "gpu"), "jobTemplate")).await.ok();
        is_accepted_silently(f.post(JOBS, &after(owned(job("c-1", json!({})), &cron), "afterok:a")).await);
    });
}

#[test]
fn requeues_and_cancelled_indexes_are_validated() {
    run(async {
        let f = cluster().await;
        let dry_run = format!("{JOBS}?dryRun=All");
        let array = json!({"completionMode": "Indexed", "completions": 9, "backoffLimitPerIndex": 0});
        let create = async |spec: &Value, key: &str, value: &str| {
            f.post(&dry_run, &with(job("j", spec.clone()), "annotations", key, value)).await
        };

        for (key, valid, invalid) in [
            (orlop_batch::REQUEUES_LEFT_ANNOTATION, "0", ["", "-1", "five"]),
            (orlop_batch::CANCELLED_INDEXES_ANNOTATION, "1,3-5", ["1,", "1, 2", "5-3"]),
        ] {
            create(&array, key, valid).await.ok();
            for value in invalid {
                says(&create(&array, key, value).await.refused(422), key);
            }
        }

        let plain = create(&json!({}), orlop_batch::CANCELLED_INDEXES_ANNOTATION, "1").await;
        says(&plain.refused(422), "backoffLimitPerIndex");
    });
}

#[test]
fn a_misspelt_or_misplaced_key_gets_a_warning() {
    run(async {
        let f = cluster().await;
        let time_limit = "did you mean the annotation orlop.dev/time-limit?";
        let dry_run = format!("{JOBS}?dryRun=All");
        for (map, key, advice) in [
            ("annotations", "orlop.dev/timeLimit", time_limit),
            ("annotations", "orlop.dev/time", time_limit),
            ("annotations", "orlop.dev/timeout", time_limit),
            ("labels", "orlop.io/time-limit", time_limit),
            ("annotations", "orlop.dev/dependency", "orlop.dev/dependencies?"),
            ("labels", "orlop.dev/queue-name", "the label orlop.dev/queue?"),
            ("labels", "orlop.dev/qeue", "the label orlop.dev/queue?"),
            ("labels", "orlop.dev/time-limit", "move it to the annotations"),
            ("annotations", "orlop.dev/queue", "move it to the labels"),
            ("labels", "orlop.dev/gpu-fraction", "labels of the pod template"),
            ("labels", "orlop.dev/xyz", "unknown label"),
        ] {
            says(&warnings(&f.post(&dry_run, &with(job("j", json!({})), map, key, "1")).await), advice);
        }

        for key in ["orlop.dev/replace", "orlop.dev/owner", "orlop.dev/applied-fields"] {
            let child = with(job("j", json!({})), "annotations", key, "true");
            is_accepted_silently(f.post(&dry_run, &child).await);
        }

        let labelled = |key| job("j", json!({"template": with(json!({}), "labels", key, "0.5")}));
        is_accepted_silently(f.post(&dry_run, &labelled("orlop.dev/gpu-fraction")).await);
        let made = f.post(JOBS, &labelled("orlop.dev/gpu-fractoin")).await;
        says(&warnings(&made), "spec.template.metadata.labels[orlop.dev/gpu-fractoin]: unknown label; did");
        is_accepted_silently(
            f.merge_as("ann", &format!("{JOBS}/j"), &with(json!({}), "labels", "a", "b")).await,
        );

        let annotated = with(json!({}), "annotations", QUEUE_LABEL, "gpu");
        says(&warnings(&f.patch(NAMESPACE, "merge-patch+json", &annotated).await), "move it to the labels");
    });
}

//! Admission for the batch queue, as tenants and controllers see it.

mod bypass;
mod gangs;
mod settings;
mod tenants;

use super::*;
use orlop_batch::{JOB_LABEL, QUEUE_LABEL, SUBMISSION_ANNOTATION};

const QUEUES: &str = "/apis/orlop.dev/v1/batchqueues";
const JOBS: &str = "/apis/batch/v1/namespaces/default/jobs";
const CRON_JOBS: &str = "/apis/batch/v1/namespaces/default/cronjobs";
const NAMESPACE: &str = "/api/v1/namespaces/default";
const SUBMITTER: &str = "orlop.dev/submitter";

/// Starts a server with the tenants ann and bob, the queues `gpu` and `cpu`, and `theirs` for another namespace.
async fn cluster() -> Fixture {
    let f = start().await;
    for (name, namespace) in [("gpu", "default"), ("cpu", "*"), ("theirs", "other")] {
        f.post(QUEUES, &json!({"metadata": {"name": name}, "spec": {"namespaces": [namespace]}})).await.ok();
    }
    f.bind("default", "edit", "ann").await;
    f.bind("default", "admin", "bob").await;
    f
}

impl Fixture {
    async fn merge_as(&self, user: &str, path: &str, body: &Value) -> TestResponse {
        let headers = [("impersonate-user", user), ("content-type", "application/merge-patch+json")];
        self.call(Caller::Admin, "PATCH", path, &headers, body.to_string()).await
    }

    /// Allows one verb on a resource of any group, in a namespace or, if that is empty, in the cluster.
    async fn grant(&self, namespace: &str, user: &str, verb: &str, resource: &str) {
        let name = format!("{user}-{verb}-{}", resource.replace('/', "-"));
        let role = json!({"metadata": {"name": name}, "rules": [{"apiGroups": ["*"], "resources": [resource], "verbs": [verb]}]});
        self.post("/apis/rbac.authorization.k8s.io/v1/clusterroles", &role).await.ok();
        self.bind(namespace, &name, user).await;
    }

    /// Installs a CRD without a schema, and returns the path of its objects.
    async fn define(&self, group: &str, kind: &str) -> String {
        let plural = format!("{}s", kind.to_lowercase());
        let schema =
            json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
        let crd = json!({"metadata": {"name": format!("{plural}.{group}")}, "spec": {
            "group": group, "scope": "Namespaced", "names": {"kind": kind, "plural": plural},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}]}});
        self.post("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", &crd).await.ok();
        let path = format!("/apis/{group}/v1/namespaces/default/{plural}");
        let served = async {
            while self.get(&path).await.code != 200 {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(TIMEOUT, served).await.unwrap();
        path
    }

    /// Creates a pod of `owner` as its controller would.
    async fn pod_of(&self, owner: &Value) -> Value {
        self.post(PODS, &owned(unnamed(), owner)).await.ok()
    }
}

fn with(mut object: Value, map: &str, key: &str, value: &str) -> Value {
    object["metadata"][map][key] = value.into();
    object
}

fn queued(object: Value, queue: &str) -> Value {
    with(object, "labels", QUEUE_LABEL, queue)
}

fn owned(mut object: Value, owner: &Value) -> Value {
    object["metadata"]["ownerReferences"] = json!([{"apiVersion": owner["apiVersion"], "kind": owner["kind"],
        "name": owner["metadata"]["name"], "uid": owner["metadata"]["uid"], "controller": true}]);
    object
}

fn unnamed() -> Value {
    json!({"metadata": {"generateName": "p-"}, "spec": pod("")["spec"]})
}

fn job(name: &str, mut spec: Value) -> Value {
    spec["template"]["spec"] = json!({"restartPolicy": "Never", "containers": [{"name": "c", "image": "i"}]});
    json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": spec})
}

fn cron_job(name: &str) -> Value {
    let template = json!({"spec": job("", json!({}))["spec"]});
    json!({"metadata": {"name": name}, "spec": {"schedule": "@daily", "jobTemplate": template}})
}

/// Returns the submission, or null.
fn stamp(pod: &Value) -> Value {
    let text = pod["metadata"]["annotations"][SUBMISSION_ANNOTATION].as_str();
    assert_eq!(text.is_some(), pod["metadata"]["labels"][JOB_LABEL].is_string(), "{pod}");
    text.map_or(Value::Null, |text| serde_json::from_str(text).unwrap())
}

fn job_name(pod: &Value) -> &str {
    pod["metadata"]["labels"][JOB_LABEL].as_str().unwrap()
}

fn warnings(response: &TestResponse) -> String {
    response.headers.get_all("warning").iter().map(|it| it.to_str().unwrap()).collect()
}

#[track_caller]
fn says(text: &str, part: &str) {
    assert!(text.contains(part), "{text}");
}

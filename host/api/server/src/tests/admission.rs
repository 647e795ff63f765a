//! Changes by admission plugins apply to everything that the server derives.

use super::*;
use orlop_admission::target::Target;
use orlop_apimachinery::Gvr;
use orlop_client::admission::{Admission, AdmissionRequest, Grounds, Operation, Verdict};
use orlop_registry::find;

/// Sets default resources on pods, as LimitRanger does, and tries to write a status that it may not change.
pub(super) struct Defaults;

struct Always;

impl Grounds for Always {
    fn hold(&self) -> bool {
        true
    }
}

#[async_trait::async_trait]
impl Admission for Defaults {
    fn handles(&self, _operation: Operation, gvr: &Gvr, subresource: &str) -> bool {
        gvr.resource == "pods" && subresource.is_empty()
    }

    fn grounds(&self, _operation: Operation, _gvr: &Gvr, _subresource: &str) -> Option<Arc<dyn Grounds>> {
        Some(Arc::new(Always))
    }

    async fn mutate(&self, requests: &mut [AdmissionRequest]) -> Vec<Verdict> {
        for request in requests.iter_mut() {
            let Some(pod) = &mut request.object else { continue };
            let resources = &mut pod["spec"]["containers"][0]["resources"];
            if resources["limits"].is_null() {
                *resources = json!({"limits": {"memory": "64Mi"}, "requests": {"memory": "32Mi"}});
            }
            pod["status"] = json!({"phase": "Running", "message": "from a plugin"});
        }
        requests.iter().map(|_| Verdict { changed: true, ..Verdict::allow() }).collect()
    }

    async fn validate(&self, requests: &mut [AdmissionRequest]) -> Vec<Verdict> {
        let pods = requests.iter().filter_map(|r| r.object.as_ref());
        for pod in pods {
            assert_eq!(pod["status"]["qosClass"], "Burstable", "what is validated is what will be stored");
        }
        requests.iter().map(|_| Verdict::allow()).collect()
    }
}

#[test]
fn the_qos_class_follows_the_resources_that_admission_set() {
    run(async {
        let f = start().await;
        f.server.set_admission(Arc::new(Defaults));
        let made = f.post(PODS, &pod("p")).await.ok();
        assert_eq!(made["status"], json!({"phase": "Pending", "qosClass": "Burstable"}));
        let labelled = json!({"metadata": {"labels": {"a": "b"}}});
        let changed = f.patch(&format!("{PODS}/p"), "merge-patch+json", &labelled).await.ok();
        assert_eq!(changed["status"], made["status"]);
        // The third and later pods come from the template cache.
        let mut unnamed = pod("");
        unnamed["metadata"] = json!({"generateName": "web-"});
        for _ in 0..4 {
            assert_eq!(f.post(PODS, &unnamed).await.ok()["status"], made["status"]);
        }
    });
}

#[test]
fn a_wrong_stored_qos_class_is_corrected_by_the_next_status_update() {
    run(async {
        let f = start().await;
        let mut bound = pod("p");
        bound["spec"]["nodeName"] = json!("n1");
        bound["spec"]["containers"][0]["resources"] = json!({"requests": {"memory": "32Mi"}});
        let mut made = f.post(PODS, &bound).await.ok();
        made["status"]["qosClass"] = json!("BestEffort");
        let revision = made["metadata"]["resourceVersion"].as_str().unwrap().parse().unwrap();
        made["metadata"].as_object_mut().unwrap().remove("resourceVersion");
        let row = find("", "v1", "pods").unwrap();
        let target = Target { row, namespace: "default", name: "p", subresource: None };
        assert!(
            f.server
                .loopback
                .rest
                .writer
                .transactions
                .put_raw(&target, &made, revision)
                .await
                .unwrap()
                .is_some()
        );

        f.delete(&format!("{PODS}/p"), None).await.ok();
        let ended = json!({"status": {"phase": "Succeeded", "qosClass": "Burstable"}});
        let ended = f.patch(&format!("{PODS}/p/status"), "strategic-merge-patch+json", &ended).await.ok();
        assert_eq!(ended["status"]["qosClass"], "Burstable");
        f.delete(&format!("{PODS}/p?gracePeriodSeconds=0"), None).await.ok();
        f.get(&format!("{PODS}/p")).await.refused(404);
    });
}

/// Each type follows upstream's status strategy.
#[test]
fn a_status_update_changes_only_the_metadata_that_its_type_allows() {
    run(async {
        let f = start().await;
        let claim = json!({"apiVersion": "resource.k8s.io/v1", "kind": "ResourceClaim", "metadata": {"name": "a"},
            "spec": {"devices": {}}});
        let controller = json!({"apiVersion": "v1", "kind": "ReplicationController", "metadata": {"name": "a"},
            "spec": {"replicas": 0, "template": deployment("a")["spec"]["template"]}});
        let owner = json!({"apiVersion": "v1", "kind": "ConfigMap", "name": "a", "uid": "u"});
        let cases = [
            (
                "/api/v1/namespaces/default/replicationcontrollers",
                controller,
                ["label", "annotation", "finalizer", "owner"].as_slice(),
            ),
            (DEPLOYMENTS, deployment("a"), &["annotation", "finalizer", "owner"]),
            (PODS, pod("a"), &["label", "annotation", "finalizer"]),
            ("/apis/resource.k8s.io/v1/namespaces/default/resourceclaims", claim, &[]),
        ];
        for (path, object, expected) in cases {
            f.post(path, &object).await.ok();
            let patch = json!({"metadata": {"labels": {"x": "1"}, "annotations": {"x": "1"}, "finalizers": ["x.io/a"],
                "ownerReferences": [owner]}});
            let done = f.patch(&format!("{path}/a/status"), "merge-patch+json", &patch).await.ok();
            let meta = &done["metadata"];
            let changed = [
                ("label", meta["labels"]["x"] == "1"),
                ("annotation", meta["annotations"]["x"] == "1"),
                ("finalizer", meta["finalizers"] == json!(["x.io/a"])),
                ("owner", meta["ownerReferences"][0]["uid"] == "u"),
            ];
            let changed: Vec<&str> =
                changed.into_iter().filter(|(_, is)| *is).map(|(name, _)| name).collect();
            assert_eq!(changed, expected, "{path}");
        }
    });
}

/// Rejects every operation on pods with a description of the request.
struct Closed;

#[async_trait::async_trait]
impl Admission for Closed {
    fn handles(&self, operation: Operation, gvr: &Gvr, subresource: &str) -> bool {
        matches!(&*gvr.resource, "pods" | "serviceaccounts")
            && (operation, subresource) != (Operation::Create, "")
    }

    async fn mutate(&self, requests: &mut [AdmissionRequest]) -> Vec<Verdict> {
        let refuse = |r: &AdmissionRequest| {
            let asked =
                format!("{} {}/{} {}", r.operation.as_str(), r.gvr.resource, r.subresource, r.gvk.kind);
            Verdict::deny(orlop_apimachinery::Status::forbidden(&r.gvr, &r.name, &asked))
        };
        requests.iter().map(refuse).collect()
    }

    async fn validate(&self, requests: &mut [AdmissionRequest]) -> Vec<Verdict> {
        requests.iter().map(|_| Verdict::allow()).collect()
    }
}

#[test]
fn no_write_bypasses_the_plugins() {
    run(async {
        let f = start().await;
        f.post(PODS, &pod("p")).await.ok();
        f.server.set_admission(Arc::new(Closed));
        let one = format!("{PODS}/p");
        let (merge, label) = ("merge-patch+json", json!({"metadata": {"labels": {"a": "b"}}}));
        let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "p"}});
        let binding = json!({"metadata": {"name": "p"}, "target": {"kind": "Node", "name": "n1"}});
        let token = "/api/v1/namespaces/default/serviceaccounts/default/token";
        let answers = [
            (f.patch(&one, merge, &label).await, "UPDATE pods/ Pod"),
            (
                f.patch(&format!("{one}/status"), merge, &json!({"status": {"phase": "Failed"}})).await,
                "UPDATE pods/status Pod",
            ),
            (f.post(&format!("{one}/binding"), &binding).await, "UPDATE pods/binding Binding"),
            (f.post(&format!("{one}/eviction"), &eviction).await, "CREATE pods/eviction Eviction"),
            (f.post(token, &json!({"spec": {}})).await, "CREATE serviceaccounts/token TokenRequest"),
            (f.delete(&one, None).await, "DELETE pods/ Pod"),
            (f.delete(PODS, None).await, "DELETE pods/ Pod"),
        ];
        for (answer, asked) in answers {
            let words = answer.refused(403);
            assert!(words.ends_with(asked), "{asked}: {words}");
        }
        assert_eq!(f.get(&one).await.ok()["metadata"]["generation"], 1);
    });
}

//! ResourceClaims and device taints.

use crate::harness::{Cluster, plugin};
use orlop_builtin_controllers::device_taint_eviction as eviction;
use orlop_builtin_controllers::resourceclaim as claims;
use orlop_testkit::MemoryApi;
use serde_json::{Value, json};

fn start() -> Cluster {
    let specs = vec![
        plugin::<claims::ResourceClaim>(claims::MANIFEST, "{}"),
        plugin::<eviction::DeviceTaintEviction>(eviction::MANIFEST, "{}"),
    ];
    Cluster::over(MemoryApi::new(), specs, false)
}

/// What a scheduler writes.
fn allocated(tolerations: Value) -> Value {
    let result = json!({"driver": "d", "pool": "p", "device": "gpu", "tolerations": tolerations});
    json!({"metadata": {"finalizers": ["resource.kubernetes.io/delete-protection"]},
        "status": {"allocation": {"devices": {"results": [result]}}}})
}

#[tokio::test]
async fn a_claim_from_a_template_lives_as_long_as_its_pod_runs() {
    let c = start();
    c.set("pods/p", json!({"spec": {"nodeName": "a", "resourceClaims": [{"name": "gpu", "resourceClaimTemplateName": "t"}]}}));
    c.await_event("FailedResourceClaimCreation", "not found").await;
    c.set(
        "resourceclaimtemplates/t",
        json!({"spec": {"metadata": {"labels": {"a": "b"}}, "spec": {"devices": {}}}}),
    );
    let name = || c.get("pods/p", "/status/resourceClaimStatuses/0/resourceClaimName");
    c.until("the pod has its claim", || name().is_string()).await;
    let claim = format!("resourceclaims/{}", name().as_str().unwrap());
    assert!(claim.starts_with("resourceclaims/p-gpu-") && c.get(&claim, "/metadata/labels/a") == "b");
    c.set(&claim, allocated(json!([])));
    c.becomes(&claim, "/status/reservedFor/0/uid", c.get("pods/p", "/metadata/uid")).await;
    c.set("pods/p", json!({"status": {"phase": "Succeeded"}}));
    c.becomes(&claim, "", ()).await;
    c.stop().await;
}

#[tokio::test]
async fn pods_are_evicted_from_a_tainted_device_when_their_toleration_expires() {
    let c = start();
    let tolerates =
        |seconds: Option<i64>| json!([{"key": "hot", "operator": "Exists", "tolerationSeconds": seconds}]);
    for (name, tolerations) in [
        ("now", json!([])),
        ("soon", tolerates(Some(1))),
        ("never", tolerates(None)),
        ("late", tolerates(Some(i64::MAX))),
    ] {
        let claim = format!("resourceclaims/{name}");
        c.set(&claim, allocated(tolerations));
        c.set(
            &format!("pods/{name}"),
            json!({"spec": {"nodeName": "a", "resourceClaims": [{"name": "g", "resourceClaimName": name}]}}),
        );
        c.becomes(&claim, "/status/reservedFor/0/name", name).await;
    }
    let slice = |generation: i64, effect: &str| {
        json!({"spec": {"driver": "d", "pool": {"name": "p", "generation": generation},
            "devices": [{"name": "gpu", "taints": [{"key": "hot", "effect": effect}]}]}})
    };
    c.set("resourceslices/old", slice(1, "NoExecute"));
    for pod in ["pods/now", "pods/soon"] {
        c.until("it goes", || c.get(pod, "/metadata/deletionTimestamp").is_string()).await;
        assert_eq!(c.get(pod, "/status/conditions/0/reason"), "DeletionByDeviceTaintManager");
    }
    c.set("resourceslices/new", slice(2, "NoSchedule"));
    c.await_event("DeviceTaintManagerEviction", "Cancelling deletion").await;
    assert!(
        ["pods/never", "pods/late"].iter().all(|pod| c.get(pod, "/metadata/deletionTimestamp").is_null())
    );
    c.delete("pods/now").await;
    c.becomes("resourceclaims/now", "/status/allocation", ()).await;
    c.stop().await;
}

#[tokio::test]
async fn an_unreserved_claim_for_extended_resources_is_deleted_when_its_pod_ends() {
    let c = start();
    c.set("pods/p", json!({"spec": {"nodeName": "a"}}));
    let mut claim = allocated(json!([]));
    claim["metadata"]["ownerReferences"] = json!([{"apiVersion": "v1", "kind": "Pod", "name": "p",
        "uid": c.get("pods/p", "/metadata/uid"), "controller": true}]);
    claim["status"]["reservedFor"] = json!([{"resource": "pods", "name": "gone", "uid": "gone"}]);
    c.set("resourceclaims/extended", claim);
    c.becomes("resourceclaims/extended", "/status/allocation", ()).await;
    c.set("pods/p", json!({"status": {"phase": "Failed"}}));
    c.becomes("resourceclaims/extended", "", ()).await;
    c.stop().await;
}

#[tokio::test]
async fn a_pod_is_warned_when_its_device_leaves_the_pool() {
    let c = start();
    let slice = |device: &str| json!({"spec": {"driver": "d", "pool": {"name": "p", "resourceSliceCount": 1}, "devices": [{"name": device}]}});
    c.set("resourceslices/s", slice("gpu"));
    c.set("resourceclaims/c", allocated(json!([])));
    c.set(
        "pods/p",
        json!({"spec": {"nodeName": "a", "resourceClaims": [{"name": "g", "resourceClaimName": "c"}]}}),
    );
    c.becomes("resourceclaims/c", "/status/reservedFor/0/name", "p").await;
    // The second reservation shows that the first has reached the controllers' cache.
    c.set("pods/q", json!({"spec": c.get("pods/p", "/spec")}));
    c.becomes("resourceclaims/c", "/status/reservedFor/1/name", "q").await;
    c.set("resourceslices/s", slice("other"));
    c.await_event("DeviceMissing", "Device d/p/gpu of ResourceClaim c is no longer published").await;
    assert!(c.get("pods/p", "/metadata/deletionTimestamp").is_null());
    c.stop().await;
}

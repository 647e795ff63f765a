//! ResourceClaims: exclusive allocation, the permissions for their status, and quotas.

use super::quota::{limit, settle, used};
use super::*;
use futures::future::join_all;
use orlop_apimachinery::UserInfo;
use orlop_client::{PatchType, ResourceRef, WriteOptions};
use orlop_types::resources;

const CLAIMS: &str = "/apis/resource.k8s.io/v1/namespaces/default/resourceclaims";
const MERGE: &str = "merge-patch+json";

fn claim(name: &str) -> Value {
    let requests = json!([{"name": "r", "exactly": {"deviceClassName": "gpu"}}]);
    json!({"metadata": {"name": name}, "spec": {"devices": {"requests": requests}}})
}

/// Completes an allocation result, and returns the status with it.
fn allocation(mut result: Value) -> Value {
    (result["request"], result["driver"], result["pool"]) = ("r".into(), "d.io".into(), "p".into());
    let term = json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["n1"]}]});
    json!({"allocation": {"devices": {"results": [result]}, "nodeSelector": {"nodeSelectorTerms": [term]}}})
}

async fn write(server: &ApiServer, user: &UserInfo, name: &str, status: Value) -> Result<(), String> {
    let (client, gvr) = (server.loopback(user.clone()), resources::RESOURCE_CLAIMS.clone());
    let at = ResourceRef { subresource: "status", ..ResourceRef::new(&gvr, "default", name) };
    let body = json!({"status": status}).to_string().into();
    client
        .patch(at, PatchType::StrategicMerge, body, &WriteOptions::default())
        .await
        .map(drop)
        .map_err(|e| e.to_string())
}

#[test]
fn concurrent_allocations_on_two_masters_never_exceed_a_device() {
    run(async {
        let (f, admin) = (start().await, UserInfo::master("admin"));
        let counters = |amount: &str| json!({"slots": {"value": amount}});
        let part = |i| json!({"name": format!("part-{i}"), "consumesCounters": [{"counterSet": "s", "counters": counters("2")}]});
        let shared = json!({"name": "shared", "allowMultipleAllocations": true, "capacity": {"memory": {"value": "3Gi"}}});
        let devices: Value = (0..8).map(part).chain([shared, json!({"name": "whole"})]).collect();
        for (field, value) in
            [("devices", devices), ("sharedCounters", json!([{"name": "s", "counters": counters("5")}]))]
        {
            let spec = json!({"driver": "d.io", "nodeName": "n1", "pool": {"name": "p", "resourceSliceCount": 2}, field: value});
            f.post(
                "/apis/resource.k8s.io/v1/resourceslices",
                &json!({"metadata": {"generateName": "s"}, "spec": spec}),
            )
            .await
            .ok();
        }
        let second = f.second().await;
        for (device, fitting, reason) in [
            ("whole", 1, "device d.io/p/whole is already allocated"),
            ("unpublished", 1, "is already allocated"),
            ("shared", 3, "capacity \"memory\""),
            ("part", 2, "counter \"slots\""),
        ] {
            let names: Vec<_> = (0..8).map(|i| format!("{device}-{i}")).collect();
            for name in &names {
                f.post(CLAIMS, &claim(name)).await.ok();
            }
            let writes = names.iter().enumerate().map(|(i, name)| {
                let result = match device {
                    "shared" => json!({"device": device, "consumedCapacity": {"memory": "1Gi"},
                        "shareID": format!("00000000-0000-0000-0000-{i:012}")}),
                    "part" => json!({"device": name}),
                    _ => json!({"device": device}),
                };
                write([&f.server, &second][i % 2], &admin, name, allocation(result))
            });
            let errors: Vec<_> = join_all(writes).await.into_iter().filter_map(Result::err).collect();
            assert_eq!(names.len() - errors.len(), fitting, "{device}: {errors:?}");
            assert!(errors.iter().all(|error| error.contains(reason)), "{errors:?}");
        }
    });
}

#[test]
fn a_device_is_held_until_its_claim_is_deallocated_or_deleted() {
    run(async {
        let (f, admin) = (start().await, UserInfo::master("admin"));
        for name in ["secret", "b", "monitor"] {
            f.post(CLAIMS, &claim(name)).await.ok();
        }
        let (gpu, monitor) = (
            || allocation(json!({"device": "gpu"})),
            || allocation(json!({"device": "gpu", "adminAccess": true})),
        );
        write(&f.server, &admin, "secret", gpu()).await.unwrap();
        write(&f.server, &admin, "secret", gpu()).await.unwrap();
        let refusal =
            f.patch(&format!("{CLAIMS}/b/status"), MERGE, &json!({"status": gpu()})).await.refused(409);
        assert!(!refusal.contains("secret"), "{refusal}");

        assert!(write(&f.server, &admin, "monitor", monitor()).await.unwrap_err().contains("admin access"));
        let label = json!({"metadata": {"labels": {"resource.kubernetes.io/admin-access": "true"}}});
        f.patch("/api/v1/namespaces/default", MERGE, &label).await.ok();
        write(&f.server, &admin, "monitor", monitor()).await.unwrap();

        // The previous release wrote no fences.
        let start = Bytes::from_static(b"/orlop/device-fences/");
        let range = orlop_store::Range {
            end: orlop_cacher::storage::prefix_end(&start),
            start,
            ..Default::default()
        };
        let key = f.store.range(range).await.unwrap().kvs.remove(0).key;
        assert_eq!(key, "/orlop/device-fences/3a3a", "all releases must use the same fence");
        f.store.txn(orlop_store::Txn::of([orlop_store::Op::Delete { key }])).await.unwrap();
        let restarted = f.second().await;
        assert!(write(&restarted, &admin, "b", gpu()).await.unwrap_err().contains("already allocated"));
        write(&f.server, &admin, "secret", json!({"allocation": null})).await.unwrap();
        write(&restarted, &admin, "b", gpu()).await.unwrap();
        f.delete(&format!("{CLAIMS}/b"), None).await.ok();
        write(&restarted, &admin, "secret", gpu()).await.unwrap();
    });
}

#[test]
fn a_slice_of_another_node_neither_takes_nor_redefines_a_device() {
    check_slice_of_another_node(1);
}

#[test]
fn a_slice_of_another_node_does_not_change_a_pool_that_spans_nodes() {
    check_slice_of_another_node(2);
}

fn check_slice_of_another_node(slices_in_pool: u32) {
    run(async {
        let f = start().await;
        let admin = UserInfo::master("admin");
        for (node, generation) in [("n2", 99), ("n1", 1)] {
            let spec = json!({"driver": "d.io", "nodeName": node,
                "pool": {"name": "p", "generation": generation, "resourceSliceCount": slices_in_pool},
                "devices": [{"name": "gpu", "allowMultipleAllocations": node == "n2"}]});
            let slice = json!({"metadata": {"name": node}, "spec": spec});
            f.post("/apis/resource.k8s.io/v1/resourceslices", &slice).await.ok();
        }

        for (name, node, fits) in [("a", "n2", true), ("b", "n1", true), ("c", "n1", false)] {
            f.post(CLAIMS, &claim(name)).await.ok();
            let share = format!("00000000-0000-0000-0000-{name:0>12}");
            let mut status = allocation(json!({"device": "gpu", "shareID": share}));
            status["allocation"]["nodeSelector"]["nodeSelectorTerms"][0]["matchFields"][0]["values"] =
                json!([node]);
            assert_eq!(write(&f.server, &admin, name, status).await.is_ok(), fits, "{name}");
        }
    });
}

async fn grant(f: &Fixture, user: &UserInfo, subresource: &str, verb: &str, names: &[&str]) {
    const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";
    let name = format!("{}:{subresource}:{verb}", user.name);
    let rule = json!({"apiGroups": ["resource.k8s.io"], "resources": [format!("resourceclaims/{subresource}")],
        "verbs": [verb], "resourceNames": names});
    f.post(&format!("{RBAC}/clusterroles"), &json!({"metadata": {"name": name}, "rules": [rule]})).await.ok();
    let binding = json!({"metadata": {"name": name}, "roleRef": {"kind": "ClusterRole", "name": name},
        "subjects": [{"kind": "User", "name": user.name}]});
    f.post(&format!("{RBAC}/clusterrolebindings"), &binding).await.ok();
    f.server.cache.wait_current().await.unwrap();
}

#[test]
fn schedulers_and_drivers_need_their_own_permissions() {
    run(async {
        let f = start().await;
        f.post(CLAIMS, &claim("c")).await.ok();
        let on = |node: &str| {
            let mut user = UserInfo::service_account("default", "driver", "");
            user.extra.insert("authentication.kubernetes.io/node-name".into(), vec![node.into()]);
            user
        };
        let (local, remote, plugin) = (on("n1"), on("n2"), UserInfo::plugin("custom"));
        let gpu = || allocation(json!({"device": "gpu"}));
        let report =
            |n: i64| json!({"devices": [{"driver": "d.io", "pool": "p", "device": "gpu", "data": {"n": n}}]});
        grant(&f, &local, "status", "patch", &[]).await;
        grant(&f, &local, "binding", "update", &[]).await;
        assert!(write(&f.server, &local, "c", gpu()).await.unwrap_err().contains("resourceclaims/binding"));
        grant(&f, &local, "binding", "patch", &[]).await;
        write(&f.server, &local, "c", gpu()).await.unwrap();
        grant(&f, &local, "driver", "arbitrary-node:patch", &["other.io"]).await;
        assert!(
            write(&f.server, &local, "c", report(1)).await.unwrap_err().contains("resourceclaims/driver")
        );
        grant(&f, &local, "driver", "associated-node:patch", &["d.io"]).await;
        write(&f.server, &local, "c", report(1)).await.unwrap();
        assert!(
            write(&f.server, &remote, "c", report(2)).await.unwrap_err().contains("[arbitrary-node:patch]")
        );
        grant(&f, &plugin, "status", "patch", &[]).await;
        let release = || json!({"allocation": null});
        assert!(
            write(&f.server, &plugin, "c", report(2)).await.unwrap_err().contains("resourceclaims/driver")
        );
        assert!(
            write(&f.server, &plugin, "c", release()).await.unwrap_err().contains("resourceclaims/binding")
        );

        // Like the built-in writers, it needs no `driver` to release devices that have a status.
        grant(&f, &plugin, "binding", "patch", &[]).await;
        write(&f.server, &plugin, "c", release()).await.unwrap();
    });
}

/// Creates a pod that requests one device as an extended resource, and returns the claim for it.
async fn extended_pod(f: &Fixture) -> Value {
    let (mut pod, mut claim) = (pod("p"), claim("extended"));
    pod["spec"]["nodeName"] = "n1".into();
    pod["spec"]["containers"][0]["resources"] = json!({"limits": {"d.io/gpu": "1"}});
    let uid = f.post(PODS, &pod).await.ok()["metadata"]["uid"].take();
    claim["metadata"]["annotations"] = json!({"resource.kubernetes.io/extended-resource-claim": "true"});
    claim["metadata"]["ownerReferences"] =
        json!([{"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": uid, "controller": true}]);
    f.server.cache.wait_current().await.unwrap();
    claim
}

#[test]
fn a_pod_and_its_extended_claim_are_charged_once() {
    run(async {
        const GPUS: &str = "requests.d.io/gpu";
        let f = start().await;
        let class = json!({"metadata": {"name": "gpu"}, "spec": {"extendedResourceName": "d.io/gpu"}});
        f.post("/apis/resource.k8s.io/v1/deviceclasses", &class).await.ok();
        let hard = json!({GPUS: "2", "requests.deviceclass.resource.kubernetes.io/gpu": "2"});
        limit(&f, "q", json!({"hard": hard})).await;
        limit(&f, "scoped", json!({"hard": {GPUS: "2"}, "scopes": ["NotTerminating"]})).await;
        let mut extended = extended_pod(&f).await;
        f.post(CLAIMS, &claim("plain")).await.ok();
        f.post(CLAIMS, &extended).await.ok();
        assert_eq!(used(&f, "q").await, hard);
        assert_eq!(settle(&f, "q", &hard).await, hard);
        extended["metadata"]["name"] = "second".into();
        assert!(f.post(CLAIMS, &extended).await.refused(403).contains("requested: requests.d.io/gpu=1"));
        f.delete(&format!("{PODS}/p"), Some(json!({"gracePeriodSeconds": 0}))).await.ok();
        assert_eq!(used(&f, "q").await, hard, "the claim still has the device");
        assert_eq!(used(&f, "scoped").await[GPUS], "0");
        f.delete(&format!("{CLAIMS}/extended"), None).await.ok();
        assert_eq!(used(&f, "q").await[GPUS], "1");
    });
}

#[test]
fn a_node_reads_the_extended_claim_of_its_pod_but_cannot_choose_it() {
    run(async {
        let f = start().await;
        f.post(CLAIMS, &extended_pod(&f).await).await.ok();
        let (claim, status) = (format!("{CLAIMS}/extended"), format!("{PODS}/p/status"));
        let patch = json!({"status": {"extendedResourceClaimStatus": {"resourceClaimName": "extended",
            "requestMappings": [{"containerName": "c", "resourceName": "d.io/gpu", "requestName": "r"}]}}});
        let headers = [("content-type", "application/merge-patch+json")];
        f.call(Caller::Node, "PATCH", &status, &headers, patch.to_string()).await.refused(422);
        f.call(Caller::Node, "GET", &claim, &[], "").await.refused(403);
        f.patch(&status, MERGE, &patch).await.ok();
        f.server.cache.wait_current().await.unwrap();
        f.call(Caller::Node, "GET", &claim, &[], "").await.ok();
    });
}

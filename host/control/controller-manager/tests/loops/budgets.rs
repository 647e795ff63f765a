//! PodDisruptionBudgets, and aggregated ClusterRoles.

use crate::harness::{Cluster, plugin, resources, value};
use crate::workloads::{deployment, is_rolled_out, workloads};
use orlop_apimachinery::Gvr;
use orlop_builtin_controllers::clusterrole_aggregation::ClusterRoleAggregation;
use orlop_builtin_controllers::disruption::Disruption;
use orlop_testkit::MemoryApi;
use orlop_types::resources::{CLUSTER_ROLES, DEPLOYMENTS, POD_DISRUPTION_BUDGETS, PODS};
use serde_json::{Value, json};

#[tokio::test]
async fn a_budget_follows_the_deployment_whose_pods_it_guards() {
    let mut specs = workloads();
    specs.push(plugin::<Disruption>(orlop_builtin_controllers::disruption::MANIFEST, "{}"));
    let cluster = Cluster::start(specs);
    let budget = json!({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget",
        "metadata": {"name": "web", "namespace": "default"},
        "spec": {"maxUnavailable": 1, "selector": {"matchLabels": {"app": "web"}}}});
    cluster.api.put(&POD_DISRUPTION_BUDGETS, budget).unwrap();
    cluster.api.put(&DEPLOYMENTS, deployment("web", 3, "a")).unwrap();
    let counts = || {
        let status = value(cluster.api.peek(&POD_DISRUPTION_BUDGETS, "default", "web"))["status"].clone();
        ["expectedPods", "desiredHealthy", "currentHealthy", "disruptionsAllowed"]
            .map(|key| status[key].as_i64().unwrap_or(-1))
    };
    cluster.until("three pods are counted", || counts() == [3, 2, 3, 1]).await;
    let name = cluster.pods()[0]["metadata"]["name"].as_str().unwrap().to_owned();
    cluster
        .api
        .modify(&PODS, "default", &name, |p| {
            p["status"]["conditions"] = json!([{"type": "Ready", "status": "False"}])
        })
        .unwrap();
    cluster.until("a pod that is not ready is missed", || counts() == [3, 2, 2, 0]).await;
    cluster.api.modify(&DEPLOYMENTS, "default", "web", |d| d["spec"]["replicas"] = json!(1)).unwrap();
    cluster
        .until("fewer are expected", || is_rolled_out(&cluster, "web", 1) && counts() == [1, 0, 1, 1])
        .await;
    cluster.stop().await;
}

#[tokio::test]
async fn a_role_with_the_label_adds_to_the_aggregated_one() {
    let spec =
        plugin::<ClusterRoleAggregation>(orlop_builtin_controllers::clusterrole_aggregation::MANIFEST, "{}");
    let cluster = Cluster::start(vec![spec]);
    let rule = |resource: &str| json!({"verbs": ["get"], "apiGroups": ["x.io"], "resources": [resource]});
    let whole = json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "metadata": {"name": "view"},
        "aggregationRule": {"clusterRoleSelectors": [{"matchLabels": {"to-view": "true"}}]}});
    cluster.api.put(&CLUSTER_ROLES, whole).unwrap();
    let part = |name: &str, rules: &[Value]| {
        json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole",
            "metadata": {"name": name, "labels": {"to-view": "true"}}, "rules": rules})
    };
    let rules = || value(cluster.api.peek(&CLUSTER_ROLES, "", "view"))["rules"].clone();
    cluster.api.put(&CLUSTER_ROLES, part("b", &[rule("bees")])).unwrap();
    cluster.until("one part is there", || rules() == json!([rule("bees")])).await;
    cluster.api.put(&CLUSTER_ROLES, part("a", &[rule("ants")])).unwrap();
    cluster.until("both parts are there", || rules() == json!([rule("ants"), rule("bees")])).await;
    cluster.api.modify(&CLUSTER_ROLES, "", "b", |r| r["metadata"]["labels"] = json!({})).unwrap();
    cluster.until("a part is gone", || rules() == json!([rule("ants")])).await;
    cluster.stop().await;
}

#[tokio::test]
async fn a_budget_reads_the_scale_of_a_custom_resource() {
    static HERDS: Gvr = Gvr::new("example.com", "v1", "herds");
    let api = MemoryApi::new();
    let mut served = resources();
    // Only the second version has the object's scale.
    served.push(MemoryApi::describe(&Gvr::new("example.com", "v2", "herds"), "Herd", true));
    served.push(MemoryApi::describe(&HERDS, "Herd", true));
    api.serve(served);
    let metadata = |name: &str| json!({"name": name, "namespace": "default"});
    api.put(&HERDS, json!({"metadata": metadata("db"), "spec": {"replicas": 3}})).unwrap();
    let uid = value(api.peek(&HERDS, "default", "db"))["metadata"]["uid"].clone();
    for (name, kind, uid) in
        [("db", "Herd", &uid), ("replaced", "Herd", &json!("old")), ("lost", "Flock", &uid)]
    {
        let mut pod = json!({"metadata": metadata(name)});
        pod["metadata"]["labels"] = json!({"app": name});
        pod["metadata"]["ownerReferences"] = json!([{"apiVersion": "example.com/v1", "kind": kind, "name": "db", "uid": uid, "controller": true}]);
        api.put(&PODS, pod).unwrap();
        let spec = json!({"maxUnavailable": 1, "selector": {"matchLabels": {"app": name}}});
        api.put(&POD_DISRUPTION_BUDGETS, json!({"metadata": metadata(name), "spec": spec})).unwrap();
    }
    let cluster = Cluster::serving(
        api,
        vec![plugin::<Disruption>(orlop_builtin_controllers::disruption::MANIFEST, "{}")],
        false,
    );
    let status =
        |name: &str| value(cluster.api.peek(&POD_DISRUPTION_BUDGETS, "default", name))["status"].clone();
    cluster.until("the scale is expected", || status("db")["expectedPods"] == 3).await;
    for (name, message) in [
        ("replaced", "found no controllers for pod \"replaced\""),
        ("lost", "no matches for kind \"Flock\" in group \"example.com\""),
    ] {
        cluster.until(message, || status(name)["conditions"][0]["message"] == message).await;
    }
    cluster.stop().await;
}

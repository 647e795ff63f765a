//! Endpoints and EndpointSlices follow Services and pods.

use crate::harness::{Cluster, plugin, value};
use crate::workloads::{deployment, is_rolled_out, workloads};
use orlop_builtin_controllers::endpoints::Endpoints;
use orlop_builtin_controllers::endpointslice::EndpointSlice;
use orlop_builtin_controllers::endpointslice_mirroring::EndpointSliceMirroring;
use orlop_controller_manager::ControllerSpec;
use orlop_types::resources::{DEPLOYMENTS, ENDPOINT_SLICES, ENDPOINTS, NODES, PODS, SERVICES};
use serde_json::{Value, json};
use std::collections::BTreeSet;

fn specs(config: &str) -> Vec<ControllerSpec> {
    let mut specs = workloads();
    specs.push(plugin::<Endpoints>(orlop_builtin_controllers::endpoints::MANIFEST, "{}"));
    specs.push(plugin::<EndpointSlice>(orlop_builtin_controllers::endpointslice::MANIFEST, config));
    specs
}

fn service(selector: Value) -> Value {
    json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web", "namespace": "default", "labels": {"team": "a"}},
        "spec": {"clusterIP": "10.96.0.10", "ipFamilies": ["IPv4"], "selector": selector,
                 "ports": [{"name": "http", "port": 80, "targetPort": 8080, "protocol": "TCP"}]}})
}

fn slices(cluster: &Cluster) -> Vec<Value> {
    cluster.api.peek_all(&ENDPOINT_SLICES).iter().map(|s| s.to_value()).collect()
}

/// Addresses of the slices that are ready.
fn ready(cluster: &Cluster) -> BTreeSet<String> {
    slices(cluster)
        .iter()
        .flat_map(|s| s["endpoints"].as_array().cloned().unwrap_or_default())
        .filter(|e| e["conditions"]["ready"] == true)
        .map(|e| e["addresses"][0].as_str().unwrap().to_owned())
        .collect()
}

fn addresses(cluster: &Cluster, list: &str) -> BTreeSet<String> {
    value(cluster.api.peek(&ENDPOINTS, "default", "web"))["subsets"]
        .as_array()
        .into_iter()
        .flatten()
        .flat_map(|s| s[list].as_array().cloned().unwrap_or_default())
        .map(|a| a["ip"].as_str().unwrap().to_owned())
        .collect()
}

fn pod_ips(cluster: &Cluster) -> BTreeSet<String> {
    cluster.pods().iter().filter_map(|p| p["status"]["podIP"].as_str().map(str::to_owned)).collect()
}

#[tokio::test]
async fn endpoints_come_and_go() {
    let cluster = Cluster::start(specs(r#"{"maxEndpointsPerSlice": 2}"#));
    let node = json!({"metadata": {"name": "node-1", "labels": {"topology.kubernetes.io/zone": "z1"}}});
    cluster.api.put(&NODES, node).unwrap();
    cluster.api.put(&SERVICES, service(json!({"app": "web"}))).unwrap();
    cluster
        .until("a service without pods has an empty slice", || {
            let all = slices(&cluster);
            all.len() == 1
                && all[0]["endpoints"] == json!([])
                && cluster.api.peek(&ENDPOINTS, "default", "web").is_some()
        })
        .await;
    cluster.api.put(&DEPLOYMENTS, deployment("web", 5, "a")).unwrap();
    cluster.until("5 pods are ready", || is_rolled_out(&cluster, "web", 5)).await;
    let follows = || {
        let ips = pod_ips(&cluster);
        ready(&cluster) == ips && addresses(&cluster, "addresses") == ips
    };
    cluster.until("all 5 are endpoints", follows).await;
    cluster.until("3 slices hold them", || slices(&cluster).len() == 3).await;
    let one = slices(&cluster).into_iter().find(|s| !s["endpoints"][0].is_null()).unwrap();
    assert_eq!(one["addressType"], "IPv4");
    assert_eq!(one["ports"], json!([{"name": "http", "port": 8080, "protocol": "TCP"}]));
    assert_eq!(one["metadata"]["labels"]["kubernetes.io/service-name"], "web");
    assert_eq!(
        one["metadata"]["labels"]["endpointslice.kubernetes.io/managed-by"],
        "endpointslice-controller.k8s.io"
    );
    assert_eq!(one["metadata"]["labels"]["team"], "a");
    assert_eq!(one["metadata"]["ownerReferences"][0]["kind"], "Service");
    let endpoint = &one["endpoints"][0];
    assert_eq!(endpoint["nodeName"], "node-1");
    assert_eq!(endpoint["zone"], "z1");
    assert_eq!(endpoint["conditions"], json!({"ready": true, "serving": true, "terminating": false}));
    assert_eq!(endpoint["targetRef"]["kind"], "Pod");

    let victim = cluster.pods()[0].clone();
    let ip = victim["status"]["podIP"].as_str().unwrap().to_owned();
    let name = victim["metadata"]["name"].as_str().unwrap();
    cluster.api.modify(&PODS, "default", name, |p| p["status"]["conditions"][0]["status"] = json!("False"));
    cluster
        .until("a pod that is not ready is none", || {
            !ready(&cluster).contains(&ip) && addresses(&cluster, "notReadyAddresses").contains(&ip)
        })
        .await;
    cluster.api.modify(&PODS, "default", name, |p| p["status"]["conditions"][0]["status"] = json!("True"));
    cluster.until("until it is ready again", follows).await;
    cluster.api.modify(&DEPLOYMENTS, "default", "web", |d| d["spec"]["replicas"] = json!(1));
    cluster
        .until("one is left", || {
            is_rolled_out(&cluster, "web", 1) && follows() && slices(&cluster).len() == 1
        })
        .await;
    cluster.api.modify(&SERVICES, "default", "web", |s| s["spec"]["selector"] = json!({"app": "other"}));
    cluster
        .until("another selector selects none", || {
            ready(&cluster).is_empty() && addresses(&cluster, "addresses").is_empty()
        })
        .await;
    cluster.stop().await;
}

#[tokio::test]
async fn a_service_without_selector_is_left_alone() {
    let cluster = Cluster::start(specs("{}"));
    cluster.api.put(&SERVICES, service(Value::Null)).unwrap();
    let body = json!({"metadata": {"name": "web", "namespace": "default"}, "subsets": [{"addresses": [{"ip": "192.0.2.1"}]}]});
    cluster.api.put(&ENDPOINTS, body).unwrap();
    cluster
        .until("both controllers looked", || {
            let status = cluster.manager.status();
            ["endpoints-controller", "endpointslice-controller"]
                .iter()
                .all(|c| status.get(*c).is_some_and(|s| s.reconciles > 0))
        })
        .await;
    assert_eq!(addresses(&cluster, "addresses").len(), 1);
    assert!(slices(&cluster).is_empty());
    cluster.stop().await;
}

#[tokio::test]
async fn endpoints_that_a_user_wrote_become_slices() {
    let mut specs = specs("{}");
    specs.push(plugin::<EndpointSliceMirroring>(
        orlop_builtin_controllers::endpointslice_mirroring::MANIFEST,
        "{}",
    ));
    let cluster = Cluster::start(specs);
    cluster.api.put(&SERVICES, service(Value::Null)).unwrap();
    let body = |ip: &str| {
        json!({"metadata": {"name": "web", "namespace": "default", "labels": {"team": "b"}},
            "subsets": [{"addresses": [{"ip": ip}], "ports": [{"name": "http", "port": 80, "protocol": "TCP"}]}]})
    };
    let written = cluster.api.put(&ENDPOINTS, body("192.0.2.1")).unwrap();
    let holds = |ip: &str| ready(&cluster) == BTreeSet::from([ip.to_owned()]);
    cluster.until("a slice has the address", || holds("192.0.2.1")).await;
    let slice = slices(&cluster).remove(0);
    assert_eq!(slice["addressType"], "IPv4");
    assert_eq!(slice["ports"], json!([{"name": "http", "port": 80, "protocol": "TCP"}]));
    let labels = json!({"team": "b", "kubernetes.io/service-name": "web",
        "endpointslice.kubernetes.io/managed-by": "endpointslicemirroring-controller.k8s.io"});
    assert_eq!(slice["metadata"]["labels"], labels);
    assert_eq!(slice["metadata"]["ownerReferences"][0]["uid"], written.uid());
    cluster.api.modify(&ENDPOINTS, "default", "web", |e| {
        e["subsets"][0]["addresses"][0]["ip"] = json!("192.0.2.2");
    });
    cluster.until("it follows", || holds("192.0.2.2")).await;
    assert_eq!(slices(&cluster)[0]["metadata"]["name"], slice["metadata"]["name"], "the slice is the same");
    // With a selector, the pods determine the endpoints.
    let is_mirrored = || {
        slices(&cluster).iter().any(|s| {
            s["metadata"]["labels"]["endpointslice.kubernetes.io/managed-by"]
                == "endpointslicemirroring-controller.k8s.io"
        })
    };
    cluster.api.modify(&SERVICES, "default", "web", |s| s["spec"]["selector"] = json!({"app": "web"}));
    cluster.until("the copy is gone", || !is_mirrored()).await;
    cluster.stop().await;
}

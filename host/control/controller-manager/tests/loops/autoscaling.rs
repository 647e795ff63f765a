//! HorizontalPodAutoscalers, which read scales and pod metrics from the API.

use crate::harness::{Cluster, plugin, resources, value};
use orlop_apimachinery::Gvr;
use orlop_builtin_controllers::horizontal_pod_autoscaler::HorizontalPodAutoscaler;
use orlop_testkit::MemoryApi;
use orlop_types::resources::{API_SERVICES, DEPLOYMENTS, HORIZONTAL_POD_AUTOSCALERS, POD_METRICS, PODS};
use serde_json::json;

#[tokio::test]
async fn a_workload_scales_with_its_pod_metrics() {
    let api = MemoryApi::new();
    let mut served = resources();
    served.push(MemoryApi::describe(&HORIZONTAL_POD_AUTOSCALERS, "HorizontalPodAutoscaler", true));
    api.serve(served);
    // The in-memory API returns the object itself as its scale.
    let web = json!({"metadata": {"name": "web", "namespace": "default"}, "spec": {"replicas": 1},
        "status": {"selector": "app=web"}});
    api.put(&DEPLOYMENTS, web).unwrap();
    let container = |key: &str, used: &str| json!([{"name": "c", key: {"cpu": used}}]);
    for (name, app, used) in [("web-1", "web", "200m"), ("other", "other", "9")] {
        let metadata = json!({"name": name, "namespace": "default", "labels": {"app": app}});
        let pod = json!({"metadata": metadata,
            "spec": {"containers": [{"name": "c", "resources": {"requests": {"cpu": "100m"}}}]},
            "status": {"phase": "Running", "startTime": "2026-01-01T00:00:00Z",
                "conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": "2026-01-01T00:00:00Z"}]}});
        api.put(&PODS, pod).unwrap();
        let usage = json!({"metadata": metadata, "timestamp": "2026-01-02T00:00:00Z", "window": "20s",
            "containers": container("usage", used)});
        api.put(&POD_METRICS, usage).unwrap();
    }
    let spec = plugin::<HorizontalPodAutoscaler>(
        orlop_builtin_controllers::horizontal_pod_autoscaler::MANIFEST,
        "{}",
    );
    let cluster = Cluster::serving(api, vec![spec], false);
    let autoscaler = |name: &str, kind: &str| {
        json!({"metadata": {"name": name, "namespace": "default"}, "spec": {
            "minReplicas": 1, "maxReplicas": 10,
            "scaleTargetRef": {"apiVersion": "apps/v1", "kind": kind, "name": "web"},
            "metrics": [{"type": "Resource", "resource":
                {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 50}}}]}})
    };
    cluster.api.put(&HORIZONTAL_POD_AUTOSCALERS, autoscaler("web", "Deployment")).unwrap();
    let status =
        |name: &str| value(cluster.api.peek(&HORIZONTAL_POD_AUTOSCALERS, "default", name))["status"].clone();
    cluster
        .until("the workload has four replicas", || {
            let web = value(cluster.api.peek(&DEPLOYMENTS, "default", "web"));
            web["spec"]["replicas"] == 4 && status("web")["desiredReplicas"] == 4
        })
        .await;
    assert_eq!(status("web")["currentMetrics"][0]["resource"]["current"]["averageUtilization"], 200);
    cluster.until("an Event says so", || cluster.events("SuccessfulRescale").len() == 1).await;

    cluster.api.put(&HORIZONTAL_POD_AUTOSCALERS, autoscaler("lost", "Nothing")).unwrap();
    let message = "the HPA controller was unable to get the target's current scale: no matches for kind \"Nothing\" in group \"apps\"";
    cluster
        .until("a target of no known kind is reported", || {
            status("lost")["conditions"][0]["message"] == message
        })
        .await;
    cluster.stop().await;
}

#[tokio::test]
async fn adapters_are_queried_and_one_that_hangs_delays_no_other() {
    let api = MemoryApi::new();
    let mut served = resources();
    served.push(MemoryApi::describe(&HORIZONTAL_POD_AUTOSCALERS, "HorizontalPodAutoscaler", true));
    served.push(MemoryApi::describe(&API_SERVICES, "APIService", false));
    api.serve(served);
    for (version, available) in [("v1beta1", "True"), ("v1beta2", "False")] {
        let service = json!({"metadata": {"name": format!("{version}.custom.metrics.k8s.io")},
            "spec": {"service": {"name": "adapter"}},
            "status": {"conditions": [{"type": "Available", "status": available}]}});
        api.put(&API_SERVICES, service).unwrap();
    }
    let (custom, external) = ("custom.metrics.k8s.io/v1beta1", "external.metrics.k8s.io/v1beta1");
    let of =
        |api_version: &str, kind: &str| json!({"apiVersion": api_version, "kind": kind, "name": "other"});
    let none = json!(null);
    // The autoscaler, its metric, and the request that must be made.
    let cases = [
        ("a-hangs", "External", "Slow", &none, external, "slow", "/?labelSelector=q=1"),
        ("external", "External", "Queue", &none, external, "queue", "/?labelSelector=q=1"),
        ("pods", "Pods", "m", &none, custom, "pods", "*/m?labelSelector=app=pods&metricLabelSelector=q=1"),
        (
            "object",
            "Object",
            "m",
            &of("apps/v1", "Deployment"),
            custom,
            "deployments.apps",
            "other/m?metricLabelSelector=q=1",
        ),
        // Queries always use the autoscaler's namespace.
        ("namespace", "Object", "m", &of("v1", "Namespace"), custom, "metrics", "m/?metricLabelSelector=q=1"),
        ("traversal", "External", "../x", &none, external, "../x", "/?labelSelector=q=1"),
    ];
    for (name, kind, metric, described, api_version, resource, request) in cases {
        let metadata = json!({"name": name, "namespace": "default", "labels": {"app": name}});
        let status = json!({"replicas": 1, "selector": format!("app={name}")});
        api.put(&DEPLOYMENTS, json!({"metadata": metadata, "spec": {"replicas": 1}, "status": status}))
            .unwrap();
        api.put(&PODS, json!({"metadata": metadata, "status": {"phase": "Running"}})).unwrap();
        let response = json!({"metadata": {"name": request, "namespace": "default"}, "hangs": name == "a-hangs",
            "items": [{"describedObject": {"name": name}, "value": 30}]});
        api.put(&Gvr::from_api_version(api_version, resource), response).unwrap();
        let source = json!({"metric": {"name": metric, "selector": {"matchLabels": {"q": "1"}}},
            "describedObject": described, "target": {"type": "AverageValue", "averageValue": "10"}});
        let spec = json!({"maxReplicas": 10, "metrics": [{"type": kind, kind.to_lowercase(): source}],
            "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": name}});
        api.put(&HORIZONTAL_POD_AUTOSCALERS, json!({"metadata": metadata, "spec": spec})).unwrap();
    }
    let spec = plugin::<HorizontalPodAutoscaler>(
        orlop_builtin_controllers::horizontal_pod_autoscaler::MANIFEST,
        "{}",
    );
    let cluster = Cluster::serving(api, vec![spec], false);
    let status =
        |name: &str| value(cluster.api.peek(&HORIZONTAL_POD_AUTOSCALERS, "default", name))["status"].clone();
    for name in ["external", "pods", "object", "namespace"] {
        cluster.until(name, || status(name)["desiredReplicas"] == 3).await;
    }
    assert!(status("a-hangs").is_null(), "the others waited for the adapter that hangs");
    let is_rejected = || status("traversal")["conditions"][1]["reason"] == "FailedGetExternalMetric";
    cluster.until("a metric name with a slash is rejected", is_rejected).await;
    cluster.stop().await;
}

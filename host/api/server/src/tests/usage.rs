//! The resource usage of nodes and pods, as the nodes report it.

use super::*;
use orlop_types::resources;

/// The response of the mock node.
pub(super) const SUMMARY: &str = r#"{
    "node": {"nodeName": "n1", "cpu": {"time": "2026-01-01T00:00:00.5Z", "usageNanoCores": 250000000},
             "memory": {"workingSetBytes": 1048576}},
    "pods": [
        {"podRef": {"namespace": "default", "name": "p", "uid": "on-the-node"}, "containers": [
            {"name": "c", "cpu": {"time": "2026-01-01T00:00:00Z", "usageNanoCores": 7},
             "memory": {"workingSetBytes": 2048}}]},
        {"podRef": {"namespace": "default", "name": "young", "uid": "u"}, "containers": [
            {"name": "c", "cpu": {"time": "2026-01-01T00:00:00Z"}, "memory": {"workingSetBytes": 2048}}]}]}"#;
const METRICS: &str = "/apis/metrics.k8s.io/v1beta1";

#[test]
fn usage_is_fetched_from_the_nodes() {
    run(async {
        let f = start().await;
        streams::bound_pod(&f).await;
        for name in ["young", "elsewhere"] {
            let mut pod = pod(name);
            pod["spec"]["nodeName"] = json!(if name == "young" { "n1" } else { "lost" });
            f.post(PODS, &pod).await.ok();
        }
        f.post("/api/v1/nodes", &json!({"metadata": {"name": "lost"}})).await.ok();

        let nodes = f.get(&format!("{METRICS}/nodes")).await.ok();
        assert_eq!(nodes["kind"], "NodeMetricsList");
        let node = json!({"apiVersion": "metrics.k8s.io/v1beta1", "kind": "NodeMetrics",
            "metadata": {"name": "n1", "creationTimestamp": "2026-01-01T00:00:00Z"},
            "timestamp": "2026-01-01T00:00:00Z", "window": "20s",
            "usage": {"cpu": "250000000n", "memory": "1024Ki"}});
        let mut item = node.clone();
        item.as_object_mut().unwrap().retain(|key, _| key != "apiVersion" && key != "kind");
        assert_eq!(nodes["items"], json!([item]));
        assert_eq!(f.get(&format!("{METRICS}/nodes/n1")).await.ok(), node);

        let pods = f.get(&format!("{METRICS}/namespaces/default/pods")).await.ok();
        assert_eq!(pods["items"].as_array().map(Vec::len), Some(1), "{pods}");
        assert_eq!(pods["items"][0]["metadata"]["name"], "p");
        let used = json!([{"name": "c", "usage": {"cpu": "7n", "memory": "2Ki"}}]);
        assert_eq!(pods["items"][0]["containers"], used);
        let others = f.get(&format!("{METRICS}/pods?fieldSelector=metadata.name%3Dyoung")).await.ok();
        assert_eq!(others["items"], json!([]));

        let client = f.server.loopback(orlop_apimachinery::UserInfo::master("test"));
        let gvr = resources::POD_METRICS.clone();
        let listed = orlop_client::ApiClient::list(&*client, &gvr, &Default::default()).await.unwrap();
        assert_eq!(listed.items.len(), 1);

        for (path, code) in [("nodes/lost", 404), ("nodes/none", 404), ("namespaces/default/pods/young", 404)]
        {
            let said = f.get(&format!("{METRICS}/{path}")).await.refused(code);
            assert!(said.contains("metrics.k8s.io"), "{said}");
        }
        f.get(&format!("{METRICS}/pods?watch=true")).await.refused(405);
        f.post(&format!("{METRICS}/nodes"), &node).await.refused(405);
    });
}

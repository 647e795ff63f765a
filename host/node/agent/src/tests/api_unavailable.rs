//! The API server becomes unreachable, before or after the agent starts.

use super::*;

/// A pod that takes its environment and files from the API.
fn dependent() -> Value {
    json!({
        "volumes": [
            {"name": "map", "configMap": {"name": "m"}},
            {"name": "token", "projected": {"sources": [
                {"serviceAccountToken": {"path": "token"}}, {"configMap": {"name": "m"}}]}},
        ],
        "containers": [{"name": "c", "image": "busybox:1",
            "env": [{"name": "A", "valueFrom": {"configMapKeyRef": {"name": "m", "key": "a"}}}],
            "volumeMounts": [{"name": "map", "mountPath": "/map"}, {"name": "token", "mountPath": "/token"}]}]
    })
}

fn with_map(c: &Cluster) {
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": "m", "namespace": "default"}, "data": {"a": "1"}});
    c.api.put(&CONFIG_MAPS, map).unwrap();
}

/// Checks that the only container restarts with the same configuration.
async fn restarts(c: &Cluster, first: &str) {
    c.runtime.exit(first, 1);
    eventually("it runs again", || c.runtime.running("c").iter().any(|id| id != first)).await.unwrap();
    let (old, new) = (c.runtime.config_of(first), c.runtime.config_of(&c.runtime.running("c")[0]));
    let env = |config: &orlop_container::cri::ContainerConfig| {
        config.envs.iter().map(|e| format!("{}={}", e.key, e.value)).collect::<Vec<_>>()
    };
    assert_eq!(env(&new), env(&old));
    assert!(env(&new).contains(&"A=1".to_owned()), "{:?}", env(&new));
    assert!(env(&new).contains(&"KUBERNETES_SERVICE_HOST=10.96.0.1".to_owned()), "{:?}", env(&new));
}

#[tokio::test]
async fn pods_keep_running_while_the_api_is_unreachable() {
    let mut c = Cluster::new();
    with_map(&c);
    c.start();
    c.create("web", dependent());
    c.until_ready("web").await;
    c.lose_api();
    restarts(&c, &c.runtime.running("c").remove(0)).await;
    assert_eq!(c.pod("web").unwrap()["status"]["containerStatuses"][0]["restartCount"], 0);
    c.api.pass();
    c.until("web", "the status is written", |p| {
        p["status"]["containerStatuses"][0]["restartCount"] == 1 && ready(p)
    })
    .await;
    c.stop().await;
}

#[tokio::test]
async fn an_agent_that_starts_offline_runs_its_saved_pods() {
    let mut c = Cluster::new();
    with_map(&c);
    c.start();
    let uid = c.create("web", dependent());
    let gone = c.create("going", json!({"containers": [{"name": "g", "image": "busybox:1"}]}));
    c.until_ready("web").await;
    c.until_ready("going").await;
    c.stop().await;
    let at = ResourceRef::new(&PODS, "default", "going");
    let now = DeleteOptions { grace_period_seconds: Some(0), ..DeleteOptions::default() };
    c.api.delete(at, &now).await.unwrap();
    c.lose_api();
    let token = c.config.pod_dir(&uid).join("volumes/kubernetes.io~projected/token/token");
    let before = std::fs::read_to_string(&token).unwrap();

    c.start();
    let calls = c.runtime.calls().len();
    restarts(&c, &c.runtime.running("c").remove(0)).await;
    let again = c.runtime.calls().split_off(calls);
    assert!(!again.iter().any(|call| call.starts_with("run_pod") || call.starts_with("stop")), "{again:#?}");
    assert_eq!(std::fs::read_to_string(&token).unwrap(), before);
    assert_eq!(c.runtime.running("g").len(), 1, "the pod is not known to be deleted");

    c.api.pass();
    c.until("web", "the status is written", |p| {
        p["status"]["containerStatuses"][0]["restartCount"] == 1 && ready(p)
    })
    .await;
    eventually("the other one ends", || c.runtime.running("g").is_empty()).await.unwrap();
    let records = |uid: &str| c.saved_pods().iter().any(|pod| pod.uid() == uid);
    eventually("and is forgotten", || !records(&gone)).await.unwrap();
    assert!(records(&uid));
    c.delete("web").await;
    c.until_gone("web").await;
    eventually("nothing is left", || !records(&uid)).await.unwrap();
    c.stop().await;
}

#[tokio::test]
async fn a_node_is_ready_as_soon_as_its_runtime_is() {
    let mut c = Cluster::new();
    c.config.status_update_frequency = std::time::Duration::from_secs(3600);
    c.runtime.set_network(false);
    c.lose_api();
    c.start();
    c.api.pass();
    let node = || c.api.peek(&NODES, "", "node-a").map(|o| o.to_value()).unwrap_or_default();
    eventually("it is registered", || node()["status"]["conditions"].is_array()).await.unwrap();
    assert!(!ready(&node()));
    assert!(node()["spec"].get("podCIDR").is_none());
    c.runtime.set_network(true);
    eventually("it is Ready", || ready(&node())).await.unwrap();
    eventually("its Lease is there", || c.api.peek(&LEASES, "kube-node-lease", "node-a").is_some())
        .await
        .unwrap();
    let lease = c.api.peek(&LEASES, "kube-node-lease", "node-a").unwrap().to_value();
    assert_eq!(lease["metadata"]["ownerReferences"][0]["uid"], node()["metadata"]["uid"]);
    assert_eq!(lease["spec"]["leaseDurationSeconds"], 40);
    c.stop().await;
}

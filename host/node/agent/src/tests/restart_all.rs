//! The restart rule `RestartAllContainers`.

use super::*;

fn rule(operator: &str, code: i32) -> Value {
    json!([{"action": "RestartAllContainers", "exitCodes": {"operator": operator, "values": [code]}}])
}

fn restart_counts(pod: &Value) -> Vec<u64> {
    let lists = ["initContainerStatuses", "containerStatuses"].map(|list| pod["status"][list].as_array());
    lists.into_iter().flatten().flatten().filter_map(|status| status["restartCount"].as_u64()).collect()
}

fn condition(pod: &Value, kind: &str) -> Value {
    let all = pod["status"]["conditions"].as_array();
    all.into_iter().flatten().find(|c| c["type"] == kind).map(|c| c["status"].clone()).unwrap_or_default()
}

async fn exit(c: &Cluster, name: &str, code: i32) {
    eventually(name, || !c.runtime.running(name).is_empty()).await.unwrap();
    c.runtime.exit(&c.runtime.running(name)[0], code);
}

#[tokio::test]
async fn the_pod_starts_over_once_in_its_sandbox_also_across_a_restart_of_the_agent() {
    let mut c = Cluster::new();
    c.start();
    let spec = json!({
        "restartPolicy": "Never",
        "initContainers": [
            {"name": "init", "image": "busybox:1"},
            // Being killed matches its rule, which must not start another round.
            {"name": "sidecar", "image": "busybox:1", "restartPolicy": "Always", "restartPolicyRules": rule("NotIn", 42)},
        ],
        "containers": [
            {"name": "source", "image": "busybox:1", "restartPolicy": "Never", "restartPolicyRules": rule("In", 42)},
            {"name": "done", "image": "busybox:1"},
        ],
    });
    c.create("web", spec);
    exit(&c, "init", 0).await;
    assert_eq!(condition(&c.until_ready("web").await, "AllContainersRestarting"), "False");
    exit(&c, "done", 0).await;

    c.runtime.hold_stops(true);
    exit(&c, "source", 42).await;
    let pod = c.until("web", "it restarts", |pod| condition(pod, "AllContainersRestarting") == "True").await;
    assert_eq!(pod["status"]["phase"], "Running");
    assert_eq!((condition(&pod, "Initialized"), condition(&pod, "Ready")), (json!("True"), json!("False")));
    let source = &pod["status"]["containerStatuses"][1];
    assert_eq!(source["state"]["waiting"]["reason"], "RestartingAllContainers");
    assert_eq!(source["lastState"]["terminated"]["exitCode"], 42);
    assert!(c.runtime.running("init").is_empty(), "nothing starts before everything has stopped");
    c.stop().await;
    c.runtime.hold_stops(false);
    c.start();

    exit(&c, "init", 0).await;
    let pod = c.until("web", "it runs again", |pod| ready(pod) && restart_counts(pod) == [1; 4]).await;
    assert_eq!(condition(&pod, "AllContainersRestarting"), "False");
    exit(&c, "done", 0).await;
    exit(&c, "source", 1).await;
    let pod = c.until("web", "it fails", |pod| pod["status"]["phase"] == "Failed").await;
    assert_eq!((restart_counts(&pod), c.runtime.count("run_pod_sandbox")), (vec![1; 4], 1));
    let metrics = orlop_telemetry::metrics::Snapshot::take();
    assert!(metrics.total("kubelet_terminated_containers_total") >= Some(7.0));
    c.stop().await;
}

//! The node shuts down, and other ways in which pods end without being deleted by their owners.

use super::*;
use crate::{Progress, Shutdown};
use std::time::Duration;

/// Starts a node with a pod that has a sidecar and a long grace period. Returns its containers in the order of their stop.
async fn start_database(c: &mut Cluster) -> [String; 2] {
    let sidecar = json!({"name": "proxy", "image": "busybox:1", "restartPolicy": "Always"});
    let mut spec = one();
    spec["initContainers"] = json!([sidecar]);
    spec["terminationGracePeriodSeconds"] = json!(600);

    c.start();
    c.create("db", spec);
    c.until_ready("db").await;
    ["c", "proxy"].map(|name| c.runtime.running(name).remove(0))
}

async fn assert_stopped_gracefully(c: &Cluster, order: &[String; 2]) {
    eventually("the sidecar has stopped", || c.runtime.running("proxy").is_empty()).await.unwrap();

    let calls = c.runtime.calls();
    let stops: Vec<_> =
        calls.iter().filter_map(|call| call.strip_prefix("stop_container ")?.split_once(' ')).collect();
    assert_eq!(stops.iter().map(|(id, _)| *id).collect::<Vec<_>>(), order);
    assert!(stops.iter().all(|(_, grace)| grace.parse::<u32>().unwrap() > 300), "{stops:?}");
}

#[tokio::test]
async fn an_operator_waits_for_the_whole_grace_period_and_fails_no_pod() {
    let mut c = Cluster::new();
    c.config.shutdown = Shutdown::new(Duration::from_secs(30), Duration::from_secs(10));
    let order = start_database(&mut c).await;

    let (sender, mut progress) = tokio::sync::mpsc::unbounded_channel();
    c.config.shutdown.stop_pods(sender).await;
    assert_stopped_gracefully(&c, &order).await;
    assert_eq!(progress.try_recv(), Ok(Progress::Stopping { pod: "default/db".into(), grace: 600 }));
    assert_eq!(progress.try_recv(), Ok(Progress::Stopped { pod: "default/db".into() }));
    assert_eq!(c.pod("db").unwrap()["status"]["phase"], "Running");
    c.stop().await;
}

#[tokio::test]
async fn containers_stop_gracefully_without_an_agent() {
    let mut c = Cluster::new();
    let order = start_database(&mut c).await;
    c.stop().await;

    crate::stop_containers(&c.config.root_dir, &c.saved_pods(), &c.runtime, &drop).await.unwrap();
    assert_stopped_gracefully(&c, &order).await;
}

#[tokio::test]
async fn an_orphan_gets_its_grace_period() {
    let mut c = Cluster::new();
    let order = start_database(&mut c).await;
    c.stop().await;

    c.force_delete("db").await;
    c.start();
    assert_stopped_gracefully(&c, &order).await;
    c.stop().await;
}

#[tokio::test]
async fn the_pods_of_a_deleted_node_get_their_grace_periods() {
    let mut c = Cluster::new();
    c.config.status_update_frequency = Duration::from_millis(50);
    let order = start_database(&mut c).await;
    eventually("the Node exists", || c.api.peek(&NODES, "", "node-a").is_some()).await.unwrap();

    c.client().delete(ResourceRef::new(&NODES, "", "node-a"), &DeleteOptions::default()).await.unwrap();
    c.config.is_node_deleted.subscribe().wait_for(|is_deleted| *is_deleted).await.unwrap();
    c.force_delete("db").await;
    assert_stopped_gracefully(&c, &order).await;
    c.stop().await;
}

#[tokio::test]
async fn containers_get_their_grace_period_and_start_again_after_the_boot() {
    let mut c = Cluster::new();
    c.start();
    let container = |name: &str| json!({"name": name, "image": "busybox:1"});
    let sidecar = json!({"name": "proxy", "image": "busybox:1", "restartPolicy": "Always"});
    c.create("db", json!({"containers": [container("db")], "initContainers": [sidecar], "terminationGracePeriodSeconds": 100}));
    c.create("dns", json!({"containers": [container("dns")], "priority": 2_000_000_000}));
    c.until_ready("db").await;
    c.until_ready("dns").await;
    let order = ["db", "proxy", "dns"].map(|name| c.runtime.running(name).remove(0));

    c.config.shutdown.end_pods().await;
    let calls = c.runtime.calls();
    let stops: Vec<_> =
        calls.iter().filter_map(|call| call.strip_prefix("stop_container ")?.split_once(' ')).collect();
    assert_eq!(stops.iter().map(|(id, _)| *id).collect::<Vec<_>>(), order);
    assert!(stops[0].1.parse::<u32>().unwrap() > 60, "the pod's own grace period: {stops:?}");
    assert!(c.runtime.running("db").is_empty(), "nothing is restarted meanwhile");
    c.until("db", "it is out of its Services", |pod| !ready(pod) && pod["status"]["phase"] == "Running")
        .await;
    c.stop().await;

    c.config.shutdown = Shutdown::default();
    c.start();
    c.until("db", "it runs again", |pod| {
        ready(pod) && pod["status"]["containerStatuses"][0]["restartCount"] == 1
    })
    .await;
    c.stop().await;
}

#[tokio::test]
async fn repeated_shutdowns_cause_no_back_off() {
    let mut c = Cluster::new();
    c.start();
    c.create("web", one());
    c.until_ready("web").await;

    for restarts in 1..=2 {
        c.config.shutdown.end_pods().await;
        c.stop().await;

        c.config.shutdown = Shutdown::default();
        c.start();
        let has_restarted = |pod: &Value| pod["status"]["containerStatuses"][0]["restartCount"] == restarts;
        c.until("web", "it runs again", |pod| ready(pod) && has_restarted(pod)).await;
    }
    assert!(c.events().iter().all(|(reason, _)| reason != "BackOff"), "{:?}", c.events());
    c.stop().await;
}

/// Waits until a pod has failed, and returns its condition `DisruptionTarget`.
async fn disruption_of(c: &Cluster, name: &str) -> Option<Value> {
    let pod = c.until(name, "it has failed", |pod| pod["status"]["phase"] == "Failed").await;
    pod["status"]["conditions"]
        .as_array()
        .unwrap()
        .iter()
        .find(|it| it["type"] == "DisruptionTarget")
        .cloned()
}

async fn start_job(c: &Cluster, name: &str) -> String {
    c.create(name, json!({"containers": [{"name": name, "image": "busybox:1"}], "restartPolicy": "Never"}));
    c.until_ready(name).await;
    c.runtime.running(name).remove(0)
}

#[tokio::test]
async fn only_a_pod_that_the_shutdown_stopped_is_disrupted_after_the_boot() {
    for has_agent in [true, false] {
        let mut c = Cluster::new();
        c.start();
        start_job(&c, "stopped").await;
        let failing = start_job(&c, "failed").await;

        if has_agent {
            c.runtime.exit(&failing, 143);
            c.config.shutdown.end_pods().await;
            c.stop().await;
        } else {
            c.stop().await;
            c.runtime.exit(&failing, 143);
            crate::stop_containers(&c.config.root_dir, &c.saved_pods(), &c.runtime, &drop).await.unwrap();
        }
        let boot = jiff::Timestamp::now();
        c.config.shutdown = Shutdown::default();
        c.start();

        let condition = disruption_of(&c, "stopped").await.unwrap();
        let since: jiff::Timestamp = condition["lastTransitionTime"].as_str().unwrap().parse().unwrap();
        assert_eq!(condition["reason"], "TerminationByKubelet");
        assert!(since <= boot, "{condition}");
        assert_eq!(disruption_of(&c, "failed").await, None);
        c.stop().await;
    }
}

#[tokio::test]
async fn a_container_that_outlives_a_shutdown_fails_by_itself() {
    let mut c = Cluster::new();
    c.start();
    let id = start_job(&c, "job").await;
    c.stop().await;

    let pod_dir = c.config.pod_dir(c.pod("job").unwrap()["metadata"]["uid"].as_str().unwrap());
    crate::shutdown::interruption::Interruption::record(&c.runtime, &pod_dir, vec![&id]).await;
    let file = pod_dir.join("shutdown.json");
    assert!(file.exists());

    c.start();
    eventually("the record is removed", || !file.exists()).await.unwrap();
    c.runtime.exit(&id, 1);
    assert_eq!(disruption_of(&c, "job").await, None);
    c.stop().await;
}

//! Tests of pod admission and of preemption for critical pods.

use super::*;

#[tokio::test]
async fn pods_that_do_not_fit_are_rejected() {
    let mut c = Cluster::new();
    c.start();
    let port = json!({"containers": [
        {"name": "c", "image": "busybox:1", "ports": [{"containerPort": 80, "hostPort": 8080}]}
    ]});
    c.create("first", port.clone());
    c.until_ready("first").await;
    c.create("second", port.clone());
    let refused = c.until("second", "it is rejected", |p| p["status"]["phase"] == "Failed").await;
    let why = "Predicate NodePorts failed: node(s) didn't have free ports for the requested pod ports";
    assert_eq!(refused["status"]["reason"], "NodePorts");
    assert_eq!(refused["status"]["message"], format!("Pod was rejected: {why}"));
    assert!(refused["status"]["containerStatuses"].is_null(), "{refused:#}");
    assert!(c.events().contains(&("NodePorts".to_owned(), why.to_owned())), "{:#?}", c.events());

    // A new label takes effect immediately, even if the agent's cached Node is stale.
    let ssd = json!({"containers": [{"name": "c", "image": "busybox:1"}], "nodeSelector": {"disk": "ssd"}});
    c.create("early", ssd.clone());
    let refused = c.until("early", "it is rejected", |p| p["status"]["phase"] == "Failed").await;
    assert_eq!(refused["status"]["reason"], "NodeAffinity");
    let label = json!({"metadata": {"labels": {"disk": "ssd"}}}).to_string();
    let (at, how) = (ResourceRef::new(&NODES, "", "node-a"), orlop_client::PatchType::Merge);
    c.client().patch(at, how, label.into(), &orlop_client::WriteOptions::default()).await.unwrap();
    c.create("late", ssd);
    c.until_ready("late").await;

    // A pod that was deleted from the API is still terminating, so a pod that needs its port waits.
    c.runtime.hold_stops(true);
    let force = DeleteOptions { grace_period_seconds: Some(0), ..DeleteOptions::default() };
    c.client().delete(ResourceRef::new(&PODS, "default", "first"), &force).await.unwrap();
    c.create("third", port);
    eventually("the first one is being stopped", || c.runtime.count("stop_container") == 1).await.unwrap();
    assert_ne!(c.pod("third").unwrap()["status"]["phase"], "Failed");
    c.runtime.hold_stops(false);
    c.until_ready("third").await;
    c.stop().await;
}

#[tokio::test]
async fn a_critical_pod_preempts_others() {
    let mut c = Cluster::new();
    c.config.max_pods = 2;
    c.start();
    let critical =
        |name: &str| json!({"containers": [{"name": name, "image": "busybox:1"}], "priority": 2_000_000_000});
    c.create("plain", one());
    c.until_ready("plain").await;
    c.create("vital", critical("v"));
    c.until_ready("vital").await;
    c.create("new", critical("n"));
    c.until_ready("new").await;
    let ended = c.until("plain", "it has ended", |p| p["status"]["phase"] == "Failed").await;
    assert_eq!(ended["status"]["reason"], "Preempting");
    let conditions = ended["status"]["conditions"].as_array().unwrap();
    let disrupted = conditions.iter().find(|c| c["type"] == "DisruptionTarget").unwrap();
    assert_eq!(
        (&disrupted["status"], &disrupted["reason"]),
        (&json!("True"), &json!("TerminationByKubelet")),
        "{disrupted}"
    );
    c.create("one-too-many", critical("m"));
    let refused = c.until("one-too-many", "it is rejected", |p| p["status"]["phase"] == "Failed").await;
    assert_eq!(refused["status"]["reason"], "UnexpectedAdmissionError");
    assert!(ready(&c.pod("vital").unwrap()));
    c.stop().await;
}

#[tokio::test]
async fn qos_cgroups_weigh_what_their_pods_request() {
    let mut c = Cluster::new();
    c.start();
    let with = |resources: Value| json!({"containers": [{"name": "c", "image": "busybox:1", "resources": resources}]});
    c.create("idle", one());
    c.create("guaranteed", with(json!({"limits": {"cpu": "100m", "memory": "10Mi"}})));
    c.create("small", with(json!({"requests": {"cpu": "125m"}})));
    c.create("large", with(json!({"requests": {"cpu": "375m"}})));
    let weighs = |cgroup, shares| c.runtime.cpu_shares(cgroup) == Some(shares);
    eventually("both Burstable pods count", || weighs("/kubepods/burstable", 512)).await.unwrap();
    c.delete("large").await;
    eventually("one counts", || weighs("/kubepods/burstable", 128) && weighs("/kubepods/besteffort", 2))
        .await
        .unwrap();
    c.stop().await;
}

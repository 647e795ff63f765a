//! The workloads of the rule "at most two pods of an app on a node", on nodes that already run many apps.

use crate::client::{Client, Request};
use crate::cluster::Cluster;
use crate::report::Sample;
use crate::workloads::{CONNECTIONS, Size, create_namespace, register_nodes, verify};
use crate::{objects, wait};
use anyhow::Result;
use futures::future::try_join;
use serde_json::{Value, json};

const PLACED_PER_NODE: usize = 10;
/// Each app of the placed pods has this many.
const PLACED_PER_APP: usize = 5;
const DEPLOYMENTS: usize = 10;
/// The reason that each language's rule gives.
const REASON: &str = "node(s) had enough pods of this app";

/// Measures the replicas of Deployments, and then pods that each have another app. `language` is that of the rule, if any.
pub(crate) async fn run(cluster: &Cluster, size: Size, language: Option<&str>) -> Result<Vec<Sample>> {
    let client = &cluster.client;
    register_nodes(cluster, size.nodes).await?;
    for namespace in ["placed", "probe", "replicas"] {
        create_namespace(client, namespace).await?;
    }

    let placed = |index| {
        let mut pod = pod_of(&format!("placed-{}", index / PLACED_PER_APP));
        pod["spec"]["nodeName"] = objects::node(index % size.nodes)["metadata"]["name"].take();
        Request::create(&pods_in("placed"), &pod)
    };
    client.send_all(&Vec::from_iter((0..size.nodes * PLACED_PER_NODE).map(placed)), CONNECTIONS).await?;
    probe(client, language.is_some()).await?;

    let deployment = |index| {
        let body = deployment(&format!("app-{index}"), size.pods / DEPLOYMENTS);
        Request::create("/apis/apps/v1/namespaces/replicas/deployments", &body)
    };
    let deployments: Vec<_> = (0..DEPLOYMENTS).map(deployment).collect();
    let single = |index| Request::create(&pods_in("work"), &pod_of(&format!("single-{index}")));
    let singles: Vec<_> = (0..size.pods).map(single).collect();

    let rule = language.map_or_else(|| "no rule".to_owned(), |language| format!("a rule in {language}"));
    let mut samples = Vec::new();
    for (pods, namespace, requests) in
        [("Replicas", "replicas", deployments), ("Single pods", "work", singles)]
    {
        client.open_connections(CONNECTIONS).await?;
        let path = pods_in(namespace);
        let all_bound = client.watch(&path, "spec.nodeName!%3D", size.pods);
        let bind = cluster.measure(try_join(all_bound, client.send_all(&requests, CONNECTIONS))).await?;
        verify(client, &path, size.pods, |pod| pod["spec"]["nodeName"].is_string()).await?;

        samples.push(Sample::rate(&format!("{pods}, {rule}: bound per second"), &bind, size.pods));
        samples.push(Sample::cpu(&format!("{pods}, {rule}: CPU time per bound pod, ms"), &bind, size.pods));
    }
    Ok(samples)
}

/// Sends three pods of an app to one node, and checks that a rule keeps one out. That also fills the plugin's mirror.
async fn probe(client: &Client, has_rule: bool) -> Result<()> {
    let path = pods_in("probe");
    let mut pod = pod_of("probe");
    pod["spec"]["nodeSelector"] = json!({"kubernetes.io/hostname": objects::node(0)["metadata"]["name"]});
    for _ in 0..3 {
        client.send(&Request::create(&path, &pod)).await?;
    }

    let is_rejected = |pod: &&Value| pod["status"]["conditions"].to_string().contains(REASON);
    wait::until("the rule to place two pods of an app on a node", async || {
        let pods = client.list(&path).await?;
        let bound = pods.iter().filter(|pod| pod["spec"]["nodeName"].is_string()).count();
        Ok((bound, pods.iter().filter(is_rejected).count()) == if has_rule { (2, 1) } else { (3, 0) })
    })
    .await?;

    // A waiting pod would be evaluated again during the measurement.
    client.send(&Request::delete(&path)).await.map(drop)
}

fn pods_in(namespace: &str) -> String {
    format!("/api/v1/namespaces/{namespace}/pods")
}

fn pod_of(app: &str) -> Value {
    let mut pod = objects::identical_pod();
    pod["metadata"] = json!({"generateName": format!("{app}-"), "labels": {"app": app}});
    pod
}

fn deployment(app: &str, replicas: usize) -> Value {
    let labels = json!({"app": app});
    json!({
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": app},
        "spec": {
            "replicas": replicas,
            "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": pod_of(app)["spec"]},
        },
    })
}

//! Simulates Kubernetes' kubelets with the least possible work: one watch, and one status update for each pod.

use super::PODS;
use crate::client::{Client, Request};
use anyhow::{Context, Result};
use futures::TryStreamExt;
use serde_json::{Value, json};

/// Concurrent requests of all nodes together.
pub(super) const CONNECTIONS: usize = 8;

/// Reports each pod as ready as soon as it is bound. It returns only with an error.
pub(super) async fn run(client: &Client) -> Result<()> {
    // The server closes a watch that falls behind. The next one starts with the current pods.
    loop {
        let events = client.events(PODS, "spec.nodeName!%3D").await?;
        events.try_for_each_concurrent(CONNECTIONS, |event| start_pod(client, event)).await?;
    }
}

async fn start_pod(client: &Client, event: Value) -> Result<()> {
    if event["type"] != "ADDED" || event["object"]["status"]["phase"] != "Pending" {
        return Ok(());
    }

    let name = event["object"]["metadata"]["name"].as_str().context("a pod has no name")?;
    let conditions = ["PodScheduled", "Initialized", "ContainersReady", "Ready"]
        .map(|condition| json!({"type": condition, "status": "True"}));
    let patch = json!({"status": {"phase": "Running", "conditions": conditions}});
    client.send(&Request::merge(&format!("{PODS}/{name}/status"), &patch)).await.map(drop)
}

//! A kube-rs client for a test's cluster, and a Node that tests create.

use crate::Cluster;
use anyhow::Result;
use serde_json::{Value, json};

/// A client with the administrator's certificate.
///
/// # Errors
/// If the kubeconfig cannot be read.
pub async fn client(cluster: &Cluster) -> Result<kube::Client> {
    // Installing the TLS provider fails only if it is already installed.
    let _ = orlop_pki::crypto_provider().install_default();
    let kubeconfig = kube::config::Kubeconfig::read_from(cluster.kubeconfig())?;
    let mut config = kube::Config::from_custom_kubeconfig(kubeconfig, &Default::default()).await?;
    // The kubeconfig has the node's listen address, but this client connects from another network namespace.
    config.cluster_url = cluster.server_url().parse()?;
    Ok(kube::Client::try_from(config)?)
}

/// A Node without an agent. Pods are bound to it, but never run. It soon gets the taints of an unreachable node.
///
/// For pods that run, use the simulated nodes of [`Cluster::dev`].
#[must_use]
pub fn node_without_agent(name: &str, labels: &Value, resources: &Value) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {"name": name, "labels": labels},
        "status": {"capacity": resources, "allocatable": resources},
    })
}

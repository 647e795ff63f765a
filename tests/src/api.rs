//! A kube-rs client for a test's cluster.

use crate::Cluster;
use anyhow::Result;

/// A client with the administrator's certificate.
///
/// # Errors
/// If the kubeconfig cannot be read.
pub async fn client(cluster: &Cluster) -> Result<kube::Client> {
    // Installing the TLS provider fails only if it is already installed.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let kubeconfig = kube::config::Kubeconfig::read_from(cluster.kubeconfig())?;
    let mut config = kube::Config::from_custom_kubeconfig(kubeconfig, &Default::default()).await?;
    // The kubeconfig has the node's listen address, but this client connects from another network namespace.
    config.cluster_url = cluster.server_url().parse()?;
    Ok(kube::Client::try_from(config)?)
}

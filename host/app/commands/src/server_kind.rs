//! Tells Kubernetes' API server from Orlop's, for the commands that need Orlop's.

use anyhow::{Result, ensure};
use bytes::Bytes;
use http::Method;
use orlop_client::HttpsClient;
use serde::Deserialize;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(5);

/// The response to `/version`.
#[derive(Deserialize)]
struct Version {
    compiler: String,
}

/// Returns false if the server does not respond, so that the command's own request reports why.
pub(super) async fn is_kubernetes(client: &HttpsClient) -> bool {
    let request = client.raw(Method::GET, "/version", Bytes::new());
    let Ok(Ok(body)) = tokio::time::timeout(TIMEOUT, request).await else { return false };

    // Distributions change the version string, but all are built with Go.
    serde_json::from_slice::<Version>(&body).is_ok_and(|version| version.compiler == "gc")
}

/// Fails on Kubernetes, whether or not Orlop is attached to it.
pub(super) async fn require_orlop(client: &HttpsClient, feature: &str) -> Result<()> {
    ensure!(
        !is_kubernetes(client).await,
        "{feature} needs an Orlop cluster, but the kubeconfig's current context is a Kubernetes cluster; there, use \
         `orlop attach`, `orlop plugin` and `orlop why`"
    );
    Ok(())
}

//! Verifies that a server belongs to the token's cluster before sending it the token's secret.
//!
//! Every cluster publishes its CA in the ConfigMap `kube-public/cluster-info`. The hash in the token verifies that CA,
//! and the TLS handshake of the next connection verifies the server against it.

use crate::token::JoinToken;
use base64::Engine;
use orlop_client::https::{HttpsClient, HttpsConfig, ServerAddress, TokenSource};
use orlop_client::{Api, ApiClient, ApiError};
use orlop_pki::{PkiError, trust_anyone, trusting};
use orlop_types::core::v1::ConfigMap;
use serde::Deserialize;
use std::time::Duration;

/// The namespace of the ConfigMap that publishes the CA.
pub const NAMESPACE: &str = "kube-public";
/// The name of that ConfigMap.
pub const NAME: &str = "cluster-info";
/// How long to retry a server that does not respond.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A server could not be verified. The operator must check the address and the token.
#[derive(Debug, thiserror::Error)]
pub enum TrustError {
    /// No API server responds.
    #[error(
        "{server} is not responding; check that the address is right, the master is running and its port is open"
    )]
    Unreachable {
        /// The address.
        server: ServerAddress,
        /// The cause.
        #[source]
        source: Box<ApiError>,
    },
    /// The API server does not publish its CA.
    #[error("{server} is not an Orlop master that nodes can join: it does not publish its CA")]
    NoClusterInfo {
        /// The address.
        server: ServerAddress,
    },
    /// The server belongs to another cluster.
    #[error("{server} belongs to another cluster than the token; use a token from a master of that cluster")]
    OtherCluster {
        /// The address.
        server: ServerAddress,
    },
    /// The TLS configuration is invalid.
    #[error(transparent)]
    Pki(#[from] PkiError),
    /// The client configuration is invalid.
    #[error(transparent)]
    Config(#[from] orlop_client::https::ConfigError),
}

#[derive(Deserialize)]
struct Kubeconfig {
    clusters: Vec<NamedCluster>,
}

#[derive(Deserialize)]
struct NamedCluster {
    cluster: Cluster,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Cluster {
    certificate_authority_data: String,
}

/// Returns the CA (PEM) that the cluster publishes, if it does.
///
/// # Errors
/// If the ConfigMap cannot be read.
pub async fn published_ca(client: &dyn ApiClient) -> Result<Option<String>, ApiError> {
    Ok(Api::<ConfigMap>::namespaced(client, NAMESPACE).get_opt(NAME).await?.as_ref().and_then(ca_of))
}

fn ca_of(info: &ConfigMap) -> Option<String> {
    let text = info.data.as_ref()?.get("kubeconfig")?;
    let config: Kubeconfig = orlop_yaml::from_slice(text.as_bytes()).ok()?;
    let encoded = &config.clusters.first()?.cluster.certificate_authority_data;
    String::from_utf8(base64::engine::general_purpose::STANDARD.decode(encoded).ok()?).ok()
}

/// Fetches the CA (PEM) from `server` and verifies it against `token`.
///
/// # Errors
/// [`TrustError`]
pub async fn authority(server: &ServerAddress, token: &JoinToken, agent: &str) -> Result<String, TrustError> {
    let mut config = HttpsConfig::new(vec![server.clone()], trust_anyone()?, agent);
    config.retry_timeout = TIMEOUT;
    let cancel = config.cancel.clone();
    let published = published_ca(&HttpsClient::new(config)?).await;
    cancel.cancel();

    let ca = match published {
        Ok(Some(ca)) => ca,
        Ok(None) | Err(ApiError::Status(_) | ApiError::Decode(_)) => {
            return Err(TrustError::NoClusterInfo { server: server.clone() });
        }
        Err(error) => {
            return Err(TrustError::Unreachable { server: server.clone(), source: Box::new(error) });
        }
    };

    // Keep only the token's CA: an unverified server may have added its own next to it.
    token.authority(&ca).ok_or_else(|| TrustError::OtherCluster { server: server.clone() })
}

/// Creates a client that authenticates with the token and trusts only this CA.
///
/// # Errors
/// [`TrustError`]
pub fn client(
    server: &ServerAddress,
    ca: &str,
    token: &JoinToken,
    agent: &str,
) -> Result<HttpsClient, TrustError> {
    let mut config = HttpsConfig::new(vec![server.clone()], trusting(ca)?, agent);
    config.retry_timeout = TIMEOUT;
    config.token = Some(TokenSource::fixed(&token.bearer()));
    Ok(HttpsClient::new(config)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_pki::cluster_info;
    use orlop_types::prelude::*;
    use serde_json::json;

    #[test]
    fn ca_is_read_from_cluster_info() {
        let ca_of = |info| ca_of(&ConfigMap::from_manifest(info).unwrap());
        let info = json!({"data": {"kubeconfig": cluster_info("https://10.0.0.1:6443", "the CA")}});
        assert_eq!(ca_of(&info).as_deref(), Some("the CA"));
        for wrong in &[
            json!({}),
            json!({"data": {"kubeconfig": "clusters: []"}}),
            json!({"data": {"kubeconfig": "["}}),
        ] {
            assert_eq!(ca_of(wrong), None);
        }
    }
}

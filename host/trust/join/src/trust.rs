//! Makes sure that a server is of the cluster that a token is for, before the token's secret is shown to it.
//!
//! Every cluster tells everybody its CA, in the ConfigMap `kube-public/cluster-info`. That it is the right one is said by the
//! hash in the token; that the server is of it, by the handshake of the next connection.

use crate::token::JoinToken;
use base64::Engine;
use orlop_apimachinery::Gvr;
use orlop_client::https::{HttpsClient, HttpsConfig, ServerAddress, TokenSource};
use orlop_client::{ApiClient, ApiError, ResourceRef};
use orlop_pki::{PkiError, trust_anyone, trusting};
use serde::Deserialize;
use serde_json::Value;
use std::time::Duration;

/// Where the CA is told.
pub const NAMESPACE: &str = "kube-public";
/// Its ConfigMap.
pub const NAME: &str = "cluster-info";
/// How long a server that does not answer is tried.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Why a server is not trusted. Whoever typed address and token must act.
#[derive(Debug, thiserror::Error)]
pub enum TrustError {
    /// Nobody answers as an API server does.
    #[error(
        "{server} gives no answer; see whether the address is right, the master runs and its port is open"
    )]
    Unreachable {
        /// The address.
        server: ServerAddress,
        /// What happened.
        #[source]
        source: Box<ApiError>,
    },
    /// An API server that does not tell its CA.
    #[error("{server} is no master of Orlop that machines can join: it does not say which CA it has")]
    NoClusterInfo {
        /// The address.
        server: ServerAddress,
    },
    /// Another cluster.
    #[error("{server} belongs to another cluster than the token; take a token from a master of that cluster")]
    OtherCluster {
        /// The address.
        server: ServerAddress,
    },
    /// TLS.
    #[error(transparent)]
    Pki(#[from] PkiError),
    /// The settings make no client.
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

/// The CA (PEM) in the ConfigMap.
#[must_use]
pub fn ca_of(info: &Value) -> Option<String> {
    let text = info.pointer("/data/kubeconfig")?.as_str()?;
    let config: Kubeconfig = orlop_yaml::from_slice(text.as_bytes()).ok()?;
    let encoded = &config.clusters.first()?.cluster.certificate_authority_data;
    String::from_utf8(base64::engine::general_purpose::STANDARD.decode(encoded).ok()?).ok()
}

/// The CA (PEM) of the cluster that `token` is for, as `server` tells it.
///
/// # Errors
/// [`TrustError`]
pub async fn authority(server: &ServerAddress, token: &JoinToken, agent: &str) -> Result<String, TrustError> {
    let mut config = HttpsConfig::new(vec![server.clone()], trust_anyone()?, agent);
    config.patience = TIMEOUT;
    let cancel = config.cancel.clone();
    let maps = Gvr::new("", "v1", "configmaps");
    let answer = HttpsClient::new(config)?.get(ResourceRef::new(&maps, NAMESPACE, NAME)).await;
    cancel.cancel();
    let info = match answer {
        Ok(info) => info.to_value(),
        Err(ApiError::Status(_)) => return Err(TrustError::NoClusterInfo { server: server.clone() }),
        Err(error) => {
            return Err(TrustError::Unreachable { server: server.clone(), source: Box::new(error) });
        }
    };
    let ca = ca_of(&info).ok_or_else(|| TrustError::NoClusterInfo { server: server.clone() })?;
    // Whoever answered may have put a CA of his own beside the right one.
    token.authority(&ca).ok_or_else(|| TrustError::OtherCluster { server: server.clone() })
}

/// A client that shows the token, to a server of this CA alone.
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
    config.patience = TIMEOUT;
    config.token = Some(TokenSource::fixed(&token.bearer()));
    Ok(HttpsClient::new(config)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_pki::cluster_info;
    use serde_json::json;

    #[test]
    fn the_ca_is_read_as_it_is_told() {
        let info = json!({"data": {"kubeconfig": cluster_info("https://10.0.0.1:6443", "the CA")}});
        assert_eq!(ca_of(&info).as_deref(), Some("the CA"));
        for wrong in
            [json!({}), json!({"data": {"kubeconfig": "clusters: []"}}), json!({"data": {"kubeconfig": "["}})]
        {
            assert_eq!(ca_of(&wrong), None);
        }
    }
}

//! Queries other masters, with this master's credentials.

use crate::{Options, UserRequest, status, unavailable};
use bytes::Bytes;
use http::Method;
use orlop_apimachinery::Status;
use orlop_client::{Api, HttpsClient, HttpsConfig, ServerAddress};
use orlop_responses::decisions::PodDecisions;
use orlop_types::core::v1::{EndpointAddress, Endpoints};
use orlop_types::decode_or_warn;
use rustls::pki_types::ServerName;
use std::time::Duration;

/// The timeout for a request to another master.
const TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn addresses(user_request: &UserRequest<'_>) -> Vec<ServerAddress> {
    let client = user_request.own_client();
    let found = Api::<Endpoints>::namespaced(&*client, "default").undecoded().get("kubernetes").await;
    let endpoints = found.ok().and_then(|object| decode_or_warn::<Endpoints>(&object));
    let Some(subset) = endpoints.and_then(|it| it.subsets?.into_iter().next()) else { return Vec::new() };

    let port = subset.ports.iter().flatten().next().and_then(|it| u16::try_from(it.port).ok());
    let address = |one: &EndpointAddress| Some(ServerAddress::new(one.ip.parse().ok()?, port?));
    subset.addresses.iter().flatten().take(16).filter_map(address).collect()
}

pub(super) async fn ask(
    options: &Options,
    master: ServerAddress,
    path: &str,
) -> Result<PodDecisions, Status> {
    let own = HttpsConfig::from_kubeconfig(&options.kubeconfig, None, "orlop-dashboard");
    let cancel = options.cancel.child_token();
    let _closes = cancel.clone().drop_guard();
    let client = HttpsClient::new(HttpsConfig {
        servers: vec![master],
        // Only masters have a certificate for this name, so a forged endpoint cannot respond.
        server_name: ServerName::try_from("kubernetes.default.svc").ok(),
        retry_timeout: Duration::from_secs(1),
        tracker: options.tasks.clone(),
        cancel,
        ..own.map_err(|e| unavailable(e.to_string()))?
    });
    let client = client.map_err(|e| unavailable(e.to_string()))?;
    let answer = tokio::time::timeout(TIMEOUT, client.raw(Method::GET, path, Bytes::new())).await;
    let answer = answer.map_err(|e| unavailable(e.to_string()))?.map_err(status)?;
    serde_json::from_slice(&answer).map_err(|e| unavailable(e.to_string()))
}

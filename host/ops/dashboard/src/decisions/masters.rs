//! Queries other masters, with this master's credentials.

use crate::{Options, UserRequest, status, unavailable};
use bytes::Bytes;
use http::Method;
use orlop_apimachinery::{Gvr, Status};
use orlop_client::{HttpsClient, HttpsConfig, ResourceRef, ServerAddress};
use orlop_responses::decisions::PodDecisions;
use rustls::pki_types::ServerName;
use serde_json::Value;
use std::time::Duration;

static ENDPOINTS: Gvr = Gvr::new("", "v1", "endpoints");
/// The timeout for a request to another master.
const TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn addresses(user_request: &UserRequest<'_>) -> Vec<ServerAddress> {
    let found = user_request.own_client().get(ResourceRef::new(&ENDPOINTS, "default", "kubernetes")).await;
    let endpoints = found.map(|object| object.to_value()).unwrap_or_default();
    let subset = &endpoints["subsets"][0];
    let port = subset["ports"][0]["port"].as_u64().and_then(|port| u16::try_from(port).ok());
    let address = |one: &Value| Some(ServerAddress::new(one["ip"].as_str()?.parse().ok()?, port?));
    subset["addresses"].as_array().into_iter().flatten().take(16).filter_map(address).collect()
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

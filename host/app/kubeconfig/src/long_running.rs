//! The API client of `orlop attach`, which watches a cluster for months.

use super::renewal::{CertificateFiles, RenewingTransport};
use super::{Kubeconfigs, READ_TIMEOUT};
use anyhow::{Context, Result};
use bytes::Bytes;
use http::{HeaderValue, Method};
use kube::client::ConfigExt;
use orlop_client::https::{HttpsClient, HttpsConfig, TokenSource};
use std::sync::Arc;
use std::time::Duration;

const USER_AGENT: &str = concat!("orlop-attach/", env!("CARGO_PKG_VERSION"));
const RETRY_TIMEOUT: Duration = Duration::from_secs(10);
/// Detects dead connections. kube-apiserver sends a bookmark on an idle watch every minute.
const WATCH_READ_TIMEOUT: Duration = Duration::from_secs(90);

impl Kubeconfigs {
    /// Connects to the API server. Where possible, all requests and watches share a connection whose health is checked
    /// with pings. kube-rs handles the other credentials, and servers without HTTP/2.
    pub async fn long_running_client(&self) -> Result<HttpsClient> {
        let mut config = self.config().await?;
        if let Some(client) = multiplexed(&config)
            && probe(&client).await.is_ok()
        {
            return Ok(client);
        }

        config.read_timeout = Some(WATCH_READ_TIMEOUT);
        config.reset_reader_on_write = true;
        let transport = Arc::new(RenewingTransport::new(config.clone())?);
        let user_agent = HeaderValue::from_static(USER_AGENT);
        let fallback = HttpsClient::with_transport(transport, user_agent, RETRY_TIMEOUT, READ_TIMEOUT);
        probe(&fallback).await?;

        // The server may only have been starting.
        match multiplexed(&config) {
            Some(client) if probe(&client).await.is_ok() => Ok(client),
            _ => Ok(fallback),
        }
    }
}

async fn probe(client: &HttpsClient) -> Result<Bytes> {
    client.raw(Method::GET, "/api", Bytes::new()).await.context("cannot connect to the cluster")
}

/// Returns `None` unless the credentials are a client certificate or a token.
fn multiplexed(config: &kube::Config) -> Option<HttpsClient> {
    const SUPPORTED: [&str; 6] = [
        "token",
        "tokenFile",
        "client-certificate",
        "client-certificate-data",
        "client-key",
        "client-key-data",
    ];

    let user = serde_json::to_value(&config.auth_info).ok()?;
    let is_supported = user.as_object()?.keys().all(|field| SUPPORTED.contains(&field.as_str()));
    if !is_supported || config.proxy_url.is_some() {
        return None;
    }

    let mut tls = config.rustls_client_config().ok()?;
    if config.auth_info.client_certificate.is_some() {
        let last = tls.client_auth_cert_resolver.clone().into();
        tls.client_auth_cert_resolver = Arc::new(CertificateFiles { config: config.clone(), last });
    }

    let server = config.cluster_url.to_string().parse().ok()?;
    let mut https = HttpsConfig::new(vec![server], Arc::new(tls), USER_AGENT);
    https.server_name = config.tls_server_name.clone().map(TryInto::try_into).transpose().ok()?;

    let token_file = config.auth_info.token_file.as_ref().map(|file| TokenSource::file(file.into()));
    https.token = token_file.or_else(|| user["token"].as_str().map(TokenSource::fixed));
    HttpsClient::new(https).ok()
}

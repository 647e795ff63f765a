//! Renews credentials that kube-rs reads only once: client certificates, and tokens without an expiry time.
//!
//! The kubeconfig is not read again, because its current context may now be another cluster.

use super::KubeTransport;
use anyhow::Result;
use async_trait::async_trait;
use bytes::Bytes;
use http::{Request, Response, StatusCode};
use kube::client::ConfigExt;
use orlop_client::https::{ResponseBody, Transport, TransportError};
use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::sign::CertifiedKey;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};
use tokio::sync::Mutex;

/// Protects the identity provider while the API server also rejects the new credentials.
const MIN_INTERVAL: Duration = Duration::from_secs(5);

/// Replaces its client when the credentials have expired or are rejected.
pub(super) struct RenewingTransport(Arc<Mutex<State>>);

struct State {
    config: kube::Config,
    transport: KubeTransport,
    not_before: Instant,
}

impl std::fmt::Debug for RenewingTransport {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("RenewingTransport")
    }
}

impl RenewingTransport {
    pub(super) fn new(config: kube::Config) -> Result<Self> {
        let transport = KubeTransport::new(config.clone())?;
        Ok(Self(Arc::new(Mutex::new(State { config, transport, not_before: Instant::now() }))))
    }

    /// Cancel-safe: a slow `exec` plugin finishes even if the request that started it times out.
    async fn current(&self, was_rejected: bool) -> Result<KubeTransport, TransportError> {
        let mut state = self.0.clone().lock_owned().await;
        let expiry = state.transport.client.valid_until().map(SystemTime::from);
        let is_stale = was_rejected || expiry.is_some_and(|expiry| expiry <= SystemTime::now());
        if !is_stale || Instant::now() < state.not_before {
            return Ok(state.transport.clone());
        }

        let renewal = tokio::task::spawn_blocking(move || {
            match KubeTransport::new(state.config.clone()) {
                Ok(transport) => state.transport = transport,
                Err(error) => tracing::warn!(error = format!("{error:#}"), "cannot renew the credentials"),
            }
            state.not_before = Instant::now() + MIN_INTERVAL;
            state.transport.clone()
        });
        renewal.await.map_err(|error| TransportError::NotSent(error.to_string()))
    }
}

#[async_trait]
impl Transport for RenewingTransport {
    async fn send(&self, request: Request<Bytes>) -> Result<Response<ResponseBody>, TransportError> {
        let response = self.current(false).await?.send(request.clone()).await?;
        if response.status() != StatusCode::UNAUTHORIZED {
            return Ok(response);
        }
        self.current(true).await?.send(request).await
    }
}

/// Reads the client certificate for each connection.
#[derive(Debug)]
pub(super) struct CertificateFiles {
    pub(super) config: kube::Config,
    /// Used while the files are missing or half-written.
    pub(super) last: parking_lot::Mutex<Arc<dyn ResolvesClientCert>>,
}

impl ResolvesClientCert for CertificateFiles {
    fn resolve(&self, issuers: &[&[u8]], schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        let mut last = self.last.lock();
        if let Ok(tls) = self.config.rustls_client_config()
            && tls.client_auth_cert_resolver.has_certs()
        {
            *last = tls.client_auth_cert_resolver;
        }
        last.resolve(issuers, schemes)
    }

    fn has_certs(&self) -> bool {
        true
    }
}

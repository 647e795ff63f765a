//! Errors of requests to aggregated API servers. Most messages match those of kube-aggregator.

use crate::proxy::DialError;
use orlop_admission::webhook_client::EndpointsError;
use orlop_auth::trust::TrustError;
use orlop_pki::PkiError;
use rustls::pki_types::InvalidDnsNameError;
use std::sync::Arc;

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Why an APIService has no valid TLS configuration.
#[derive(Debug, thiserror::Error)]
pub(super) enum TlsError {
    #[error("caBundle is not valid base64")]
    Base64(#[from] base64::DecodeError),
    #[error(transparent)]
    Trust(TrustError),
    #[error(transparent)]
    FrontProxy(#[from] PkiError),
}

/// Why an aggregated API server is unavailable.
#[derive(Debug, thiserror::Error)]
pub(super) enum RemoteError {
    #[error(transparent)]
    Endpoints(EndpointsError),
    #[error(transparent)]
    Tls(#[from] Arc<TlsError>),
    #[error(transparent)]
    ServerName(#[from] InvalidDnsNameError),
    #[error("failing or missing response from {url}")]
    Fetch { url: String, source: RequestError },
    #[error(
        "failing or missing response from {url}: Get {url:?}: context deadline exceeded (Client.Timeout exceeded while awaiting headers)"
    )]
    Timeout { url: String },
}

/// Why a request to one endpoint failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum RequestError {
    #[error(transparent)]
    Dial(#[from] DialError),
    #[error(transparent)]
    Build(#[from] http::Error),
    #[error(transparent)]
    Send(#[from] hyper::Error),
    #[error("bad status from {url}: {code}")]
    Status { url: String, code: u16 },
    /// The response body is too large or was cut off. `http_body_util::Limited` boxes its errors.
    #[error(transparent)]
    Body(BoxError),
    #[error("context deadline exceeded")]
    Timeout,
}

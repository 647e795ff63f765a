//! The reasons why the gateway rejects a request or gets no response. Plugins receive them as text.

use super::credentials::CredentialsError;
use super::{MAX_HEADER, MAX_HEADERS, MAX_REQUEST, MAX_REQUESTS, MAX_RESPONSE, OPERATION_TIMEOUT};
use crate::api::SYSTEM;
use crate::endpoint::{EndpointError, UrlError};
use std::sync::Arc;
use std::time::Duration;

/// A plugin's request was not sent or not answered.
#[derive(Debug, thiserror::Error)]
pub(super) enum GatewayError {
    #[error("invalid request")]
    Url(#[source] UrlError),
    #[error("{origin:.300}{path:.100} is not among spec.endpoints of the Plugin")]
    NotAllowed { origin: String, path: String },
    #[error("the method {0:.20} is not allowed")]
    Method(String),
    #[error("the header {0:.60} is not allowed")]
    Header(String),
    #[error("a request may have at most {MAX_HEADERS} headers of at most {MAX_HEADER} bytes each")]
    HeadersTooLarge,
    #[error("the request body has more than {MAX_REQUEST} bytes")]
    BodyTooLarge,
    #[error("cannot use the Secret {SYSTEM}/{name}")]
    Secret {
        name: String,
        #[source]
        source: CredentialsError,
    },
    #[error("cannot create the HTTPS client")]
    Client(#[source] Arc<ClientError>),
    #[error("another master has taken over")]
    NotLeader,
    /// The cause is text because it can quote the server, so secrets must be redacted from it.
    #[error("{origin}: {redacted}{advice}")]
    Transfer { origin: String, redacted: String, advice: &'static str },
    #[error("the operation exceeded its limit of {MAX_REQUESTS} requests or {OPERATION_TIMEOUT:?}")]
    OperationLimit,
    #[error("the provider did not respond within {} s", .0.as_secs())]
    Timeout(Duration),
    #[error("the operation was cancelled")]
    Cancelled,
}

/// The HTTPS client for an endpoint could not be created.
#[derive(Debug, thiserror::Error)]
pub(super) enum ClientError {
    #[error(transparent)]
    Endpoint(#[from] EndpointError),
    #[error(transparent)]
    Tls(rustls::Error),
    #[error(transparent)]
    Http(reqwest::Error),
}

/// A request was attempted but produced no usable response.
#[derive(Debug, thiserror::Error)]
pub(super) enum TransferError {
    #[error(transparent)]
    Http(reqwest::Error),
    #[error("the response is compressed, although the request did not accept compression")]
    Compressed,
    #[error("the response has more than {MAX_RESPONSE} bytes")]
    TooLarge,
}

//! The reasons why the gateway rejects a request or gets no response. Plugins receive them as text.

use crate::credentials::{CredentialsError, NAMESPACE};
use crate::endpoint::{EndpointError, UrlError};
use crate::health::{Failure, Reason};
use crate::message::{MAX_HEADER, MAX_HEADERS};
use orlop_apimachinery::ErrorChain;
use std::sync::Arc;
use std::time::Duration;

/// A plugin's request was not sent or not answered.
#[derive(Debug, thiserror::Error)]
pub enum GatewayError {
    #[error("the manifest does not declare it in queries.{0}")]
    NotDeclared(&'static str),
    #[error("it is not granted; run `orlop plugin grant {plugin} --endpoint {name}=URL`")]
    NotGranted { plugin: String, name: String },
    #[error("the registry is not granted; run `orlop plugin grant {plugin} --registry {registry}`")]
    RegistryNotGranted { plugin: String, registry: String },
    #[error("the endpoint was changed or revoked before the request was sent")]
    Revoked,
    #[error("invalid request")]
    Url(#[source] UrlError),
    #[error("{origin:.300}{path:.100} is not among spec.endpoints of the Plugin")]
    NotAllowed { origin: String, path: String },
    #[error("the URL is not at or below {0}")]
    OutsideEndpoint(String),
    #[error("the method {0:.20} is not allowed")]
    Method(String),
    #[error("{0} is not sent in a dry run, a shadow or an audit, unless the endpoint has sideEffects: None")]
    SideEffects(http::Method),
    #[error("the header {0:.60} is not allowed")]
    Header(String),
    #[error("a request may have at most {MAX_HEADERS} headers of at most {MAX_HEADER} bytes each")]
    HeadersTooLarge,
    #[error("the request body is not valid base64")]
    BodyEncoding,
    #[error("the request body has more than {0} bytes; see limits.requestBytes of the endpoint")]
    BodyTooLarge(usize),
    #[error("cannot use the Secret {NAMESPACE}/{name}")]
    Secret {
        name: String,
        #[source]
        source: CredentialsError,
    },
    #[error("cannot create the HTTPS client")]
    Client(#[source] Arc<ClientError>),
    #[error("another master has taken over")]
    NotLeader,
    #[error(
        "too many requests are waiting; see limits.requestsPerMinute and limits.concurrency of the endpoint"
    )]
    Throttled,
    #[error("requests are paused, because the server sent Retry-After")]
    RetryAfter,
    /// The cause is text because it can quote the server, so secrets must be redacted from it.
    #[error("{origin}: {redacted}{advice}")]
    Transfer { origin: String, redacted: String, advice: &'static str },
    #[error("the server did not respond within {} s", .0.as_secs())]
    Timeout(Duration),
    #[error("the response is compressed, although the request did not accept compression")]
    Compressed,
    #[error(
        "the response with status {0} is withheld, because it contains the endpoint's credentials; if that is by \
         chance, use a longer token"
    )]
    ContainsCredentials(u16),
    #[error("the response has more than {0} bytes; see limits.responseBytes of the endpoint")]
    ResponseTooLarge(usize),
}

impl GatewayError {
    /// Returns the problem of the endpoint, unless the error concerns only one request.
    pub(crate) fn failure(&self) -> Option<Failure> {
        let reason = match self {
            Self::NotGranted { .. } | Self::RegistryNotGranted { .. } => Reason::NotGranted,
            Self::Secret { .. } => Reason::InvalidSecret,
            Self::Client(_) | Self::Transfer { .. } => Reason::Unreachable,
            Self::Throttled | Self::RetryAfter => Reason::Throttled,
            Self::Timeout(_) => Reason::Slow,
            Self::Compressed | Self::ResponseTooLarge(_) => Reason::Failing,
            _ => return None,
        };
        Some(Failure { reason, message: ErrorChain(self).to_string() })
    }
}

/// The HTTPS client for an endpoint could not be created.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error(transparent)]
    Endpoint(#[from] EndpointError),
    #[error(transparent)]
    Tls(rustls::Error),
    #[error(transparent)]
    Http(reqwest::Error),
}

//! The errors of a webhook client.
//!
//! API clients see these messages, which are those of upstream's client and of Go's network library. Each message is
//! complete, so a wrapped error is part of it and not a source.

use super::connections::MAX_RESPONSE_BYTES;
use http::StatusCode;
use orlop_auth::trust::{self, TrustError};
use rustls::pki_types::InvalidDnsNameError;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;

/// An invalid `clientConfig`.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ClientConfigError {
    #[error("caBundle: {0}")]
    BundleEncoding(base64::DecodeError),
    #[error(transparent)]
    Trust(#[from] TrustError),
    #[error("webhook configuration must have either service or URL")]
    NoAddress,
    #[error("Unparsable URL: {url}")]
    InvalidUrl { url: String },
    #[error("{}", InvalidDnsNameError)]
    InvalidServerName,
}

/// A Service that has no usable endpoint.
#[derive(Clone, Debug, thiserror::Error)]
pub enum EndpointsError {
    #[error("service {name:?} not found")]
    NotFound { name: String },
    #[error("unsupported service type \"ExternalName\"")]
    ExternalName,
    #[error("no service port {port} found for service {name:?}")]
    NoPort { name: String, port: i64 },
    #[error("no endpoints available for service {name:?}")]
    NoEndpoints { name: String },
    #[error(
        "no endpoints available for service {name:?}: its pods are simulated, so nothing listens on their ports; \
         run a webhook on this host, and set its clientConfig.url"
    )]
    Simulated { name: String },
}

/// A request that received no complete response.
#[derive(Debug, thiserror::Error)]
pub enum ExchangeError {
    #[error(transparent)]
    Endpoints(#[from] EndpointsError),
    #[error("dial tcp: lookup {host}: no such host")]
    UnknownHost { host: String },
    #[error("dial tcp: no address")]
    NoAddress,
    #[error("dial tcp {address}: {}", describe_connect(error))]
    Connect { address: SocketAddr, error: io::Error },
    #[error("dial tcp {address}: i/o timeout")]
    ConnectTimeout { address: SocketAddr },
    #[error(transparent)]
    Trust(#[from] TrustError),
    #[error("{}", trust::describe(error))]
    Handshake { error: io::Error },
    #[error(transparent)]
    Closed(#[from] tokio::sync::AcquireError),
    #[error(transparent)]
    InvalidRequest(#[from] http::Error),
    #[error(transparent)]
    Connection(#[from] hyper::Error),
    #[error("EOF")]
    Eof,
    #[error("the response is larger than {} bytes", MAX_RESPONSE_BYTES)]
    TooLarge,
    #[error("unexpected error when reading response body. Please retry. Original error: {0}")]
    Body(Box<dyn std::error::Error + Send + Sync>),
    #[error("context deadline exceeded")]
    Timeout,
}

/// A call that received no successful response.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    #[error("Post \"{url}\": {error}")]
    Exchange { url: String, error: ExchangeError },
    #[error("0-length response with status code: {code} and content type: {content_type}")]
    EmptyResponse { code: u16, content_type: String },
    #[error("{}", describe_status(*status, body))]
    Status { status: StatusCode, body: String },
}

fn describe_connect(error: &io::Error) -> String {
    match error.kind() {
        ErrorKind::ConnectionRefused => "connect: connection refused".to_owned(),
        ErrorKind::HostUnreachable => "connect: no route to host".to_owned(),
        ErrorKind::NetworkUnreachable => "connect: network is unreachable".to_owned(),
        _ => error.to_string(),
    }
}

/// Source: `NewGenericServerResponse`.
fn describe_status(status: StatusCode, body: &str) -> String {
    match status.as_u16() {
        400 => "the server rejected our request for an unknown reason".to_owned(),
        401 => "the server has asked for the client to provide credentials".to_owned(),
        403 | 415 => body.to_owned(),
        404 => "the server could not find the requested resource".to_owned(),
        405 => "the server does not allow this method on the requested resource".to_owned(),
        406 if body == "unknown" || body.is_empty() => {
            "the server was unable to respond with a content type that the client supports".to_owned()
        }
        406 => body.to_owned(),
        409 => "the server reported a conflict".to_owned(),
        422 => "the server rejected our request due to an error in our request".to_owned(),
        429 => "the server has received too many requests and has asked us to try again later".to_owned(),
        503 => "the server is currently unable to handle the request".to_owned(),
        504 => "the server was unable to return a response in the time allotted, but may still be processing the request".to_owned(),
        500.. => format!("an error on the server ({body:?}) has prevented the request from succeeding"),
        code => {
            format!("the server responded with the status code {code} but did not return more information")
        }
    }
}

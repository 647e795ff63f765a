//! Runs an [`HttpsClient`] over another library's connections.
//!
//! The command line uses this to support every kind of credential that a kubeconfig can specify. The client still builds
//! the requests, retries them and decodes the responses. It does not fail over to other servers.

use super::{Accept, Backend, HttpsClient, ManagedFields, Shared};
use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;
use http::{HeaderMap, HeaderValue};
use std::sync::Arc;
use std::time::Duration;

/// The chunks of a response.
pub type ResponseBody = BoxStream<'static, Result<Bytes, TransportError>>;

/// Connects to an API server, authenticates, and sends requests.
#[async_trait]
pub trait Transport: std::fmt::Debug + Send + Sync {
    /// Sends a request whose URI is only a path and a query. A response with any status code is `Ok`.
    ///
    /// # Errors
    /// If no response arrives.
    async fn send(
        &self,
        request: http::Request<Bytes>,
    ) -> Result<http::Response<ResponseBody>, TransportError>;
}

/// Why a [`Transport`] has no response. The messages come from the transport's library.
#[derive(Debug, thiserror::Error)]
pub enum TransportError {
    /// The request did not reach the server, so it is safe to retry.
    #[error("{0}")]
    NotSent(String),
    /// The server may have processed the request, so only reads are retried.
    #[error("{0}")]
    Interrupted(String),
}

impl HttpsClient {
    /// Creates a client that sends its requests through `transport`, and retries each one for up to `retry_timeout`.
    /// For `deadline`, see [`HttpsConfig`](super::HttpsConfig).
    #[must_use]
    pub fn with_transport(
        transport: Arc<dyn Transport>,
        user_agent: HeaderValue,
        retry_timeout: Duration,
        deadline: Duration,
    ) -> Self {
        Self(Arc::new(Shared {
            backend: Backend::Transport(transport),
            token: None,
            user_agent,
            headers: HeaderMap::new(),
            retry_timeout,
            deadline,
            managed_fields: ManagedFields::Keep,
            accept: Accept::OBJECTS,
        }))
    }
}

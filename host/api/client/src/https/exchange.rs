//! Sends requests and retries them on whichever server responds.
//!
//! A read is retried until the retry timeout. A write is retried only if the server certainly did not process it: it
//! was unreachable, refused the stream, or sent `Retry-After`. Any other write without a response fails with
//! [`ApiError::Transport`].

use super::connection::{Connection, is_unsent};
use super::objects::error_status;
use super::pool::Pool;
use super::{Backend, ResponseBody, Shared, TokenSource, Transport, TransportError};
use crate::api::ApiError;
use bytes::{Bytes, BytesMut};
use futures::{StreamExt, TryStreamExt};
use http::{HeaderValue, Method, Response, header};
use http_body_util::{BodyExt, Full};
use hyper::body::{Body, Incoming};
use orlop_apimachinery::{ErrorChain, Status};
use orlop_polling::Backoff;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

/// Maximum response size, enough for a list of all pods in a large cluster.
const MAX_RESPONSE_SIZE: usize = 512 << 20;
/// Maximum size of an error response.
const MAX_ERROR_SIZE: usize = 1 << 20;
/// The initial pause between attempts, which doubles each time.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// An API request.
#[derive(Debug)]
pub(super) struct Request<'a> {
    pub(super) method: Method,
    /// Path and query.
    pub(super) target: &'a str,
    pub(super) accept: &'static str,
    pub(super) content_type: &'static str,
    pub(super) body: Bytes,
}

impl<'a> Request<'a> {
    pub(super) const fn get(target: &'a str) -> Self {
        Self { method: Method::GET, target, accept: JSON, content_type: "", body: Bytes::new() }
    }
}

pub(super) const JSON: &str = "application/json";

/// A successful response whose body has not been read.
struct Opened {
    response: Response<Incoming>,
    connection: Arc<Connection>,
}

/// The body of a successful response.
pub(super) struct Streamed {
    pub(super) body: ResponseBody,
    /// Fires when the client fails over to another server.
    pub(super) left: CancellationToken,
}

/// The reason one attempt failed.
enum Failure {
    /// No server was reached. `is_final` means that a retry would fail the same way.
    Unreachable { message: String, is_final: bool },
    /// The server certainly did not process the request.
    Unsent(String),
    /// The server may have processed the request.
    Lost(String),
    /// An error response, and the delay before a retry if one is allowed.
    Refused(Status, Option<Duration>),
}

impl From<TransportError> for Failure {
    fn from(error: TransportError) -> Self {
        match error {
            TransportError::NotSent(message) => Self::Unsent(message),
            TransportError::Interrupted(message) => Self::Lost(message),
        }
    }
}

impl From<BodyError> for Failure {
    fn from(error: BodyError) -> Self {
        Self::Lost(ErrorChain(&error).to_string())
    }
}

/// The reason a response body could not be read.
#[derive(Debug, thiserror::Error)]
enum BodyError {
    #[error("the response was interrupted")]
    Interrupted(#[source] hyper::Error),
    #[error("timed out reading the response")]
    TimedOut,
    #[error("the response is larger than {limit} bytes")]
    TooLarge { limit: usize },
}

impl Shared {
    /// Sends a request and returns the whole response body.
    pub(super) async fn whole(&self, request: &Request<'_>) -> Result<Bytes, ApiError> {
        let pool = match &self.backend {
            Backend::Pool(pool) => pool,
            Backend::Transport(transport) => {
                let attempt = || async {
                    self.collect(&mut self.send_through(&**transport, request).await?, MAX_RESPONSE_SIZE)
                        .await
                };
                return self.retry(request, attempt).await;
            }
        };
        self.retry(request, || async {
            let mut opened = self.once(pool, request).await?;
            Ok(self.body(opened.response.body_mut(), MAX_RESPONSE_SIZE).await?)
        })
        .await
    }

    /// Sends a request and returns the response with its body unread, for streaming.
    pub(super) async fn open(&self, request: &Request<'_>) -> Result<Streamed, ApiError> {
        match &self.backend {
            Backend::Pool(pool) => {
                let Opened { response, connection } =
                    self.retry(request, || self.once(pool, request)).await?;
                let left = connection.left.clone();

                // The closure holds the connection, so the pool counts this stream.
                let interrupted = move |error| TransportError::Interrupted(describe(&connection, &error));
                let body = TryStreamExt::map_err(response.into_body().into_data_stream(), interrupted);
                Ok(Streamed { body: StreamExt::boxed(body), left })
            }
            Backend::Transport(transport) => {
                let body = self.retry(request, || self.send_through(&**transport, request)).await?;
                Ok(Streamed { body, left: CancellationToken::new() })
            }
        }
    }

    async fn retry<T, F>(&self, request: &Request<'_>, attempt: impl Fn() -> F + Send) -> Result<T, ApiError>
    where
        F: Future<Output = Result<T, Failure>> + Send,
    {
        let begun = Instant::now();
        let mut backoff = Backoff::jittered(FIRST_PAUSE, MAX_PAUSE);
        loop {
            let failure = match attempt().await {
                Ok(response) => return Ok(response),
                Err(failure) => failure,
            };
            let pause = backoff.next_delay();
            let transport = |message| ApiError::Transport { message };
            let (error, pause) = match failure {
                Failure::Unreachable { message, is_final } => {
                    (transport(message), (!is_final).then_some(pause))
                }
                Failure::Unsent(message) => (transport(message), Some(pause)),
                Failure::Lost(message) => (transport(message), request.method.is_safe().then_some(pause)),
                Failure::Refused(status, after) => (status.into(), after.map(|after| after + pause)),
            };
            match pause.filter(|pause| begun.elapsed() + *pause < self.retry_timeout) {
                Some(pause) => {
                    tracing::debug!(method = %request.method, path = request.target, %error, "retrying an API request");
                    tokio::time::sleep(pause).await;
                }
                None => return Err(error),
            }
        }
    }

    async fn once(&self, pool: &Pool, request: &Request<'_>) -> Result<Opened, Failure> {
        let connection = pool.connection().await.map_err(|unreachable| Failure::Unreachable {
            message: unreachable.message,
            is_final: unreachable.is_final,
        })?;
        let message = self.message(request, &connection.address).map_err(invalid_request)?.map(Full::new);
        let begun = Instant::now();
        let response = timeout(self.deadline, connection.send(message)).await;
        let code = response.as_ref().ok().and_then(|response| response.as_ref().ok()).map(Response::status);
        crate::metrics::requested(&request.method, &connection.address.to_string(), code, begun.elapsed());
        let mut response = match response {
            Ok(Ok(response)) => response,
            Ok(Err(error)) if is_unsent(&error) => {
                return Err(Failure::Unsent(describe(&connection, &error)));
            }
            Ok(Err(error)) => return Err(Failure::Lost(describe(&connection, &error))),
            Err(_) => {
                pool.record_failure(&connection, begun);
                let seconds = self.deadline.as_secs_f32();
                return Err(Failure::Lost(format!("{}: no response within {seconds} s", connection.address)));
            }
        };
        for warning in response.headers().get_all(header::WARNING) {
            tracing::debug!(path = request.target, warning = %warning.to_str().unwrap_or_default(), "the API server returned a warning");
        }
        let code = response.status().as_u16();
        if response.status().is_success() {
            connection.record_success();
            return Ok(Opened { response, connection });
        }
        match code {
            502 | 503 => pool.record_failure(&connection, begun),
            _ => connection.record_success(),
        }
        let body = self.body(response.body_mut(), MAX_ERROR_SIZE).await.unwrap_or_default();
        Err(rejection(request, &response, &body))
    }

    /// Makes one attempt through an external transport.
    async fn send_through(
        &self,
        transport: &dyn Transport,
        request: &Request<'_>,
    ) -> Result<ResponseBody, Failure> {
        let message = self.message(request, &"").map_err(invalid_request)?;
        let mut response =
            timeout(self.deadline, transport.send(message)).await.map_err(|_| BodyError::TimedOut)??;
        if response.status().is_success() {
            return Ok(response.into_body());
        }

        let body = self.collect(response.body_mut(), MAX_ERROR_SIZE).await.unwrap_or_default();
        Err(rejection(request, &response, &body))
    }

    /// Reads a whole body from an external transport.
    async fn collect(&self, body: &mut ResponseBody, limit: usize) -> Result<Bytes, Failure> {
        let mut whole = BytesMut::new();
        while let Some(chunk) =
            timeout(self.deadline, body.try_next()).await.map_err(|_| BodyError::TimedOut)??
        {
            if whole.len() + chunk.len() > limit {
                return Err(BodyError::TooLarge { limit }.into());
            }
            whole.extend_from_slice(&chunk);
        }
        Ok(whole.freeze())
    }

    fn message(
        &self,
        request: &Request<'_>,
        origin: &impl std::fmt::Display,
    ) -> Result<http::Request<Bytes>, http::Error> {
        let mut message = http::Request::builder()
            .method(request.method.clone())
            .uri(format!("{origin}{}", request.target))
            .header(header::USER_AGENT, self.user_agent.clone())
            .header(header::ACCEPT, HeaderValue::from_static(request.accept));
        for (name, value) in &self.headers {
            message = message.header(name, value);
        }
        if !request.content_type.is_empty() {
            message = message.header(header::CONTENT_TYPE, HeaderValue::from_static(request.content_type));
        }
        if let Some(token) = self.token.as_ref().and_then(TokenSource::token) {
            let mut bearer = HeaderValue::try_from(format!("Bearer {token}"))?;
            bearer.set_sensitive(true);
            message = message.header(header::AUTHORIZATION, bearer);
        }
        message.body(request.body.clone())
    }

    /// Reads a whole body. The deadline applies to each frame, not to the total.
    async fn body(&self, body: &mut Incoming, most: usize) -> Result<Bytes, BodyError> {
        let expected = usize::try_from(body.size_hint().exact().unwrap_or(0)).unwrap_or(usize::MAX);
        let mut whole = BytesMut::with_capacity(expected.min(64 << 20));
        loop {
            let frame = match timeout(self.deadline, body.frame()).await {
                Ok(None) => return Ok(whole.freeze()),
                Ok(Some(frame)) => frame.map_err(BodyError::Interrupted)?,
                Err(_) => return Err(BodyError::TimedOut),
            };
            let Ok(data) = frame.into_data() else { continue };
            if whole.len() + data.len() > most {
                return Err(BodyError::TooLarge { limit: most });
            }
            if whole.is_empty() && expected == data.len() {
                return Ok(data);
            }
            whole.extend_from_slice(&data);
        }
    }
}

fn describe(connection: &Connection, error: &hyper::Error) -> String {
    format!("{}: {}", connection.address, ErrorChain(error))
}

fn invalid_request(error: http::Error) -> Failure {
    Failure::Refused(Status::bad_request(format!("the request cannot be sent: {error}")), None)
}

/// Decodes an error response, and decides whether and when to retry.
fn rejection<B>(request: &Request<'_>, response: &Response<B>, body: &[u8]) -> Failure {
    let code = response.status().as_u16();
    let wait = response.headers().get(header::RETRY_AFTER).and_then(|v| v.to_str().ok()?.parse::<u16>().ok());
    let is_read = request.method.is_safe();
    let after = match (code, wait) {
        (429 | 503, Some(wait)) => Some(wait),
        (500..=599, Some(wait)) if is_read => Some(wait),
        // The server is starting or stopping, or a proxy has no backend.
        (502 | 503, None) if is_read => Some(0),
        _ => None,
    };
    Failure::Refused(error_status(code, wait, body), after.map(|seconds| Duration::from_secs(seconds.into())))
}

//! Requests and their answers, over whichever server gives one.
//!
//! A read is tried again until the patience is over. A write is tried again only where the server certainly has not acted
//! on it: it was not reached, refused the stream, or said by `Retry-After` when to come back. Every other write that gets
//! no answer is a [`ApiError::Transport`].

use super::connection::{Connection, is_unsent};
use super::objects::refusal;
use super::{Backend, Shared, TokenSource, Transport, TransportError};
use crate::api::ApiError;
use bytes::{Bytes, BytesMut};
use http::{HeaderValue, Method, Response, header};
use http_body_util::{BodyExt, Full};
use hyper::body::{Body, Incoming};
use orlop_apimachinery::{ErrorChain, Status};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// Most bytes of an answer: a list of all pods of a large cluster.
const MAX_ANSWER: usize = 512 << 20;
/// Most bytes of a refusal.
const MAX_REFUSAL: usize = 1 << 20;
/// First pause between two tries; doubled with each.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// What is asked.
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

/// A good answer whose body has not been read.
pub(super) struct Opened {
    pub(super) response: Response<Incoming>,
    pub(super) connection: Arc<Connection>,
}

/// Why one try gave no answer.
enum Failure {
    /// Nobody was reached. `is_final` where another try would end the same way.
    Unreachable { message: String, is_final: bool },
    /// The server has certainly not acted on it.
    Unsent(String),
    /// The server may have acted on it.
    Lost(String),
    /// A refusal, and when another try makes sense.
    Refused(Status, Option<Duration>),
}

impl Shared {
    /// The whole answer.
    pub(super) async fn whole(&self, request: &Request<'_>) -> Result<Bytes, ApiError> {
        if let Backend::Transport(transport) = &self.backend {
            return self.retry(request, || self.send_through(&**transport, request)).await;
        }
        self.retry(request, || async {
            let mut opened = self.once(request).await?;
            let body = self.body(opened.response.body_mut(), MAX_ANSWER).await;
            body.map_err(Failure::Lost)
        })
        .await
    }

    /// An answer whose body is a stream.
    pub(super) async fn open(&self, request: &Request<'_>) -> Result<Opened, ApiError> {
        self.retry(request, || self.once(request)).await
    }

    async fn retry<T, F>(&self, request: &Request<'_>, attempt: impl Fn() -> F + Send) -> Result<T, ApiError>
    where
        F: Future<Output = Result<T, Failure>> + Send,
    {
        let begun = Instant::now();
        let mut longest = FIRST_PAUSE;
        loop {
            let failure = match attempt().await {
                Ok(answer) => return Ok(answer),
                Err(failure) => failure,
            };
            let pause = longest.mul_f64(rand::random_range(0.5..1.0));
            longest = MAX_PAUSE.min(longest * 2);
            let transport = |message| ApiError::Transport { message };
            let (error, pause) = match failure {
                Failure::Unreachable { message, is_final } => {
                    (transport(message), (!is_final).then_some(pause))
                }
                Failure::Unsent(message) => (transport(message), Some(pause)),
                Failure::Lost(message) => (transport(message), request.method.is_safe().then_some(pause)),
                Failure::Refused(status, after) => (status.into(), after.map(|after| after + pause)),
            };
            match pause.filter(|pause| begun.elapsed() + *pause < self.patience) {
                Some(pause) => {
                    tracing::debug!(method = %request.method, path = request.target, %error, "asking the API again");
                    tokio::time::sleep(pause).await;
                }
                None => return Err(error),
            }
        }
    }

    async fn once(&self, request: &Request<'_>) -> Result<Opened, Failure> {
        let pool = self.backend.pool().ok_or_else(|| Failure::Unreachable {
            message: "a client with an external transport cannot stream responses".to_owned(),
            is_final: true,
        })?;
        let connection = pool.connection().await.map_err(|unreachable| Failure::Unreachable {
            message: unreachable.message,
            is_final: unreachable.is_final,
        })?;
        let message = self.message(request, &connection.address).map_err(invalid_request)?.map(Full::new);
        let begun = Instant::now();
        let answer = timeout(self.deadline, connection.send(message)).await;
        let code = answer.as_ref().ok().and_then(|answer| answer.as_ref().ok()).map(Response::status);
        crate::metrics::requested(&request.method, &connection.address.to_string(), code, begun.elapsed());
        let mut response = match answer {
            Ok(Ok(response)) => response,
            Ok(Err(error)) if is_unsent(&error) => return Err(Failure::Unsent(said(&connection, &error))),
            Ok(Err(error)) => return Err(Failure::Lost(said(&connection, &error))),
            Err(_) => {
                pool.unwell(&connection, begun);
                let seconds = self.deadline.as_secs_f32();
                return Err(Failure::Lost(format!("{}: no answer within {seconds} s", connection.address)));
            }
        };
        for warning in response.headers().get_all(header::WARNING) {
            tracing::debug!(path = request.target, warning = %warning.to_str().unwrap_or_default(), "the API warned");
        }
        let code = response.status().as_u16();
        if response.status().is_success() {
            connection.well();
            return Ok(Opened { response, connection });
        }
        match code {
            502 | 503 => pool.unwell(&connection, begun),
            _ => connection.well(),
        }
        let body = self.body(response.body_mut(), MAX_REFUSAL).await.unwrap_or_default();
        Err(rejection(request, &response, &body))
    }

    /// Makes one attempt through an external transport.
    async fn send_through(&self, transport: &dyn Transport, request: &Request<'_>) -> Result<Bytes, Failure> {
        let message = self.message(request, &"").map_err(invalid_request)?;
        let response = transport.send(message).await.map_err(|error| match error {
            TransportError::NotSent(message) => Failure::Unsent(message),
            TransportError::Interrupted(message) => Failure::Lost(message),
        })?;
        if response.status().is_success() {
            return Ok(response.into_body());
        }
        Err(rejection(request, &response, response.body()))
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

    /// Reads a body to its end. It may last as long as something comes.
    async fn body(&self, body: &mut Incoming, most: usize) -> Result<Bytes, String> {
        let expected = usize::try_from(body.size_hint().exact().unwrap_or(0)).unwrap_or(usize::MAX);
        let mut whole = BytesMut::with_capacity(expected.min(64 << 20));
        loop {
            let frame = match timeout(self.deadline, body.frame()).await {
                Ok(None) => return Ok(whole.freeze()),
                Ok(Some(frame)) => frame.map_err(|e| format!("the answer broke off: {}", ErrorChain(&e)))?,
                Err(_) => return Err("the answer broke off: nothing more came".to_owned()),
            };
            let Ok(data) = frame.into_data() else { continue };
            if whole.len() + data.len() > most {
                return Err(format!("the answer is longer than {most} bytes"));
            }
            if whole.is_empty() && expected == data.len() {
                return Ok(data);
            }
            whole.extend_from_slice(&data);
        }
    }
}

fn said(connection: &Connection, error: &hyper::Error) -> String {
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
    Failure::Refused(refusal(code, wait, body), after.map(|seconds| Duration::from_secs(seconds.into())))
}

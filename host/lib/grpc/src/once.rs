//! One unary call to an untrusted server, over a plaintext connection that the caller has opened.

use crate::codec::{Raw, decode};
use futures::{TryFutureExt, TryStreamExt, stream};
use http::uri::PathAndQuery;
use http::{HeaderValue, StatusCode, Uri, header};
use hyper::client::conn::http2::Builder;
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use prost::bytes::Bytes;
use std::time::Duration;
use tokio::net::TcpStream;
use tonic::body::Body;
use tonic::{Code, Request, Status};

/// A unary call on a connection of its own, such as a health check.
#[derive(Clone, Copy, Debug)]
pub struct OneShotCall<'a> {
    /// `HOST:PORT`, sent as the `:authority`.
    pub authority: &'a str,
    /// `/package.Service/Name`.
    pub method: &'static str,
    /// The `User-Agent` header.
    pub user_agent: &'static str,
    /// A larger response message fails the call.
    pub max_response_bytes: usize,
    /// The deadline, which is also sent to the server.
    pub timeout: Duration,
}

impl OneShotCall<'_> {
    /// Sends `request` over `stream`, which is closed when the call ends.
    ///
    /// # Errors
    /// Returns the server's status, `Unavailable` if the connection fails, or `DeadlineExceeded`.
    pub async fn send<A: Message + Default>(
        self,
        stream: TcpStream,
        request: &impl Message,
    ) -> Result<A, Status> {
        let exchange = Box::pin(self.exchange(stream, request.encode_to_vec()));
        let response = tokio::time::timeout(self.timeout, exchange).await;
        decode(response.map_err(|_| Status::deadline_exceeded("context deadline exceeded"))??)
    }

    async fn exchange(self, connection: TcpStream, message: Vec<u8>) -> Result<Bytes, Status> {
        let broken = |error: hyper::Error| Status::unavailable(format!("connection error: {error}"));
        let origin = Uri::try_from(format!("http://{}", self.authority))
            .map_err(|error| Status::internal(error.to_string()))?;
        let (mut sender, connection) =
            Builder::new(TokioExecutor::new()).handshake(TokioIo::new(connection)).await.map_err(broken)?;
        // The task ends when the sender is dropped.
        tokio::spawn(connection);
        let user_agent = self.user_agent;
        let service = tower::service_fn(move |mut request: http::Request<Body>| {
            request.headers_mut().insert(header::USER_AGENT, HeaderValue::from_static(user_agent));
            sender.send_request(request).map_err(broken).and_then(|response| {
                std::future::ready(check_http_status(response.status()).map(|()| response))
            })
        });
        let mut request = Request::new(stream::iter([message]));
        request.set_timeout(self.timeout);
        let mut responses = tonic::client::Grpc::with_origin(service, origin)
            .max_decoding_message_size(self.max_response_bytes)
            .streaming(request, PathAndQuery::from_static(self.method), Raw)
            .await?
            .into_inner();
        match (responses.try_next().await?, responses.try_next().await?) {
            (Some(response), None) => Ok(response),
            _ => Err(Status::internal(format!("{} must return exactly one message", self.method))),
        }
    }
}

/// Maps the response of a server that does not speak gRPC to a status, as grpc-go does.
fn check_http_status(status: StatusCode) -> Result<(), Status> {
    let code = match status.as_u16() {
        200 => return Ok(()),
        400 => Code::Internal,
        401 => Code::Unauthenticated,
        403 => Code::PermissionDenied,
        404 => Code::Unimplemented,
        429 | 502..=504 => Code::Unavailable,
        _ => Code::Unknown,
    };
    Err(Status::new(code, format!("unexpected HTTP status code received from server: {status}")))
}

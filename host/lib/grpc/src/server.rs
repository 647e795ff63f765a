//! The gRPC server.

use crate::authority;
use crate::codec::{Raw, decode};
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, Stream, StreamExt};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use prost::bytes::Bytes;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinSet;
use tonic::body::Body;
use tonic::{Request, Response, Status, Streaming};

/// An incoming call.
pub struct Call {
    /// The last segment of the request path.
    pub method: String,
    request: Bytes,
}

impl Call {
    /// Decodes the request message.
    ///
    /// # Errors
    /// If the message is not a valid `M`.
    pub fn request<M: Message + Default>(&self) -> Result<M, Status> {
        decode(self.request.clone())
    }
}

/// The response to a call.
pub struct Reply(BoxStream<'static, Result<Vec<u8>, Status>>);

impl Reply {
    /// Responds with one message.
    pub fn one(message: &impl Message) -> Self {
        Self(stream::iter([Ok(message.encode_to_vec())]).boxed())
    }

    /// Responds with a stream of messages.
    pub fn many(messages: impl Stream<Item: Message> + Send + 'static) -> Self {
        Self::until_failure(messages.map(Ok))
    }

    /// Responds with a stream of messages that may end with an error status.
    pub fn until_failure<M: Message>(
        messages: impl Stream<Item = Result<M, Status>> + Send + 'static,
    ) -> Self {
        Self(messages.map(|message| Ok(message?.encode_to_vec())).boxed())
    }
}

/// The stream of request messages of a call.
pub struct Requests(Streaming<Bytes>);

impl Requests {
    /// Returns the next message, or `None` after the last one. Cancel-safe.
    ///
    /// # Errors
    /// If the message is too large or not a valid `M`, or if the client has disconnected.
    pub async fn next<M: Message + Default>(&mut self) -> Result<Option<M>, Status> {
        self.0.message().await?.map(decode).transpose()
    }

    /// Returns the message of a unary call.
    ///
    /// # Errors
    /// As [`Requests::next`], and if there is no message.
    pub async fn one<M: Message + Default>(mut self) -> Result<M, Status> {
        self.next().await?.ok_or_else(|| Status::internal("the call has no request message"))
    }
}

/// Handles one call on a connection that the caller manages. A message may have at most `max_message_size` bytes.
pub async fn answer(
    request: http::Request<hyper::body::Incoming>,
    max_message_size: usize,
    handler: impl FnOnce(Requests) -> BoxFuture<'static, Result<Reply, Status>> + Send,
) -> http::Response<Body> {
    let mut handler = Some(handler);
    let service = tower::service_fn(move |request: Request<Streaming<Bytes>>| {
        let reply = handler.take().map(|handler| handler(Requests(request.into_inner())));
        async move {
            Ok(Response::new(
                reply.ok_or_else(|| Status::internal("the call handler was invoked twice"))?.await?.0,
            ))
        }
    });
    tonic::server::Grpc::new(Raw)
        .max_decoding_message_size(max_message_size)
        .streaming(service, request)
        .await
}

type Handler = Arc<dyn Fn(Call) -> Result<Reply, Status> + Send + Sync>;

/// Serves calls until the future is dropped, which also closes its connections.
pub async fn serve(
    listener: UnixListener,
    handler: impl Fn(Call) -> Result<Reply, Status> + Send + Sync + 'static,
) {
    let handler: Handler = Arc::new(handler);
    accept(listener, |stream| {
        let ((from, back), (valid, to)) = (stream.into_split(), tokio::io::duplex(16 << 10));
        let served = connection(tokio::io::join(valid, back), handler.clone());
        async move {
            tokio::select! {
                () = served => {}
                _ = authority::replace(from, to) => {}
            }
        }
    })
    .await;
}

async fn accept<F: Future<Output = ()> + Send + 'static>(
    listener: UnixListener,
    serve: impl Fn(UnixStream) -> F,
) {
    let mut connections = JoinSet::new();
    loop {
        match listener.accept().await {
            Ok((stream, _)) => drop(connections.spawn(serve(stream))),
            // The process is out of file descriptors.
            Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
        }
        while connections.try_join_next().is_some() {}
    }
}

async fn connection(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static, handler: Handler) {
    let service = hyper::service::service_fn(move |request: http::Request<hyper::body::Incoming>| {
        let (handler, method) =
            (handler.clone(), request.uri().path().rsplit('/').next().unwrap_or_default().to_owned());
        let answer = tower::service_fn(move |request: Request<Bytes>| {
            let reply = handler(Call { method: method.clone(), request: request.into_inner() });
            std::future::ready(reply.map(|reply| Response::new(reply.0)))
        });
        async move { Ok::<_, Infallible>(tonic::server::Grpc::new(Raw).server_streaming(answer, request).await) }
    });
    // It does not matter how a client disconnects.
    let _ = hyper::server::conn::http2::Builder::new(TokioExecutor::new())
        .serve_connection(TokioIo::new(stream), service)
        .await;
}

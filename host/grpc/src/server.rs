//! Answers calls.

use crate::client::{Raw, decode};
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
use tonic::{Request, Response, Status};

/// What a client asks.
pub struct Call {
    /// The last part of its path.
    pub method: String,
    request: Bytes,
}

impl Call {
    /// Its message.
    ///
    /// # Errors
    /// Where it is another one.
    pub fn request<M: Message + Default>(&self) -> Result<M, Status> {
        decode(self.request.clone())
    }
}

/// What it is told.
pub struct Reply(BoxStream<'static, Result<Vec<u8>, Status>>);

impl Reply {
    /// One message.
    pub fn one(message: &impl Message) -> Self {
        Self(stream::iter([Ok(message.encode_to_vec())]).boxed())
    }

    /// Messages as they come.
    pub fn many(messages: impl Stream<Item: Message> + Send + 'static) -> Self {
        Self(messages.map(|message| Ok(message.encode_to_vec())).boxed())
    }
}

pub(crate) type Handler = Arc<dyn Fn(Call) -> Result<Reply, Status> + Send + Sync>;

/// Serves until it is dropped, and its connections with it.
pub async fn serve(
    listener: UnixListener,
    handler: impl Fn(Call) -> Result<Reply, Status> + Send + Sync + 'static,
) {
    let handler: Handler = Arc::new(handler);
    accept(listener, |stream| connection(stream, handler.clone())).await;
}

pub(crate) async fn accept<F: Future<Output = ()> + Send + 'static>(
    listener: UnixListener,
    serve: impl Fn(UnixStream) -> F,
) {
    let mut connections = JoinSet::new();
    loop {
        match listener.accept().await {
            Ok((stream, _)) => drop(connections.spawn(serve(stream))),
            // Out of descriptors.
            Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
        }
        while connections.try_join_next().is_some() {}
    }
}

pub(crate) async fn connection(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    handler: Handler,
) {
    let service = hyper::service::service_fn(move |request: http::Request<hyper::body::Incoming>| {
        let (handler, method) =
            (handler.clone(), request.uri().path().rsplit('/').next().unwrap_or_default().to_owned());
        let answer = tower::service_fn(move |request: Request<Bytes>| {
            let reply = handler(Call { method: method.clone(), request: request.into_inner() });
            std::future::ready(reply.map(|reply| Response::new(reply.0)))
        });
        async move { Ok::<_, Infallible>(tonic::server::Grpc::new(Raw).server_streaming(answer, request).await) }
    });
    // How a client leaves is its own business.
    let _ = hyper::server::conn::http2::Builder::new(TokioExecutor::new())
        .serve_connection(TokioIo::new(stream), service)
        .await;
}

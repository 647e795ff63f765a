//! The gRPC client.

use crate::codec::{Raw, decode};
use crate::endpoint::Endpoint;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, Stream, StreamExt, TryStreamExt};
use http::uri::PathAndQuery;
use hyper::client::conn::http2::SendRequest;
use prost::Message;
use prost::bytes::Bytes;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tonic::body::Body;
use tonic::metadata::MetadataValue;
use tonic::{Request, Status, Streaming};

type Messages = Request<BoxStream<'static, Vec<u8>>>;

/// A client of one server. It connects on first use and reconnects after the connection is lost. Clones share the
/// connection.
#[derive(Clone)]
pub struct Client(Arc<(Endpoint, Mutex<Option<SendRequest<Body>>>)>);

fn single(message: Vec<u8>) -> Messages {
    Request::new(stream::iter([message]).boxed())
}

impl Client {
    /// Creates a client for a Unix socket, without connecting.
    pub fn new(socket: impl Into<PathBuf>) -> Self {
        Self::of(Endpoint::unix(socket.into()))
    }

    /// Creates a client for `endpoint`, without connecting.
    pub fn of(endpoint: Endpoint) -> Self {
        Self(Arc::new((endpoint, Mutex::new(None))))
    }

    /// Returns the server's socket path or URL.
    pub fn socket(&self) -> &Path {
        &self.0.0.name
    }

    /// Connects unless already connected. If this fails, the caller knows that no request was sent.
    ///
    /// # Errors
    /// `Unavailable`, with the cause.
    pub async fn connect(&self) -> Result<(), Status> {
        self.sender().await.map(drop)
    }

    /// Makes a unary call to `method`, which has the form `/package.Service/Name`.
    ///
    /// # Errors
    /// The server's status, `Unavailable` if the server is unreachable, or `DeadlineExceeded` after `limit`.
    pub async fn call<A: Message + Default>(
        &self,
        method: &str,
        request: &impl Message,
        limit: Duration,
    ) -> Result<A, Status> {
        decode(self.once(method, request.encode_to_vec(), limit).await?)
    }

    /// Makes a server-streaming call.
    ///
    /// # Errors
    /// The server's status, or `Unavailable` if the server is unreachable.
    pub async fn watch<A: Message + Default + 'static>(
        &self,
        method: &str,
        request: &impl Message,
    ) -> Result<BoxStream<'static, Result<A, Status>>, Status> {
        let answers = self.begin(method, single(request.encode_to_vec())).await?;
        Ok(answers.map(|bytes| decode(bytes?)).boxed())
    }

    /// Makes a bidirectional streaming call with `metadata`.
    ///
    /// # Errors
    /// The server's status, or `Unavailable` if the server is unreachable.
    pub async fn converse<A: Message + Default + 'static>(
        &self,
        method: &str,
        metadata: &[(&'static str, &'static str)],
        requests: impl Stream<Item: Message> + Send + 'static,
    ) -> Result<BoxStream<'static, Result<A, Status>>, Status> {
        let mut request = Request::new(requests.map(|request| request.encode_to_vec()).boxed());
        for (key, value) in metadata {
            request.metadata_mut().insert(*key, MetadataValue::from_static(value));
        }
        Ok(self.begin(method, request).await?.map(|bytes| decode(bytes?)).boxed())
    }

    fn once<'a>(
        &'a self,
        method: &'a str,
        request: Vec<u8>,
        limit: Duration,
    ) -> BoxFuture<'a, Result<Bytes, Status>> {
        let mut request = single(request);
        request.set_timeout(limit);
        let answer = async move {
            let mut answers = self.begin(method, request).await?;
            match (answers.try_next().await?, answers.try_next().await?) {
                (Some(answer), None) => Ok(answer),
                _ => Err(Status::internal(format!("{method} must return exactly one response"))),
            }
        };
        let late =
            move |_| Err(Status::deadline_exceeded(format!("no response to {method} within {limit:?}")));
        tokio::time::timeout(limit, answer).map(move |answer| answer.unwrap_or_else(late)).boxed()
    }

    fn begin<'a>(
        &'a self,
        method: &'a str,
        request: Messages,
    ) -> BoxFuture<'a, Result<Streaming<Bytes>, Status>> {
        Box::pin(async move {
            let path = PathAndQuery::try_from(method).map_err(|e| Status::internal(e.to_string()))?;
            let (endpoint, mut sender) = (&self.0.0, self.sender().await?);
            let service = tower::service_fn(move |request| sender.send_request(request));
            let grpc = tonic::client::Grpc::with_origin(service, endpoint.origin.clone());
            Ok(grpc
                .max_decoding_message_size(endpoint.max_message_size())
                .streaming(request, path, Raw)
                .await?
                .into_inner())
        })
    }

    async fn sender(&self) -> Result<SendRequest<Body>, Status> {
        let mut held = self.0.1.lock().await;
        if let Some(sender) = held.as_ref().filter(|sender| !sender.is_closed()) {
            return Ok(sender.clone());
        }
        let away = |e| Status::unavailable(format!("cannot reach {}: {e}", self.socket().display()));
        Ok(held.insert(self.0.0.connect().await.map_err(away)?).clone())
    }
}

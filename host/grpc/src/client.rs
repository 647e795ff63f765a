//! Calls. They pass through the library as bytes, so that it is compiled once and not for each message.

use crate::socket;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt, TryStreamExt};
use http::uri::{PathAndQuery, Uri};
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use prost::bytes::{Buf, BufMut, Bytes};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tonic::body::Body;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::{Request, Status, Streaming};

/// Largest answer in bytes: both outputs of a command in a container have 16 MiB each at most.
const MOST: usize = 33 << 20;

/// A client of one socket. It connects when it is first used, and again after the server was away. Clones share the connection.
#[derive(Clone)]
pub struct Client(Arc<(PathBuf, Mutex<Option<SendRequest<Body>>>)>);

impl Client {
    /// Touches nothing yet.
    pub fn new(socket: impl Into<PathBuf>) -> Self {
        Self(Arc::new((socket.into(), Mutex::new(None))))
    }

    /// Where the server listens.
    pub fn socket(&self) -> &Path {
        &self.0.0
    }

    /// Calls `method`, which is `/package.Service/Name`.
    ///
    /// # Errors
    /// What the server says; `Unavailable` without one; `DeadlineExceeded` after `limit`.
    pub async fn call<A: Message + Default>(
        &self,
        method: &str,
        request: &impl Message,
        limit: Duration,
    ) -> Result<A, Status> {
        decode(self.once(method, request.encode_to_vec(), limit).await?)
    }

    /// Calls a method that answers many times.
    ///
    /// # Errors
    /// What the server says; `Unavailable` without one.
    pub async fn watch<A: Message + Default + 'static>(
        &self,
        method: &str,
        request: &impl Message,
    ) -> Result<BoxStream<'static, Result<A, Status>>, Status> {
        let answers = self.begin(method, Request::new(request.encode_to_vec())).await?;
        Ok(answers.map(|bytes| decode(bytes?)).boxed())
    }

    fn once<'a>(
        &'a self,
        method: &'a str,
        request: Vec<u8>,
        limit: Duration,
    ) -> BoxFuture<'a, Result<Bytes, Status>> {
        let mut request = Request::new(request);
        request.set_timeout(limit);
        let answer = async move {
            let mut answers = self.begin(method, request).await?;
            match (answers.try_next().await?, answers.try_next().await?) {
                (Some(answer), None) => Ok(answer),
                _ => Err(Status::internal(format!("{method} must have one answer"))),
            }
        };
        let late = move |_| Err(Status::deadline_exceeded(format!("no answer to {method} within {limit:?}")));
        tokio::time::timeout(limit, answer).map(move |answer| answer.unwrap_or_else(late)).boxed()
    }

    fn begin<'a>(
        &'a self,
        method: &'a str,
        request: Request<Vec<u8>>,
    ) -> BoxFuture<'a, Result<Streaming<Bytes>, Status>> {
        Box::pin(async move {
            let path = PathAndQuery::try_from(method).map_err(|e| Status::internal(e.to_string()))?;
            let away = |e| Status::unavailable(format!("cannot reach {}: {e}", self.socket().display()));
            let mut sender = self.sender().await.map_err(away)?;
            let service = tower::service_fn(move |request| sender.send_request(request));
            let grpc = tonic::client::Grpc::with_origin(service, Uri::from_static("http://localhost"));
            Ok(grpc.max_decoding_message_size(MOST).server_streaming(request, path, Raw).await?.into_inner())
        })
    }

    async fn sender(&self) -> std::io::Result<SendRequest<Body>> {
        let mut held = self.0.1.lock().await;
        if let Some(sender) = held.as_ref().filter(|sender| !sender.is_closed()) {
            return Ok(sender.clone());
        }
        let stream = TokioIo::new(socket::connect(self.socket()).await?);
        let (sender, connection) =
            http2::handshake(TokioExecutor::new(), stream).await.map_err(std::io::Error::other)?;
        // It ends with the last clone of the sender.
        tokio::spawn(connection);
        Ok(held.insert(sender).clone())
    }
}

pub(crate) fn decode<M: Message + Default>(bytes: Bytes) -> Result<M, Status> {
    M::decode(bytes).map_err(|e| Status::internal(e.to_string()))
}

/// Leaves messages as they are.
pub(crate) struct Raw;

impl Codec for Raw {
    type Encode = Vec<u8>;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Raw {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, item: Vec<u8>, to: &mut EncodeBuf<'_>) -> Result<(), Status> {
        to.put_slice(&item);
        Ok(())
    }
}

impl Decoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(from.copy_to_bytes(from.remaining())))
    }
}

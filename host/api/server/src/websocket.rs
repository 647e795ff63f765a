//! WebSockets that terminate at this server: logs and watches, with one message per chunk.
//!
//! Streams to nodes and pods are not handled here. Their bytes are only passed through.

use crate::body::{self, ResponseBody};
use crate::request::HttpRequest;
use bytes::Bytes;
use futures::stream::{Stream, StreamExt};
use futures::{SinkExt, future};
use http::header::{
    CONNECTION, HeaderName, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL, UPGRADE,
};
use http::{HeaderMap, HeaderValue, Response, StatusCode};
use hyper_util::rt::TokioIo;
use orlop_admission::tasks::Tasks;
use orlop_apimachinery::Status;
use std::time::Duration;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error, Message};

/// The size limit of a client's message. Clients are not expected to send any.
const MAX_RECEIVED: usize = 4096;
/// How long a client may take to respond to the close frame.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// The prefix of the subprotocol that carries a browser's token.
const TOKEN: &str = "base64url.bearer.authorization.k8s.io.";

/// Returns the items of a comma-separated header, across all its lines.
fn listed(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &str> {
    let lines = headers.get_all(name).into_iter().filter_map(|v| v.to_str().ok());
    lines.flat_map(|line| line.split(',')).map(str::trim).filter(|item| !item.is_empty())
}

/// Whether a request asks for a WebSocket upgrade.
pub(crate) fn is_requested(headers: &HeaderMap) -> bool {
    listed(headers, CONNECTION).any(|c| c.eq_ignore_ascii_case("upgrade"))
        && listed(headers, UPGRADE).any(|u| u.eq_ignore_ascii_case("websocket"))
}

/// Returns the subprotocols that a client offers, in order, except the one that carries its token.
pub(crate) fn offered(headers: &HeaderMap) -> Vec<&str> {
    listed(headers, SEC_WEBSOCKET_PROTOCOL).filter(|p| !p.starts_with(TOKEN)).collect()
}

/// Responds with 101, sends `messages`, and closes the socket. `protocol` is empty if the client offered none.
///
/// # Errors
/// 400 if the request is not a valid handshake.
pub(crate) fn serve(
    tasks: &Tasks,
    request: &mut HttpRequest,
    protocol: &str,
    messages: impl Stream<Item = Message> + Send + 'static,
) -> Result<Response<ResponseBody>, Status> {
    let bad = |why: &str| Status::bad_request(format!("invalid WebSocket handshake: {why}"));
    let key = request.headers.get(SEC_WEBSOCKET_KEY).filter(|k| !k.is_empty());
    let accept = derive_accept_key(key.ok_or_else(|| bad("Sec-WebSocket-Key is missing"))?.as_bytes());
    let accept = HeaderValue::from_str(&accept).map_err(|e| bad(&e.to_string()))?;
    let mut response = Response::new(body::full(Bytes::new()));
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    let headers = response.headers_mut();
    headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(UPGRADE, HeaderValue::from_static("websocket"));
    headers.insert(SEC_WEBSOCKET_ACCEPT, accept);
    if !protocol.is_empty() {
        let protocol = HeaderValue::from_str(protocol).map_err(|e| bad(&e.to_string()))?;
        headers.insert(SEC_WEBSOCKET_PROTOCOL, protocol);
    }
    let upgrade = request.upgrade.take().ok_or_else(|| bad("the connection cannot be upgraded"))?;
    let (cancel, record) = (tasks.cancel.clone(), request.audit.clone());
    tasks.tracker.spawn(async move {
        let _open = record;
        let talk = async {
            let config = WebSocketConfig::default()
                .max_message_size(Some(MAX_RECEIVED))
                .max_frame_size(Some(MAX_RECEIVED));
            let io = TokioIo::new(upgrade.await?);
            let socket = WebSocketStream::from_raw_socket(io, Role::Server, Some(config)).await;
            send(socket, messages).await.map_err(Box::<dyn std::error::Error + Send + Sync>::from)
        };
        tokio::select! {
            () = cancel.cancelled() => {}
            ended = talk => if let Err(error) = ended {
                tracing::debug!(%error, "a WebSocket closed with an error");
            }
        }
    });
    Ok(response)
}

/// Sends until the messages end or the client disconnects.
async fn send<S>(
    socket: WebSocketStream<S>,
    messages: impl Stream<Item = Message> + Send,
) -> Result<(), Error>
where
    S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin,
{
    let (mut sink, mut received) = socket.split();
    let outgoing = async {
        let mut messages = std::pin::pin!(messages);
        while let Some(message) = messages.next().await {
            sink.send(message).await?;
        }
        let goodbye = CloseFrame { code: CloseCode::Normal, reason: "".into() };
        sink.send(Message::Close(Some(goodbye))).await
    };
    // Reading responds to pings and detects a disconnected client.
    let mut gone = std::pin::pin!(async { while let Some(Ok(_)) = received.next().await {} });
    match future::select(std::pin::pin!(outgoing), gone.as_mut()).await {
        future::Either::Left((sent, _)) => sent?,
        future::Either::Right(_) => return Ok(()),
    }
    let _ = tokio::time::timeout(CLOSE_TIMEOUT, gone).await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&'static str, &'static str)]) -> HeaderMap {
        pairs.iter().map(|(n, v)| (HeaderName::from_static(n), HeaderValue::from_static(v))).collect()
    }

    #[test]
    fn handshakes_are_distinguished_from_other_requests() {
        assert!(is_requested(&headers(&[("connection", "keep-alive, Upgrade"), ("upgrade", "WebSocket")])));
        assert!(!is_requested(&headers(&[("connection", "upgrade"), ("upgrade", "SPDY/3.1")])));
        assert!(!is_requested(&headers(&[("upgrade", "websocket")])));
        let names = "base64url.bearer.authorization.k8s.io.YQ, base64.binary.k8s.io,binary.k8s.io";
        let all = headers(&[("sec-websocket-protocol", names)]);
        assert_eq!(offered(&all), ["base64.binary.k8s.io", "binary.k8s.io"]);
    }

    #[tokio::test]
    async fn a_disconnecting_client_ends_the_stream() {
        let (ours, theirs) = tokio::io::duplex(1024);
        let socket = WebSocketStream::from_raw_socket(ours, Role::Server, None).await;
        let mut client = WebSocketStream::from_raw_socket(theirs, Role::Client, None).await;
        let endless = futures::stream::iter([Message::text("a")]).chain(futures::stream::pending());
        let talk = async {
            assert_eq!(client.next().await.unwrap().unwrap(), Message::text("a"));
            drop(client);
        };
        let both = future::join(send(socket, endless), talk);
        tokio::time::timeout(Duration::from_secs(30), both).await.unwrap().0.unwrap();
    }
}

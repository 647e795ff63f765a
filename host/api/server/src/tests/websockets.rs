//! Watches and logs over WebSockets, as browsers read them.

use super::streams::{WEBSOCKET, bound_pod};
use super::*;
use futures::StreamExt;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::Role;

type Socket = WebSocketStream<TokioIo<hyper::upgrade::Upgraded>>;

/// Opens a WebSocket, and returns the subprotocol that the server chose and the socket.
async fn open(f: &Fixture, path: &str, offered: &str) -> (String, Socket) {
    let mut headers = WEBSOCKET.to_vec();
    if !offered.is_empty() {
        headers.push(("sec-websocket-protocol", offered));
    }
    let mut response = f.send(Caller::Admin, "GET", path, &headers, "").await;
    assert_eq!(response.status().as_u16(), 101);
    assert_eq!(response.headers()["sec-websocket-accept"], "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
    let protocol = response.headers().get("sec-websocket-protocol");
    let protocol = protocol.map(|p| p.to_str().unwrap().to_owned()).unwrap_or_default();
    let io = TokioIo::new(hyper::upgrade::on(&mut response).await.unwrap());
    (protocol, WebSocketStream::from_raw_socket(io, Role::Client, None).await)
}

async fn next(socket: &mut Socket) -> Message {
    tokio::time::timeout(TIMEOUT, socket.next()).await.unwrap().expect("the socket ended").unwrap()
}

#[test]
fn each_event_of_a_watch_is_a_message() {
    run(async {
        let f = start().await;
        f.post(MAPS, &config_map("a", json!({}), "1")).await.ok();
        f.post(MAPS, &config_map("b", json!({}), "1")).await.ok();
        let offered = "base64url.bearer.authorization.k8s.io.eA, base64.binary.k8s.io";
        let (protocol, mut socket) = open(&f, &format!("{MAPS}?watch=1&timeoutSeconds=2"), offered).await;
        assert_eq!(protocol, "base64.binary.k8s.io");
        for name in ["a", "b"] {
            let event: Value = serde_json::from_str(next(&mut socket).await.to_text().unwrap()).unwrap();
            assert_eq!(
                (&event["type"], &event["object"]["metadata"]["name"]),
                (&json!("ADDED"), &json!(name))
            );
        }
        assert!(next(&mut socket).await.is_close());
    });
}

#[test]
fn logs_are_sent_as_bytes_or_text() {
    run(async {
        let f = start().await;
        bound_pod(&f).await;
        let path = format!("{PODS}/p/log?container=c");
        for (offered, taken, log) in [
            ("binary.k8s.io", "binary.k8s.io", Message::binary("log of /containerLogs/default/p/c")),
            ("", "", Message::binary("log of /containerLogs/default/p/c")),
            (
                "odd, base64.binary.k8s.io, binary.k8s.io",
                "base64.binary.k8s.io",
                Message::text("bG9nIG9mIC9jb250YWluZXJMb2dzL2RlZmF1bHQvcC9j"),
            ),
        ] {
            let (protocol, mut socket) = open(&f, &path, offered).await;
            assert_eq!(protocol, taken);
            assert!(next(&mut socket).await.is_empty(), "an empty message says that the stream is open");
            assert_eq!(next(&mut socket).await, log);
            assert!(next(&mut socket).await.is_close());
        }
        let mut odd = WEBSOCKET.to_vec();
        odd.push(("sec-websocket-protocol", "odd"));
        f.call(Caller::Admin, "GET", &path, &odd, "").await.refused(400);
        let missing = format!("{PODS}/p/log?container=missing");
        let words = f.call(Caller::Admin, "GET", &missing, &WEBSOCKET, "").await.refused(404);
        assert_eq!(words, "container not found");
    });
}

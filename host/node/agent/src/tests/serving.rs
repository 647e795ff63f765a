//! Tests of the node's API over a plain connection, without TLS.

use super::*;
use crate::User;
use crate::registry::Registry;
use crate::server::{Access, Server};
use bytes::Bytes;
use futures::StreamExt;
use http_body_util::{BodyExt, Empty};
use hyper_util::rt::TokioIo;
use rustls::pki_types::CertificateDer;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::client::IntoClientRequest;

/// The certificates of the API server's connection.
fn root() -> Vec<CertificateDer<'static>> {
    vec![CertificateDer::from(b"root".to_vec())]
}

/// In these tests, a certificate is just its user's name.
fn access(c: &Cluster) -> Access {
    let user = |shown: &[CertificateDer<'static>]| {
        let name = String::from_utf8(shown.first()?.to_vec()).unwrap();
        (name != "unknown").then(|| User { name, ..User::default() })
    };
    Access::new(c.client(), "node-a", Arc::new(user))
}

async fn get(server: &Server, path: &str) -> (u16, String) {
    ask(server, root(), "GET", path, "").await
}

async fn ask(
    server: &Server,
    shown: Vec<CertificateDer<'static>>,
    method: &str,
    path: &str,
    token: &str,
) -> (u16, String) {
    let (ours, theirs) = tokio::io::duplex(64 * 1024);
    let serve = server.clone().serve(theirs, shown);
    let talk = async {
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake(TokioIo::new(ours)).await.unwrap();
        let mut request = http::Request::builder().method(method).uri(path).header("Host", "n");
        if !token.is_empty() {
            request = request.header("Authorization", format!("Bearer {token}"));
        }
        let request = request.body(Empty::<Bytes>::new()).unwrap();
        let answer = async {
            let response = sender.send_request(request).await.unwrap();
            let code = response.status().as_u16();
            let body = response.into_body().collect().await.unwrap().to_bytes();
            drop(sender);
            (code, String::from_utf8_lossy(&body).into_owned())
        };
        tokio::join!(answer, connection).0
    };
    tokio::join!(serve, talk).1
}

#[tokio::test]
async fn an_unreadable_log_is_not_served_as_empty() {
    let mut c = Cluster::new();
    c.start();
    let uid = c.create("web", one());
    c.until_ready("web").await;

    let registry: Arc<Registry> = Arc::default();
    let server = test_server(&c, registry.clone(), &CancellationToken::new());
    let pod = serde_json::from_value(c.pod("web").unwrap()).unwrap();
    registry.put_for_tests(&uid, Arc::new(pod), "c", &c.runtime.running("c").remove(0));

    let log = c.config.pod_log_dir("default", "web", &uid).join("c/0.log");
    std::fs::remove_file(&log).unwrap();
    std::fs::create_dir(&log).unwrap();
    std::fs::write(log.join("file"), "").unwrap();

    for query in ["", "?tailLines=1", "?follow=true"] {
        let (_, body) = get(&server, &format!("/containerLogs/default/web/c{query}")).await;
        assert!(body.starts_with(&format!("failed to read the log {}: ", log.display())), "{query}: {body}");
    }
}

#[tokio::test]
async fn logs_pods_and_exec() {
    let mut c = Cluster::new();
    let cancel = CancellationToken::new();
    c.start();
    let uid = c.create("web", one());
    c.until_ready("web").await;
    // A second server for the same pods, without a socket.
    let registry: Arc<Registry> = Arc::default();

    let server = test_server(&c, registry.clone(), &cancel);
    let pod: orlop_types::core::v1::Pod = serde_json::from_value(c.pod("web").unwrap()).unwrap();
    let id = c.runtime.running("c").remove(0);
    registry.put_for_tests(&uid, Arc::new(pod), "c", &id);

    assert_eq!(get(&server, "/healthz").await, (200, "ok".to_owned()));
    for path in ["/healthz/ping", "/healthz/syncloop", "/pods/", "/runningpods/", "/stats/summary/"] {
        assert_eq!(get(&server, path).await.0, 200, "{path}");
    }
    let config: Value = serde_json::from_str(&get(&server, "/configz").await.1).unwrap();
    assert_eq!(config["kubeletconfig"]["topologyManagerPolicy"], "none");
    assert_eq!(config["kubeletconfig"]["maxPods"], c.config.max_pods);
    assert_eq!(get(&server, "/exec/default/web/another-uid/c?command=x&output=1").await.0, 404);
    let (code, pods) = get(&server, "/pods").await;
    let pods: Value = serde_json::from_str(&pods).unwrap();
    assert_eq!((code, &pods["items"][0]["metadata"]["name"]), (200, &json!("web")));
    assert_eq!(get(&server, "/containerLogs/default/web/c").await, (200, "hello\n".to_owned()));
    assert_eq!(get(&server, "/containerLogs/default/web/none").await.0, 404);
    assert_eq!(
        get(&server, "/containerLogs/default/none/c").await,
        (404, "pod \"none\" does not exist".to_owned())
    );
    assert_eq!(
        get(&server, "/containerLogs/default/web/c?previous=true").await,
        (400, "previous terminated container \"c\" in pod \"web\" not found".to_owned())
    );
    assert_eq!(get(&server, "/exec/default/web/c?command=x&output=1").await.0, 400, "no upgrade");
    assert_eq!(get(&server, "/nonsense").await.0, 404);

    let (ours, theirs) = tokio::io::duplex(64 * 1024);
    let serve = server.clone().serve(theirs, root());
    let talk = async {
        let mut request =
            "ws://n/exec/default/web/c?command=say&command=hi&output=1".into_client_request().unwrap();
        request
            .headers_mut()
            .insert("Sec-WebSocket-Protocol", "v5.channel.k8s.io, v4.channel.k8s.io".parse().unwrap());
        let (mut socket, response) = tokio_tungstenite::client_async(request, ours).await.unwrap();
        assert_eq!(response.headers()["Sec-WebSocket-Protocol"], "v5.channel.k8s.io");
        let mut seen = Vec::new();
        while let Some(Ok(message)) = socket.next().await {
            if let Message::Binary(b) = message {
                seen.push(b);
            } else {
                break;
            }
        }
        seen
    };
    let (_, seen) = tokio::join!(serve, talk);
    assert_eq!(seen[1].as_ref(), b"\x01say hi");
    let status: Value = serde_json::from_slice(&seen.last().unwrap()[1..]).unwrap();
    assert_eq!(status["details"]["causes"][0]["message"], "7");

    let (ours, theirs) = tokio::io::duplex(64 * 1024);
    let serve = server.clone().serve(theirs, root());
    let talk = async {
        use futures::SinkExt;
        let mut request = "ws://n/portForward/default/web?port=80".into_client_request().unwrap();
        request.headers_mut().insert("Sec-WebSocket-Protocol", "v4.channel.k8s.io".parse().unwrap());
        let (mut socket, _) = tokio_tungstenite::client_async(request, ours).await.unwrap();
        let first = socket.next().await.unwrap().unwrap().into_data();
        let second = socket.next().await.unwrap().unwrap().into_data();
        socket.send(Message::binary(vec![0, b'a'])).await.unwrap();
        let echo = socket.next().await.unwrap().unwrap().into_data();
        socket.close(None).await.unwrap();
        (first, second, echo)
    };
    let (_, (first, second, echo)) = tokio::join!(serve, talk);
    assert_eq!(
        (first.as_ref(), second.as_ref(), echo.as_ref()),
        ([0, 80, 0].as_ref(), [1, 80, 0].as_ref(), b"\0a".as_ref())
    );
    c.stop().await;
}

#[tokio::test]
async fn requests_need_authentication_and_authorization() {
    let c = Cluster::new();
    let cancel = CancellationToken::new();

    let server = test_server(&c, Arc::default(), &cancel);
    let named = |name: &str| vec![CertificateDer::from(name.as_bytes().to_vec())];
    let everything = [
        "/healthz",
        "/pods",
        "/exec/a/b/c?command=sh",
        "/containerLogs/a/b/c",
        "/metrics/resource",
        "/x",
        "/",
    ];
    for path in everything {
        for (shown, token) in
            [(vec![], ""), (vec![], "wrong"), (named("unknown"), ""), (named("unknown"), "wrong")]
        {
            let said = ask(&server, shown, "GET", path, token).await;
            assert_eq!(said, (401, "Unauthorized".to_owned()), "{path} {token}");
        }
    }
    let said = ask(&server, vec![], "GET", "/pods", "token-of-jane").await;
    let words = "Forbidden (user=jane, verb=get, resource=nodes, subresource(s)=[pods proxy])\n";
    assert_eq!(said, (403, words.to_owned()));
    // A token is used if the certificate is not trusted.
    for (shown, token) in
        [(vec![], "token-of-pods"), (named("unknown"), "token-of-pods"), (named("pods"), "")]
    {
        assert_eq!(ask(&server, shown.clone(), "GET", "/pods", token).await.0, 200);
        assert_eq!(ask(&server, shown.clone(), "POST", "/pods", token).await.0, 403);
        assert_eq!(ask(&server, shown, "GET", "/exec/a/b/c?command=sh", token).await.0, 403);
    }
    assert_eq!(ask(&server, named("proxy"), "GET", "/pods", "").await.0, 200);
    assert_eq!(ask(&server, named("proxy"), "GET", "/metrics/resource", "").await.0, 403);
}

fn test_server(c: &Cluster, registry: Arc<Registry>, cancel: &CancellationToken) -> Server {
    Server {
        config: Arc::new(c.config.clone()),
        runtime: Arc::new(c.runtime.clone()),
        registry,
        access: Arc::new(access(c)),
        health: Arc::default(),
        usage: Arc::default(),
        transfers: Arc::new(crate::server::Transfers::new(&c.config, c.api.client())),
        evictions: Arc::default(),
        memory_capacity: 1,
        tasks: tokio_util::task::TaskTracker::new(),
        cancel: cancel.clone(),
    }
}

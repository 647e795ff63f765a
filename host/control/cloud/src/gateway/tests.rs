//! Tests the gateway against a local server on the loopback interface.

use super::*;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use orlop_testkit::MemoryApi;
use parking_lot::Mutex;
use rustls::pki_types::PrivateKeyDer;
use serde_json::json;
use sha2::{Digest, Sha256};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

const SECRET: &str = "s3cret/of+the=provider";

struct Server {
    url: String,
    trusted: Endpoint,
    fingerprint: String,
    /// Whole requests.
    seen: Arc<Mutex<Vec<String>>>,
    api: MemoryApi,
}

/// `None` keeps the client waiting.
fn answer(request: &str) -> Option<String> {
    let path = request.split(' ').nth(1).unwrap_or_default();
    let (status, headers, body) = match path {
        "/v1/moved" => (307, "location: /elsewhere\r\n".to_owned(), String::new()),
        "/v1/large" => (200, String::new(), "x".repeat(MAX_RESPONSE + 1)),
        "/v1/packed" => (200, "content-encoding: gzip\r\n".to_owned(), String::new()),
        "/v1/silent" => return None,
        _ => (
            200,
            format!("x-seen: {SECRET}\r\nset-cookie: a=b\r\nx-auth-token: session\r\n"),
            request.to_owned(),
        ),
    };
    Some(format!(
        "HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {}\r\n{headers}\r\n{body}",
        body.len()
    ))
}

impl Server {
    async fn start() -> Self {
        let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        let key = PrivateKeyDer::try_from(made.signing_key.serialize_der()).unwrap();
        let tls =
            rustls::ServerConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
        let tls = tls.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
        let tls = tls.with_single_cert(vec![made.cert.der().clone()], key).unwrap();
        let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(tls));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, seen) = (listener.local_addr().unwrap(), Arc::<Mutex<Vec<String>>>::default());
        let noted = seen.clone();
        tokio::spawn(async move {
            let mut kept = Vec::new();
            while let Ok((stream, _)) = listener.accept().await {
                let Ok(mut stream) = acceptor.accept(stream).await else { continue };
                let mut request = String::new();
                while !request.ends_with(if request.contains("content-length") { "!" } else { "\r\n\r\n" }) {
                    request.push(stream.read_u8().await.unwrap().into());
                }
                noted.lock().push(request.clone());
                if let Some(answer) = answer(&request) {
                    let _ = stream.write_all(answer.as_bytes()).await;
                    let _ = stream.flush().await;
                }
                kept.push(stream);
            }
        });
        let url = format!("https://{address}");
        let trusted = Endpoint {
            url: format!("{url}/v1"),
            secret_name: "key".into(),
            certificate_authority: made.cert.pem(),
            ..Endpoint::default()
        };
        let api = MemoryApi::new();
        let data = json!({ "token": STANDARD.encode(SECRET), "hosts": STANDARD.encode(address.to_string()) });
        api.put(&SECRETS, json!({ "metadata": { "namespace": SYSTEM, "name": "key" }, "data": data }))
            .unwrap();
        Self { url, trusted, fingerprint: hex::encode(Sha256::digest(made.cert.der())), seen, api }
    }

    fn session(&self, endpoint: Endpoint) -> Session {
        let gateway = Arc::new(Gateway::new(&[endpoint], self.api.client(), Arc::new(|| true)));
        gateway.open(Some("abcdef.joins".to_owned()), CancellationToken::new())
    }

    fn get(&self, path: &str) -> Request {
        Request {
            method: "GET".into(),
            url: format!("{}{path}", self.url),
            headers: Vec::new(),
            body: Vec::new(),
        }
    }

    async fn send(&self, request: Request) -> Result<Response, String> {
        through(self.session(self.trusted.clone()), request).await
    }
}

async fn through(mut session: Session, request: Request) -> Result<Response, String> {
    tokio::task::spawn_blocking(move || session.send(request)).await.unwrap()
}

#[tokio::test]
async fn the_server_gets_the_credentials_and_the_plugin_does_not() {
    let server = Server::start().await;
    let request =
        Request { method: "POST".into(), body: b"join {{token}}!".to_vec(), ..server.get("/v1/echo") };
    let response = server.send(request).await.unwrap();
    let sent = server.seen.lock().concat();
    assert!(
        sent.contains(&format!("authorization: Bearer {SECRET}")) && sent.ends_with("join abcdef.joins!")
    );
    let got = format!("{:?} {}", response.headers, String::from_utf8_lossy(&response.body));
    assert!(got.contains("Bearer [redacted]") && got.contains("join [redacted]!"), "{got}");
    assert!(["s3cret", "abcdef", "cookie", "session"].iter().all(|word| !got.contains(word)), "{got}");
}

#[tokio::test]
async fn forbidden_requests_are_never_sent() {
    let (server, other) = (Server::start().await, Server::start().await);
    let with = |name: &str| Request { headers: vec![(name.into(), "x".into())], ..server.get("/v1") };
    for (request, reason) in [
        (other.get("/v1"), "is not among spec.endpoints"),
        (server.get("/v1/../admin"), "is not among spec.endpoints"),
        (Request { method: "TRACE".into(), ..server.get("/v1") }, "TRACE is not allowed"),
        (Request { body: vec![0; MAX_REQUEST + 1], ..server.get("/v1") }, "more than 1048576 bytes"),
        (with("Host"), "is not allowed"),
        (with("Range"), "is not allowed"),
        (with("a\r\nb"), "is not allowed"),
    ] {
        let message = server.send(request).await.unwrap_err();
        assert!(message.contains(reason), "{message}");
    }
    // The Secret is only for the first server, whatever the Plugin specifies.
    let message = through(server.session(other.trusted.clone()), other.get("/v1")).await.unwrap_err();
    assert!(message.contains("kube-system/key: it may not be sent to"), "{message}");
    let deposed =
        Gateway::new(std::slice::from_ref(&server.trusted), server.api.client(), Arc::new(|| false));
    let message = through(Arc::new(deposed).open(None, CancellationToken::new()), server.get("/v1")).await;
    assert_eq!(message.unwrap_err(), "another master has taken over");
    let spent = Session { sent: MAX_REQUESTS, ..server.session(server.trusted.clone()) };
    assert!(through(spent, server.get("/v1")).await.unwrap_err().contains("1000 requests"));
    assert!(server.seen.lock().is_empty() && other.seen.lock().is_empty());
}

#[tokio::test]
async fn responses_are_bounded_and_redirects_are_not_followed() {
    let server = Server::start().await;
    assert_eq!(server.send(server.get("/v1/moved")).await.unwrap().status, 307);
    assert_eq!(server.seen.lock().len(), 1);
    assert!(server.send(server.get("/v1/large")).await.unwrap_err().contains("more than 8388608 bytes"));
    assert!(server.send(server.get("/v1/packed")).await.unwrap_err().contains("compressed"));
    let until = Instant::now() + Duration::from_millis(300);
    let late = Session { until, ..server.session(server.trusted.clone()) };
    let message = through(late, server.get("/v1/silent")).await.unwrap_err();
    assert!(message.contains("did not respond") || message.contains("exceeded its limit"), "{message}");
}

#[tokio::test]
async fn untrusted_servers_are_rejected() {
    let (server, other) = (Server::start().await, Server::start().await);
    let trusting = async |certificate_authority: &str, fingerprint: &str| {
        let (certificate_authority, fingerprint) = (certificate_authority.into(), fingerprint.into());
        let endpoint = Endpoint { certificate_authority, fingerprint, ..server.trusted.clone() };
        through(server.session(endpoint), server.get("/v1")).await
    };
    assert!(trusting("", "").await.unwrap_err().contains("see certificateAuthority"));
    assert!(trusting(&other.trusted.certificate_authority, "").await.is_err());
    assert!(trusting("", &other.fingerprint).await.unwrap_err().contains(&server.fingerprint));
    assert!(server.seen.lock().is_empty());
    assert_eq!(trusting("", &server.fingerprint).await.unwrap().status, 200);
}

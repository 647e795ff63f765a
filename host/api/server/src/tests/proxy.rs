//! The proxy in front of a mock backend.

use super::*;
use crate::proxy::{Backend, Destination, relay};
use crate::request::HttpRequest;
use crate::response::status_response;
use flate2::Compression;
use flate2::write::GzEncoder;
use futures::StreamExt;
use http_body_util::{Either, StreamBody};
use hyper::body::Frame;
use hyper::service::service_fn;
use std::convert::Infallible;
use std::io::Write;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// The path at which the backend is exposed.
const BASE: &str = "/api/v1/namespaces/default/pods/p/proxy";
const PAGE: &str = "<a href='/next'>next</a><a href='http://example.com/'>away</a>";

type Pieces = futures::stream::BoxStream<'static, Result<Frame<Bytes>, std::io::Error>>;

/// Counts the chunks that an endless response has sent.
type Count = Arc<AtomicUsize>;

fn endless(count: Count) -> Pieces {
    let piece = Bytes::from(vec![b'a'; 64 * 1024]);
    Box::pin(futures::stream::unfold(count, move |count| {
        count.fetch_add(1, Ordering::SeqCst);
        let piece = piece.clone();
        async move { Some((Ok(Frame::data(piece)), count)) }
    }))
}

async fn backend(
    mut request: http::Request<Incoming>,
    count: Count,
) -> http::Response<Either<Full<Bytes>, StreamBody<Pieces>>> {
    let path = request.uri().path().to_owned();
    let builder = http::Response::builder();
    let full = |text: &str| Either::Left(Full::new(Bytes::from(text.to_owned())));
    match path.as_str() {
        "/page" => builder
            .header("content-type", "text/html; charset=utf-8")
            .header("content-length", PAGE.len())
            .body(full(PAGE)),
        "/packed" => {
            let mut packed = GzEncoder::new(Vec::new(), Compression::default());
            packed.write_all(PAGE.as_bytes()).unwrap();
            let body = Either::Left(Full::new(packed.finish().unwrap().into()));
            builder.header("content-type", "text/html").header("content-encoding", "gzip").body(body)
        }
        "/redirect" => builder.status(302).header("location", "/there?a=b").body(full("")),
        "/away" => builder.status(302).header("location", "http://example.com/").body(full("")),
        "/endless" => builder.body(Either::Right(StreamBody::new(endless(count)))),
        "/broken" => {
            // Aborts once the client has seen the start of the response.
            let seen = async move {
                while count.load(Ordering::SeqCst) == 0 {
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
                Err(std::io::Error::other("gone"))
            };
            let half = futures::stream::iter([Ok(Frame::data(Bytes::from_static(b"half")))]);
            let pieces: Pieces = Box::pin(half.chain(futures::stream::once(seen)));
            builder.body(Either::Right(StreamBody::new(pieces)))
        }
        "/upgrade" => {
            let upgrade = hyper::upgrade::on(&mut request);
            tokio::task::spawn_local(async move {
                let mut stream = TokioIo::new(upgrade.await.unwrap());
                stream.write_all(b"hello").await.unwrap();
                // A backend that neither responds nor closes.
                let mut rest = Vec::new();
                let _ = stream.read_to_end(&mut rest).await;
                count.fetch_add(rest.len(), Ordering::SeqCst);
            });
            builder.status(101).header("connection", "upgrade").header("upgrade", "test").body(full(""))
        }
        _ => {
            let mut seen: Vec<String> =
                request.headers().iter().map(|(n, v)| format!("{n}: {}", v.to_str().unwrap())).collect();
            seen.sort();
            let first = format!("{} {}\n{}\n", request.method(), request.uri(), seen.join("\n"));
            let body = request.into_body().collect().await.unwrap().to_bytes();
            let text = format!("{first}\n{}", String::from_utf8_lossy(&body));
            let builder = builder.header("connection", "x-hop").header("x-hop", "1").header("x-kept", "1");
            builder.header("access-control-allow-origin", "*").body(full(&text))
        }
    }
    .unwrap()
}

/// Starts a server that proxies to [`backend`], and returns it with the backend's counter.
async fn proxy(f: &Fixture) -> (SocketAddr, Count) {
    let local = IpAddr::from([127, 0, 0, 1]);
    let behind = TcpListener::bind((local, 0)).await.unwrap();
    let to = behind.local_addr().unwrap();
    let count = Count::default();
    let counted = count.clone();
    tokio::task::spawn_local(async move {
        loop {
            let (stream, _) = behind.accept().await.unwrap();
            let count = counted.clone();
            let service = service_fn(move |request| {
                let count = count.clone();
                async move { Ok::<_, Infallible>(backend(request, count).await) }
            });
            let connection = hyper::server::conn::http1::Builder::new();
            let connection = connection.serve_connection(TokioIo::new(stream), service).with_upgrades();
            tokio::task::spawn_local(async move { drop(connection.await) });
        }
    });
    let front = TcpListener::bind((local, 0)).await.unwrap();
    let address = front.local_addr().unwrap();
    let tasks = f.server.tasks.clone();
    tokio::task::spawn_local(async move {
        loop {
            let (stream, _) = front.accept().await.unwrap();
            let tasks = tasks.clone();
            let service = service_fn(move |request| {
                let tasks = tasks.clone();
                async move {
                    let peer = Arc::new(orlop_serving::Peer::new(Some(local), Vec::new()));
                    let request = HttpRequest::new(request, peer, 1024);
                    let path = request.path.strip_prefix(BASE).unwrap().to_owned();
                    // Nothing listens on port 1.
                    let port = if path == "/nobody" { 1 } else { to.port() };
                    let backend =
                        Backend { ip: local, port, tls: None, name: None, node: None, tunnel: None };
                    let to = Destination { backend, base: BASE.to_owned(), path };
                    let answer = relay(&tasks, request, &to).await;
                    Ok::<_, Infallible>(answer.unwrap_or_else(|status| status_response(&status)))
                }
            });
            let connection = hyper::server::conn::http1::Builder::new();
            let connection = connection.serve_connection(TokioIo::new(stream), service).with_upgrades();
            tokio::task::spawn_local(async move { drop(connection.await) });
        }
    });
    (address, count)
}

async fn ask(
    to: SocketAddr,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &str,
) -> http::Response<Incoming> {
    let stream = TcpStream::connect(to).await.unwrap();
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.unwrap();
    tokio::task::spawn_local(connection.with_upgrades());
    let mut request =
        http::Request::builder().method(method).uri(format!("{BASE}{path}")).header("host", "api");
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let request = request.body(Full::new(Bytes::from(body.to_owned()))).unwrap();
    tokio::time::timeout(TIMEOUT, sender.send_request(request)).await.unwrap().unwrap()
}

async fn text(answer: http::Response<Incoming>) -> String {
    let body = tokio::time::timeout(TIMEOUT, answer.into_body().collect()).await.unwrap();
    String::from_utf8(body.unwrap().to_bytes().to_vec()).unwrap()
}

#[test]
fn requests_arrive_whole_and_without_credentials() {
    run(async {
        let f = start().await;
        let (to, _) = proxy(&f).await;
        for method in ["GET", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"] {
            let headers = [("authorization", "Bearer secret"), ("x-own", "1"), ("cookie", "a=b")];
            let answer = ask(to, method, "/a%20b/c?d=e%2Cf&watch=1", &headers, "body").await;
            assert_eq!(answer.headers()["x-kept"], "1");
            for gone in ["x-hop", "access-control-allow-origin"] {
                assert!(!answer.headers().contains_key(gone), "{gone}");
            }
            assert_eq!(
                text(answer).await,
                format!(
                    "{method} /a%20b/c?d=e%2Cf&watch=1\ncontent-length: 4\ncookie: a=b\nhost: api\nx-forwarded-for: 127.0.0.1\nx-forwarded-uri: {BASE}/a%20b/c\nx-own: 1\n\nbody"
                )
            );
        }
        let head = ask(to, "HEAD", "/page", &[], "").await;
        assert_eq!(
            (head.status().as_u16(), &head.headers()["content-length"]),
            (200, &http::HeaderValue::from(PAGE.len()))
        );
    });
}

#[test]
fn redirects_and_links_lead_through_the_proxy_and_are_not_followed() {
    run(async {
        let f = start().await;
        let (to, _) = proxy(&f).await;
        for (path, code, place) in [
            ("", 301, format!("{BASE}/")),
            ("?a=b", 301, format!("{BASE}/?a=b")),
            ("/redirect", 302, format!("{BASE}/there?a=b")),
            ("/away", 302, "http://example.com/".to_owned()),
        ] {
            let answer = ask(to, "GET", path, &[], "").await;
            assert_eq!(
                (answer.status().as_u16(), answer.headers()["location"].to_str().unwrap()),
                (code, place.as_str())
            );
        }
        assert!(
            text(ask(to, "POST", "", &[], "x").await).await.starts_with("POST /\n"),
            "only reads are redirected"
        );
        let page = PAGE.replace("/next", &format!("{BASE}/next"));
        for path in ["/page", "/packed"] {
            let answer = ask(to, "GET", path, &[("accept-encoding", "gzip")], "").await;
            assert!(!answer.headers().contains_key("content-encoding"));
            assert_eq!(text(answer).await, page);
        }
    });
}

#[test]
fn a_failing_backend_is_distinguished_from_a_finished_one() {
    run(async {
        let f = start().await;
        let (to, count) = proxy(&f).await;
        let nobody = ask(to, "GET", "/nobody", &[], "").await;
        assert_eq!(nobody.status().as_u16(), 503);
        let status: Value = serde_json::from_str(&text(nobody).await).unwrap();
        assert_eq!(
            status["message"],
            "error trying to reach service: dial tcp 127.0.0.1:1: connect: connection refused"
        );
        let broken = ask(to, "GET", "/broken", &[], "").await;
        count.fetch_add(1, Ordering::SeqCst);
        assert_eq!(broken.status().as_u16(), 200);
        assert!(broken.into_body().collect().await.is_err(), "a truncated response must fail");
    });
}

#[test]
fn an_endless_backend_gets_backpressure_and_ends_with_its_client() {
    run(async {
        let f = start().await;
        let (to, count) = proxy(&f).await;
        let mut answer = ask(to, "GET", "/endless", &[], "").await;
        answer.body_mut().frame().await.unwrap().unwrap();
        // The sockets buffer some data, but the proxy itself buffers nothing.
        let settled = async {
            loop {
                let before = count.load(Ordering::SeqCst);
                tokio::time::sleep(Duration::from_millis(200)).await;
                if count.load(Ordering::SeqCst) == before {
                    return before;
                }
            }
        };
        let held = tokio::time::timeout(TIMEOUT, settled).await.unwrap() * 64 * 1024;
        assert!(held < 64 << 20, "{held} bytes are held for a client that does not read");
        let open = f.server.tasks.tracker.clone();
        let before = open.len();
        drop(answer);
        let gone = async {
            while open.len() >= before {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(TIMEOUT, gone).await.expect("the connection to the backend outlives the client");
    });
}

#[test]
fn an_upgrade_is_a_pipe_that_ends_with_either_side() {
    run(async {
        let f = start().await;
        let (to, count) = proxy(&f).await;
        let headers = [("connection", "Upgrade"), ("upgrade", "test")];
        let refused = ask(to, "GET", "/page", &headers, "").await;
        assert_eq!(refused.status().as_u16(), 500);
        assert!(text(refused).await.contains("invalid upgrade response: status code 200"));
        let mut answer = ask(to, "GET", "/upgrade", &headers, "").await;
        assert_eq!(
            (answer.status().as_u16(), &answer.headers()["upgrade"]),
            (101, &http::HeaderValue::from_static("test"))
        );
        let mut stream = TokioIo::new(hyper::upgrade::on(&mut answer).await.unwrap());
        let mut greeting = [0; 5];
        tokio::time::timeout(TIMEOUT, stream.read_exact(&mut greeting)).await.unwrap().unwrap();
        assert_eq!(&greeting, b"hello");
        stream.write_all(b"bye").await.unwrap();
        drop(stream);
        let told = async {
            while count.load(Ordering::SeqCst) != 3 {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(TIMEOUT, told).await.expect("the backend did not see the client disconnect");
    });
}

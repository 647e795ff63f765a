//! Tests against a loopback server that responds by path and records its requests.

use super::*;
use parking_lot::Mutex;
use serde_json::json;
use std::sync::Arc;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};

struct Mock {
    port: u16,
    /// The request heads, as they were sent.
    seen: Arc<Mutex<Vec<String>>>,
    task: tokio::task::JoinHandle<()>,
}

impl Drop for Mock {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Status line and headers by path.
fn response(path: &str) -> String {
    let to = |location: &str| format!("302 Found\r\nLocation: {location}");
    match path {
        "/" | "/page?a=b" => "200 OK".into(),
        "/relative" => to("/page?a=b"),
        "/sibling" => to("page?a=b"),
        "/loop" => to("/loop"),
        "/away" => to("http://192.0.2.9/"),
        "/nowhere" => "302 Found".into(),
        "/down" => to("/broken"),
        "/broken" => "503 Busy".into(),
        other => panic!("{other}"),
    }
}

impl Mock {
    async fn start() -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let seen = Arc::new(Mutex::new(Vec::new()));
        let log = seen.clone();
        let task = tokio::spawn(async move {
            loop {
                let (socket, _) = listener.accept().await.unwrap();
                let mut socket = BufReader::new(socket);
                let mut head = String::new();
                while !head.ends_with("\r\n\r\n") && socket.read_line(&mut head).await.unwrap() > 0 {}
                let path = head.split(' ').nth(1).unwrap().to_owned();
                log.lock().push(head);
                let head = match path.as_str() {
                    "/absolute" => format!("302 Found\r\nLocation: http://127.0.0.1:{port}/"),
                    "/big" => "200 OK".into(),
                    path => response(path),
                };
                let body = if path == "/big" { "x".repeat(1 << 20) } else { "hi".into() };
                let text = format!("HTTP/1.1 {head}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
                // A client that reads only part of a large page disconnects early.
                let _ = socket.write_all(text.as_bytes()).await;
            }
        });
        Self { port, seen, task }
    }

    async fn get(&self, path: &str, headers: serde_json::Value) -> Result<Response, HttpError> {
        let action: HTTPGetAction =
            serde_json::from_value(json!({"port": self.port, "path": path, "httpHeaders": headers})).unwrap();
        let spec: Container = serde_json::from_value(json!({"name": "c"})).unwrap();
        get(&action, &spec, Some("127.0.0.1".parse().unwrap()), PROBE, Duration::from_secs(20)).await
    }

    fn take(&self) -> Vec<String> {
        std::mem::take(&mut *self.seen.lock())
    }
}

#[tokio::test]
async fn headers() {
    let mock = Mock::start().await;
    let response = mock.get("page?a=b", json!([])).await.unwrap();
    assert_eq!((response.code, response.text().as_str()), (200, "hi"));
    let head = mock.take().remove(0);
    assert!(head.starts_with("GET /page?a=b HTTP/1.1\r\n"), "{head}");
    for line in [
        format!("Host: 127.0.0.1:{}\r\n", mock.port).as_str(),
        "User-Agent: kube-probe/1.36\r\n",
        "Accept: */*\r\n",
    ] {
        assert!(head.contains(line), "{line} in {head}");
    }
    let own = json!([{"name": "host", "value": "shop.test"}, {"name": "X-Probe", "value": "1"},
        {"name": "X-Probe", "value": "2"}, {"name": "Accept", "value": ""}, {"name": "User-Agent", "value": "me"},
        {"name": "Content-Length", "value": "9"}]);
    mock.get("", own).await.unwrap();
    let head = mock.take().remove(0);
    for line in ["GET / ", "Host: shop.test\r\n", "X-Probe: 1\r\nX-Probe: 2\r\n", "User-Agent: me\r\n"] {
        assert!(head.contains(line), "{line} in {head}");
    }
    assert!(!head.to_lowercase().contains("accept:") && !head.contains("Content-Length"), "{head}");
}

#[tokio::test]
async fn redirects() {
    let mock = Mock::start().await;
    let own = || json!([{"name": "Host", "value": "shop.test"}, {"name": "X-Probe", "value": "1"}]);
    for path in ["/relative", "/sibling"] {
        assert_eq!(mock.get(path, own()).await.unwrap().code, 200);
        let second = mock.take().remove(1);
        assert!(
            second.starts_with("GET /page?a=b ") && second.contains("Host: shop.test\r\nConnection"),
            "{second}"
        );
        assert!(second.contains("X-Probe: 1"), "{second}");
    }
    assert_eq!(mock.get("/absolute", own()).await.unwrap().code, 200);
    let second = mock.take().remove(1);
    assert!(second.contains("Host: 127.0.0.1:"), "the redirect has an absolute URL: {second}");
    for (path, code, requests) in
        [("/away", 302, 1), ("/nowhere", 302, 1), ("/down", 503, 2), ("/broken", 503, 1)]
    {
        assert_eq!(mock.get(path, own()).await.unwrap().code, code, "{path}");
        assert_eq!(mock.take().len(), requests, "{path}");
    }
    let error = orlop_apimachinery::ErrorChain(&mock.get("/loop", own()).await.unwrap_err()).to_string();
    assert_eq!(error, format!("Get \"http://127.0.0.1:{}/loop\": stopped after 10 redirects", mock.port));
    assert_eq!(mock.take().len(), 10);
}

#[tokio::test]
async fn bodies_are_bounded_and_errors_are_named() {
    let mock = Mock::start().await;
    assert_eq!(mock.get("/big", json!([])).await.unwrap().body.len(), 10 * 1024);
    let port = mock.port;
    mock.task.abort();
    while !mock.task.is_finished() {
        tokio::task::yield_now().await;
    }
    let error = orlop_apimachinery::ErrorChain(&mock.get("/ok", json!([])).await.unwrap_err()).to_string();
    assert_eq!(
        error,
        format!("Get \"http://127.0.0.1:{port}/ok\": dial tcp 127.0.0.1:{port}: connect: connection refused")
    );
}

#[test]
fn a_path_cannot_change_the_host() {
    for (path, url) in [
        ("", "http://10.0.0.1:80/"),
        ("x", "http://10.0.0.1:80/x"),
        ("//other.test/x", "http://10.0.0.1:80/other.test/x"),
        ("http://other.test/", "http://10.0.0.1:80/http://other.test/"),
    ] {
        assert_eq!(first_url("http", "10.0.0.1", 80, path).unwrap(), Url::parse(url).unwrap());
    }
    assert_eq!(first_url("https", "fd00::1", 8443, "/").unwrap().as_str(), "https://[fd00::1]:8443/");
}

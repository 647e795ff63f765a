//! The load generator's API client: uncompressed JSON over HTTP/1.1, with a client certificate.
//!
//! It shares the CPUs with the servers, so requests are encoded beforehand. A failed request is never retried.

use crate::wait;
use anyhow::{Context, Result, bail, ensure};
use bytes::{Bytes, BytesMut};
use futures::future::try_join_all;
use futures::{AsyncBufReadExt, Stream, StreamExt, TryStreamExt};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper::{Method, Response, StatusCode, header};
use hyper_util::rt::TokioIo;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};
use serde::Deserialize;
use serde_json::Value;
use std::cell::RefCell;
use std::collections::HashSet;
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

const JSON: &str = "application/json";

type Connection = SendRequest<Full<Bytes>>;

pub(crate) struct Request {
    method: Method,
    path: String,
    content_type: &'static str,
    body: Bytes,
}

impl Request {
    pub(crate) fn get(path: &str) -> Self {
        Self { method: Method::GET, path: path.to_owned(), content_type: JSON, body: Bytes::new() }
    }

    fn watch(collection: &str, selector: &str) -> Self {
        Self::get(&format!("{collection}?watch=1&resourceVersion=0&fieldSelector={selector}"))
    }

    pub(crate) fn delete(path: &str) -> Self {
        Self { method: Method::DELETE, ..Self::get(path) }
    }

    pub(crate) fn create(collection: &str, object: &Value) -> Self {
        Self { method: Method::POST, body: object.to_string().into(), ..Self::get(collection) }
    }

    pub(crate) fn merge(path: &str, patch: &Value) -> Self {
        Self {
            method: Method::PATCH,
            content_type: "application/merge-patch+json",
            ..Self::create(path, patch)
        }
    }

    /// The request of `kubectl apply --server-side --validate=false`.
    pub(crate) fn apply(collection: &str, object: &Value) -> Self {
        let name = object["metadata"]["name"].as_str().unwrap_or_default();
        let path = format!("{collection}/{name}?fieldManager=kubectl&fieldValidation=Ignore");
        Self { content_type: "application/apply-patch+yaml", ..Self::merge(&path, object) }
    }

    async fn start(&self, connection: &mut Connection) -> Result<Response<Incoming>> {
        let request = hyper::Request::builder()
            .method(&self.method)
            .uri(&self.path)
            .header(header::HOST, "127.0.0.1")
            .header(header::USER_AGENT, "versus")
            .header(header::ACCEPT, JSON)
            .header(header::CONTENT_TYPE, self.content_type)
            .body(Full::new(self.body.clone()))?;

        connection.ready().await?;
        Ok(connection.send_request(request).await?)
    }

    fn check(&self, response: Response<Vec<Bytes>>) -> Result<Vec<Bytes>> {
        if !response.status().is_success() {
            let body = response.body().concat();
            bail!("{} {}: {}: {}", self.method, self.path, response.status(), String::from_utf8_lossy(&body));
        }
        Ok(response.into_body())
    }
}

pub(crate) struct Client {
    tls: TlsConnector,
    port: u16,
    idle: RefCell<Vec<Connection>>,
}

impl Client {
    /// Waits until `pki` has `ca.crt`, `admin.crt` and `admin.key`, and the server passes its health check.
    pub(crate) async fn when_ready(pki: &Path, port: u16, health_check: &str) -> Result<Self> {
        let what = format!("the server on port {port}");
        let client = wait::retry(&what, async || {
            let client = Self { tls: connector(pki)?, port, idle: RefCell::default() };
            client.open_connections(1).await?;
            Ok(client)
        })
        .await?;

        // The checks share a connection, so that they take little CPU time from the starting server.
        wait::retry(&what, async || client.send(&Request::get(health_check)).await).await?;
        Ok(client)
    }

    /// Replaces the idle connections, so that the next step needs no TLS handshake.
    pub(crate) async fn open_connections(&self, count: usize) -> Result<()> {
        let connections = try_join_all((0..count).map(|_| self.connect()));
        self.idle.replace(wait::within("TLS handshakes", connections).await?);
        Ok(())
    }

    /// Returns the chunks of a successful response.
    pub(crate) async fn send(&self, request: &Request) -> Result<Vec<Bytes>> {
        request.check(self.exchange(request).await?)
    }

    pub(crate) async fn send_all(&self, requests: &[Request], concurrency: usize) -> Result<()> {
        let requests = futures::stream::iter(requests).map(Ok);
        requests
            .try_for_each_concurrent(concurrency, |request| async { self.send(request).await.map(drop) })
            .await
    }

    pub(crate) async fn exists(&self, path: &str) -> Result<bool> {
        let request = Request::get(path);
        let response = self.exchange(&request).await?;
        if response.status() == StatusCode::NOT_FOUND {
            return Ok(false);
        }
        request.check(response).map(|_| true)
    }

    pub(crate) async fn list(&self, path: &str) -> Result<Vec<Value>> {
        items(&self.send(&Request::get(path)).await?)
    }

    /// Waits until a watch has reported `count` different objects that match the field selector.
    pub(crate) async fn watch(&self, collection: &str, selector: &str, count: usize) -> Result<()> {
        let request = Request::watch(collection, selector);
        let mut seen = SeenObjects::default();

        let watches = async {
            // A server may close a watch that falls behind. The next one starts with the current objects.
            while seen.names.len() < count {
                let mut connection = self.connect().await?;
                let mut response = request.start(&mut connection).await?;
                ensure!(response.status().is_success(), "{}", response.status());

                seen.partial_line.clear();
                while seen.names.len() < count
                    && let Some(frame) = response.frame().await
                {
                    seen.read(&frame?.into_data().unwrap_or_default())?;
                }
            }
            Ok(())
        };

        let result = wait::within("the others", watches).await;
        result
            .with_context(|| format!("GET {} reported {} of {count} objects", request.path, seen.names.len()))
    }

    /// The events of one watch, which starts with the current objects that match the field selector.
    pub(crate) async fn events(
        &self,
        collection: &str,
        selector: &str,
    ) -> Result<impl Stream<Item = Result<Value>>> {
        let request = Request::watch(collection, selector);
        let response = request.start(&mut self.connect().await?).await?;
        ensure!(response.status().is_success(), "GET {}: {}", request.path, response.status());

        let body = response.into_data_stream().map_err(std::io::Error::other).into_async_read();
        Ok(body.lines().map(|line| Ok(serde_json::from_str(&line?)?)))
    }

    pub(crate) async fn exchange(&self, request: &Request) -> Result<Response<Vec<Bytes>>> {
        let exchange = async {
            let mut connection = match self.take_idle() {
                Some(connection) => connection,
                None => self.connect().await?,
            };
            let (head, body) = request.start(&mut connection).await?.into_parts();
            let chunks = body.into_data_stream().try_collect().await?;

            self.idle.borrow_mut().push(connection);
            Ok(Response::from_parts(head, chunks))
        };
        wait::within("the response", exchange)
            .await
            .with_context(|| format!("{} {}", request.method, request.path))
    }

    fn take_idle(&self) -> Option<Connection> {
        let mut idle = self.idle.borrow_mut();
        idle.retain(|connection| !connection.is_closed());
        idle.pop()
    }

    async fn connect(&self) -> Result<Connection> {
        let tcp = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port)).await?;
        tcp.set_nodelay(true)?;
        let tls = self.tls.connect(Ipv4Addr::LOCALHOST.into(), tcp).await?;

        // The task ends when the connection is dropped, and reports its errors through the requests.
        let (connection, driver) = http1::handshake(TokioIo::new(tls)).await?;
        tokio::spawn(driver);
        Ok(connection)
    }
}

fn connector(pki: &Path) -> Result<TlsConnector> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(pki.join("ca.crt"))?)?;
    let chain = CertificateDer::pem_file_iter(pki.join("admin.crt"))?.collect::<Result<_, _>>()?;
    let key = PrivateKeyDer::from_pem_file(pki.join("admin.key"))?;

    let config = ClientConfig::builder_with_provider(orlop_pki::crypto_provider().into())
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_client_auth_cert(chain, key)?;
    Ok(Arc::new(config).into())
}

/// Decodes the response to a list request.
pub(crate) fn items(chunks: &[Bytes]) -> Result<Vec<Value>> {
    #[derive(Deserialize)]
    struct List {
        items: Vec<Value>,
    }
    Ok(serde_json::from_slice::<List>(&chunks.concat()).context("invalid list")?.items)
}

/// The objects that a watch has reported.
#[derive(Default)]
struct SeenObjects {
    names: HashSet<String>,
    partial_line: BytesMut,
}

#[derive(Deserialize)]
struct WatchEvent<'a> {
    r#type: &'a str,
    object: Object,
}

#[derive(Deserialize)]
struct Object {
    metadata: Metadata,
}

#[derive(Deserialize)]
struct Metadata {
    name: String,
}

impl SeenObjects {
    fn read(&mut self, chunk: &[u8]) -> Result<()> {
        self.partial_line.extend_from_slice(chunk);
        while let Some(end) = memchr::memchr(b'\n', &self.partial_line) {
            let line = self.partial_line.split_to(end + 1);
            let Ok(WatchEvent { r#type: "ADDED" | "MODIFIED", object }) = serde_json::from_slice(&line)
            else {
                bail!("unexpected watch event: {}", String::from_utf8_lossy(&line));
            };
            self.names.insert(object.metadata.name);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn event(kind: &str, name: &str) -> String {
        format!("{}\n", json!({"type": kind, "object": {"metadata": {"name": name}}}))
    }

    #[test]
    fn each_object_counts_once_however_the_stream_is_split() {
        let stream = [event("ADDED", "a"), event("MODIFIED", "a"), event("ADDED", "b")].concat();
        for size in 1..=stream.len() {
            let mut seen = SeenObjects::default();
            stream.as_bytes().chunks(size).try_for_each(|chunk| seen.read(chunk)).unwrap();
            assert_eq!(seen.names.len(), 2);
        }
    }

    #[test]
    fn errors_and_deletions_fail_a_watch() {
        for kind in ["ERROR", "DELETED"] {
            assert!(SeenObjects::default().read(event(kind, "a").as_bytes()).is_err());
        }
    }

    #[test]
    fn a_rejected_request_is_an_error() {
        let response = Response::builder().status(429).body(vec!["try later".into()]).unwrap();
        let error = Request::get("/api").check(response).unwrap_err();
        assert_eq!(error.to_string(), "GET /api: 429 Too Many Requests: try later");
    }
}

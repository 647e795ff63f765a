//! A lightweight client: one HTTP/2 connection with its own certificate that sends and receives raw bytes.

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use h2::RecvStream;
use h2::client::SendRequest;
use orlop_pki::Pair;
use rcgen::{CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, Issuer, KeyPair};
use rustls::ClientConfig;
use rustls::client::Resumption;
use serde_json::Value;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::net::TcpStream;

pub(crate) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Request latencies and failure counts per verb, while recording is enabled.
pub(crate) static TIMES: Mutex<Option<Times>> = Mutex::new(None);

pub(crate) type Times = BTreeMap<&'static str, (Vec<Duration>, u32)>;

/// The cluster's CA and API address.
pub(crate) struct Authority {
    address: SocketAddr,
    certificate: String,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    pub(crate) fn open(pki: &Path, address: SocketAddr) -> Result<Self> {
        let certificate = std::fs::read_to_string(pki.join("ca.crt"))?;
        let key = KeyPair::from_pem(&std::fs::read_to_string(pki.join("ca.key"))?)?;
        Ok(Self { address, issuer: Issuer::from_ca_cert_pem(&certificate, key)?, certificate })
    }

    pub(crate) fn user(&self, name: &str, group: &str) -> Result<User> {
        let mut wanted = CertificateParams::default();
        wanted.distinguished_name = DistinguishedName::new();
        wanted.distinguished_name.push(DnType::CommonName, name);
        wanted.distinguished_name.push(DnType::OrganizationName, group);
        wanted.extended_key_usages.push(ExtendedKeyUsagePurpose::ClientAuth);
        let key = KeyPair::generate()?;
        let pair =
            Pair { certificate: wanted.signed_by(&key, &self.issuer)?.pem(), key: key.serialize_pem() };
        let mut tls = ClientConfig::clone(&*orlop_pki::mutual(&self.certificate, &pair)?);
        tls.alpn_protocols = vec![b"h2".to_vec()];
        tls.resumption = Resumption::disabled();
        Ok(User { address: self.address, tls: Arc::new(tls) })
    }
}

pub(crate) struct User {
    address: SocketAddr,
    tls: Arc<ClientConfig>,
}

impl User {
    pub(crate) async fn connect(&self) -> Result<Wire> {
        let stream = TcpStream::connect(self.address).await?;
        stream.set_nodelay(true)?;
        let connector = tokio_rustls::TlsConnector::from(self.tls.clone());
        let stream = connector.connect(self.address.ip().into(), stream).await?;
        let mut settings = h2::client::Builder::new();
        settings.initial_window_size(2 << 20).initial_connection_window_size(5 << 20);
        let (sender, connection) = settings.handshake(stream).await?;
        tokio::spawn(connection);
        Ok(Wire { sender, address: self.address })
    }
}

#[derive(Clone)]
pub(crate) struct Wire {
    sender: SendRequest<Bytes>,
    address: SocketAddr,
}

/// An error response.
#[derive(Debug)]
pub(crate) struct Refused(pub(crate) u16, String);

impl std::fmt::Display for Refused {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {}", self.0, self.1)
    }
}

impl std::error::Error for Refused {}

/// Returns whether the object already exists or is already gone, which is expected in a race.
pub(crate) fn is_race(error: &anyhow::Error) -> bool {
    error.downcast_ref().is_some_and(|Refused(code, _)| matches!(code, 404 | 409))
}

async fn whole(mut body: RecvStream) -> Result<Vec<u8>> {
    let mut all = Vec::new();
    while let Some(data) = body.data().await {
        let data = data?;
        body.flow_control().release_capacity(data.len())?;
        all.extend_from_slice(&data);
    }
    Ok(all)
}

impl Wire {
    async fn begin(&self, verb: &str, path: &str, body: &Value) -> Result<RecvStream> {
        let (method, kind) = match verb {
            "create" => ("POST", "application/json"),
            "update" => ("PUT", "application/json"),
            "patch" => ("PATCH", "application/strategic-merge-patch+json"),
            "delete" => ("DELETE", "application/json"),
            _ => ("GET", "application/json"),
        };
        let request = http::Request::builder().method(method).uri(format!("https://{}{path}", self.address));
        // Only an agent may watch the addresses of all Nodes.
        let request = request.header("content-type", kind).header("user-agent", "orlop-agent").body(())?;
        let (answer, mut rest) = self.sender.clone().ready().await?.send_request(request, body.is_null())?;
        if !body.is_null() {
            rest.send_data(serde_json::to_vec(body)?.into(), true)?;
        }
        let (head, body) = answer.await?.into_parts();
        if !head.status.is_success() {
            let said = String::from_utf8_lossy(&whole(body).await?).into_owned();
            bail!(Refused(head.status.as_u16(), format!("{verb} {path}: {said}")));
        }
        Ok(body)
    }

    /// Sends one request and reads the whole response. `Null` means no body.
    pub(crate) async fn call(&self, verb: &'static str, path: &str, body: &Value) -> Result<Vec<u8>> {
        let began = Instant::now();
        let answer = async { whole(self.begin(verb, path, body).await?).await }.await;
        if let Some(times) = locked(&TIMES).as_mut() {
            let (took, failed) = times.entry(verb).or_default();
            took.push(began.elapsed());
            *failed += u32::from(answer.as_ref().is_err_and(|error| !is_race(error)));
        }
        answer
    }

    /// Starts a watch like an informer: from a revision, or with all existing objects. `path` ends in `?` or `&`.
    pub(crate) async fn watch(&self, path: &str, from: Option<&str>) -> Result<Lines> {
        let from = from.map_or_else(
            || "sendInitialEvents=true&resourceVersionMatch=NotOlderThan".to_owned(),
            |revision| format!("resourceVersion={revision}"),
        );
        let path = format!("{path}watch=1&allowWatchBookmarks=true&timeoutSeconds=86400&{from}");
        Ok(Lines { body: self.begin("watch", &path, &Value::Null).await?, rest: Bytes::new() })
    }
}

/// The events of a watch.
pub(crate) struct Lines {
    body: RecvStream,
    rest: Bytes,
}

impl Lines {
    pub(crate) async fn next(&mut self) -> Result<Vec<u8>> {
        let mut line = Vec::new();
        loop {
            if let Some(end) = memchr::memchr(b'\n', &self.rest) {
                line.extend_from_slice(&self.rest.split_to(end + 1));
                if self.rest.is_empty() {
                    self.rest = Bytes::new();
                }
                return Ok(line);
            }
            line.extend_from_slice(&self.rest);
            self.rest = self.body.data().await.context("the watch ended")??;
            self.body.flow_control().release_capacity(self.rest.len())?;
        }
    }
}

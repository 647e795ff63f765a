//! The HTTPS server of the mocks, with a self-signed certificate and one request for each connection.

use anyhow::{Context, Result};
use orlop_tests::Machines;
use rustls::pki_types::PrivateKeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::Value;
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;

pub(crate) struct Request {
    pub(crate) method: String,
    pub(crate) path: String,
    pub(crate) query: BTreeMap<String, String>,
    /// Names in lower case.
    pub(crate) headers: BTreeMap<String, String>,
    pub(crate) body: Value,
}

impl Request {
    pub(crate) fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", String::as_str)
    }
}

/// The status and body. `None` closes the connection without a response.
pub(crate) type Answer = Option<(u16, Value)>;

pub(crate) struct Server {
    /// Address and port.
    pub(crate) host: String,
    pub(crate) pem: String,
    pub(crate) fingerprint: String,
}

/// A socket of one of the machines.
pub(crate) fn listen(machines: &Machines, at: u8, port: u16) -> Result<TcpListener> {
    let address = machines.address(at);
    machines.on(at, async || Ok(TcpListener::bind((address, port))?))
}

/// Serves on a machine for as long as the test runs; its certificate is for `name`.
pub(crate) fn serve(
    machines: &Machines,
    at: u8,
    name: &str,
    handle: impl Fn(&Request) -> Answer + Send + Sync + 'static,
) -> Result<Server> {
    let made = rcgen::generate_simple_self_signed([name.to_owned()])?;
    let key = PrivateKeyDer::try_from(made.signing_key.serialize_der()).map_err(anyhow::Error::msg)?;
    let tls = ServerConfig::builder_with_provider(Arc::new(orlop_pki::crypto_provider()));
    let tls = tls.with_safe_default_protocol_versions()?.with_no_client_auth();
    let tls = Arc::new(tls.with_single_cert(vec![made.cert.der().clone()], key)?);
    let (listener, handle) = (listen(machines, at, 0)?, Arc::new(handle));
    let host = listener.local_addr()?.to_string();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let (tls, handle) = (tls.clone(), handle.clone());
            std::thread::spawn(move || exchange(stream, tls, &*handle));
        }
    });
    Ok(Server { host, pem: made.cert.pem(), fingerprint: format!("{:x}", Sha256::digest(made.cert.der())) })
}

fn exchange(stream: TcpStream, tls: Arc<ServerConfig>, handle: &dyn Fn(&Request) -> Answer) -> Result<()> {
    let mut stream = BufReader::new(StreamOwned::new(ServerConnection::new(tls)?, stream));
    let head: Vec<String> =
        stream.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let (method, rest) = head.first().and_then(|line| line.split_once(' ')).context("no request")?;
    let target = rest.trim_end_matches(" HTTP/1.1");
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let pair = |(name, value): (&str, &str)| (name.to_lowercase(), value.to_owned());
    let mut request = Request {
        method: method.to_owned(),
        path: path.to_owned(),
        query: query.split('&').filter_map(|one| one.split_once('=')).map(pair).collect(),
        headers: head.iter().filter_map(|line| line.split_once(": ")).map(pair).collect(),
        body: Value::Null,
    };
    let mut body = vec![0; request.header("content-length").parse().unwrap_or(0)];
    stream.read_exact(&mut body)?;
    if request.header("content-type") == "application/json" {
        request.body = serde_json::from_slice(&body)?;
    }
    let (status, body) = handle(&request).context("no answer")?;
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let stream = stream.get_mut();
    write!(
        stream,
        "HTTP/1.1 {status} -\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    )?;
    stream.conn.send_close_notify();
    Ok(stream.flush()?)
}

//! Exec, attach and port-forward: negotiates the upgrade and connects the client's streams to the runtime.
//!
//! Two transports share this code: WebSocket (`streams/websocket.rs`) and SPDY/3.1 (`streams/spdy.rs`). SPDY can also
//! be tunnelled through a WebSocket.

mod spdy;
mod websocket;

use super::Server;
use super::routes::{ErrorResponse, HandlerResult, Query};
use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use bytes::Bytes;
use futures::{Stream, StreamExt};
use http::header::{CONNECTION, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL, UPGRADE};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use hyper_util::rt::TokioIo;
use orlop_apimachinery::ErrorChain;
use orlop_container::cri::{AttachRequest, ExecRequest, ExecSession, TerminalSize};
use orlop_container::{Runtime, RuntimeError};
use orlop_spdy::SpdyError;
use serde_json::json;
use std::pin::Pin;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio_tungstenite::tungstenite::Error as WsError;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;

/// Subprotocols of a command over SPDY.
const COMMAND: [&str; 1] = ["v4.channel.k8s.io"];
/// Subprotocols of a port-forward over SPDY.
const FORWARD: [&str; 1] = ["portforward.k8s.io"];
/// Names the subprotocols that a SPDY client offers, and the one that the server takes.
const STREAM_PROTOCOL: HeaderName = HeaderName::from_static("x-stream-protocol-version");
/// The buffer size for reading from a process or a connection, in bytes.
const BLOCK: usize = 16 * 1024;
/// Ctrl-D, which a terminal turns into the end of input.
const END_OF_TRANSMISSION: u8 = 4;

/// Why a stream ended early.
#[derive(Debug, thiserror::Error)]
enum StreamError {
    #[error(transparent)]
    WebSocket(#[from] WsError),
    #[error(transparent)]
    Spdy(#[from] SpdyError),
}

/// Which streams a client asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct StreamOptions {
    stdin: bool,
    stdout: bool,
    stderr: bool,
    tty: bool,
    /// Whether the client expects a terminal and will send its size.
    sizes: bool,
    /// Whether the end of the client's input detaches the client instead of closing the process's stdin. The process
    /// may keep running indefinitely.
    detaches: bool,
    /// Whether the process was started for this session, and must be kept running after its client has disconnected.
    is_exec: bool,
}

impl StreamOptions {
    pub(super) fn of(query: &Query, tty: bool, detaches: bool) -> Result<Self, ErrorResponse> {
        let options = Self {
            stdin: query.flag(&["input", "stdin"]),
            stdout: query.flag(&["output", "stdout"]),
            // A terminal has one output.
            stderr: query.flag(&["error", "stderr"]) && !tty,
            tty,
            sizes: query.flag(&["tty"]),
            detaches,
            is_exec: false,
        };
        if !options.stdin && !options.stdout && !options.stderr {
            let message = "you must specify at least 1 of stdin, stdout, stderr";
            return Err((StatusCode::BAD_REQUEST, message.to_owned()));
        }
        Ok(options)
    }
}

// === the upgrade ===

/// The transport of the streams.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Transport {
    /// WebSocket, with this subprotocol.
    WebSocket(&'static str),
    /// SPDY in the messages of a WebSocket.
    Tunnel,
    Spdy,
}

/// Returns the comma-separated values of a header, from all its lines.
fn listed(headers: &HeaderMap, name: &HeaderName) -> Vec<String> {
    let lines = headers.get_all(name).iter().filter_map(|v| v.to_str().ok());
    lines.flat_map(|v| v.split(',').map(|p| p.trim().to_owned())).filter(|p| !p.is_empty()).collect()
}

/// Checks the upgrade request and picks a transport and a protocol. `spdy` lists the subprotocols over SPDY.
fn negotiate(headers: &HeaderMap, spdy: &[&'static str]) -> Result<(Response, Transport), ErrorResponse> {
    let upgrade = headers.get(UPGRADE).and_then(|v| v.to_str().ok()).unwrap_or_default().to_ascii_lowercase();
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    match upgrade.as_str() {
        "spdy/3.1" => {
            let protocol = pick_spdy(&listed(headers, &STREAM_PROTOCOL), spdy)?;
            response.headers_mut().insert(UPGRADE, HeaderValue::from_static("SPDY/3.1"));
            response.headers_mut().insert(STREAM_PROTOCOL, HeaderValue::from_static(protocol));
            Ok((response, Transport::Spdy))
        }
        "websocket" => {
            let key = headers.get(SEC_WEBSOCKET_KEY).map(HeaderValue::as_bytes).unwrap_or_default();
            if key.is_empty() {
                return Err((StatusCode::BAD_REQUEST, "the Sec-WebSocket-Key header is missing".to_owned()));
            }
            let (protocol, transport) = pick_websocket(&listed(headers, &SEC_WEBSOCKET_PROTOCOL), spdy)?;
            let accept = HeaderValue::from_str(&derive_accept_key(key))
                .map_err(|e| (StatusCode::BAD_REQUEST, e.to_string()))?;
            response.headers_mut().insert(UPGRADE, HeaderValue::from_static("websocket"));
            response.headers_mut().insert(SEC_WEBSOCKET_ACCEPT, accept);
            if !protocol.is_empty() {
                response.headers_mut().insert(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(protocol));
            }
            Ok((response, transport))
        }
        _ => {
            let message = "unable to upgrade: a WebSocket or SPDY/3.1 upgrade request is needed";
            Err((StatusCode::BAD_REQUEST, message.to_owned()))
        }
    }
}

fn pick_spdy(offered: &[String], accepted: &[&'static str]) -> Result<&'static str, ErrorResponse> {
    accepted.iter().find(|p| offered.iter().any(|o| o == *p)).copied().ok_or_else(|| {
        let message = format!(
            "unable to upgrade: unable to negotiate protocol: client supports {offered:?}, server accepts {accepted:?}"
        );
        (StatusCode::FORBIDDEN, message)
    })
}

fn pick_websocket(
    offered: &[String],
    spdy: &[&'static str],
) -> Result<(&'static str, Transport), ErrorResponse> {
    if spdy.contains(&FORWARD[0]) && offered.iter().any(|o| o == websocket::TUNNEL) {
        return Ok((websocket::TUNNEL, Transport::Tunnel));
    }
    if offered.is_empty() {
        // No subprotocol means `channel.k8s.io`.
        return Ok(("", Transport::WebSocket("")));
    }
    // The client lists its preferred protocol first.
    let known = offered.iter().find_map(|o| websocket::PROTOCOLS.into_iter().find(|p| p == o));
    known.map(|p| (p, Transport::WebSocket(p))).ok_or_else(|| {
        let message = format!(
            "unable to upgrade: unsupported protocols {offered:?}; this node supports {}",
            websocket::PROTOCOLS.join(", ")
        );
        (StatusCode::FORBIDDEN, message)
    })
}

// === commands ===

/// Responds to an exec (with a command) or attach (without one), and serves it after the upgrade.
pub(super) fn exec(
    server: &Server,
    mut request: Request,
    id: String,
    command: Option<Vec<String>>,
    options: StreamOptions,
) -> HandlerResult {
    let options = StreamOptions { is_exec: command.is_some(), ..options };
    let (response, transport) = negotiate(request.headers(), &COMMAND)?;
    let upgraded = hyper::upgrade::on(&mut request);
    let (runtime, cancel) = (server.runtime.clone(), server.cancel.clone());
    server.tasks.spawn(async move {
        let Ok(upgraded) = upgraded.await else { return };
        let io = TokioIo::new(upgraded);
        let open = async {
            let StreamOptions { stdin, stdout, stderr, tty, .. } = options;
            let container_id = id;
            match command {
                Some(cmd) => {
                    let request = ExecRequest { container_id, cmd, tty, stdin, stdout, stderr };
                    runtime.exec(request).await
                }
                None => {
                    let request = AttachRequest { container_id, tty, stdin, stdout, stderr };
                    runtime.attach(request).await
                }
            }
        };
        let serve = async {
            match transport {
                Transport::WebSocket(protocol) => {
                    websocket::command(io, protocol, options, open).await.map_err(StreamError::from)
                }
                Transport::Spdy | Transport::Tunnel => {
                    spdy::command(io, options, open).await.map_err(StreamError::from)
                }
            }
        };
        tokio::select! {
            () = cancel.cancelled() => {}
            result = serve => report(result),
        }
    });
    Ok(response)
}

fn report(result: Result<(), StreamError>) {
    if let Err(error) = result {
        tracing::debug!(error = %ErrorChain(&error), "a stream ended early");
    }
}

/// The final `Status` of a command.
fn exit_status(result: &Result<i32, RuntimeError>) -> Vec<u8> {
    let status = match result {
        Ok(0) => json!({"metadata": {}, "status": "Success"}),
        Ok(code) => json!({
            "metadata": {}, "status": "Failure",
            "message": format!("command terminated with non-zero exit code: exit status {code}"),
            "reason": "NonZeroExitCode",
            "details": {"causes": [{"reason": "ExitCode", "message": code.to_string()}]}
        }),
        Err(error) => json!({
            "metadata": {}, "status": "Failure", "reason": "InternalError", "code": 500,
            "message": format!("Internal error occurred: {}", ErrorChain(error)),
            "details": {"causes": [{"message": ErrorChain(error).to_string()}]}
        }),
    };
    status.to_string().into_bytes()
}

fn terminal_size(data: &[u8]) -> Option<TerminalSize> {
    #[derive(serde::Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Resize {
        width: u16,
        height: u16,
    }

    let Resize { width, height } = serde_json::from_slice(data).ok()?;
    Some(TerminalSize { width, height })
}

/// What a client sends to a command.
#[derive(Debug)]
enum Input {
    Stdin(Bytes),
    EndOfStdin,
    Resize(TerminalSize),
}

/// The streams from a command to its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Output {
    Stdout,
    Stderr,
    /// The final `Status`.
    Status,
}

async fn pump<R, T>(reader: Option<R>, out: &mpsc::Sender<T>, encode: impl Fn(&[u8]) -> T)
where
    R: AsyncRead + Unpin,
{
    let Some(mut reader) = reader else { return };
    let mut block = vec![0; BLOCK];
    while let Ok(n) = reader.read(&mut block).await {
        if n == 0 || out.send(encode(block.get(..n).unwrap_or_default())).await.is_err() {
            return;
        }
    }
}

/// Reads a command's output to its end. Unread output would block the command, and a closed pipe would kill it.
async fn discard(reader: Option<impl AsyncRead + Unpin>) {
    if let Some(mut reader) = reader {
        let _ = tokio::io::copy(&mut reader, &mut tokio::io::sink()).await;
    }
}

/// Why a client sends no more input.
enum InputEnd {
    /// See [`StreamOptions::detaches`].
    Detached,
    Disconnected,
}

/// Passes a client's input to a process.
async fn receive(
    mut input: impl Stream<Item = Input> + Unpin,
    stdin: &mut Option<impl AsyncWrite + Unpin>,
    resize: Option<mpsc::Sender<TerminalSize>>,
    detaches: bool,
) -> InputEnd {
    while let Some(item) = input.next().await {
        match item {
            Input::Stdin(data) => {
                if let Some(writer) = stdin
                    && (writer.write_all(&data).await.is_err() || writer.flush().await.is_err())
                {
                    // The command no longer reads, but it may still write.
                    *stdin = None;
                }
            }
            Input::EndOfStdin if detaches => return InputEnd::Detached,
            Input::EndOfStdin => {
                if let Some(mut writer) = stdin.take() {
                    let _ = writer.shutdown().await;
                }
            }
            Input::Resize(size) => {
                if let Some(resize) = &resize {
                    let _ = resize.send(size).await;
                }
            }
        }
    }
    InputEnd::Disconnected
}

/// Connects a session to a client, until the command has exited and its output and `Status` are in `out`.
///
/// If `input` ends because the client has disconnected, an attach ends too. An exec'd command gets the end of its input,
/// and runs until it exits.
async fn join<T>(
    session: ExecSession,
    options: StreamOptions,
    input: impl Stream<Item = Input> + Unpin,
    out: mpsc::Sender<T>,
    encode: impl Fn(Output, &[u8]) -> T,
) {
    let ExecSession { mut stdin, mut stdout, mut stderr, resize, exit } = session;
    let mut exit = futures::future::maybe_done(exit);

    let output = async {
        let stdout = async {
            pump(stdout.as_mut(), &out, |data| encode(Output::Stdout, data)).await;
            discard(stdout.as_mut()).await;
        };
        let stderr = async {
            pump(stderr.as_mut(), &out, |data| encode(Output::Stderr, data)).await;
            discard(stderr.as_mut()).await;
        };
        tokio::join!(&mut exit, stdout, stderr);
    };
    let end = tokio::select! {
        () = output => None,
        end = receive(input, &mut stdin, resize, options.detaches) => Some(end),
    };

    let result = match end {
        None => Pin::new(&mut exit).take_output(),
        Some(InputEnd::Detached) => Some(Ok(0)),
        Some(InputEnd::Disconnected) => None,
    };
    if let Some(result) = result {
        let _ = out.send(encode(Output::Status, &exit_status(&result))).await;
    } else if options.is_exec {
        drop(out);
        tokio::join!(end_input(stdin, options.tty), exit, discard(stdout), discard(stderr));
    }
}

async fn end_input(stdin: Option<impl AsyncWrite + Unpin>, is_terminal: bool) {
    let Some(mut stdin) = stdin else { return };
    if is_terminal {
        let _ = stdin.write_all(&[END_OF_TRANSMISSION]).await;
    }
    let _ = stdin.shutdown().await;
}

// === port-forward ===

/// Responds to a port-forward and serves it after the upgrade. The ports are in the stream headers with SPDY, and in
/// the request otherwise.
pub(super) fn port_forward(
    server: &Server,
    mut request: Request,
    sandbox: String,
    ports: Vec<u16>,
) -> HandlerResult {
    let (response, transport) = negotiate(request.headers(), &FORWARD)?;
    if matches!(transport, Transport::WebSocket(_)) && (ports.is_empty() || ports.len() > 100) {
        let message = "query parameter \"port\" is required, at most 100 times";
        return Err((StatusCode::BAD_REQUEST, message.to_owned()));
    }
    let upgraded = hyper::upgrade::on(&mut request);
    let pod = Forward { runtime: server.runtime.clone(), sandbox: sandbox.into() };
    let cancel = server.cancel.clone();
    server.tasks.spawn(async move {
        let Ok(upgraded) = upgraded.await else { return };
        let io = TokioIo::new(upgraded);
        let serve = async {
            match transport {
                Transport::WebSocket(protocol) => {
                    websocket::forward(io, protocol, &pod, ports).await.map_err(StreamError::from)
                }
                Transport::Tunnel => spdy::forward_tunnelled(io, &pod).await.map_err(StreamError::from),
                Transport::Spdy => spdy::forward(io, &pod).await.map_err(StreamError::from),
            }
        };
        tokio::select! {
            () = cancel.cancelled() => {}
            result = serve => report(result),
        }
    });
    Ok(response)
}

/// The pod to which connections are forwarded.
#[derive(Clone)]
struct Forward {
    runtime: Arc<dyn Runtime>,
    sandbox: Arc<str>,
}

/// The streams from a forwarded connection to its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Forwarded {
    Data,
    /// An error message.
    Error,
}

impl Forward {
    /// Connects to a port of the pod and copies both ways until the pod ends the connection. The end
    /// of `input` is passed on to the pod.
    async fn carry<T>(
        &self,
        port: u16,
        mut input: mpsc::Receiver<Bytes>,
        out: &mpsc::Sender<T>,
        encode: impl Fn(Forwarded, &[u8]) -> T,
    ) {
        let connection = match self.runtime.port_forward(&self.sandbox, port).await {
            Ok(connection) => connection,
            Err(e) => {
                let (sandbox, why) = (&self.sandbox, ErrorChain(&e).to_string());
                let message = format!("error forwarding port {port} to pod {sandbox}, uid : {why}");
                let _ = out.send(encode(Forwarded::Error, message.as_bytes())).await;
                return;
            }
        };
        let (reader, mut writer) = tokio::io::split(connection);
        let write = async {
            while let Some(bytes) = input.recv().await {
                if writer.write_all(&bytes).await.is_err() {
                    break;
                }
            }
            // Discard further input, so that the client is not blocked.
            input.close();
            while input.try_recv().is_ok() {}
            let _ = writer.shutdown().await;
            std::future::pending::<()>().await;
        };
        tokio::select! {
            () = pump(Some(reader), out, |data| encode(Forwarded::Data, data)) => {}
            () = write => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&'static str, &'static str)]) -> HeaderMap {
        pairs.iter().map(|(n, v)| (HeaderName::from_static(n), HeaderValue::from_static(v))).fold(
            HeaderMap::new(),
            |mut all, (n, v)| {
                all.append(n, v);
                all
            },
        )
    }

    #[test]
    fn upgrades() {
        let version = "x-stream-protocol-version";
        let offer = headers(&[
            ("upgrade", "SPDY/3.1"),
            (version, "v4.channel.k8s.io"),
            (version, "v3.channel.k8s.io, channel.k8s.io"),
        ]);
        let (response, transport) = negotiate(&offer, &COMMAND).unwrap();
        assert_eq!((response.status(), transport), (StatusCode::SWITCHING_PROTOCOLS, Transport::Spdy));
        assert_eq!(response.headers()[version], "v4.channel.k8s.io");
        assert_eq!(response.headers()["upgrade"], "SPDY/3.1");
        let (code, message) = negotiate(&offer, &FORWARD).unwrap_err();
        assert_eq!(code, StatusCode::FORBIDDEN);
        assert!(message.contains("unable to negotiate protocol"), "{message}");

        let tunnel = headers(&[
            ("upgrade", "websocket"),
            ("sec-websocket-key", "a"),
            ("sec-websocket-protocol", "SPDY/3.1+portforward.k8s.io"),
        ]);
        let (response, transport) = negotiate(&tunnel, &FORWARD).unwrap();
        assert_eq!(transport, Transport::Tunnel);
        assert_eq!(response.headers()["sec-websocket-protocol"], "SPDY/3.1+portforward.k8s.io");
        assert!(negotiate(&tunnel, &COMMAND).is_err());
        assert!(negotiate(&headers(&[]), &COMMAND).is_err());
    }

    #[test]
    fn a_client_chooses_its_websocket_protocol() {
        let pick = |offered: &[&str]| {
            let offered: Vec<String> = offered.iter().map(|o| (*o).to_owned()).collect();
            pick_websocket(&offered, &COMMAND).map(|(protocol, _)| protocol)
        };
        assert_eq!(pick(&["v5.channel.k8s.io", "v4.channel.k8s.io"]).unwrap(), "v5.channel.k8s.io");
        assert_eq!(pick(&["odd", "channel.k8s.io", "v4.channel.k8s.io"]).unwrap(), "channel.k8s.io");
        assert_eq!(pick(&[]).unwrap(), "");
        assert_eq!(pick(&["odd"]).unwrap_err().0, StatusCode::FORBIDDEN);
    }

    #[test]
    fn sizes_of_terminals() {
        let size = terminal_size(br#"{"Width":80,"Height":24}"#);
        assert_eq!(size, Some(TerminalSize { width: 80, height: 24 }));
        assert_eq!(terminal_size(b"{}"), None);
        assert_eq!(terminal_size(br#"{"Width":99999999,"Height":1}"#), None);
    }
}

//! Exec and attach through the runtime's streaming server. This uses SPDY, because older servers cannot close stdin
//! over WebSocket.

use crate::cri::{ExecSession, Result, RuntimeError, TerminalSize};
use crate::error::StreamError;
use bytes::Bytes;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use orlop_spdy::{Connection, Event, data, end};
use serde_json::Value;
use std::collections::HashMap;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

/// The buffer size of each stream, and the maximum size of the final status message.
const BUFFER: usize = 32 << 10;
/// How long the connection stays open after its session ends, to deliver pending input.
const LINGER: std::time::Duration = std::time::Duration::from_secs(3);

/// Opens a session. `wanted` selects stdin, stdout, stderr and a terminal, in that order.
pub(super) async fn session(url: &str, wanted: [bool; 4]) -> Result<ExecSession> {
    let opened = tokio::time::timeout(super::TIMEOUT, open(url, wanted)).await;
    opened.unwrap_or(Err(StreamError::Timeout)).map_err(RuntimeError::Stream)
}

async fn upgrade(url: &str) -> Result<TokioIo<Upgraded>, StreamError> {
    let url = url.parse::<hyper::Uri>().map_err(|e| StreamError::Url(e.into()))?;
    let host = url.authority().filter(|_| url.scheme_str() == Some("http")).ok_or(StreamError::Tls)?;
    let stream = tokio::net::TcpStream::connect(host.as_str()).await.map_err(StreamError::Connect)?;
    stream.set_nodelay(true).map_err(StreamError::Connect)?;
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.map_err(StreamError::Upgrade)?;
    let request = hyper::Request::post(url.path())
        .header("Host", host.as_str())
        .header("Connection", "Upgrade")
        .header("Upgrade", "SPDY/3.1");
    let request = request
        .header("X-Stream-Protocol-Version", "v4.channel.k8s.io")
        .body(String::new())
        .map_err(StreamError::Url)?;
    let upgraded = async move { hyper::upgrade::on(sender.send_request(request).await?).await };
    Ok(TokioIo::new(tokio::try_join!(upgraded, connection.with_upgrades()).map_err(StreamError::Upgrade)?.0))
}

async fn open(url: &str, [stdin, stdout, stderr, tty]: [bool; 4]) -> Result<ExecSession, StreamError> {
    let (reader, mut writer) = tokio::io::split(upgrade(url).await?);
    let (out, mut frames) = mpsc::channel::<Bytes>(8);
    let mut tasks = JoinSet::new();
    tasks.spawn(async move {
        while let Some(frame) = frames.recv().await
            && writer.write_all(&frame).await.is_ok()
        {}
    });
    let mut connection = Connection::new(reader, out.clone())?;
    let mut ids = [None; 5];
    let kinds = [("error", true), ("stdin", stdin), ("stdout", stdout), ("stderr", stderr), ("resize", tty)];
    for (id, (kind, wanted)) in ids.iter_mut().zip(kinds) {
        if wanted {
            *id = Some(connection.open(&[("streamtype", kind)]).await?);
            if !matches!(connection.next().await?, Some(Event::Accepted { .. })) {
                return Err(StreamError::Rejected { kind });
            }
        }
    }
    let [error, stdin, stdout, stderr, resize] = ids;
    let stdin = stdin.map(|id| {
        let (theirs, ours) = tokio::io::duplex(BUFFER);
        tasks.spawn(send_input(ours, id, out.clone()));
        Box::new(theirs) as _
    });
    let resize = resize.map(|id| {
        let (sender, sizes) = mpsc::channel(8);
        tasks.spawn(send_sizes(sizes, id, out.clone()));
        sender
    });
    let mut outputs = HashMap::new();
    let [stdout, stderr] = [stdout, stderr].map(|id| {
        let (theirs, ours) = tokio::io::duplex(BUFFER);
        outputs.insert(id?, ours);
        Some(Box::new(theirs) as _)
    });
    let (exit_sender, exit_receiver) = tokio::sync::oneshot::channel();
    tasks.spawn(async move { drop(exit_sender.send(receive(connection, error, outputs).await)) });
    let (session, dropped) = tokio::sync::oneshot::channel::<()>();
    tokio::spawn(async move {
        let _ = dropped.await;
        tokio::time::sleep(LINGER).await;
        drop(tasks);
    });
    let exit = Box::pin(async move {
        let _session = session;
        exit_receiver.await.map_err(|_| RuntimeError::Stream(StreamError::Closed))?
    });
    Ok(ExecSession { stdin, stdout, stderr, resize, exit })
}

async fn send_input(mut input: DuplexStream, id: u32, out: mpsc::Sender<Bytes>) {
    let mut piece = Vec::with_capacity(BUFFER);
    while matches!(input.read_buf(&mut piece).await, Ok(1..)) && out.send(data(id, &piece)).await.is_ok() {
        piece.clear();
    }
    let _ = out.send(end(id)).await;
}

async fn send_sizes(mut sizes: mpsc::Receiver<TerminalSize>, id: u32, out: mpsc::Sender<Bytes>) {
    while let Some(TerminalSize { width, height }) = sizes.recv().await {
        let _ = out.send(data(id, format!(r#"{{"Width":{width},"Height":{height}}}"#).as_bytes())).await;
    }
}

/// Forwards output until the server reports the command's exit status.
async fn receive(
    mut connection: Connection<impl AsyncRead + Unpin>,
    error: Option<u32>,
    mut outputs: HashMap<u32, DuplexStream>,
) -> Result<i32> {
    let mut status_bytes = Vec::new();
    while status_bytes.len() < BUFFER
        && let Some(event) = connection.next().await.map_err(|e| RuntimeError::Stream(e.into()))?
    {
        match event {
            Event::Data { id, bytes } if Some(id) == error => {
                status_bytes.extend_from_slice(&bytes);
                if let Ok(status) = serde_json::from_slice(&status_bytes) {
                    return exit_code(&status);
                }
            }
            Event::Data { id, bytes } => {
                if let Some(output) = outputs.get_mut(&id) {
                    // The reader may be gone.
                    let _ = output.write_all(&bytes).await;
                }
            }
            Event::End { id } | Event::Reset { id } => drop(outputs.remove(&id)),
            Event::Open { .. } | Event::Accepted { .. } => {}
        }
    }
    Err(RuntimeError::Stream(StreamError::Closed))
}

fn exit_code(status: &Value) -> Result<i32> {
    let code = match status["reason"].as_str() {
        Some("NonZeroExitCode") => {
            status["details"]["causes"][0]["message"].as_str().and_then(|code| code.parse().ok())
        }
        _ => (status["status"] == "Success").then_some(0),
    };
    code.ok_or_else(|| RuntimeError::Internal(status["message"].as_str().unwrap_or_default().to_owned()))
}

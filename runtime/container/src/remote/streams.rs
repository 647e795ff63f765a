//! Exec and attach through the runtime's streaming server. It is spoken to in SPDY: by WebSocket older ones cannot end stdin.

use crate::cri::{ExecSession, Result, RuntimeError, TerminalSize};
use bytes::Bytes;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use orlop_spdy::{Connection, Event, data, end};
use serde_json::Value;
use std::collections::HashMap;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// Bytes of a stream that wait to be read; and most bytes of the last word on a command.
const BUFFER: usize = 32 << 10;
/// How long the connection outlives its session, for input that is still on its way.
const LINGER: std::time::Duration = std::time::Duration::from_secs(3);

fn failed(why: impl std::fmt::Display) -> RuntimeError {
    RuntimeError::Internal(format!("the runtime's streaming server: {why}"))
}

/// `wanted` are stdin, stdout, stderr and a terminal.
pub(super) async fn session(url: &str, wanted: [bool; 4]) -> Result<ExecSession> {
    tokio::time::timeout(super::TIMEOUT, open(url, wanted)).await.map_err(failed)?.map_err(failed)
}

async fn upgrade(url: &str) -> Result<TokioIo<Upgraded>, Failure> {
    let url: hyper::Uri = url.parse()?;
    let host = url
        .authority()
        .filter(|_| url.scheme_str() == Some("http"))
        .ok_or("TLS is not supported: let it listen on loopback without")?;
    let stream = tokio::net::TcpStream::connect(host.as_str()).await?;
    stream.set_nodelay(true)?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let request = hyper::Request::post(url.path())
        .header("Host", host.as_str())
        .header("Connection", "Upgrade")
        .header("Upgrade", "SPDY/3.1");
    let request = request.header("X-Stream-Protocol-Version", "v4.channel.k8s.io").body(String::new())?;
    let upgraded = async move { hyper::upgrade::on(sender.send_request(request).await?).await };
    Ok(TokioIo::new(tokio::try_join!(upgraded, connection.with_upgrades())?.0))
}

async fn open(url: &str, [stdin, stdout, stderr, tty]: [bool; 4]) -> Result<ExecSession, Failure> {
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
                return Err(format!("it refuses the stream {kind}").into());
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
    let (tell, told) = tokio::sync::oneshot::channel();
    tasks.spawn(async move { drop(tell.send(receive(connection, error, outputs).await)) });
    let (session, dropped) = tokio::sync::oneshot::channel::<()>();
    tokio::spawn(async move {
        let _ = dropped.await;
        tokio::time::sleep(LINGER).await;
        drop(tasks);
    });
    let exit = Box::pin(async move {
        let _session = session;
        told.await.map_err(failed)?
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

/// Hands on the output until the server says how the command ended.
async fn receive(
    mut connection: Connection<impl AsyncRead + Unpin>,
    error: Option<u32>,
    mut outputs: HashMap<u32, DuplexStream>,
) -> Result<i32> {
    let mut said = Vec::new();
    while said.len() < BUFFER
        && let Some(event) = connection.next().await.map_err(failed)?
    {
        match event {
            Event::Data { id, bytes } if Some(id) == error => {
                said.extend_from_slice(&bytes);
                if let Ok(status) = serde_json::from_slice(&said) {
                    return exit_code(&status);
                }
            }
            Event::Data { id, bytes } => {
                if let Some(output) = outputs.get_mut(&id) {
                    // Nobody may be reading any more.
                    let _ = output.write_all(&bytes).await;
                }
            }
            Event::End { id } | Event::Reset { id } => drop(outputs.remove(&id)),
            Event::Open { .. } | Event::Accepted { .. } => {}
        }
    }
    Err(failed("it went before the command ended"))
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

//! Connections to the loopback of a pod.

use crate::cri::{Connection, Result, RuntimeError};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

/// The timeout for connecting inside the pod.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Connects in the given network namespace, or in the node's. Uses a dedicated thread, which never leaves the
/// namespace.
pub(crate) async fn connect(netns: Option<PathBuf>, port: u16) -> Result<Box<dyn Connection>> {
    let (answer, made) = tokio::sync::oneshot::channel();
    std::thread::Builder::new()
        .name("port-forward".to_owned())
        .spawn(move || {
            // The caller may have stopped waiting.
            let _ = answer.send(connect_in(netns.as_deref(), port));
        })
        .map_err(|e| RuntimeError::io("start a thread", e))?;
    let stream =
        made.await.map_err(|_| RuntimeError::Internal("the port-forward thread died".to_owned()))?.map_err(
            |e| RuntimeError::io(format!("failed to connect to localhost:{port} inside the pod"), e),
        )?;
    let stream =
        tokio::net::TcpStream::from_std(stream).map_err(|e| RuntimeError::io("use the connection", e))?;
    Ok(Box::new(stream))
}

fn connect_in(netns: Option<&Path>, port: u16) -> io::Result<std::net::TcpStream> {
    if let Some(netns) = netns {
        let file = fs::File::open(netns)?;
        nix::sched::setns(&file, nix::sched::CloneFlags::CLONE_NEWNET)?;
    }
    let to = |ip: IpAddr| std::net::TcpStream::connect_timeout(&SocketAddr::new(ip, port), CONNECT_TIMEOUT);
    let stream =
        to(Ipv4Addr::LOCALHOST.into()).or_else(|first| to(Ipv6Addr::LOCALHOST.into()).map_err(|_| first))?;
    stream.set_nonblocking(true)?;
    Ok(stream)
}

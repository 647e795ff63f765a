//! Opens a secret URL in a browser, without putting it on a command line, which `ps` shows to every account.
//!
//! The browser gets a port on localhost instead, which redirects only this account's connections.

use anyhow::{Context, Result};
use std::ffi::OsStr;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::{Command, Stdio};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

/// How long a browser may take to start.
const TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) async fn open(browser: &OsStr, url: &str) -> Result<()> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.context("cannot listen on localhost")?;
    Command::new(browser)
        .arg(format!("http://{}/", listener.local_addr()?))
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .with_context(|| format!("cannot start {}", browser.display()))?;

    let redirected = redirect_once(&listener, url, nix::unistd::geteuid().as_raw());
    tokio::time::timeout(TIMEOUT, redirected).await.ok().context("no browser has connected")?
}

async fn redirect_once(listener: &TcpListener, url: &str, uid: u32) -> Result<()> {
    loop {
        let (mut stream, peer) = listener.accept().await?;
        let sockets = std::fs::read_to_string("/proc/net/tcp").context("cannot read /proc/net/tcp")?;
        if owner(&sockets, peer, listener.local_addr()?) != Some(uid) {
            continue;
        }

        // Closing a socket with unread data would reset the connection.
        if stream.read(&mut vec![0; 64 << 10]).await? > 0 {
            let response = format!("HTTP/1.1 303 See Other\r\nLocation: {url}\r\nContent-Length: 0\r\n\r\n");
            return Ok(stream.write_all(response.as_bytes()).await?);
        }
    }
}

/// Returns the UID of the established socket from `local` to `remote`, in the text of `/proc/net/tcp`.
fn owner(sockets: &str, local: SocketAddr, remote: SocketAddr) -> Option<u32> {
    let text = |address| match address {
        SocketAddr::V4(it) => Some(format!("{:08X}:{:04X}", u32::from_ne_bytes(it.ip().octets()), it.port())),
        SocketAddr::V6(_) => None,
    };
    let wanted = format!(": {} {} 01 ", text(local)?, text(remote)?);
    sockets.lines().find(|line| line.contains(&wanted))?.split_whitespace().nth(7)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_own_account_is_redirected() {
        let own = nix::unistd::geteuid().as_raw();
        for (uid, is_redirected) in [(own, true), (own + 1, false)] {
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
            let mut stream = tokio::net::TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            stream.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();

            let serve = async {
                redirect_once(&listener, "https://m/#secret", uid).await.unwrap();
                std::future::pending::<()>().await;
            };
            let mut response = String::new();
            tokio::select! { () = serve => {}, _ = stream.read_to_string(&mut response) => {} }
            assert_eq!(response.contains("Location: https://m/#secret"), is_redirected);
        }
    }
}

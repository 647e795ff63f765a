//! Connects this process's terminal, or its standard streams, to a command in a pod.

use anyhow::{Context, Result};
use futures::SinkExt;
use futures::channel::mpsc::Sender;
use kube::api::{AttachParams, TerminalSize};
use nix::sys::termios::{SetArg, Termios, cfmakeraw, tcgetattr, tcsetattr};
use orlop_queue_admin::Submitter;
use orlop_submit::{CONTAINER, SHELL_COMMAND};
use orlop_types::core::v1::Pod;
use orlop_types::meta::v1::Status;
use std::future::pending;
use std::io::{IsTerminal, Read, stdin, stdout};
use std::process::Stdio;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::signal::unix::{SignalKind, signal};

/// Returns the command's exit code. Cancelling it restores the terminal.
pub(super) async fn run(submitter: &Submitter, pod: &str, command: &[String]) -> Result<i32> {
    let is_terminal = stdin().is_terminal() && stdout().is_terminal();
    let parameters =
        AttachParams::default().container(CONTAINER).stdin(true).stderr(!is_terminal).tty(is_terminal);
    let command: Vec<_> = SHELL_COMMAND.into_iter().chain(command.iter().map(String::as_str)).collect();
    let pods = kube::Api::<Pod>::namespaced(submitter.kube.clone(), &submitter.namespace);
    let mut process = pods.exec(pod, command, &parameters).await?;
    let _raw_mode = is_terminal.then(RawMode::enter).transpose()?;

    let (input, status) = process.stdin().zip(process.take_status()).context("it has no streams")?;
    let input = async {
        send_input(input).await?;
        // A terminal in raw mode has no end of file, unless it was closed.
        anyhow::ensure!(!is_terminal, "the terminal was closed");
        pending().await
    };
    let output = futures::future::try_join3(
        async { status.await.context("the connection was closed") },
        copy(process.stdout(), tokio::io::stdout()),
        copy(process.stderr(), tokio::io::stderr()),
    );

    tokio::select! {
        output = output => exit_code(output?.0),
        failure = input => failure,
        Err(error) = send_sizes(process.terminal_size()) => Err(error),
    }
}

fn exit_code(status: Status) -> Result<i32> {
    if status.status.as_deref() == Some("Success") {
        return Ok(0);
    }
    let mut causes = status.details.into_iter().filter_map(|details| details.causes).flatten();
    let cause = causes.find(|cause| cause.reason.as_deref() == Some("ExitCode"));
    cause.and_then(|cause| cause.message?.parse().ok()).context(status.message.unwrap_or_default())
}

async fn copy(from: Option<impl AsyncRead + Unpin>, mut to: impl AsyncWrite + Unpin) -> Result<()> {
    if let Some(mut from) = from {
        tokio::io::copy(&mut from, &mut to).await?;
    }
    Ok(())
}

async fn send_input(mut to: impl AsyncWrite + Unpin) -> Result<()> {
    // A read of `tokio::io::stdin` would keep the runtime from shutting down until the user presses a key.
    let (sender, mut chunks) = tokio::sync::mpsc::channel(1);
    std::thread::spawn(move || {
        let mut buffer = [0; 8192];
        while let Ok(length @ 1..) = stdin().read(&mut buffer) {
            if sender.blocking_send(buffer[..length].to_vec()).is_err() {
                break;
            }
        }
    });

    while let Some(chunk) = chunks.recv().await {
        to.write_all(&chunk).await?;
    }
    Ok(to.shutdown().await?)
}

async fn send_sizes(sender: Option<Sender<TerminalSize>>) -> Result<()> {
    let Some(mut sender) = sender else { return Ok(()) };
    let mut resized = signal(SignalKind::window_change())?;
    while let Some(size) = terminal_size()
        && sender.send(size).await.is_ok()
    {
        resized.recv().await;
    }
    Ok(())
}

/// nix has no safe wrapper for the ioctl.
fn terminal_size() -> Option<TerminalSize> {
    let output = std::process::Command::new("stty").arg("size").stdin(Stdio::inherit()).output().ok()?;
    let (height, width) = str::from_utf8(&output.stdout).ok()?.trim().split_once(' ')?;
    Some(TerminalSize { width: width.parse().ok()?, height: height.parse().ok()? })
}

/// Restores the terminal's earlier settings when it is dropped.
struct RawMode(Termios);

impl RawMode {
    fn enter() -> nix::Result<Self> {
        let before = tcgetattr(stdin())?;
        let mut raw = before.clone();
        cfmakeraw(&mut raw);
        tcsetattr(stdin(), SetArg::TCSANOW, &raw)?;
        Ok(Self(before))
    }
}

impl Drop for RawMode {
    fn drop(&mut self) {
        // This fails if the terminal has been closed.
        let _ = tcsetattr(stdin(), SetArg::TCSANOW, &self.0);
    }
}

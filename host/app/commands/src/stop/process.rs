//! Ends the process of a node, in such a way that systemd does not start it again.

use super::Termination;
use anyhow::{Context, Result, ensure};
use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use orlop_doctor::notes::{Note, Run, Service};
use orlop_roles::directories::Layout;
use orlop_roles::stop_service::REQUEST;
use std::io::ErrorKind;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;

/// How long the process may take to exit once its pods have stopped.
const EXIT_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Asks the node to stop its pods, and waits until its process has exited. A node that is still starting leaves
/// its containers running.
pub(super) async fn stop(layout: &Layout, termination: Termination) -> Result<()> {
    let stop_service = connect(&layout.stop_socket()).await?;
    let pid = match &stop_service {
        Some(connection) => Some(peer_pid(connection)?),
        None => connect(&layout.image_socket()).await?.as_ref().map(peer_pid).transpose()?,
    };

    // A service that has failed has no process, but may be about to restart.
    let service = pid.map_or_else(|| Run::read(layout.data())?.service, Service::of);
    let service = service.filter(is_main_process);

    if let Some(connection) = stop_service.filter(|_| !termination.kill) {
        stop_pods(connection).await;
    }
    if let Some(Service { unit, .. }) = service {
        eprintln!("stopping {unit}");
        let status = Command::new("systemctl").args(["stop", "--", &unit]).status();
        ensure!(status.context("cannot run systemctl")?.success(), "`systemctl stop {unit}` failed");
    }
    match pid {
        Some(pid) => terminate(pid).await,
        None => Ok(()),
    }
}

/// Returns `None` if nothing listens on the socket.
async fn connect(socket: &Path) -> Result<Option<UnixStream>> {
    match UnixStream::connect(socket).await {
        Ok(connection) => Ok(Some(connection)),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::ConnectionRefused) => Ok(None),
        Err(error) => Err(error).with_context(|| format!("cannot connect to {}", socket.display())),
    }
}

fn peer_pid(connection: &UnixStream) -> Result<u32> {
    let pid = connection.peer_cred()?.pid().filter(|pid| *pid > 0);
    Ok(pid.context("the node runs in another PID namespace; run this command there")?.cast_unsigned())
}

/// Whether systemd has started the process itself. The service of one that was started by hand may be `ssh.service`.
fn is_main_process(service: &Service) -> bool {
    let shown =
        Command::new("systemctl").args(["show", "--property=ExecMainPID", "--", &service.unit]).output();
    shown.is_ok_and(|shown| shown.stdout == format!("ExecMainPID={}\n", service.pid).as_bytes())
}

/// Prints the node's progress. If the connection breaks, the caller stops the remaining containers.
async fn stop_pods(mut connection: UnixStream) {
    if connection.write_all(REQUEST).await.is_err() {
        return;
    }

    let mut lines = BufReader::new(connection).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        eprintln!("{line}");
    }
}

async fn terminate(pid: u32) -> Result<()> {
    match kill(Pid::from_raw(pid.cast_signed()), Signal::SIGTERM) {
        Ok(()) | Err(Errno::ESRCH) => {}
        Err(error) => return Err(error).with_context(|| format!("cannot stop Orlop's process {pid}")),
    }

    let deadline = Instant::now() + EXIT_TIMEOUT;
    while is_running(pid) {
        ensure!(
            Instant::now() < deadline,
            "Orlop's process {pid} does not exit; kill it, and run this command again"
        );
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// A process that has exited is listed as a zombie until its parent collects it. So is one whose last threads are
/// still exiting, and which still has its files open.
fn is_running(pid: u32) -> bool {
    let Ok(status) = std::fs::read_to_string(format!("/proc/{pid}/status")) else { return false };
    let has = |expected: &str| status.lines().any(|line| line == expected);
    !(has("State:\tZ (zombie)") && has("Threads:\t1"))
}

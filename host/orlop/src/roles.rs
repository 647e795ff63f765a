//! Which parts run in a process, and how they begin and end: a master ([`master`]), which is a node, too, or a node alone
//! ([`agent`]).

pub(crate) mod agent;
mod backups;
mod certificates;
mod cloud;
mod cluster_record;
mod dashboard;
mod dns;
mod encryption;
pub(crate) mod joining;
mod leaving;
pub(crate) mod log;
pub(crate) mod master;
mod masters;
mod node;
pub(crate) mod notes;
mod paths;
mod pod_network;
mod role_label;
mod runtime;
mod settings;
mod store;
mod store_health;
mod telemetry;
mod traffic;
mod versions;

use anyhow::Result;
use std::sync::Arc;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// How long the parts may take to end after a signal.
const SHUTDOWN: Duration = Duration::from_secs(15);

/// The host has another address than the node was started with. The process shuts down and executes itself again.
#[derive(Debug, thiserror::Error)]
#[error("the address of this host has changed to {0}")]
struct AddressChanged(std::net::IpAddr);

/// What runs together and ends together.
#[derive(Clone, Default)]
struct Tasks {
    tracker: TaskTracker,
    cancel: CancellationToken,
    failure: Arc<parking_lot::Mutex<Option<anyhow::Error>>>,
    farewell: Arc<parking_lot::Mutex<Option<futures::future::BoxFuture<'static, ()>>>>,
}

impl Tasks {
    /// Ends all, and the process with an error.
    fn fail(&self, error: impl Into<anyhow::Error>) {
        self.failure.lock().get_or_insert_with(|| error.into());
        self.cancel.cancel();
    }

    /// Has `work` done before all are ended, unless a failure ends them.
    fn before_end(&self, work: impl Future<Output = ()> + Send + 'static) {
        *self.farewell.lock() = Some(Box::pin(work));
    }

    /// Waits for the end of all, not for ever.
    async fn end(&self, what: &str) {
        let farewell = self.farewell.lock().take();
        if let Some(farewell) = farewell {
            self.cancel.run_until_cancelled(farewell).await;
        }
        self.cancel.cancel();
        self.tracker.close();
        if tokio::time::timeout(SHUTDOWN, self.tracker.wait()).await.is_err() {
            tracing::warn!(what, seconds = SHUTDOWN.as_secs(), "not all has ended in time");
        }
    }
}

/// Waits for SIGTERM, SIGINT or SIGPWR.
async fn signalled() -> Result<&'static str> {
    let (mut terminate, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    let mut power = signal(SignalKind::from_raw(nix::libc::SIGPWR))?;
    Ok(tokio::select! {
        _ = power.recv() => "SIGPWR",
        _ = terminate.recv() => "SIGTERM",
        _ = interrupt.recv() => "SIGINT",
    })
}

/// Runs what `start` starts until a signal comes or a part ends all.
async fn until_signalled(
    tasks: &Tasks,
    pods: orlop_node::Shutdown,
    moved: impl Future<Output = AddressChanged>,
    start: impl Future<Output = Result<()>>,
) -> Result<()> {
    let signal = signalled();
    tokio::pin!(signal, moved);
    tokio::select! {
        // A start may wait for other machines.
        why = &mut signal => {
            tracing::info!(why = why?, "shutting down before all was started");
            return Ok(());
        }
        moved = &mut moved => return Err(moved.into()),
        started = start => started?,
    }
    let why = tokio::select! {
        why = &mut signal => why?,
        moved = &mut moved => return Err(moved.into()),
        () = tasks.cancel.cancelled() => "a part that ended",
    };
    if why == "SIGPWR" || why == "SIGTERM" && machine_stops().await {
        tracing::info!(why, "the host is shutting down; stopping all containers");
        pods.end_pods().await;
    } else {
        tracing::info!(why, "shutting down; containers run on");
    }
    tasks.failure.lock().take().map_or(Ok(()), Err)
}

/// Whether systemd stops everything, and not just us.
async fn machine_stops() -> bool {
    let asked =
        tokio::process::Command::new("systemctl").arg("is-system-running").kill_on_drop(true).output();
    // Without systemctl there is no systemd.
    is_stopping(async { asked.await.map(|out| out.stdout).unwrap_or_default() }).await
}

/// Waits for the output of `systemctl is-system-running`. systemd is slowest to answer while it stops every unit.
async fn is_stopping(state: impl Future<Output = Vec<u8>>) -> bool {
    // With the 150 s for containers, this fits into the unit's `TimeoutStopSec`.
    const TIMEOUT: Duration = Duration::from_secs(60);
    let Ok(state) = tokio::time::timeout(TIMEOUT, state).await else {
        tracing::warn!("systemd did not report whether the host is shutting down; assuming that it is not");
        return false;
    };
    state == b"stopping\n"
}

/// Runs a supervisor until a signal ends it.
pub(crate) fn supervise(config: orlop_supervisor::Config) -> Result<()> {
    block_on(async {
        let tasks = Tasks::default();
        let ended = tokio::select! {
            ended = orlop_supervisor::run(config, tasks.tracker.clone(), tasks.cancel.clone()) => ended,
            why = signalled() => why.map(|why| tracing::info!(why, "shutting down")),
        };
        tasks.end("the supervisor").await;
        ended
    })
}

/// Runs `serve` on a runtime of its own.
fn block_on(serve: impl Future<Output = Result<()>>) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let served = runtime.block_on(serve);
    runtime.shutdown_timeout(Duration::from_secs(1));
    served
}

#[cfg(test)]
mod tests {
    use super::{Duration, is_stopping};

    #[tokio::test(start_paused = true)]
    async fn a_shutdown_is_recognized_when_systemd_is_slow() {
        let answer = |state: &'static str| async move {
            tokio::time::sleep(Duration::from_secs(20)).await;
            state.as_bytes().to_vec()
        };
        assert!(is_stopping(answer("stopping\n")).await);
        assert!(!is_stopping(answer("running\n")).await);
        assert!(!is_stopping(std::future::pending()).await);
    }
}

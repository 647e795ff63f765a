//! Starts and stops the components of a process: a master ([`master`]), which is also a node, a worker ([`agent`]),
//! a development cluster ([`dev`]), or a plugin host for an existing Kubernetes cluster ([`attach`]).

pub mod address;
pub mod admission_only;
pub mod agent;
mod api_server;
pub mod attach;
mod backups;
mod certificates;
mod cidrs;
mod cloud;
mod cluster_cidrs;
mod cluster_record;
mod codes;
mod control_plane;
mod dashboard;
pub mod dev;
pub mod directories;
mod dns;
pub mod driver;
pub mod embedded;
mod encryption;
pub mod flags;
mod handover;
pub mod identity;
pub mod image_service;
pub mod joining;
mod last_known;
pub mod log;
pub mod master;
mod masters;
pub mod migrations;
mod node;
pub mod notes;
mod own_ports;
mod paths;
mod plugin_host;
mod pod_network;
mod policy_files;
pub mod rejoin;
pub mod requirements;
mod role_label;
mod runtime;
mod runtime_class;
mod settings;
mod slow_start;
pub mod stop_service;
mod storage;
mod store;
mod store_health;
mod taints;
mod telemetry;
mod traffic;
mod tunnels;
pub mod user_cache;
mod validation;
mod versions;

pub use dns::run_dns_standby;
pub use last_known::last_known_pods;

use crate::directories::Layout;
use anyhow::Result;
use futures::FutureExt;
use std::sync::Arc;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// How long the components may take to stop after a signal.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(15);

/// The host has another address than the node was started with. The process shuts down and executes itself again.
#[derive(Debug, thiserror::Error)]
#[error("the address of this host has changed to {0}")]
struct AddressChanged(std::net::IpAddr);

/// A failure of the store that a new start repairs. The process shuts down and executes itself again.
#[derive(Debug, thiserror::Error)]
enum Transient {
    #[error("the disk was full")]
    FullDisk,
    #[error("the store lost its leader during the start")]
    LostLeader,
}

/// A group of tasks that are stopped together.
#[derive(Clone, Default)]
struct Tasks {
    tracker: TaskTracker,
    cancel: CancellationToken,
    failure: Arc<parking_lot::Mutex<Option<anyhow::Error>>>,
    shutdown_hooks: Arc<parking_lot::Mutex<Vec<futures::future::BoxFuture<'static, ()>>>>,
}

impl Tasks {
    /// Runs `work` until the group stops.
    fn spawn(&self, work: impl Future + Send + 'static) {
        self.track(self.cancel.clone().run_until_cancelled_owned(work.map(drop).boxed()));
    }

    /// Runs `work`, which must end by itself when the group stops.
    fn track(&self, work: impl Future + Send + 'static) {
        // tokio compiles its task machinery four times for each type of future, so all tasks have the same type.
        self.tracker.spawn(work.map(drop).boxed());
    }

    /// Stops all tasks, and makes the process exit with an error.
    fn fail(&self, error: impl Into<anyhow::Error>) {
        self.failure.lock().get_or_insert_with(|| error.into());
        self.cancel.cancel();
    }

    /// Runs `work` before the tasks are stopped, unless they stop because of a failure. What was added last runs
    /// first, because it depends on the components that were started earlier.
    fn before_shutdown(&self, work: impl Future<Output = ()> + Send + 'static) {
        self.shutdown_hooks.lock().push(Box::pin(work));
    }

    /// Stops all tasks and waits for them, up to a timeout.
    async fn end(&self, what: &str) {
        let shutdown_hooks = std::mem::take(&mut *self.shutdown_hooks.lock());
        for shutdown_hook in shutdown_hooks.into_iter().rev() {
            self.cancel.run_until_cancelled(shutdown_hook).await;
        }
        self.cancel.cancel();
        self.tracker.close();
        if tokio::time::timeout(SHUTDOWN_TIMEOUT, self.tracker.wait()).await.is_err() {
            tracing::warn!(what, seconds = SHUTDOWN_TIMEOUT.as_secs(), "some tasks did not stop in time");
        }
    }
}

/// Returns whether the data directory belongs to a worker.
pub fn is_worker(data: &std::path::Path) -> bool {
    let recorded = Layout::existing(data).and_then(|layout| settings::ClusterSettings::load(&layout));
    matches!(recorded, Ok(Some(cluster)) if cluster.is_of_worker())
}

/// Waits for SIGTERM, SIGINT or SIGPWR.
pub async fn signalled() -> Result<&'static str> {
    let (mut terminate, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    let mut power = signal(SignalKind::from_raw(nix::libc::SIGPWR))?;
    Ok(tokio::select! {
        _ = power.recv() => "SIGPWR",
        _ = terminate.recv() => "SIGTERM",
        _ = interrupt.recv() => "SIGINT",
    })
}

/// Runs `start`, then waits for a signal, for `orlop stop`, or for a component to stop the process.
async fn until_signalled(
    tasks: &Tasks,
    stop_socket: std::path::PathBuf,
    pods: orlop_node::Shutdown,
    moved: impl Future<Output = AddressChanged>,
    start: impl Future<Output = Result<()>>,
) -> Result<()> {
    let stop_requests = stop_service::Listener::bind(&stop_socket).await?;
    let signal = signalled();
    tokio::pin!(signal, moved);
    tokio::select! {
        // Startup may wait for other hosts, so it must be interruptible.
        why = &mut signal => {
            tracing::info!(why = why?, "shutting down before startup has finished");
            return Ok(());
        }
        // `orlop stop` then stops the containers itself.
        _ = stop_requests.accept() => {
            tracing::info!(why = "orlop stop", "shutting down before startup has finished");
            return Ok(());
        }
        moved = &mut moved => return Err(moved.into()),
        started = start => started?,
    }
    let why = tokio::select! {
        why = &mut signal => why?,
        moved = &mut moved => return Err(moved.into()),
        () = tasks.cancel.cancelled() => "a component stopped",
        request = stop_requests.accept() => {
            tracing::info!(why = "orlop stop", "shutting down; stopping all containers");
            tokio::select! {
                why = &mut signal => why?,
                // Even after a failure, the process must exit with success, or it would be started again.
                _ = tasks.cancel.run_until_cancelled(request.perform(&pods)) => return Ok(()),
            }
        }
    };
    if why == "SIGPWR" || why == "SIGTERM" && is_host_shutting_down().await {
        tracing::info!(why, "the host is shutting down; stopping all containers");
        pods.end_pods().await;
    } else {
        tracing::info!(why, "shutting down; containers keep running");
    }
    tasks.failure.lock().take().map_or(Ok(()), Err)
}

/// Returns whether systemd is shutting down the whole host, and not just this service.
async fn is_host_shutting_down() -> bool {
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

/// Runs a supervisor until it receives a signal.
pub fn supervise(config: orlop_supervisor::Config) -> Result<()> {
    block_on(async {
        let tasks = Tasks::default();
        let ended = tokio::select! {
            ended = orlop_supervisor::run(config, tasks.tracker.clone(), tasks.cancel.clone()) => ended.map_err(anyhow::Error::from),
            why = signalled() => why.map(|why| tracing::info!(why, "shutting down")),
        };
        tasks.end("the supervisor").await;
        ended
    })
}

/// Runs `serve` on a new multi-threaded runtime.
fn block_on<T>(serve: impl Future<Output = Result<T>>) -> Result<T> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .on_thread_start(embedded::get().on_thread_start)
        .enable_all()
        .build()?;
    let served = runtime.block_on(serve.boxed_local());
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

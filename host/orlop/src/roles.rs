//! Which parts run in a process, and how they begin and end: a master ([`master`]), which is a node, too, or a node alone
//! ([`agent`]).

pub(crate) mod agent;
mod backups;
mod certificates;
mod cloud;
mod dashboard;
mod dns;
mod encryption;
mod joining;
mod leaving;
pub(crate) mod log;
pub(crate) mod master;
mod masters;
mod node;
pub(crate) mod notes;
mod paths;
mod pod_network;
mod runtime;
mod settings;
mod store;
mod telemetry;
mod traffic;
mod versions;

use anyhow::Result;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// How long the parts may take to end after a signal.
const SHUTDOWN: Duration = Duration::from_secs(15);

/// What runs together and ends together.
#[derive(Clone, Default)]
struct Tasks {
    tracker: TaskTracker,
    cancel: CancellationToken,
    failure: Arc<OnceLock<String>>,
    farewell: Arc<parking_lot::Mutex<Option<futures::future::BoxFuture<'static, ()>>>>,
}

impl Tasks {
    /// Ends all, and the process with an error.
    fn fail(&self, why: String) {
        self.failure.get_or_init(|| why);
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
    start: impl Future<Output = Result<()>>,
) -> Result<()> {
    let signal = signalled();
    tokio::pin!(signal);
    tokio::select! {
        // A start may wait for other machines.
        why = &mut signal => {
            tracing::info!(why = why?, "shutting down before all was started");
            return Ok(());
        }
        started = start => started?,
    }
    let why = tokio::select! {
        why = &mut signal => why?,
        () = tasks.cancel.cancelled() => "a part that ended",
    };
    if pods.is_wanted() && (why == "SIGPWR" || why == "SIGTERM" && machine_stops().await) {
        tracing::info!(why, "the machine shuts down; ending all pods");
        pods.end_pods().await;
    } else {
        tracing::info!(why, "shutting down; containers run on");
    }
    tasks.failure.get().map_or(Ok(()), |why| Err(anyhow::anyhow!("{why}")))
}

/// Whether systemd stops everything, and not just us.
async fn machine_stops() -> bool {
    let asked =
        tokio::process::Command::new("systemctl").arg("is-system-running").kill_on_drop(true).output();
    matches!(tokio::time::timeout(Duration::from_secs(2), asked).await, Ok(Ok(out)) if out.stdout == b"stopping\n")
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

//! `orlop dev`: a control plane with simulated nodes, which an ordinary user runs on loopback.
//!
//! This file has the life of the process and its messages. [`cluster`] lists the parts that it starts.

mod cluster;
mod command;
pub(super) mod directory;
pub mod envtest;
mod kubeconfig;
mod paths;
mod signals;
pub mod watch;

use super::{Tasks, block_on, log};
use crate::embedded;
use crate::flags::dev::DevArgs;
use anyhow::{Context, Result, anyhow, bail, ensure};
use command::{FileLimit, UserCommand};
use directory::Directory;
use envtest::{ApiServerSettings, StandIns};
use kubeconfig::Kubeconfig;
use orlop_simulated_nodes::Cluster;
use signals::Signals;
use std::fmt::Display;
use std::io::Write;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;
use watch::Watcher;

/// As in `env` and `timeout`, this distinguishes a failure of the wrapper from one of its command.
const CLUSTER_FAILED: u8 = 125;
/// A start that takes longer tells the user where the log is.
const SLOW_START: Duration = Duration::from_secs(5);
/// How long the components of a kept cluster may take to save their state. It is short because there is no other server
/// to hand over to, and an interrupted request would wait for the stopped watch cache until its own timeout.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(500);
const DIRECTORY_CHECK_INTERVAL: Duration = Duration::from_secs(1);
const DEFAULT_NODES: usize = 3;
const DEFAULT_ZONES: usize = 3;

/// One run of a development cluster.
struct Session<'a> {
    args: &'a DevArgs,
    /// Set if this process stands in for the kube-apiserver of envtest.
    stand_in: Option<&'a ApiServerSettings>,
    watcher: Watcher,
    directory: &'a Directory,
    kubeconfig: Arc<Kubeconfig>,
    file_limit: FileLimit,
    tasks: Tasks,
    /// The store stops last, so that the other components can write until they have stopped.
    store_tasks: Tasks,
}

/// Runs a cluster until its command exits or, without one, until a signal.
pub fn run(args: &DevArgs, watcher: Watcher) -> ExitCode {
    try_run(args, None, watcher).map(ExitCode::from).unwrap_or_else(|error| {
        say(format!("error: {error:#}"));
        if args.command.is_empty() { ExitCode::FAILURE } else { CLUSTER_FAILED.into() }
    })
}

fn try_run(args: &DevArgs, stand_in: Option<&ApiServerSettings>, watcher: Watcher) -> Result<u8> {
    embedded::plugins()?;
    let filter = log::filter(&args.log)?;
    let nodes = Cluster { ignores_missing_secrets: args.ignore_missing_secrets, ..simulated_nodes(args)? };
    if let Some(missing) = args.policies.as_ref().filter(|directory| !directory.is_dir()) {
        bail!("--policies {}: no such directory", missing.display());
    }
    if let Some(missing) = args.plugin.iter().find(|path| !path.exists()) {
        bail!("--plugin {}: no such file or directory", missing.display());
    }

    // From here on there is something to clean up.
    let blocked = signals::block().context("cannot block signals")?;
    let file_limit = FileLimit::raise().context("cannot read the limit on open files")?;
    let directory = match &args.data_dir {
        Some(path) => Directory::kept(path)?,
        None => {
            Directory::in_tmpdir().context("cannot create a temporary directory; set TMPDIR or --data-dir")?
        }
    };
    directory.check_free_space()?;
    ensure!(
        args.command.is_empty() || fits_in_variable(directory.layout.data()),
        "KUBECONFIG cannot name a file in {}, because `:` separates its files; choose another --data-dir or TMPDIR",
        directory.layout.data().display()
    );
    log::init_file(filter, &directory.layout.log())?;

    let session = Session {
        args,
        stand_in,
        watcher,
        directory: &directory,
        kubeconfig: Arc::new(Kubeconfig::new(&directory.layout)),
        file_limit,
        tasks: Tasks::default(),
        store_tasks: Tasks::default(),
    };
    block_on(async {
        let signals = Signals::new(&blocked).context("cannot receive signals")?;
        let ended = session.serve(nodes, &signals).await;
        session.stop().await;
        ended
    })
}

fn fits_in_variable(directory: &Path) -> bool {
    std::env::join_paths([directory]).is_ok()
}

fn simulated_nodes(args: &DevArgs) -> Result<Cluster> {
    let Some(file) = &args.scenario else {
        let mut cluster = Cluster::uniform(
            args.nodes.unwrap_or(DEFAULT_NODES),
            args.zones.unwrap_or(DEFAULT_ZONES),
            args.gpus.unwrap_or(0),
        );
        cluster.is_default = args.nodes.is_none() && args.zones.is_none() && args.gpus.is_none();
        cluster.has_default_count = args.nodes.is_none();
        return Ok(cluster);
    };

    let scenario = orlop_simulator::ScenarioCluster::read(file, jiff::Timestamp::now())
        .context("cannot use --scenario")?;
    if let Some(notice) = scenario.notice {
        say(format!("note: {notice}"));
    }
    Ok(Cluster { nodes: scenario.nodes, objects: scenario.objects, ..Cluster::default() })
}

impl Session<'_> {
    /// Starts the cluster, and returns the exit code when it should stop.
    async fn serve(&self, nodes: Cluster, signals: &Signals) -> Result<u8> {
        let stopped = &self.tasks.cancel;

        tokio::select! {
            biased;
            received = signals.next() => {
                let code = signals::exit_code(received?.signal as i32);
                return Ok(if self.args.command.is_empty() { 0 } else { code });
            }
            () = stopped.cancelled() => return Err(self.failure()),
            started = self.start(nodes) => started?,
        }

        let mut running = std::pin::pin!(self.run_command(signals));
        let code = tokio::select! {
            code = &mut running => code?,
            () = self.watch_directory() => running.await?,
        };
        if stopped.is_cancelled() { Err(self.failure()) } else { Ok(code) }
    }

    /// Runs the command or, without one, waits for a signal.
    async fn run_command(&self, signals: &Signals) -> Result<u8> {
        let stopped = &self.tasks.cancel;
        if let Some(stand_in) = self.stand_in {
            stopped.run_until_cancelled(stand_in.serve(signals)).await.transpose()?;
            return Ok(0);
        }
        let Some((program, arguments)) = self.args.command.split_first() else {
            self.print_next_steps();
            stopped.run_until_cancelled(signals.next()).await.transpose()?;
            return Ok(0);
        };

        let layout = &self.directory.layout;
        let stand_ins = StandIns::install(self.args, layout, &cluster::plugin_cache(self))
            .context("cannot create the programs for envtest")?;
        let variables = stand_ins.variables();

        let command = UserCommand { program, arguments, variables, layout, file_limit: self.file_limit };
        let code = command.run(signals, stopped).await?;
        stand_ins.report(code == 0)?;
        Ok(code)
    }

    /// Keeps the kubeconfig current. Stops the cluster if its directory is gone, because a new one may take the path.
    async fn watch_directory(&self) {
        while !self.directory.is_gone() {
            self.kubeconfig.refresh();
            orlop_polling::tick(DIRECTORY_CHECK_INTERVAL).await;
        }

        self.tasks.fail(anyhow!("{} was removed or moved", self.directory.layout.data().display()));
    }

    async fn start(&self, nodes: Cluster) -> Result<()> {
        let mut starting = std::pin::pin!(cluster::start(self, nodes));

        let (url, count) = match tokio::time::timeout(SLOW_START, &mut starting).await {
            Ok(started) => started?,
            Err(_) => {
                say(format!("Still starting. The log is {}", self.directory.layout.log().display()));
                starting.await?
            }
        };

        let noun = if count == 1 { "node" } else { "nodes" };
        say(format!("Orlop is ready at {url}, with {count} simulated {noun}."));
        Ok(())
    }

    /// Closes the store. Tasks that are still running are dropped with the runtime, which loses no acknowledged write.
    async fn stop(&self) {
        tracing::info!("shutting down");
        self.tasks.cancel.cancel();
        self.tasks.tracker.close();

        if !self.directory.is_temporary() {
            let _ = tokio::time::timeout(DRAIN_TIMEOUT, self.tasks.tracker.wait()).await;
        }
        self.store_tasks.end("the store").await;
    }

    fn print_next_steps(&self) {
        let layout = &self.directory.layout;
        let fate = if self.directory.is_temporary() { "deletes" } else { "keeps" };

        say("In another terminal:\n");
        let file = shell_word(&layout.kubeconfig());
        if fits_in_variable(layout.data()) {
            say(format!("  export KUBECONFIG={file}\n  kubectl get nodes\n  orlop dashboard\n"));
        } else {
            say(format!("  kubectl --kubeconfig {file} get nodes\n"));
        }
        say(format!("The log is {}", layout.log().display()));
        say(format!("Ctrl-C stops the cluster and {fate} its data."));
    }

    fn failure(&self) -> anyhow::Error {
        let cause = self.tasks.failure.lock().take().unwrap_or_else(|| anyhow!("a component stopped"));
        cause.context("the cluster has failed")
    }
}

/// Prints a line to standard error. Unlike `eprintln!`, it does not panic if that is closed.
fn say(message: impl Display) {
    let _ = std::io::stderr().write_all(format!("{message}\n").as_bytes());
}

fn shell_word(path: &Path) -> String {
    let text = path.to_string_lossy();
    let is_plain = text.chars().all(|c| c.is_alphanumeric() || "/._-".contains(c));
    if is_plain { text.into_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

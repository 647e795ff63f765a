//! `orlop dev --plugin`: keeps a cluster's plugins up to date with their project directories.

use anyhow::{Result, anyhow};
use std::path::PathBuf;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

/// The projects to watch, and the cluster that runs them.
#[derive(Debug)]
pub(crate) struct Options {
    /// The project directories.
    pub(crate) directories: Vec<PathBuf>,
    /// An administrator's kubeconfig, which is read once at the start.
    pub(crate) kubeconfig: PathBuf,
    /// The cluster's cache of compiled plugins.
    pub(crate) plugin_cache: PathBuf,
    /// A directory from which the cluster reads the modules. It is created if it is missing.
    pub(crate) modules: PathBuf,
}

/// Builds and loads each plugin, and does so again after each change, until `stop` is cancelled.
///
/// `first_load` receives the result of the first attempt; watching continues even if that has failed. All output goes
/// to standard error. Await this future after cancelling it, so that no compiler is left running.
pub(crate) async fn run(options: Options, first_load: oneshot::Sender<Result<()>>, stop: CancellationToken) {
    let result = if options.directories.is_empty() { Ok(()) } else { Err(anyhow!("cannot load {options:?}")) };
    let _ = first_load.send(result);
    stop.cancelled().await;
}

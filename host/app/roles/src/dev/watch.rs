//! The interface to the watcher of `--plugin`, which belongs to the plugin commands.

use anyhow::Result;
use futures::future::BoxFuture;
use std::path::PathBuf;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

/// Reports the result of the first load, and then reloads the plugins after each change until it is cancelled.
pub type Watcher = fn(Options, oneshot::Sender<Result<()>>, CancellationToken) -> BoxFuture<'static, ()>;

/// The projects to watch, and the cluster that runs them.
#[derive(Debug)]
pub struct Options {
    /// The source files and directories.
    pub paths: Vec<PathBuf>,
    /// An administrator's kubeconfig, which is read once at the start.
    pub kubeconfig: PathBuf,
    /// The cluster's cache of compiled plugins. It is not watched, even if it is inside a project.
    pub plugin_cache: PathBuf,
    /// A directory from which the cluster reads the modules. It is created if it is missing. Its parent is the data
    /// directory, which is not watched either.
    pub modules: PathBuf,
}

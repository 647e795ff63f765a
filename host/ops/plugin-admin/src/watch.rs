//! Keeps a cluster's plugins up to date with their source files and directories.
//!
//! Each project has its own loop, which builds, installs, and waits for a change. No failure ends that loop.

mod build;
mod changes;
mod crds;
mod install;
mod output;

use crate::{Session, Verdict};
use anyhow::{Result, ensure};
use changes::Changes;
use futures::future::{BoxFuture, join, join_all};
use install::{Cluster, Installation};
use orlop_plugin_tools::languages::language_of;
use orlop_plugin_tools::project::Project;
use output::Output;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf, absolute};
use std::time::Duration;
use tokio::sync::oneshot;

/// How often the plugin's status is checked, and the sources of a large project.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Builds a project with a cache of compiled plugins, and returns its module. Dropping the future ends the build.
pub type Build = fn(project: PathBuf, plugin_cache: PathBuf) -> BoxFuture<'static, Result<Vec<u8>>>;

/// Receives one line, which can contain any text of a plugin.
pub type WriteLine = fn(String) -> BoxFuture<'static, ()>;

pub struct Options {
    /// The source files and directories.
    pub paths: Vec<PathBuf>,
    /// The cluster's cache of compiled plugins. It is not watched.
    pub plugin_cache: PathBuf,
    /// A directory from which the cluster reads the modules. Its parent is not watched either.
    pub modules: PathBuf,
    pub build: Build,
    pub write_line: WriteLine,
}

/// Builds and loads each plugin, and does so again after each change, until the future is dropped.
///
/// `first_load` receives the result of the first attempt; watching continues even if a plugin has failed.
pub async fn run(
    options: &Options,
    connect: impl Future<Output = Result<Session>>,
    first_load: oneshot::Sender<Result<()>>,
) {
    match open(options, connect).await {
        Ok(cluster) => watch_all(options, &cluster, first_load).await,
        Err(error) => _ = first_load.send(Err(error)),
    }
}

async fn open(options: &Options, connect: impl Future<Output = Result<Session>>) -> Result<Cluster> {
    let projects = options.paths.iter().map(|path| resolve(path)).collect::<Result<BTreeSet<_>, _>>()?;
    Ok(Cluster::new(connect.await?, projects, absolute(&options.modules)?))
}

/// Returns the absolute path of a project, which need not exist yet. A link to a file is kept, as it names the plugin.
fn resolve(path: &Path) -> std::io::Result<PathBuf> {
    let path = absolute(Project::load(path).map_or_else(|_| path.to_owned(), |project| project.path()))?;
    let canonical = match (path.parent(), path.file_name()) {
        (Some(parent), Some(name)) if is_single_file(&path) => parent.canonicalize().map(|it| it.join(name)),
        _ => path.canonicalize(),
    };
    Ok(canonical.unwrap_or(path))
}

fn is_single_file(project: &Path) -> bool {
    !project.is_dir() && language_of(project).is_some()
}

async fn watch_all(options: &Options, cluster: &Cluster, first_load: oneshot::Sender<Result<()>>) {
    // Output that is redirected into a project would otherwise start one build after another.
    let mut excluded = vec!["/dev/stdout".into(), "/dev/stderr".into(), options.plugin_cache.clone()];
    excluded.extend(options.modules.parent().map(Path::to_owned));

    let mut loops = Vec::new();
    let mut results = Vec::new();
    for project in cluster.projects() {
        let (sender, is_loaded) = oneshot::channel();
        loops.push(watch(cluster, project, options, Changes::new(project, excluded.clone()), sender));
        results.push(async move {
            ensure!(
                is_loaded.await?,
                "cannot load the plugin in {}; see the messages above",
                project.display()
            );
            Ok(())
        });
    }

    let report = async { first_load.send(join_all(results).await.into_iter().collect()) };
    let _ = join(join_all(loops), report).await;
}

async fn watch(
    cluster: &Cluster,
    project: &Path,
    options: &Options,
    mut changes: Changes,
    first_load: oneshot::Sender<bool>,
) {
    let output = Output::new(project, options.write_line);
    let mut installation = Installation::new(cluster, project, output.clone());

    changes.poll(&output).await;
    output.print("building").await;
    let _ =
        first_load.send(reload(cluster, project, options, &mut installation, &mut changes, &output).await);

    loop {
        if let Err(error) = installation.refresh().await {
            output.error(&error).await;
        }

        if let Some(file) = changes.wait(POLL_INTERVAL, &output).await {
            output.print(&format!("{} changed; building", file.display())).await;
            reload(cluster, project, options, &mut installation, &mut changes, &output).await;
        }
    }
}

/// Builds and installs a project, and reports any failure. Returns whether the cluster has accepted the plugin.
async fn reload(
    cluster: &Cluster,
    project: &Path,
    options: &Options,
    installation: &mut Installation<'_>,
    changes: &mut Changes,
    output: &Output,
) -> bool {
    let built = build::build(cluster.environment(), options, project).await;
    changes.set_result(built.as_ref().ok().map(|module| &module.files[..]));
    changes.skip_regenerated().await;

    let result = match built {
        Ok(module) => installation.update(module).await,
        Err(error) => Err(error),
    };
    if let Err(error) = &result {
        output.error(error).await;
    }
    matches!(result, Ok(Verdict::Success))
}

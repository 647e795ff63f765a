//! `orlop dev --plugin`: keeps a cluster's plugins up to date with their source files and directories.
//!
//! Each project has its own loop, which builds, installs, and waits for a change. No failure ends that loop.

pub(super) mod build;
mod changes;
mod crds;
mod install;
mod output;

use super::{ClusterFlags, Verdict, api};
use anyhow::{Result, ensure};
use changes::Changes;
use futures::future::{BoxFuture, join, join_all};
use install::{Cluster, Installation};
use orlop_plugin_tools::languages::language_of;
use orlop_plugin_tools::project::Project;
use orlop_roles::dev::watch::Options;
use output::Output;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf, absolute};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

/// How often the plugin's status is checked, and the sources of a large project.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Builds and loads each plugin, and does so again after each change, until `stop` is cancelled.
///
/// `first_load` receives the result of the first attempt; watching continues even if that has failed. All output goes
/// to standard error. Cancelling or dropping this future kills the running builds.
pub(crate) fn start(
    options: Options,
    first_load: oneshot::Sender<Result<()>>,
    stop: CancellationToken,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        match connect(&options).await {
            Ok(cluster) => _ = stop.run_until_cancelled(watch_all(&options, &cluster, first_load)).await,
            Err(error) => _ = first_load.send(Err(error)),
        }
        stop.cancelled().await;
    })
}

async fn connect(options: &Options) -> Result<Cluster> {
    let projects = options.paths.iter().map(|path| resolve(path)).collect::<Result<BTreeSet<_>, _>>()?;

    let plugins = api::plugins(&ClusterFlags::file(options.kubeconfig.clone())).await?;
    Ok(Cluster::new(plugins, projects, absolute(&options.modules)?))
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
        loops.push(watch(
            cluster,
            project,
            &options.plugin_cache,
            Changes::new(project, excluded.clone()),
            sender,
        ));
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
    plugin_cache: &Path,
    mut changes: Changes,
    first_load: oneshot::Sender<bool>,
) {
    let output = Output::new(project);
    let mut installation = Installation::new(cluster, project, output.clone());

    changes.poll(&output).await;
    output.print("building").await;
    let _ = first_load.send(reload(project, plugin_cache, &mut installation, &mut changes, &output).await);

    loop {
        if let Err(error) = installation.refresh().await {
            output.error(&error).await;
        }

        if let Some(file) = changes.wait(POLL_INTERVAL, &output).await {
            output.print(&format!("{} changed; building", file.display())).await;
            reload(project, plugin_cache, &mut installation, &mut changes, &output).await;
        }
    }
}

/// Builds and installs a project, and reports any failure. Returns whether the cluster has accepted the plugin.
async fn reload(
    project: &Path,
    plugin_cache: &Path,
    installation: &mut Installation<'_>,
    changes: &mut Changes,
    output: &Output,
) -> bool {
    let built = build::build(project, plugin_cache).await;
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

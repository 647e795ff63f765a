//! `orlop dev --plugin`.

pub(super) mod build;

use super::ClusterFlags;
use super::connection::connect;
use crate::terminal::printable;
use anyhow::Result;
use futures::future::BoxFuture;
use orlop_plugin_admin::watch;
use orlop_roles::dev::watch::Options;
use tokio::io::AsyncWriteExt;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

/// Builds and loads each plugin, and does so again after each change, until `stop` is cancelled.
///
/// `first_load` receives the result of the first attempt; watching continues even if that has failed. All output goes
/// to standard error. Cancelling or dropping this future kills the running builds.
pub(crate) fn start(
    options: Options,
    first_load: oneshot::Sender<Result<()>>,
    stop: CancellationToken,
) -> BoxFuture<'static, ()> {
    let connection = ClusterFlags::file(options.kubeconfig);
    let options = watch::Options {
        paths: options.paths,
        plugin_cache: options.plugin_cache,
        modules: options.modules,
        build: |project, plugin_cache| Box::pin(build::build(project, plugin_cache)),
        write_line: |line| Box::pin(write_line(line)),
    };

    Box::pin(async move {
        stop.run_until_cancelled(watch::run(&options, connect(&connection), first_load)).await;
        stop.cancelled().await;
    })
}

/// A reader that is slow or gone does not affect the cluster, which shares this runtime.
async fn write_line(line: String) {
    let line = printable(&line) + "\n";
    let mut stderr = tokio::io::stderr();
    let _ = stderr.write_all(line.as_bytes()).await;
    let _ = stderr.flush().await;
}

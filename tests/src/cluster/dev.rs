//! A cluster of `orlop dev`, for tests that need only the API.

use super::{Cluster, FIRST_START, binary, copy_policies, plugin_cache};
use crate::host_dir::HostDir;
use crate::within;
use anyhow::{Context, Result};
use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

impl Cluster {
    /// Starts `orlop dev ARGS` on loopback, and waits until it is ready. It needs no root, and its nodes are simulated.
    ///
    /// The command's own messages go to `dev.log` in [`Cluster::dir`].
    ///
    /// # Errors
    /// As [`Cluster::start`].
    pub fn dev(args: &[&str]) -> Result<Self> {
        let dir = HostDir::unmounted()?;
        copy_policies(dir.path())?;
        symlink("data/orlop.log", dir.path().join("orlop.log"))?;

        let mut cluster = Self {
            containerd: None,
            netns: None,
            dir: Arc::new(dir),
            case_namespace: None,
            args: args.iter().map(|arg| (*arg).to_owned()).collect(),
            server: None,
            server_url: String::new(),
            time_to_serve: Duration::ZERO,
        };
        cluster.spawn_dev()?;
        Ok(cluster)
    }

    pub(super) fn spawn_dev(&mut self) -> Result<()> {
        // The kubeconfig signals readiness, and a killed server leaves it behind.
        if self.kubeconfig().exists() {
            fs::remove_file(self.kubeconfig())?;
        }

        let log_file = self.dir().join("dev.log");
        let log = File::options().create(true).append(true).open(&log_file)?;
        let mut command = Command::new(binary()?);
        command.arg("dev").arg("--data-dir").arg(self.dir().join("data"));
        command.arg("--policies").arg(self.dir().join("policies"));
        if !self.args.iter().any(|arg| arg == "--plugin-cache") {
            command.arg("--plugin-cache").arg(plugin_cache()?);
        }
        command.args(&self.args).stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);

        let begin = Instant::now();
        self.server = Some(command.spawn().context("cannot start orlop")?);
        within(FIRST_START, "`orlop dev` to be ready", || {
            self.ensure_running()?;
            Ok(self.kubeconfig().is_file().then_some(()))
        })
        .with_context(|| fs::read_to_string(&log_file).unwrap_or_default() + &self.log_tail())?;
        self.time_to_serve = begin.elapsed();

        let kubeconfig = kube::config::Kubeconfig::read_from(self.kubeconfig())?;
        let url = kubeconfig.clusters.into_iter().find_map(|named| named.cluster?.server);
        self.server_url = url.context("the kubeconfig has no server")?;
        Ok(())
    }
}

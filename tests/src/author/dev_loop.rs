//! `orlop dev --plugin` with an author's compilers and caches.

use super::Project;
use crate::{Output, Running, capture, eventually, kubectl, succeed, within};
use anyhow::{Context, Result, bail, ensure};
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;
use tempfile::TempDir;

/// The first build compiles an SDK or an interpreter, while other tests run.
const BUILD_TIMEOUT: Duration = Duration::from_secs(900);

/// A development cluster that reloads a project on each save.
pub struct DevLoop {
    process: Running,
    directory: TempDir,
}

impl DevLoop {
    /// Starts `orlop dev --plugin .` in a project, and waits until the plugin is active.
    pub fn start(project: &Project) -> Result<Self> {
        Self::start_with(project.command("orlop")?.args(["dev", "--plugin", "."]))
    }

    /// Like [`Self::start`], for a command line of `orlop dev` without a data directory.
    pub fn start_with(command: &mut Command) -> Result<Self> {
        let directory = tempfile::tempdir()?;
        let log = File::create(directory.path().join("dev.log"))?;
        command.arg("--data-dir").arg(directory.path().join("data"));
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);

        let mut this = Self { process: Running(command.spawn()?), directory };
        this.wait_for_revision(1)?;
        this.wait_for_output("export KUBECONFIG=")?;
        Ok(this)
    }

    pub fn wait_for_revision(&mut self, revision: u32) -> Result<()> {
        self.wait_for_output(&format!("is Active (revision {revision})"))
    }

    pub fn kubeconfig(&self) -> PathBuf {
        self.directory.path().join("data/admin.kubeconfig")
    }

    /// Runs kubectl, regardless of its exit code. The arguments are separated by spaces.
    pub fn try_kubectl(&self, line: &str) -> Result<Output> {
        let mut kubectl = kubectl::with_fast_start(Command::new("kubectl"));
        kubectl.env("KUBECONFIG", self.kubeconfig());
        capture(kubectl.env("HOME", self.directory.path()).args(line.split(' ')))
    }

    /// Like [`Self::try_kubectl`], for a command that must succeed. Returns its standard output.
    pub fn kubectl(&self, line: &str) -> Result<String> {
        let output = self.try_kubectl(line)?;
        ensure!(output.success, "`kubectl {line}` failed: {}\n{}", output.stderr, self.output());
        Ok(output.stdout)
    }

    /// Presses Ctrl-C, and expects exit code 0.
    pub fn interrupt(mut self) -> Result<()> {
        succeed(Command::new("kill").args(["-INT", &self.process.0.id().to_string()]))?;
        let status = eventually("`orlop dev` to exit", || Ok(self.process.0.try_wait()?))?;
        ensure!(status.success(), "`orlop dev` exited with {status}:\n{}", self.output());
        Ok(())
    }

    /// The messages of the command, the compiler and the plugin.
    pub fn output(&self) -> String {
        fs::read_to_string(self.directory.path().join("dev.log")).unwrap_or_default()
    }

    fn wait_for_output(&mut self, wanted: &str) -> Result<()> {
        within(BUILD_TIMEOUT, &format!("`orlop dev` to print `{wanted}`"), || {
            if let Some(status) = self.process.0.try_wait()? {
                bail!("`orlop dev` exited with {status}");
            }

            // It would keep watching for the next save.
            let output = self.output();
            ensure!(!output.contains("the build failed"), "the plugin does not build");
            Ok(output.contains(wanted).then_some(()))
        })
        .with_context(|| self.output())
    }
}

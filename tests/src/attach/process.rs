//! An `orlop` command that runs as `nobody` on the control plane's host.

use super::{Cluster, User};
use crate::{Running, capture, eventually, succeed, within};
use anyhow::{Result, bail, ensure};
use std::fs;
use std::process::{Command, ExitStatus, Stdio};
use std::time::Duration;
use tempfile::NamedTempFile;

const START_TIMEOUT: Duration = Duration::from_secs(300);

/// When it is dropped, the process is killed and the end of its log is printed.
pub struct Process {
    child: Running,
    command: Command,
    log: NamedTempFile,
    readiness_url: Option<String>,
}

impl Process {
    pub(super) fn start(
        c: &Cluster,
        user: &User,
        args: &[&str],
        readiness_url: Option<String>,
    ) -> Result<Self> {
        let kubeconfig = NamedTempFile::new_in(c.dir())?.into_temp_path().keep()?;
        fs::copy(user.kubeconfig(), &kubeconfig)?;
        succeed(Command::new("chown").arg("nobody").arg(&kubeconfig))?;

        let log = NamedTempFile::new()?;
        let mut command = c.control_plane.netns.command("setpriv");
        command.args(["--reuid=nobody", "--regid=nogroup", "--clear-groups", "./orlop"]).args(args);
        command.env_clear().env("HOME", c.dir()).env("KUBECONFIG", kubeconfig).current_dir(c.dir());
        command.stdin(Stdio::null()).stdout(log.as_file().try_clone()?).stderr(log.as_file().try_clone()?);

        let mut process = Self { child: Running(command.spawn()?), command, log, readiness_url };
        process.wait_until_ready()?;
        Ok(process)
    }

    /// The standard output and error of all its runs.
    pub fn log(&self) -> Result<String> {
        Ok(fs::read_to_string(&self.log)?)
    }

    pub fn wait(&mut self) -> Result<ExitStatus> {
        eventually("orlop to exit", || Ok(self.child.0.try_wait()?))
    }

    pub fn kill(&mut self) -> Result<()> {
        self.child.0.kill()?;
        self.wait().map(drop)
    }

    /// Sends SIGTERM.
    pub fn terminate(&self) -> Result<()> {
        succeed(Command::new("kill").arg(self.child.0.id().to_string())).map(drop)
    }

    /// Sends SIGTERM, and expects exit code 0.
    pub fn stop(&mut self) -> Result<()> {
        self.terminate()?;
        let status = self.wait()?;
        ensure!(status.success(), "orlop stopped with {status}");
        Ok(())
    }

    /// Kills the process if it still runs, and starts it again.
    pub fn restart(&mut self) -> Result<()> {
        self.kill()?;
        self.child = Running(self.command.spawn()?);
        self.wait_until_ready()
    }

    fn wait_until_ready(&mut self) -> Result<()> {
        let Some(url) = &self.readiness_url else { return Ok(()) };
        within(START_TIMEOUT, "orlop to be ready", || {
            if let Some(status) = self.child.0.try_wait()? {
                bail!("orlop exited with {status}");
            }
            Ok(capture(Command::new("curl").args(["-fm5", "--noproxy", "*", url]))?.success.then_some(()))
        })
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let log = self.log().unwrap_or_default();
        let tail: Vec<_> = log.lines().skip(log.lines().count().saturating_sub(60)).collect();
        eprintln!("--- end of orlop's log ---\n{}", tail.join("\n"));
    }
}

//! The host of one cluster: a network namespace, a directory and processes.

use crate::process::{self, Process};
use anyhow::{Context, Result};
use nix::sched::{CloneFlags, unshare};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use tempfile::TempDir;

/// The host's address, on a link that leads nowhere.
pub(crate) const ADDRESS: &str = "192.0.2.2";
/// `/tmp` is often in memory, where a sync costs nothing.
const DATA_ROOT: &str = "/var/tmp";

/// Dropping it removes everything except the logs.
pub(crate) struct Host {
    directory: TempDir,
    logs: PathBuf,
    processes: Vec<Process>,
    cleanup: Option<Command>,
}

impl Host {
    /// Moves this thread to a new network namespace. That has no name, so the kernel removes it with its last process.
    pub(crate) fn new(logs: &Path) -> Result<Self> {
        fs::create_dir_all(logs).with_context(|| format!("cannot create {}", logs.display()))?;

        unshare(CloneFlags::CLONE_NEWNET).context("cannot create a network namespace")?;
        for line in [
            "link set lo up",
            "link add eth0 type veth peer name gateway",
            &format!("address add {ADDRESS}/24 dev eth0"),
            "link set gateway up",
            "link set eth0 up",
            "route add default dev eth0",
        ] {
            process::output(process::command("ip").args(line.split(' ')))?;
        }

        let directory = TempDir::with_prefix_in("orlop-versus-", DATA_ROOT)?;
        Ok(Self { directory, logs: logs.to_owned(), processes: Vec::new(), cleanup: None })
    }

    /// The working directory of the servers.
    pub(crate) fn directory(&self) -> &Path {
        self.directory.path()
    }

    pub(crate) fn spawn(&mut self, name: &str, program: &Path, args: &[&str]) -> Result<()> {
        let log = self.logs.join(format!("{name}.log"));
        self.processes.push(Process::spawn(program, args, self.directory(), log)?);
        Ok(())
    }

    /// The server that was started last.
    pub(crate) fn newest(&self) -> Result<&Process> {
        self.processes.last().context("no server is running")
    }

    pub(crate) fn kill_newest(&mut self) {
        self.processes.pop();
    }

    /// Sets a command to run after the servers are killed.
    pub(crate) fn clean_up_with(&mut self, command: Command) {
        self.cleanup = Some(command);
    }

    /// Awaits `work`, but fails as soon as a server exits. Every error names the logs.
    pub(crate) async fn supervise<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let exit = async {
            loop {
                self.processes.iter().try_for_each(Process::ensure_running)?;
                tokio::time::sleep(Duration::from_millis(500)).await;
            }
        };
        let result = tokio::select! {
            result = work => result,
            result = exit => result,
        };

        result.with_context(|| {
            let logs: Vec<_> = self.processes.iter().map(|process| process.log.to_string_lossy()).collect();
            format!("the run failed (see {})", logs.join(", "))
        })
    }

    pub(crate) fn cpu_time(&self) -> Result<Duration> {
        self.processes.iter().map(Process::cpu_time).sum()
    }

    pub(crate) fn resident_mib(&self) -> Result<f64> {
        self.processes.iter().map(Process::resident_mib).sum()
    }

    pub(crate) fn proportional_mib(&self) -> Result<f64> {
        self.processes.iter().map(Process::proportional_mib).sum()
    }

    /// The sum of the processes' peaks, which need not have been at the same time.
    pub(crate) fn peak_resident_mib(&self) -> Result<f64> {
        self.processes.iter().map(Process::peak_resident_mib).sum()
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        self.processes.clear();
        if let Some(command) = &mut self.cleanup
            && let Err(error) = process::output(command)
        {
            eprintln!("warning: {error:#}");
        }
    }
}

/// The hardware and the kernel.
pub(crate) fn describe() -> Result<String> {
    let cpus = std::thread::available_parallelism()?;
    let cpuinfo = fs::read_to_string("/proc/cpuinfo")?;
    let model = process::field(&cpuinfo, "model name").unwrap_or(std::env::consts::ARCH);
    let gib = process::mib(&fs::read_to_string("/proc/meminfo")?, "MemTotal")? / 1024.0;
    let release = fs::read_to_string("/proc/sys/kernel/osrelease")?;
    let kernel = release.trim().split('-').next().unwrap_or_default();

    Ok(format!("{cpus} CPUs ({model}), {gib:.0} GiB of memory, Linux {kernel}"))
}

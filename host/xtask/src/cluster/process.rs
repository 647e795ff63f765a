//! A background `orlop` process, with its data, log and process ID in one directory.

use super::wait;
use crate::shell::{run, which};
use anyhow::{Context, Result, bail};
use std::fs::{self, File};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// The files of a process, whether or not it is running.
pub(super) struct Process {
    directory: PathBuf,
}

/// A process that an earlier `up` started.
pub(super) struct Running {
    pub(super) pid: u32,
}

impl Process {
    pub(super) fn new(directory: PathBuf) -> Self {
        Self { directory }
    }

    pub(super) fn directory(&self) -> &Path {
        &self.directory
    }

    pub(super) fn data(&self) -> PathBuf {
        self.directory.join("data")
    }

    pub(super) fn log(&self) -> PathBuf {
        self.directory.join("orlop.log")
    }

    pub(super) fn kubeconfig(&self) -> PathBuf {
        self.data().join("admin.kubeconfig")
    }

    fn pid_file(&self) -> PathBuf {
        self.directory.join("orlop.pid")
    }

    /// The process is recognized by its data directory, because its binary may have been replaced or removed.
    pub(super) fn running(&self) -> Option<Running> {
        let pid: u32 = fs::read_to_string(self.pid_file()).ok()?.trim().parse().ok()?;
        let arguments = fs::read(format!("/proc/{pid}/cmdline")).ok()?;

        let mut from_flag =
            arguments.split(|byte| *byte == 0).skip_while(|argument| *argument != b"--data-dir");
        (from_flag.nth(1)? == self.data().as_os_str().as_bytes()).then_some(Running { pid })
    }

    /// Starts `command`, which must exec the binary, in a new session, and waits with `ready`.
    pub(super) fn start(
        &self,
        mut command: Command,
        mut ready: impl FnMut(&mut Started<'_>) -> Result<()>,
    ) -> Result<()> {
        let log = File::options().create(true).append(true).open(self.log())?;
        command.current_dir("/").stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let child = command.spawn().context("cannot start orlop")?;
        fs::write(self.pid_file(), format!("{}\n", child.id()))?;
        let mut started = Started { child, process: self };
        let result = ready(&mut started);
        if result.is_err() {
            let _ = started.child.kill();
            let _ = fs::remove_file(self.pid_file());
        }
        result
    }

    /// Waits until the API of this master is ready.
    pub(super) fn wait_for_api(&self, started: &mut Started<'_>) -> Result<()> {
        wait("the API to be ready", Duration::from_secs(60), || {
            started.check_alive()?;
            Ok(self.kubeconfig().is_file()
                && self.kubectl().args(["get", "--raw", "/readyz"]).output()?.status.success())
        })
    }

    pub(super) fn kubectl(&self) -> Command {
        let mut command = Command::new(which("kubectl").unwrap_or_else(|| "kubectl".into()));
        command.arg("--kubeconfig").arg(self.kubeconfig()).stdin(Stdio::null());
        command
    }

    /// Imports images into this node.
    pub(super) fn import(&self, binary: &Path, images: &Path) -> Result<()> {
        run(Command::new(binary)
            .args(["image", "import"])
            .arg(images)
            .arg("--data-dir")
            .arg(self.data())
            .stdout(Stdio::null()))
    }

    /// Resident memory, if the process is running.
    pub(super) fn resident_mib(&self) -> Option<u64> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.running()?.pid)).ok()?;
        let line = status.lines().find(|l| l.starts_with("VmRSS:"))?;
        let kib: u64 = line.split_whitespace().nth(1)?.parse().ok()?;
        Some(kib / 1024)
    }
}

/// A process that has just started, and may still exit immediately.
pub(super) struct Started<'p> {
    child: Child,
    process: &'p Process,
}

impl Started<'_> {
    /// Fails with the end of the log if the process has exited.
    pub(super) fn check_alive(&mut self) -> Result<()> {
        let Some(status) = self.child.try_wait()? else { return Ok(()) };
        let file = self.process.log();
        let log = fs::read_to_string(&file).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        let tail = lines.get(lines.len().saturating_sub(15)..).unwrap_or_default().join("\n");
        bail!("orlop exited during startup ({status}). The end of {}:\n\n{tail}", file.display());
    }
}

impl Running {
    /// Whether it runs the file that is at `binary` now.
    pub(super) fn runs(&self, binary: &Path) -> bool {
        let identity = |path: &Path| fs::metadata(path).ok().map(|file| (file.dev(), file.ino()));
        identity(Path::new(&format!("/proc/{}/exe", self.pid)))
            .is_some_and(|own| identity(binary) == Some(own))
    }

    /// Stops the process. Its containers keep running.
    pub(super) fn stop(&self) -> Result<()> {
        let pid = self.pid.to_string();
        run(Command::new("kill").arg(&pid))?;
        let exe = PathBuf::from(format!("/proc/{pid}/exe"));
        let gone = || Ok(fs::read_link(&exe).is_err());
        if wait("orlop to stop", Duration::from_secs(20), gone).is_err() {
            run(Command::new("kill").args(["-9", &pid]))?;
            wait("orlop to stop", Duration::from_secs(10), gone)?;
        }
        Ok(())
    }
}

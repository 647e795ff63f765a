//! Child processes and their resource usage.

use anyhow::{Context, Result, bail, ensure};
use nix::sys::signal::{Signal, killpg};
use nix::sys::wait::{Id, WaitPidFlag, WaitStatus, waitid};
use nix::time::ClockId;
use nix::unistd::Pid;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// The unit of times in `/proc`.
const CLOCK_TICK: Duration = Duration::from_millis(10);

/// A server, which is killed with its children when this value is dropped.
pub(crate) struct Process {
    child: Child,
    pub(crate) log: PathBuf,
}

impl Process {
    pub(crate) fn spawn(program: &Path, args: &[&str], directory: &Path, log: PathBuf) -> Result<Self> {
        let file = File::create(&log).with_context(|| format!("cannot create {}", log.display()))?;

        // The server must not survive even a SIGKILL of the benchmark.
        let mut command = isolated("setpriv");
        command.arg("--pdeathsig=KILL").arg(program).args(args);
        command.current_dir(directory).stdout(file.try_clone()?).stderr(file);
        let child = command.spawn().context("cannot run setpriv: install util-linux")?;
        Ok(Self { child, log })
    }

    fn pid(&self) -> Pid {
        Pid::from_raw(self.child.id().cast_signed())
    }

    pub(crate) fn ensure_running(&self) -> Result<()> {
        // The process is not reaped, so that its ID stays reserved until `drop`.
        let flags = WaitPidFlag::WEXITED | WaitPidFlag::WNOHANG | WaitPidFlag::WNOWAIT;
        let name = self.log.file_stem().unwrap_or_default().display();
        match waitid(Id::Pid(self.pid()), flags)? {
            WaitStatus::Exited(_, code) => bail!("{name} exited with code {code}"),
            WaitStatus::Signaled(_, signal, _) => bail!("{name} was killed by {signal}"),
            _ => Ok(()),
        }
    }

    /// User and system time of all threads in nanoseconds, plus that of finished children in clock ticks.
    pub(crate) fn cpu_time(&self) -> Result<Duration> {
        let own = Duration::from(ClockId::pid_cpu_clock_id(self.pid())?.now()?);
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.pid()))?;
        Ok(own + children_cpu_time(&stat).context("cannot parse /proc/PID/stat")?)
    }

    pub(crate) fn resident_mib(&self) -> Result<f64> {
        mib(&fs::read_to_string(format!("/proc/{}/status", self.pid()))?, "VmRSS")
    }

    /// The proportional set size, which counts a page once however many instances map it.
    pub(crate) fn proportional_mib(&self) -> Result<f64> {
        mib(&fs::read_to_string(format!("/proc/{}/smaps_rollup", self.pid()))?, "Pss")
    }

    pub(crate) fn peak_resident_mib(&self) -> Result<f64> {
        mib(&fs::read_to_string(format!("/proc/{}/status", self.pid()))?, "VmHWM")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = killpg(self.pid(), Signal::SIGKILL);
        let _ = self.child.wait();
    }
}

/// A command that Ctrl-C does not reach, and that inherits no settings such as `GOGC` or `ORLOP_CONFIG`.
fn isolated(program: &str) -> Command {
    let mut command = Command::new(program);
    command.process_group(0).stdin(Stdio::null()).env_clear();
    command.envs(std::env::vars_os().filter(|(name, _)| name == "PATH" || name == "LLVM_PROFILE_FILE"));
    command
}

/// A short command for [`output`], which is killed after a minute.
pub(crate) fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = isolated("timeout");
    command.args(["--signal=KILL", "60"]).arg(program);
    command
}

/// Runs a [`command`], and returns the first line of its output.
pub(crate) fn output(command: &mut Command) -> Result<String> {
    let words: Vec<_> = command.get_args().map(OsStr::to_string_lossy).collect();
    let shown = format!("timeout {}", words.join(" "));

    let output = command.output().with_context(|| format!("cannot run `{shown}`"))?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "`{shown}` failed: {}\n{}", output.status, errors.trim());
    Ok(String::from_utf8_lossy(&output.stdout).lines().next().unwrap_or_default().to_owned())
}

/// The value of a `name: value` line in a file of `/proc`.
pub(crate) fn field<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    text.lines().find_map(|line| line.strip_prefix(name)?.trim_start().strip_prefix(':')).map(str::trim)
}

/// A [`field`] that is an amount of memory.
pub(crate) fn mib(text: &str, name: &str) -> Result<f64> {
    let kib = field(text, name).and_then(|value| value.strip_suffix(" kB"));
    Ok(kib.with_context(|| format!("/proc does not report {name}"))?.parse::<f64>()? / 1024.0)
}

fn children_cpu_time(stat: &str) -> Option<Duration> {
    // `cutime` and `cstime` are the fields 16 and 17. The second field, the name, can contain spaces.
    let (_, after_name) = stat.rsplit_once(')')?;
    let mut fields = after_name.split_whitespace().skip(13);
    let user: u32 = fields.next()?.parse().ok()?;
    let system: u32 = fields.next()?.parse().ok()?;
    Some(CLOCK_TICK * (user + system))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_cpu_time_of_children() {
        let stat = "1 (a) b) S 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18";
        assert_eq!(children_cpu_time(stat), Some(Duration::from_millis(330)));
        assert_eq!(children_cpu_time("1 (a) S"), None);
    }

    #[test]
    fn missing_memory_is_an_error() {
        assert_eq!(mib("VmHWM:\t 4096 kB\nVmRSS:\t 1536 kB\n", "VmRSS").unwrap(), 1.5);
        assert!(mib("State:\tZ (zombie)\n", "VmRSS").is_err());
    }
}

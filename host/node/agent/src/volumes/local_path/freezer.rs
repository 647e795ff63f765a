//! Freezes the containers that write to a volume, for a limited time. These functions block.
//!
//! A separate watchdog process thaws them when the time is over or the agent dies. In case both are killed, a file
//! lists the cgroups for the next agent and for `orlop reset`.

use crate::config::NodeConfig;
use crate::pod::handle::Handle;
use crate::registry::Registry;
use orlop_container::Runtime;
use orlop_container::cgroups::Cgroups;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fs, io};
use tokio::sync::OwnedRwLockWriteGuard;

/// Lists the directories of frozen cgroups, one per line.
const RECORD: &str = "frozen";
/// Waits for `$0` seconds or the end of its input. The other arguments are pairs of a value and a file to write it to.
const WATCHDOG: &str = r#"trap '' HUP INT TERM; timeout -s KILL "$0" cat; while [ $# -gt 0 ]; do echo "$1" >"$2"; shift 2; done"#;

/// How long a freeze waits for running probes. Meanwhile, the pods cannot be stopped and other volumes wait.
const PROBE_WAIT: Duration = Duration::from_secs(10);

/// The interface of one cgroup version.
struct Control {
    file: &'static str,
    frozen: &'static str,
    thawed: &'static str,
    /// The file and the line in it that show that all processes have stopped.
    state_file: &'static str,
    state: &'static str,
}

const V1: Control = Control {
    file: "freezer.state",
    frozen: "FROZEN",
    thawed: "THAWED",
    state_file: "freezer.state",
    state: "FROZEN",
};
const V2: Control = Control {
    file: "cgroup.freeze",
    frozen: "1",
    thawed: "0",
    state_file: "cgroup.events",
    state: "frozen 1",
};

fn control(cgroup: &Path) -> Control {
    if cgroup.join(V1.file).exists() { V1 } else { V2 }
}

/// Requests a freeze, and returns whether no process runs in the cgroup.
fn try_freeze(cgroup: &Path) -> io::Result<bool> {
    let control = control(cgroup);
    let state = fs::write(cgroup.join(control.file), control.frozen)
        .and_then(|()| fs::read_to_string(cgroup.join(control.state_file)));
    match state {
        Err(_) if !cgroup.exists() => Ok(true),
        state => Ok(state?.lines().any(|line| line == control.state)),
    }
}

/// Thaws the containers that a backup on the node with this root directory has frozen.
pub fn thaw_containers(root_dir: &Path) {
    let path = root_dir.join(RECORD);
    let thawed = fs::read_to_string(&path).and_then(|record| {
        let mut result = Ok(());
        for cgroup in record.lines().map(Path::new) {
            let control = control(cgroup);
            let written = fs::write(cgroup.join(control.file), control.thawed);
            if cgroup.exists() {
                result = result.and(written);
            }
        }
        result.and_then(|()| fs::remove_file(&path))
    });

    if let Err(error) = thawed
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::error!(%error, path = %path.display(), "cannot thaw the cgroups that this file lists");
    }
}

/// The pods that may write to a volume.
#[derive(Default)]
pub(super) struct Writers {
    root_dir: PathBuf,
    /// Each with the path of its cgroup.
    pods: Vec<(Arc<Handle>, String)>,
}

impl Writers {
    pub(super) fn of(volume: &Path, config: &NodeConfig, registry: &Registry, runtime: &dyn Runtime) -> Self {
        let mut pods = Vec::new();
        for handle in registry.all() {
            let state = handle.published();
            if !state.is_finished && state.mounted.can_write_in(volume) {
                let name = crate::qos::cgroup_parent(&config.cgroup_root, &state.pod, &handle.uid);
                pods.push((handle, runtime.cgroup_path(&name)));
            }
        }
        Self { root_dir: config.root_dir.clone(), pods }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.pods.is_empty()
    }

    pub(super) fn freeze(&self, limit: Duration) -> io::Result<Frozen> {
        if limit.is_zero() {
            return Err(Frozen::timeout(limit));
        }

        let mut guards = Vec::new();
        let deadline = Instant::now() + limit.min(PROBE_WAIT);
        for (pod, _) in &self.pods {
            let lock =
                async { tokio::time::timeout_at(deadline.into(), pod.freeze.clone().write_owned()).await };
            let guard = tokio::runtime::Handle::current().block_on(lock);
            guards.push(guard.map_err(|_| io::Error::other("a probe of a pod is still running"))?);
        }

        let mut cgroups = Vec::new();
        for (pod, path) in &self.pods {
            cgroups.extend(container_cgroups(pod, path)?);
        }
        let mut frozen = Frozen::start(&self.root_dir, &cgroups, limit, guards)?;
        frozen.pods = self.pods.iter().map(|(pod, _)| pod.clone()).collect();
        Ok(frozen)
    }
}

/// Returns the cgroups of a pod's running containers. No container could start if that of the pod itself were frozen.
fn container_cgroups(pod: &Handle, path: &str) -> io::Result<Vec<PathBuf>> {
    let unavailable = || io::Error::other("a container has no freezer cgroup");
    let parent =
        Cgroups::detect().map_err(io::Error::other)?.directory("freezer", path).ok_or_else(unavailable)?;

    let mut cgroups = Vec::new();
    for container in &pod.published().containers {
        let Some((id, _, true)) = &container.current else { continue };
        let before = cgroups.len();
        for child in fs::read_dir(&parent).map_err(|_| unavailable())? {
            // Each runtime adds its own prefix and suffix.
            cgroups.extend(Some(child?.path()).filter(|child| child.to_string_lossy().contains(&**id)));
        }
        if cgroups.len() == before {
            return Err(unavailable());
        }
    }
    Ok(cgroups)
}

/// Dropping it thaws the containers.
pub(super) struct Frozen {
    root_dir: PathBuf,
    /// `None` if there is nothing to freeze.
    watchdog: Option<Child>,
    began: Instant,
    limit: Duration,
    pods: Vec<Arc<Handle>>,
    _probes: Vec<OwnedRwLockWriteGuard<()>>,
}

impl Frozen {
    fn start(
        root_dir: &Path,
        cgroups: &[PathBuf],
        limit: Duration,
        probes: Vec<OwnedRwLockWriteGuard<()>>,
    ) -> io::Result<Self> {
        let mut frozen = Self {
            root_dir: root_dir.to_owned(),
            watchdog: None,
            began: Instant::now(),
            limit,
            pods: Vec::new(),
            _probes: probes,
        };
        if cgroups.is_empty() {
            return Ok(frozen);
        }

        let lines: Vec<_> = cgroups.iter().map(|cgroup| cgroup.to_string_lossy()).collect();
        orlop_durable::write(root_dir.join(RECORD), lines.join("\n"), orlop_durable::PRIVATE)?;

        let mut watchdog = Command::new("sh");
        watchdog.args(["-c", WATCHDOG, &limit.as_secs().to_string()]).process_group(0);
        for cgroup in cgroups {
            let control = control(cgroup);
            watchdog.arg(control.thawed).arg(cgroup.join(control.file));
        }
        frozen.began = Instant::now();
        frozen.watchdog =
            Some(watchdog.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?);

        for cgroup in cgroups {
            while !frozen.check().and_then(|()| try_freeze(cgroup))? {
                std::thread::sleep(Duration::from_millis(2));
            }
        }
        Ok(frozen)
    }

    pub(super) fn timeout(limit: Duration) -> io::Error {
        let message = format!(
            "it needs a freeze of more than {}s; increase the PVC's annotation orlop.dev/backup-freeze",
            limit.as_secs()
        );
        io::Error::new(io::ErrorKind::TimedOut, message)
    }

    /// Fails if the containers may be running again, or must be stopped.
    pub(super) fn check(&mut self) -> io::Result<()> {
        let Some(watchdog) = &mut self.watchdog else { return Ok(()) };
        let has_exited = watchdog.try_wait()?.is_some();
        if self.began.elapsed() >= self.limit {
            return Err(Self::timeout(self.limit));
        }
        if self.pods.iter().any(|pod| pod.is_terminating()) {
            return Err(io::Error::other("a pod was evicted or deleted by force"));
        }
        if has_exited {
            return Err(io::Error::other(
                "the freeze's watchdog has exited; the node needs sh, cat and timeout",
            ));
        }
        Ok(())
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        if let Some(watchdog) = &mut self.watchdog {
            thaw_containers(&self.root_dir);
            tracing::info!(duration = ?self.began.elapsed(), "containers were frozen for a backup");
            // This closes its input. It must not live on to end a later freeze.
            let _ = watchdog.wait();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::sys::signal::{Signal, killpg};
    use nix::unistd::Pid;
    use orlop_container::cgroups::Mounts;

    #[test]
    fn a_freeze_is_always_undone() {
        let mounts = Mounts::parse(&fs::read_to_string("/proc/self/mountinfo").unwrap());
        let root = tempfile::tempdir().unwrap();
        for hierarchy in mounts.v1.get("freezer").into_iter().chain(&mounts.unified) {
            let cgroup = hierarchy.join(format!("orlop-test-freezer-{}", std::process::id()));
            fs::create_dir(&cgroup).unwrap();
            let control = control(&cgroup);
            let is_thawed =
                || fs::read_to_string(cgroup.join(control.file)).unwrap().trim() == control.thawed;
            let freeze = |seconds| {
                let limit = Duration::from_secs(seconds);
                Frozen::start(root.path(), std::slice::from_ref(&cgroup), limit, Vec::new()).unwrap()
            };

            drop(freeze(300));
            assert!(is_thawed());

            // The agent dies, which closes the pipe.
            freeze(300).watchdog.take().unwrap().wait().unwrap();
            assert!(is_thawed());

            // The agent hangs.
            let mut frozen = freeze(2);
            let watchdog = frozen.watchdog.as_mut().unwrap();
            let _open = watchdog.stdin.take();
            watchdog.wait().unwrap();
            assert!(is_thawed() && frozen.check().is_err());

            // Both are killed.
            let mut watchdog = freeze(300).watchdog.take().unwrap();
            killpg(Pid::from_raw(watchdog.id().cast_signed()), Signal::SIGKILL).unwrap();
            watchdog.wait().unwrap();
            assert!(!is_thawed());
            thaw_containers(root.path());
            assert!(is_thawed());

            fs::remove_dir(&cgroup).unwrap();
        }
    }
}

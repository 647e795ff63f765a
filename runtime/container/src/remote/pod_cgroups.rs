//! Manages pod cgroups, which CRI leaves to its client. If the runtime uses the systemd cgroup driver, they are slices.

use crate::cgroups::{self, CgroupStats, Cgroups, QUOTA_PERIOD, Version};
use crate::cri::{LinuxContainerResources, Result, RuntimeError};
use crate::runc::{blocking, now};
use std::process::Command;

#[derive(Clone)]
pub(super) struct PodCgroups {
    pub(super) files: Cgroups,
    uses_systemd: bool,
}

impl PodCgroups {
    pub(super) fn new(uses_systemd: bool) -> Result<Self> {
        Ok(Self { files: Cgroups::detect()?, uses_systemd })
    }

    /// Maps the node's name for a cgroup to its actual path.
    pub(super) fn path(&self, name: &str) -> String {
        if self.uses_systemd { slices(name) } else { name.to_owned() }
    }

    /// Applies limits to a cgroup, creating it if necessary.
    pub(super) async fn limit(&self, name: &str, resources: LinuxContainerResources) -> Result<()> {
        let (this, path) = (self.clone(), self.path(name));
        blocking(move || {
            if this.uses_systemd {
                // systemd reverts direct writes at its next reload.
                systemctl(&["set-property", "--runtime"], &path, &properties(&resources))
            } else {
                this.files.create(&path).and_then(|()| this.files.apply(&path, &resources))
            }
        })
        .await
    }

    pub(super) async fn remove(&self, name: &str) -> Result<()> {
        let (this, path) = (self.clone(), self.path(name));
        blocking(move || {
            if this.uses_systemd {
                systemctl(&["stop"], &path, &[])?;
                systemctl(&["revert", "--no-reload"], &path, &[])?;
            }
            this.files.remove(&path)
        })
        .await
    }

    /// Returns the cgroup v2 files that the kubelet sets for every container of `pod`: an OOM kill terminates the whole
    /// container, and swap is disabled. The runtime's own swap field does not cover containers without a memory limit,
    /// and systemd resets the resulting value.
    pub(super) fn container_defaults(&self, pod: &str) -> Vec<(String, String)> {
        if self.files.version() != Version::V2 {
            return Vec::new();
        }
        let swap = self.files.limits_swap(&self.path(pod)).then_some(("memory.swap.max", "0"));
        let all = swap.into_iter().chain([("memory.oom.group", "1")]);
        all.map(|(file, value)| (file.to_owned(), value.to_owned())).collect()
    }

    /// Stops the slices of `root` and its QoS classes and drops their runtime settings, unless another node has pods there.
    pub(super) async fn remove_unused_slices(&self, root: &str) -> Result<()> {
        let (this, root) = (self.clone(), root.to_owned());
        blocking(move || {
            for path in this.unused_slices(&root) {
                systemctl(&["stop"], &path, &[])?;
                this.files.prune(&path);
                // Not `systemctl revert`, which would delete the administrator's drop-ins too.
                let slice = path.rsplit('/').next().unwrap_or_default();
                let settings = format!("/run/systemd/system.control/{slice}.d");
                match std::fs::remove_dir_all(&settings) {
                    Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                        return Err(RuntimeError::io(format!("remove {settings}"), error));
                    }
                    _ => {}
                }
            }
            Ok(())
        })
        .await
    }

    fn unused_slices(&self, root: &str) -> Vec<String> {
        if !self.uses_systemd || !self.files.pids(&self.path(root)).is_empty() {
            return Vec::new();
        }
        ["/burstable", "/besteffort", ""].map(|class| self.path(&format!("{root}{class}"))).into()
    }

    /// Returns a process in the pod's network namespace: the oldest one that is not a monitor process of the runtime.
    /// Blocks.
    pub(super) fn process_in_pod(&self, pod: &str) -> Option<i32> {
        let network = |process: &str| std::fs::read_link(format!("/proc/{process}/ns/net")).ok();
        let started = |pid: i32| {
            network(&pid.to_string()).filter(|own| Some(own) != network("self").as_ref())?;
            let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
            Some((stat.rsplit_once(')')?.1.split_whitespace().nth(19)?.parse::<u64>().ok()?, pid))
        };
        self.files.pids(&self.path(pod)).into_iter().filter_map(started).min().map(|(_, pid)| pid)
    }

    /// Returns the usage of a container that has a cgroup on the node. A container in a virtual machine has none.
    /// Blocks.
    pub(super) fn container_stats(&self, pod: &str, id: &str) -> Option<CgroupStats> {
        let names = [
            id.to_owned(),
            format!("cri-containerd-{id}.scope"),
            format!("crio-{id}.scope"),
            format!("crio-{id}"),
        ];
        names.iter().find_map(|name| self.files.stats(&format!("{}/{name}", self.path(pod)), now()))
    }
}

fn slices(name: &str) -> String {
    let parts: Vec<String> = name.trim_matches('/').split('/').map(|part| part.replace('-', "_")).collect();
    (1..=parts.len()).map(|depth| format!("/{}.slice", parts[..depth].join("-"))).collect()
}

fn properties(r: &LinuxContainerResources) -> Vec<String> {
    let limit = |name: &str, amount: i64, text: String, none: &str| {
        (amount != 0).then(|| format!("{name}={}", if amount < 0 { none } else { &text }))
    };
    let period = if r.cpu_period == 0 { QUOTA_PERIOD } else { r.cpu_period };
    let percent = r.cpu_quota.unsigned_abs().saturating_mul(100).div_ceil(period);
    let all = [
        Some("MemoryAccounting=yes".to_owned()),
        (r.cpu_shares != 0).then(|| format!("CPUWeight={}", cgroups::shares_to_weight(r.cpu_shares))),
        limit("CPUQuota", r.cpu_quota, format!("{percent}%"), ""),
        limit("MemoryMax", r.memory_limit_in_bytes, r.memory_limit_in_bytes.to_string(), "infinity"),
        limit("TasksMax", r.pids_limit, r.pids_limit.to_string(), "infinity"),
    ];
    all.into_iter().flatten().collect()
}

fn systemctl(command: &[&str], path: &str, more: &[String]) -> Result<()> {
    let slice = path.rsplit('/').next().unwrap_or_default();
    let out = Command::new("systemctl").args(command).arg(slice).args(more).output();
    let out =
        out.map_err(|e| RuntimeError::io("run systemctl (the runtime uses the systemd cgroup driver)", e))?;
    if out.status.success() {
        return Ok(());
    }
    Err(RuntimeError::Command {
        command: format!("systemctl {} {slice}", command.join(" ")),
        message: String::from_utf8_lossy(&out.stderr).trim().to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn containers_get_no_swap_and_unused_slices_are_found() {
        let root = tempfile::tempdir().unwrap();
        let mounts = cgroups::Mounts { v1: [].into(), unified: Some(root.path().to_owned()) };
        let cgroups = PodCgroups { files: Cgroups::at(mounts), uses_systemd: true };
        let defaults = || -> Vec<String> {
            cgroups.container_defaults("/kubepods/poda").iter().map(|(k, v)| format!("{k}={v}")).collect()
        };
        let pod = root.path().join("kubepods.slice/kubepods-poda.slice");
        std::fs::create_dir_all(&pod).unwrap();
        assert_eq!(defaults(), ["memory.oom.group=1"], "the kernel does not account for swap");
        std::fs::write(pod.join("memory.swap.max"), "max").unwrap();
        assert_eq!(defaults(), ["memory.swap.max=0", "memory.oom.group=1"]);

        assert_eq!(cgroups.unused_slices("/kubepods").last().unwrap(), "/kubepods.slice");
        std::fs::write(pod.join("cgroup.procs"), "7\n").unwrap();
        assert!(cgroups.unused_slices("/kubepods").is_empty());
    }

    #[test]
    fn converts_to_systemd_slices_and_properties() {
        assert_eq!(
            slices("/kubepods/burstable/poda-b"),
            "/kubepods.slice/kubepods-burstable.slice/kubepods-burstable-poda_b.slice"
        );
        let limits = LinuxContainerResources {
            cpu_shares: 1024,
            cpu_quota: 25_500,
            memory_limit_in_bytes: -1,
            ..Default::default()
        };
        assert_eq!(properties(&limits)[1..], ["CPUWeight=100", "CPUQuota=26%", "MemoryMax=infinity"]);
    }
}

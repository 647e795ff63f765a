//! The cgroups of pods, which CRI leaves to its client. Where the runtime asks systemd for those of containers, they are slices.

use crate::cgroups::{self, CgroupStats, Cgroups, QUOTA_PERIOD};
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

    /// Where a cgroup that the node names really is.
    pub(super) fn path(&self, name: &str) -> String {
        if self.uses_systemd { slices(name) } else { name.to_owned() }
    }

    /// Makes it where it is missing.
    pub(super) async fn limit(&self, name: &str, resources: LinuxContainerResources) -> Result<()> {
        let (this, path) = (self.clone(), self.path(name));
        blocking(move || {
            if this.uses_systemd {
                // What is written past systemd it takes back at its next reload.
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

    /// A process in the network of a pod: its oldest one, unless that is a monitor of the runtime. Blocks.
    pub(super) fn resident(&self, pod: &str) -> Option<i32> {
        let network = |process: &str| std::fs::read_link(format!("/proc/{process}/ns/net")).ok();
        let started = |pid: i32| {
            network(&pid.to_string()).filter(|own| Some(own) != network("self").as_ref())?;
            let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
            Some((stat.rsplit_once(')')?.1.split_whitespace().nth(19)?.parse::<u64>().ok()?, pid))
        };
        self.files.pids(&self.path(pod)).into_iter().filter_map(started).min().map(|(_, pid)| pid)
    }

    /// Of a container that has a cgroup on the node; one in a virtual machine has none. Blocks.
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
        out.map_err(|e| RuntimeError::io("run systemctl, as the runtime has its cgroups from systemd", e))?;
    let why = || {
        format!("systemctl {} {slice}: {}", command.join(" "), String::from_utf8_lossy(&out.stderr).trim())
    };
    if out.status.success() { Ok(()) } else { Err(RuntimeError::Internal(why())) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn in_systemds_words() {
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

//! Finds the CPUs to which the node can confine a container.

use crate::config::cpu_set::{CpuSet, read};
use nix::sched::sched_getaffinity;
use nix::unistd::Pid;
use orlop_container::cgroups::{Cgroups, Version};
use std::collections::BTreeSet;
use std::path::Path;

/// Reads the CPUs again each time, because an administrator can change them while the node runs.
pub(crate) struct UsableCpus {
    cgroups: Option<Cgroups>,
    /// The cgroup that contains all pods.
    pods: String,
}

impl UsableCpus {
    pub(crate) fn detect(pods: String) -> Self {
        Self { cgroups: Cgroups::detect().ok(), pods }
    }

    /// Returns `None` if the node has no cpuset controller.
    pub(super) fn read(&self) -> Option<BTreeSet<u16>> {
        // The node's capacity counts the CPUs of its own process. But a host may keep its services and its pods apart.
        let of_pods = self.of_pods()?;
        let common = &of_pods & &of_this_process();
        Some(if common.is_empty() { of_pods } else { common })
    }

    /// cgroup v2 accepts other CPUs for a container, but then gives it all of these.
    fn of_pods(&self) -> Option<BTreeSet<u16>> {
        let cgroups = self.cgroups.as_ref().filter(|cgroups| cgroups.has_controller("cpuset"))?;
        let file = match cgroups.version() {
            Version::V1 => "cpuset.effective_cpus",
            Version::V2 => "cpuset.cpus.effective",
        };

        // A cgroup that does not exist yet inherits the CPUs of its parent.
        Path::new(&self.pods).ancestors().find_map(|cgroup| {
            let directory = cgroups.directory("cpuset", cgroup.to_str()?)?;
            let CpuSet(cpus) = read(directory.join(file).to_str()?);
            Some(cpus).filter(|cpus| !cpus.is_empty())
        })
    }
}

fn of_this_process() -> BTreeSet<u16> {
    let Ok(mask) = sched_getaffinity(Pid::this()) else { return BTreeSet::new() };
    let allowed = (0..nix::sched::CpuSet::count()).filter(|cpu| mask.is_set(*cpu) == Ok(true));
    allowed.filter_map(|cpu| u16::try_from(cpu).ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_container::cgroups::Mounts;
    use std::fs;

    #[test]
    fn cgroup_v2_needs_the_controller_and_limits_the_cpus() {
        let root = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| fs::write(root.path().join(name), text).unwrap();
        let cgroups = Cgroups::at(Mounts { v1: [].into(), unified: Some(root.path().to_owned()) });
        let usable = UsableCpus { cgroups: Some(cgroups), pods: "/kubepods".to_owned() };

        write("cgroup.controllers", "cpu memory\n");
        write("cpuset.cpus.effective", "0-2001\n");
        assert_eq!(usable.read(), None);

        write("cgroup.controllers", "cpuset cpu memory\n");
        assert_eq!(usable.read(), Some(of_this_process()));

        fs::create_dir(root.path().join("kubepods")).unwrap();
        write("kubepods/cpuset.cpus.effective", "2000-2001\n");
        assert_eq!(usable.read(), Some([2000, 2001].into()));
    }
}

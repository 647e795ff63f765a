//! The checks of a host's kernel and network, which `orlop check` and `cargo xtask up` share.

use crate::mounts::{self, Mount};
use crate::{Check, firewall};
use std::fs;
use std::net::TcpListener;
use std::path::Path;

/// The default ports of a master, each with the flag that changes it.
pub const PORTS: [(u16, &str); 3] = [(6443, "--listen"), (2380, "--peer-port"), (10250, "--kubelet-port")];

/// Checks the cgroup controllers and the kernel modules that a node needs.
#[must_use]
pub fn kernel() -> Vec<Check> {
    let mounts = mounts::all();
    let controllers = ["cpu", "memory", "pids"].map(|name| {
        Check::require(
            &format!("cgroup controller {name}"),
            has_controller(&mounts, name),
            &format!("mount /sys/fs/cgroup, or boot with cgroup_enable={name}"),
        )
    });

    let modules = ["overlay", "bridge", "veth", "br_netfilter", "nf_conntrack", "vxlan"].map(|name| {
        let subject = format!("kernel module {name}");
        match has_module(name) {
            Some(is_present) => {
                Check::require(&subject, is_present, "install the extra modules of your kernel")
            }
            None => Check::recommend(&subject, false, "cannot tell whether this kernel has it"),
        }
    });
    controllers.into_iter().chain(modules).collect()
}

/// Checks that no nftables chain drops the traffic of a bridge.
#[must_use]
pub fn firewall(bridge: &str) -> Check {
    let dropping = firewall::chains_that_drop(bridge);
    let advice = format!(
        "these nftables chains drop by default and have no rule for {bridge}: {}; see \"Host firewalls\" in \
         docs/operating/firewalls.md",
        dropping.join(", ")
    );
    Check::recommend("host firewall", dropping.is_empty(), &advice)
}

#[must_use]
pub fn is_port_free(port: u16) -> bool {
    TcpListener::bind(("0.0.0.0", port)).is_ok()
}

/// Returns whether a kernel module is loaded, built in or loadable, or `None` if the kernel has no module lists.
#[must_use]
pub fn has_module(name: &str) -> Option<bool> {
    if Path::new("/sys/module").join(name).exists() {
        return Some(true);
    }

    let release = fs::read_to_string("/proc/sys/kernel/osrelease").ok()?;
    let directory = Path::new("/lib/modules").join(release.trim());
    let lists = fs::read_to_string(directory.join("modules.dep")).ok()?
        + &fs::read_to_string(directory.join("modules.builtin")).ok()?;
    Some(lists.contains(&format!("/{name}.ko")))
}

/// As in the container runtime, the hierarchy that has the memory controller decides between cgroup v1 and v2.
fn has_controller(mounts: &[Mount], name: &str) -> bool {
    let in_v1 = |name| mounts.iter().any(|mount| mount.file_system == "cgroup" && mount.has_option(name));

    match mounts.iter().find(|mount| mount.file_system == "cgroup2") {
        Some(unified) if !in_v1("memory") => fs::read_to_string(unified.point.join("cgroup.controllers"))
            .is_ok_and(|all| all.split_whitespace().any(|one| one == name)),
        _ => in_v1(name),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hybrid_host_needs_its_controllers_in_cgroup_v1() {
        let mounts = mounts::parse(
            "1 0 0:1 / /cgroup/unified rw - cgroup2 cgroup2 rw\n\
             2 0 0:2 / /cgroup/memory rw - cgroup cgroup rw,memory\n\
             3 0 0:3 / /cgroup/cpu rw - cgroup cgroup rw,cpu,cpuacct\n",
        );

        assert!(has_controller(&mounts, "cpu"));
        assert!(!has_controller(&mounts, "pids"));
        assert!(!has_controller(&[], "memory"));
    }
}

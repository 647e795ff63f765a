//! `orlop check`: what this machine lacks to be a node. It changes nothing.

use super::Directories;
use crate::directories::Layout;
use crate::driver::Driver;
use crate::requirements;
use orlop_container::cgroups::Cgroups;
use orlop_preflight::{install, which};
use std::fs;
use std::path::Path;
use std::process::ExitCode;

#[derive(clap::Args, Debug)]
pub(crate) struct CheckArgs {
    #[command(flatten)]
    directories: Directories,
    /// As for `orlop server`
    #[arg(long)]
    runtime: Option<Driver>,
}

#[derive(Default)]
struct Report {
    lacks: bool,
}

impl Report {
    fn needs(&mut self, what: &str, is_there: bool, advice: &str) {
        self.lacks |= !is_there;
        if is_there { println!("ok       {what}") } else { println!("MISSING  {what}: {advice}") }
    }
}

/// Something that a node can do without.
fn wants(what: &str, is_there: bool, advice: &str) {
    if is_there { println!("ok       {what}") } else { println!("note     {what}: {advice}") }
}

/// Fails where a node would not work.
pub(crate) fn run(args: &CheckArgs) -> ExitCode {
    let mut report = Report::default();
    for (program, package) in requirements::programs(args.runtime.as_ref()) {
        report.needs(program, which(program).is_some(), &install(&[package]));
    }
    for (program, package, purpose) in [
        ("kubectl", "kubernetes-client", "to use the cluster"),
        ("mount.nfs", "nfs-common", "for NFS volumes"),
    ] {
        wants(program, which(program).is_some(), &format!("{purpose}, {}", install(&[package])));
    }
    for controller in ["cpu", "memory", "pids"] {
        report.needs(
            &format!("cgroup controller {controller}"),
            has_controller(controller),
            &format!("mount /sys/fs/cgroup, or boot with cgroup_enable={controller}"),
        );
    }
    for module in ["overlay", "bridge", "veth", "br_netfilter", "nf_conntrack", "vxlan"] {
        let what = format!("kernel module {module}");
        match has_module(module) {
            Some(is_there) => report.needs(&what, is_there, "install the extra modules of your kernel"),
            None => wants(&what, false, "this kernel does not say whether it has it"),
        }
    }
    let dropping = orlop_preflight::firewall::chains_that_drop("orlop0");
    wants(
        "host firewall",
        dropping.is_empty(),
        &format!(
            "these nftables chains drop by default and have no rule for orlop0: {}; see \"Host firewalls\" in docs/getting-started/install.md",
            dropping.join(", ")
        ),
    );
    let data = &args.directories.data_dir;
    if let Some(disk) = data.ancestors().find_map(|directory| nix::sys::statfs::statfs(directory).ok()) {
        let is_overlay = disk.filesystem_type() == nix::sys::statfs::OVERLAYFS_SUPER_MAGIC;
        report.needs(
            &format!("a disk for {}", data.display()),
            !is_overlay,
            "containers cannot lie on an overlay; choose another --data-dir",
        );
        wants(
            "free space",
            disk.blocks_available() > disk.blocks() / 10,
            "pods are evicted while less than a tenth is free",
        );
    }
    let runs = Layout::existing(data)
        .is_ok_and(|layout| std::os::unix::net::UnixStream::connect(layout.image_socket()).is_ok());
    for (port, flag) in [(6443, "--listen"), (2380, "--peer-port"), (10250, "--kubelet-port")] {
        let is_free = runs || std::net::TcpListener::bind(("0.0.0.0", port)).is_ok();
        wants(&format!("port {port}"), is_free, &format!("it is in use; {flag} chooses another"));
    }
    if report.lacks { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}

fn has_controller(name: &str) -> bool {
    let Some(directory) = Cgroups::detect().ok().and_then(|cgroups| cgroups.directory(name, "/")) else {
        return false;
    };
    // Only version 2 has this list.
    fs::read_to_string(directory.join("cgroup.controllers"))
        .ok()
        .is_none_or(|all| all.split_whitespace().any(|one| one == name))
}

/// Whether it is loaded, built in or can be loaded; `None` where the kernel came without lists of its modules.
fn has_module(name: &str) -> Option<bool> {
    if Path::new("/sys/module").join(name).exists() {
        return Some(true);
    }
    let directory =
        Path::new("/lib/modules").join(fs::read_to_string("/proc/sys/kernel/osrelease").ok()?.trim());
    let lists = fs::read_to_string(directory.join("modules.dep")).ok()?
        + &fs::read_to_string(directory.join("modules.builtin")).ok()?;
    Some(lists.contains(&format!("/{name}.ko")))
}

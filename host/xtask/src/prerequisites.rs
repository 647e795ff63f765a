//! Installs what a fresh Debian host lacks: the WebAssembly target and some packages.

use crate::shell::{output, run, step, which};
use anyhow::{Result, bail};
use orlop_preflight::{WASM, has_wasm_target};
use std::process::Command;

/// A program and the Debian package that provides it.
struct Need<'a> {
    program: &'a str,
    package: &'a str,
}

/// Programs that the node and `up` need.
const TO_RUN: &[Need] = &[
    Need { program: "cc", package: "gcc" },
    Need { program: "runc", package: "runc" },
    Need { program: "iptables-restore", package: "iptables" },
    Need { program: "make", package: "make" },
    Need { program: "ip", package: "iproute2" },
    Need { program: "busybox", package: "busybox-static" },
    Need { program: "kubectl", package: "kubernetes-client" },
];

/// Additional programs for the main test tier.
const TO_TEST: &[Need] = &[
    Need { program: "docker-registry", package: "docker-registry" },
    Need { program: "containerd", package: "containerd" },
    Need { program: "/usr/lib/cni/bridge", package: "containernetworking-plugins" },
    Need { program: "etcd", package: "etcd-server" },
    Need { program: "etcdctl", package: "etcd-client" },
    Need { program: "nft", package: "nftables" },
    Need { program: "conntrack", package: "conntrack" },
    Need { program: "python3", package: "python3" },
    Need { program: "curl", package: "curl" },
    Need { program: "nsenter", package: "util-linux" },
    Need { program: "ssh", package: "openssh-client" },
    Need { program: "chromium", package: "chromium" },
    Need { program: "promtool", package: "prometheus" },
    Need { program: "sudo", package: "sudo" },
    Need { program: "/lib/systemd/systemd", package: "systemd" },
    Need { program: "oathtool", package: "oathtool" },
    Need { program: "openssl", package: "openssl" },
    Need { program: "mkfs.ext4", package: "e2fsprogs" },
    Need { program: "mkfs.btrfs", package: "btrfs-progs" },
    Need { program: "sqlite3", package: "sqlite3" },
    Need { program: "wg", package: "wireguard-tools" },
    Need { program: "wireguard-go", package: "wireguard-go" },
    Need { program: "pip3", package: "python3-pip" },
    Need { program: "node", package: "nodejs" },
    Need { program: "npm", package: "npm" },
];

/// Additional programs for the acceptance tier. Its parts install their large programs themselves.
const TO_ACCEPT: &[Need] = &[
    Need { program: "debootstrap", package: "debootstrap" },
    Need { program: "/usr/sbin/sshd", package: "openssh-server" },
    Need { program: "age", package: "age" },
    Need { program: "zstd", package: "zstd" },
    // Compilers of plugins in other languages.
    Need { program: "clang", package: "clang" },
    Need { program: "wasm-ld", package: "lld" },
];

/// Additional programs for the benchmarks.
const TO_BENCH: &[Need] =
    &[Need { program: "nginx", package: "nginx" }, Need { program: "wrk", package: "wrk" }];

/// Installs the packages that `up` needs, or prints the command if the user lacks permission.
pub(crate) fn packages_to_run() -> Result<()> {
    install(&[TO_RUN])
}

/// Installs the packages that `test` needs, or prints the command if the user lacks permission.
pub(crate) fn packages_to_test() -> Result<()> {
    install(&[TO_RUN, TO_TEST])
}

/// Installs the packages that `acceptance` needs, or prints the command if the user lacks permission.
pub(crate) fn packages_to_accept() -> Result<()> {
    install(&[TO_ACCEPT])
}

/// Installs the packages that `bench` needs, or prints the command if the user lacks permission.
pub(crate) fn packages_to_bench() -> Result<()> {
    install(&[TO_RUN, TO_TEST, TO_BENCH])
}

/// Installs the packages of those programs that are missing.
pub(crate) fn programs(all: &[(String, String)]) -> Result<()> {
    install(&[&all.iter().map(|(program, package)| Need { program, package }).collect::<Vec<_>>()])
}

fn install(lists: &[&[Need]]) -> Result<()> {
    let missing: Vec<&str> =
        lists.iter().copied().flatten().filter(|n| which(n.program).is_none()).map(|n| n.package).collect();
    if missing.is_empty() {
        return Ok(());
    }
    let packages = missing.join(" ");
    if which("apt-get").is_none() {
        bail!(
            "these Debian packages are missing, and apt-get is not available: {packages}. Install their \
             equivalents with your package manager, then try again"
        );
    }
    let by_hand =
        format!("sudo apt-get update && sudo apt-get install -y --no-install-recommends {packages}");
    if !is_root()? {
        bail!("some packages are missing. Install them, then try again:\n\n    {by_hand}\n");
    }
    step(&format!("installing Debian packages: {packages}"));
    let apt = || {
        let mut command = Command::new("apt-get");
        command.env("DEBIAN_FRONTEND", "noninteractive");
        // Packages such as docker-registry must not start a service of their own.
        command.env("RUNLEVEL", "1");
        command
    };
    let args = ["install", "-y", "-q", "--no-install-recommends"];
    let installed = run(apt().args(args).args(&missing))
        .or_else(|_| run(apt().args(["update", "-q"])).and_then(|()| run(apt().args(args).args(&missing))));
    if let Err(error) = installed {
        bail!("{error}\n\ncannot install the packages; try this command yourself:\n\n    {by_hand}\n");
    }
    Ok(())
}

/// Makes sure that Rust can build for WebAssembly.
pub(crate) fn wasm_target() -> Result<()> {
    if has_wasm_target() {
        return Ok(());
    }
    step(&format!("adding the Rust target {WASM}"));
    run(Command::new("rustup").args(["target", "add", WASM]).current_dir(crate::shell::root()))
}

/// Whether the process runs as root, which creating containers, networks and cgroups requires.
pub(crate) fn is_root() -> Result<bool> {
    Ok(output(Command::new("id").arg("-u"))?.trim() == "0")
}

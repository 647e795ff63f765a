//! An arm64 host under QEMU's software emulation, with Orlop from the Debian package.

use anyhow::{Context, Result};
use orlop_tests::install::{apt, cached};
use orlop_tests::{NetNs, Running, repository, succeed};
use sha2::{Digest, Sha256};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use tempfile::TempDir;

pub(crate) const ADDRESS: &str = "10.214.0.11";

/// Extracts the arm64 package into the subdirectory `in` of a new directory.
pub(crate) fn package() -> Result<TempDir> {
    let directory = tempfile::Builder::new().prefix("orlop-test-").tempdir()?;
    let package =
        repository().join(concat!("target/package/orlop_", env!("CARGO_PKG_VERSION"), "_arm64.deb"));
    succeed(Command::new("dpkg-deb").arg("--extract").arg(package).arg(directory.path().join("in")))
        .context("build the package first: cargo xtask package --arch arm64")?;
    Ok(directory)
}

/// Returns the directory with the files of `image.sh`.
pub(crate) fn image() -> Result<PathBuf> {
    apt(&["qemu-system-arm", "mmdebstrap", "cpio", "kmod", "xfsprogs"])?;
    let script = include_str!("image.sh");
    cached(&format!("arm64-{:.12}", hex::encode(Sha256::digest(script))), |directory| {
        succeed(Command::new("sh").args(["-c", script]).current_dir(directory)).map(drop)
    })
}

pub(crate) struct Guest {
    _qemu: Running,
    directory: TempDir,
}

impl Guest {
    /// Boots the host `arm`, which runs `orlop ARGS` on a data directory that `mkfs` formats, with project quotas. It serves
    /// that directory on port 8000.
    pub(crate) fn boot(netns: &NetNs, mkfs: &str, args: &str) -> Result<Self> {
        let directory = package()?;
        let boot = format!(
            "hostname arm; ip link set lo up; ip link set eth0 up; ip address add {ADDRESS}/24 dev eth0
             ip route add default via 10.214.0.1; echo nameserver 10.214.0.1 >/etc/resolv.conf
             mkdir -p /var/lib/orlop; mount -o prjquota /dev/vdb /var/lib/orlop; httpd -p 8000 -h /var/lib/orlop
             /in/usr/bin/orlop {args}"
        );
        std::fs::write(directory.path().join("in/boot.sh"), boot)?;
        let setup = format!(
            "ip tuntap add tap mode tap; ip link set tap up; ip address add 10.214.0.1/24 dev tap
             ln -s \"$0\" image; mkfs.ext4 -qd in input 1G; truncate -s 4G disk; {mkfs} -q disk"
        );
        succeed(netns.command("sh").args(["-ec", &setup]).arg(image()?).current_dir(&directory))?;
        let machine = "-machine virt -cpu cortex-a76 -smp 2 -m 3072 -display none -no-reboot -serial file:console \
             -kernel image/vmlinuz -initrd image/root.cpio -device virtio-rng-pci \
             -drive file=input,format=raw,if=virtio,readonly=on -drive file=disk,format=raw,if=virtio,cache=unsafe \
             -netdev tap,id=n,ifname=tap,script=no,downscript=no -device virtio-net-pci,netdev=n,romfile= -append";
        let mut qemu = netns.command("qemu-system-aarch64");
        qemu.args(machine.split(' '))
            .arg("quiet console=ttyAMA0 mitigations=off cryptomgr.notests init_on_alloc=0 apparmor=0");
        Ok(Self { _qemu: Running(qemu.current_dir(&directory).stdin(Stdio::null()).spawn()?), directory })
    }

    /// Returns the output of the kernel and of Orlop.
    pub(crate) fn console(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(self.directory.path().join("console")).unwrap_or_default())
            .into_owned()
    }
}

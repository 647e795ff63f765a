//! A minimal Debian with only the output of `cargo xtask release`, in `/in`.

use anyhow::{Context, Result};
use orlop_tests::{artifact, binary, repository, succeed};
use std::path::PathBuf;
use std::process::Command;
use tempfile::TempDir;

/// Uses this host's release, mirror and settings for reaching the mirror.
const MAKE: &str = r#"
. /etc/os-release
mirror=$(apt-get indextargets --no-release-info --format '$(REPO_URI)' "Release: $VERSION_CODENAME" 'Component: main' | head -n 1)
debootstrap --variant=minbase "$VERSION_CODENAME" root "$mirror"
cp -L /etc/hosts /etc/resolv.conf root/etc/
apt-config dump Acquire::http >root/etc/apt/apt.conf
echo force-unsafe-io >root/etc/dpkg/dpkg.cfg.d/quick
printf '#!/bin/sh\nexit 101\n' >root/usr/sbin/policy-rc.d
chmod +x root/usr/sbin/policy-rc.d
cp -L "$(command -v kubectl)" root/usr/bin/
mv release root/in
cp "$@" root/in/
chmod -R a+rX root/in
"#;

/// runc cannot work in a chroot. The processes and mounts are removed when the script exits.
const ENTER: &str = r#"
mount --bind . . && cd "$PWD"
mount -t proc proc proc && mount --rbind /sys sys && mount --rbind /dev dev && mount -t tmpfs run run
pivot_root . mnt && umount -l /mnt && mount --make-rshared / && cd /in
exec env -i PATH=/usr/local/bin:/usr/sbin:/usr/bin HOME=/root DEBIAN_FRONTEND=noninteractive bash -euxc "$1"
"#;

pub(crate) struct Root(TempDir);

impl Root {
    pub(crate) fn new() -> Result<Self> {
        let this = Self(tempfile::Builder::new().prefix("orlop-test-").tempdir()?);
        let image = artifact("ORLOP_TEST_IMAGE", "orlop/busybox.tar")?;
        let mut make = Command::new("unshare");
        make.args(["--mount", "sh", "-ec", MAKE, "make"]).arg(&image).args(
            ["docs/examples/web.yaml", "docs/examples/scenarios/node-outage.yaml"]
                .map(|file| repository().join(file)),
        );
        let xtask = image.ancestors().nth(2).context("the target folder")?.join("debug/orlop-xtask");
        succeed(
            Command::new(xtask)
                .args(["release", "--skip-advisories", "--binary"])
                .arg(binary()?)
                .arg("--out")
                .arg(this.0.path().join("release")),
        )?;
        succeed(make.current_dir(this.0.path()))?;
        Ok(this)
    }

    pub(crate) fn path(&self, below: &str) -> PathBuf {
        self.0.path().join("root").join(below)
    }

    /// Runs a script on this machine's network, for apt.
    pub(crate) fn install(&self, script: &str) -> Result<String> {
        self.run(Command::new("unshare"), script)
    }

    /// Runs a script with the given `unshare` command.
    pub(crate) fn run(&self, mut unshare: Command, script: &str) -> Result<String> {
        unshare.args(["--mount", "--pid", "--fork", "--kill-child", "sh", "-ec", ENTER, "enter", script]);
        succeed(unshare.current_dir(self.path("")))
    }
}

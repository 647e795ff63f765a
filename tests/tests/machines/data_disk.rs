//! A data disk that is missing or outdated, and is not in `/etc/fstab`.

use super::disk::Disk;
use anyhow::{Result, ensure};
use orlop_tests::{Machines, binary, capture, succeed};
use std::fs;
use std::process::Command;

/// Runs a script in the data directory's parent, where `data.img` is the disk.
fn sh(m: &Machines, script: &str) -> Result<()> {
    succeed(Command::new("sh").args(["-ec", script]).current_dir(m.dir().join(m.name(0)))).map(drop)
}

/// Returns the error of a command that must not use the data directory.
fn refusal(m: &Machines, line: &str) -> Result<String> {
    let mut command = m.lan().command(0, "timeout");
    let out =
        capture(command.arg("30").arg(binary()?).args(line.split(' ')).arg("--data-dir").arg(m.data(0)))?;
    ensure!(!out.success, "{line}: {out:?}");
    Ok(out.stderr)
}

#[test]
fn a_node_starts_only_from_its_latest_data_disk() -> Result<()> {
    let mut m = Machines::new(1, 0)?;
    let _disk = Disk::mount(&m.data(0), 700)?;
    m.bootstrap()?;
    m.wait_ready(0)?;
    let snapshot = m.dir().join("snapshot").display().to_string();
    ensure!(m.orlop(0, &["store", "snapshot", "save", &snapshot])?.success);
    m.power_off(0)?;

    sh(&m, "umount data; cp --sparse=always data.img clone.img")?;
    let restore = format!("store snapshot restore {snapshot}");
    for line in ["server", &format!("agent --server {}", m.url(0)), &restore] {
        let error = refusal(&m, line)?;
        ensure!(
            error.contains("is not mounted; mount it, or remove it from /var/lib/orlop-disks/"),
            "{error}"
        );
    }
    ensure!(fs::read_dir(m.data(0))?.next().is_none(), "the mount point was written to");

    sh(&m, "mount -o loop clone.img data")?;
    m.restart(&[0])?;
    let images = m.orlop(0, &["image", "list"])?.stdout;
    ensure!(images.contains("busybox"), "`orlop reset` has deleted the imported image: {images}");
    m.power_off(0)?;

    sh(&m, "umount data; mount -o loop data.img data")?;
    let error = refusal(&m, "server")?;
    let choice = format!("echo 2 >{}/starts", m.data(0).display());
    ensure!(error.contains("is an outdated copy") && error.contains(&choice), "{error}");

    sh(&m, &choice)?;
    m.restart(&[0])?;
    m.power_off(0)
}

//! Moves the database's volume to a new file system at the same path.

use super::Cluster;
use crate::machines::disk::Disk;
use anyhow::{Result, ensure};
use orlop_tests::{eventually, succeed};
use std::path::PathBuf;
use std::process::Command;

impl Cluster {
    fn volumes(&self) -> PathBuf {
        self.machines.data(self.database).join("volumes")
    }

    /// Waits until the database acknowledges another row.
    pub(super) fn accepts_rows(&self) -> Result<()> {
        // Each client may have a response on its way.
        let enough = self.clients.rows() + usize::from(super::MASTERS);
        eventually("the database to accept rows", || Ok((self.clients.rows() > enough).then_some(())))
    }

    /// Copies the volumes to a new disk, and mounts it over them.
    pub(super) fn remount(&mut self) -> Result<()> {
        let point = self.machines.dir().join(format!("volume-disk-{}", self.volume_disks.len()));
        self.volume_disks.push(Disk::mount(&point, 64)?);

        let script = r#"rmdir "$0/lost+found"; cp -a "$1/." "$0/"; mount --bind "$0" "$1""#;
        succeed(Command::new("sh").args(["-ec", script]).arg(point).arg(self.volumes())).map(drop)
    }

    /// Follows the doctor's advice for a volume that was replaced under its pod, and keeps the pod's rows.
    pub(super) fn choose_the_pods_copy(&self, via: u8) -> Result<()> {
        let copy = eventually("the doctor to report two copies", || {
            let report = self.machines.orlop(self.database, &["doctor"])?.stdout;
            let words = report.split_whitespace().collect::<Vec<_>>().join(" ");
            let path = words.split_once("mounted at ").and_then(|(_, rest)| rest.split_once(';'));
            Ok(path.filter(|_| report.contains("volume-replaced")).map(|(path, _)| PathBuf::from(path)))
        })?;
        self.kubectl(via, &["delete", "pod", "db-0", "--ignore-not-found"])?;

        let name =
            self.machines.kubectl(via, &["get", "pvc", "data-db-0", "-o=jsonpath={.spec.volumeName}"])?;
        let volume = self.volumes().join(name);
        ensure!(volume.is_dir(), "{} is missing", volume.display());
        succeed(Command::new("cp").arg("-a").arg(copy.join(".")).arg(&volume))?;
        self.succeed(self.database, &["volume", "accept", &volume.to_string_lossy()]).map(drop)
    }
}

//! The backups that each master keeps on its own disk, until the cluster has a backup location.
//!
//! They have no volumes, and are not encrypted, because the store and the keys are beside them. They also lack the
//! configuration of encryption at rest, which would otherwise be on the disk that it protects.

use crate::revocation::{self, ExtraBackup};
use crate::take::Backup;
use crate::{BackupError, Location, Source, Volumes};
use jiff::{SignedDuration, Timestamp};
use orlop_apimachinery::ErrorChain;
use orlop_client::{Api, ApiClient, Patch};
use orlop_types::core::v1::Node;
use serde_json::json;
use std::collections::HashSet;
use std::path::PathBuf;
use std::time::Duration;

const INTERVAL: SignedDuration = SignedDuration::from_hours(12);
const KEEP: usize = 6;
/// The first backup waits until the master has finished starting.
const START_DELAY: Duration = Duration::from_secs(20);
/// How often the clock is checked, and a failed backup is retried.
const POLL_INTERVAL: Duration = Duration::from_secs(60);
/// The exported files, their archive, its copy in the directory, and the files that were read back from that copy.
const COPIES: u64 = 4;
/// The annotation of the master's Node that says why its backups fail. `orlop doctor` reads it.
const PROBLEM: &str = "orlop.dev/backup-problem";

/// The configuration of a master's own backups.
pub struct LocalBackups {
    /// Where they are kept.
    pub location: Location,
    /// A working directory on the same disk, which nothing else uses.
    pub work: PathBuf,
    /// Whether the store's objects are encrypted, with keys that the source does not export.
    pub is_encrypted_at_rest: bool,
    /// The name of the master's Node.
    pub node: String,
}

impl LocalBackups {
    /// Takes backups, within the `spare_bytes` of their disk. Never returns.
    pub async fn run(&self, source: &dyn Source, api: &dyn ApiClient, spare_bytes: impl Fn() -> u64) {
        tokio::time::sleep(START_DELAY).await;

        // Unknown at first, because the Node may have the problem of an earlier run.
        let mut reported = None;
        let mut extra = ExtraBackup::default();
        loop {
            let taken = self.take_if_due(source, spare_bytes() / COPIES, &mut extra).await;
            let problem = taken.err().map(|error| ErrorChain(&error).to_string());

            if reported.as_ref() != Some(&problem) {
                if let Some(error) = &problem {
                    tracing::warn!(error, "cannot take a backup on this master's own disk; retrying");
                }
                let patch = Patch::merge(json!({"metadata": {"annotations": {PROBLEM: problem}}}));
                let patched = Api::<Node>::all(api).patch(&self.node, patch).await;
                reported = patched.ok().map(|_| problem);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn take_if_due(
        &self,
        source: &dyn Source,
        max_bytes: u64,
        extra: &mut ExtraBackup,
    ) -> Result<(), BackupError> {
        let cluster = crate::source::cluster(source).await?;
        let now = Timestamp::now();
        // A backup that a wrong clock has dated far in the future does not count.
        let is_recent = |time: Timestamp| now.duration_since(time).abs() < INTERVAL;
        let mut recent = self.location.list().await?;
        recent.retain(|entry| entry.cluster == cluster && is_recent(entry.time));

        let is_due = recent.iter().all(|entry| extra.is(entry));
        if let Some(last) = recent.last().filter(|_| !is_due)
            && !revocation::is_missing_from(last, source).await
        {
            return Ok(());
        }

        crate::clear_directory(&self.work)?;
        let target = Volumes { location: &self.location, secret: None, work: &self.work };
        let backup = match Backup::fetch(source, &target, max_bytes).await {
            Err(BackupError::TooLarge) => return Err(BackupError::NoSpace),
            backup => backup?,
        };
        if self.is_encrypted_at_rest {
            backup.note_omitted_encryption()?;
        }

        let entry = backup.store_without_restoring().await?;
        if is_due {
            *extra = ExtraBackup::default();
            tracing::info!(name = entry.name, "a backup was taken on this master's own disk");
        } else {
            extra.replace(&self.location, &entry).await;
        }
        self.location.prune(&entry, KEEP, &HashSet::new()).await?;
        Ok(())
    }
}

//! Scheduled backups. The time of the last backup is read from the location, so a missed backup is caught up, and none
//! is repeated when another master takes over.

use crate::error::BackupError;
use crate::verify::MAX_LISTED;
use crate::{Contents, Entry, Location, Secret, Source, Volumes, take};
use jiff::Timestamp;
use orlop_apimachinery::{ErrorChain, Gvr};
use orlop_client::{ApiClient, PatchType, ResourceRef, WriteOptions};
use orlop_cron::Schedule;
use serde_json::json;
use std::path::PathBuf;
use std::time::Duration;

/// The namespace and name of the ConfigMap that reports the result of the last scheduled backup.
pub const STATUS: (&str, &str) = ("kube-system", "orlop-backup");
/// Maximum time between two checks of the clock.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The retry delay doubles up to this limit.
const MAX_PAUSE: Duration = Duration::from_secs(600);

/// The configuration of scheduled backups.
pub struct Plan {
    /// Where to store backups.
    pub location: Location,
    /// When to take them.
    pub schedule: Schedule,
    /// How many to keep.
    pub keep: usize,
    /// Whether to include the data of `local-path` volumes.
    pub volumes: bool,
    /// The encryption key.
    pub secret: Option<Secret>,
    /// A working directory that nothing else uses.
    pub work: PathBuf,
}

impl Plan {
    /// Takes backups while `is_responsible` returns true, and reports each in the [`STATUS`] ConfigMap. Never returns.
    pub async fn run(&self, source: &dyn Source, api: &dyn ApiClient, is_responsible: impl Fn() -> bool) {
        let (mut due, mut pause) = (Timestamp::MIN, POLL_INTERVAL);
        loop {
            let left = Duration::try_from(due.duration_since(Timestamp::now())).unwrap_or_default();
            if !left.is_zero() || !is_responsible() {
                tokio::time::sleep(if left.is_zero() { POLL_INTERVAL } else { left.min(POLL_INTERVAL) })
                    .await;
                continue;
            }
            match self.take_if_due(source, api).await {
                Ok(next) => (due, pause) = (next, POLL_INTERVAL),
                Err(error) => {
                    let error = ErrorChain(&error).to_string();
                    tracing::error!(error, "the scheduled backup failed; retrying");
                    self.report_status(api, None, &error).await;
                    tokio::time::sleep(pause).await;
                    pause = MAX_PAUSE.min(2 * pause);
                }
            }
        }
    }

    /// Takes a backup if one is due. Returns when the next is due.
    async fn take_if_due(&self, source: &dyn Source, api: &dyn ApiClient) -> Result<Timestamp, BackupError> {
        let next = |entry: &Entry| self.schedule.next(entry.time).unwrap_or(Timestamp::MAX);
        let cluster = crate::source::cluster(source).await?;
        let (all, now) = (self.location.list().await?, Timestamp::now());
        // Ignore backups dated far in the future by a wrong clock, which would suppress all new ones.
        let horizon = now.saturating_add(MAX_PAUSE).unwrap_or(now);
        let last = all.iter().rfind(|entry| entry.cluster == cluster && entry.time < horizon);
        if let Some(due) = last.map(next).filter(|due| *due > now) {
            return Ok(due);
        }
        // Remove anything that a killed process left behind.
        let _ = std::fs::remove_dir_all(&self.work);
        std::fs::create_dir_all(&self.work).map_err(BackupError::write(&self.work))?;
        let (entry, contents) =
            take(source, &self.location, self.secret.as_ref(), &self.work, self.volumes).await?;
        let problem = contents.ensure_complete().err().map(|error| error.to_string());
        match &problem {
            Some(error) => tracing::error!(%error, "the scheduled backup is incomplete"),
            None => tracing::info!(
                name = entry.name,
                objects = contents.objects,
                "a backup was taken and verified"
            ),
        }

        // The bucket may not allow deletions.
        let volumes = Volumes { location: &self.location, secret: self.secret.as_ref(), work: &self.work };
        if let Err(error) = volumes.prune(&entry, &contents.volumes, self.keep).await {
            tracing::warn!(error = ErrorChain(&error).to_string(), "could not remove old backups");
        }
        self.report_status(api, Some((&entry, &contents)), problem.as_deref().unwrap_or_default()).await;
        Ok(next(&entry))
    }

    async fn report_status(&self, api: &dyn ApiClient, taken: Option<(&Entry, &Contents)>, error: &str) {
        let mut data = json!({"place": self.location.to_string(), "error": error});
        if let Some((entry, contents)) = taken {
            let unsupported = contents.volumes.iter().filter(|volume| volume.unsupported).take(MAX_LISTED);
            let claims: Vec<&str> = unsupported.map(|volume| volume.claim.as_str()).collect();
            data["unsupportedVolumes"] = claims.join(", ").into();
            data["name"] = entry.name.as_str().into();
            data["last"] = entry.time.strftime("%Y-%m-%dT%H:%M:%SZ").to_string().into();
        }
        let map =
            json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": STATUS.1}, "data": data});
        let (maps, options) = (Gvr::new("", "v1", "configmaps"), WriteOptions::default());
        let at = |name| ResourceRef::new(&maps, STATUS.0, name);
        let updated = match api.patch(at(STATUS.1), PatchType::Merge, map.to_string().into(), &options).await
        {
            Err(error) if error.is_not_found() => api.create(at(""), map.to_string().into(), &options).await,
            updated => updated,
        };
        if let Err(error) = updated {
            tracing::warn!(%error, "could not update the backup status ConfigMap");
        }
    }
}

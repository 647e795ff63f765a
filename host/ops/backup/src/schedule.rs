//! Scheduled backups. The time of the last backup is read from the location, so a missed backup is caught up, and none
//! is repeated when another master takes over.

use crate::error::BackupError;
use crate::revocation::{self, ExtraBackup};
use crate::take::Backup;
use crate::{Entry, Location, Secret, Source, Volumes};
use jiff::Timestamp;
use orlop_apimachinery::{ErrorChain, Reason};
use orlop_client::{Api, ApiClient, Patch};
use orlop_cron::Schedule;
use orlop_polling::Backoff;
use orlop_types::core::v1::ConfigMap;
use serde_json::{Value, json};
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
    /// Whether to include the data of volumes.
    pub volumes: bool,
    /// The encryption key.
    pub secret: Option<Secret>,
    /// Whether the operator has neither given a key nor chosen plain text. The doctor reports that.
    pub lacks_key: bool,
    /// A working directory that nothing else uses.
    pub work: PathBuf,
}

impl Plan {
    /// Takes backups while `is_responsible` returns true, and reports each in the [`STATUS`] ConfigMap. Never returns.
    pub async fn run(&self, source: &dyn Source, api: &dyn ApiClient, is_responsible: impl Fn() -> bool) {
        let mut due = Timestamp::MIN;
        let mut backoff = Backoff::new(POLL_INTERVAL, MAX_PAUSE);
        let mut is_announced = false;
        let mut known_revocation = None;
        let mut extra = ExtraBackup::default();
        loop {
            if !is_announced && !is_responsible() {
                is_announced = self.announce(api).await;
            }

            if is_responsible() {
                // The clock of the master that revoked may be ahead.
                let last = crate::source::last_revocation(source).await.filter(|it| *it <= Timestamp::now());
                if last > known_revocation {
                    known_revocation = last;
                    due = Timestamp::MIN;
                }
            }

            let left = Duration::try_from(due.duration_since(Timestamp::now())).unwrap_or_default();
            if !left.is_zero() || !is_responsible() {
                tokio::time::sleep(if left.is_zero() { POLL_INTERVAL } else { left.min(POLL_INTERVAL) })
                    .await;
                continue;
            }

            match self.take_if_due(source, api, &mut extra).await {
                Ok(next) => {
                    due = next;
                    backoff.reset();
                }
                Err(error) => {
                    let error = ErrorChain(&error).to_string();
                    tracing::error!(error, "the scheduled backup failed; retrying");
                    let now = Timestamp::now().to_string();
                    let status =
                        json!({"place": self.location.to_string(), "error": error, "lastFailure": now});
                    update_status(api, status).await;
                    tokio::time::sleep(backoff.next_delay()).await;
                }
            }
        }
    }

    /// Takes a backup if one is due, or after a failure, whose report only a new backup clears. Returns when the next is due.
    async fn take_if_due(
        &self,
        source: &dyn Source,
        api: &dyn ApiClient,
        extra: &mut ExtraBackup,
    ) -> Result<Timestamp, BackupError> {
        let next = |entry: &Entry| self.schedule.next(entry.time).unwrap_or(Timestamp::MAX);
        let cluster = crate::source::cluster(source).await?;
        let (all, now) = (self.location.list().await?, Timestamp::now());
        // Ignore backups dated far in the future by a wrong clock, which would suppress all new ones.
        let horizon = now.saturating_add(MAX_PAUSE).unwrap_or(now);
        let last = all.iter().rfind(|entry| entry.cluster == cluster && entry.time < horizon);

        // The failure may have been on another master, or before a restart.
        let reported = status_api(api).get(STATUS.1).await;
        let has_failed = |last: &Entry| reported.as_ref().is_ok_and(|map| has_failed_since(map, last.time));
        if let Some(last) = last.filter(|last| !has_failed(last) && next(last) > now) {
            // The schedule may have changed, or the status may be that of a restored store.
            update_status(api, self.status_after(last)).await;
            if revocation::is_missing_from(last, source).await {
                extra.replace(&self.location, &self.take_without_volumes(source).await?).await;
            }
            return Ok(next(last));
        }
        *extra = ExtraBackup::default();
        crate::clear_directory(&self.work)?;
        if self.volumes {
            crate::take::prepare_volumes(source).await;
        }

        let volumes = Volumes { location: &self.location, secret: self.secret.as_ref(), work: &self.work };
        let backup = Backup::fetch(source, &volumes, u64::MAX).await?;
        let (entry, contents) = if self.volumes {
            // If this process ends now, the next one must not take the stored objects for a whole backup.
            update_status(api, json!({"unfinished": "true"})).await;
            backup.store_with_volumes(source, self.save_objects_on_schedule(source, &volumes)).await?
        } else {
            backup.store().await?
        };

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
        if let Err(error) = volumes.prune(&entry, &contents.volumes, self.keep).await {
            tracing::warn!(error = ErrorChain(&error).to_string(), "could not remove old backups");
        }

        let mut status = self.status_after(&entry);
        json_patch::merge(&mut status, &json!({"error": problem.unwrap_or_default(), "unfinished": ""}));
        update_status(api, status).await;
        Ok(next(&entry))
    }

    async fn take_without_volumes(&self, source: &dyn Source) -> Result<Entry, BackupError> {
        crate::clear_directory(&self.work)?;
        if self.volumes {
            crate::take::prepare_volumes(source).await;
        }

        let target = Volumes { location: &self.location, secret: self.secret.as_ref(), work: &self.work };
        Ok(Backup::fetch(source, &target, u64::MAX).await?.store().await?.0)
    }

    /// Takes the backups that become due while volumes are still being copied, without volumes.
    async fn save_objects_on_schedule(&self, source: &dyn Source, target: &Volumes<'_>) {
        while let Some(due) = self.schedule.next(Timestamp::now()) {
            tokio::time::sleep(due.duration_since(Timestamp::now()).unsigned_abs()).await;

            if let Err(error) = async { Backup::fetch(source, target, u64::MAX).await?.store().await }.await {
                tracing::error!(error = %ErrorChain(&error), "the scheduled backup of the objects failed");
            }
        }
    }

    /// Returns the status entries about the latest backup. `intervalSeconds` is the time from it to the next one.
    fn status_after(&self, last: &Entry) -> Value {
        let next = self.schedule.next(last.time).unwrap_or(Timestamp::MAX);
        json!({
            "place": self.location.to_string(),
            "name": last.name,
            "lacksKey": self.lacks_key.to_string(),
            "last": last.time.strftime("%Y-%m-%dT%H:%M:%SZ").to_string(),
            "intervalSeconds": (next.as_second() - last.time.as_second()).to_string(),
        })
    }

    /// Creates the status if there is none, so that the doctor notices if the responsible master has no schedule. Returns
    /// whether it exists.
    async fn announce(&self, api: &dyn ApiClient) -> bool {
        let map = status_map(json!({"place": self.location.to_string(), "intervalSeconds": "0"}));
        match status_api(api).create(&map).await {
            Ok(_) => true,
            Err(error) => error.is(Reason::AlreadyExists),
        }
    }
}

/// Whether the [`STATUS`] ConfigMap reports an attempt that was interrupted, or that failed after `time`.
fn has_failed_since(map: &ConfigMap, time: Timestamp) -> bool {
    let Some(data) = &map.data else { return false };

    let failure = data.get("lastFailure").and_then(|text| text.parse::<Timestamp>().ok());
    data.get("unfinished").is_some_and(|it| it == "true") || failure.is_some_and(|failure| failure > time)
}

fn status_api(client: &dyn ApiClient) -> Api<'_, ConfigMap> {
    Api::namespaced(client, STATUS.0)
}

fn status_map(data: Value) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": STATUS.1}, "data": data})
}

/// Merges `data` into the [`STATUS`] ConfigMap.
async fn update_status(api: &dyn ApiClient, data: Value) {
    let map = status_map(data);

    let updated = match status_api(api).patch(STATUS.1, Patch::merge(map.clone())).await {
        Err(error) if error.is_not_found() => status_api(api).create(&map).await,
        updated => updated,
    };
    if let Err(error) = updated {
        tracing::warn!(%error, "could not update the backup status ConfigMap");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_types::Decode;

    #[test]
    fn a_reported_failure_counts_until_the_next_backup() {
        let map =
            ConfigMap::from_manifest(&json!({"data": {"lastFailure": "2026-01-01T00:00:00Z"}})).unwrap();
        assert!(has_failed_since(&map, Timestamp::MIN));
        assert!(!has_failed_since(&map, Timestamp::MAX));
        assert!(!has_failed_since(&ConfigMap::default(), Timestamp::MIN));
    }
}

//! Backups by the clock. The shelf says when the last one was taken, so that one that was missed is made up for, and none is
//! taken twice where another master goes on.

use crate::{Entry, Secret, Shelf, Source, take};
use anyhow::Result;
use jiff::Timestamp;
use orlop_apimachinery::Gvr;
use orlop_client::{ApiClient, PatchType, ResourceRef, WriteOptions};
use orlop_cron::Schedule;
use serde_json::json;
use std::path::PathBuf;
use std::time::Duration;

/// Namespace and name of the ConfigMap that says how the last scheduled backup went.
pub const STATUS: (&str, &str) = ("kube-system", "orlop-backup");
/// Longest time between two looks at the clock.
const LOOK: Duration = Duration::from_secs(5);
/// The pause after a failure doubles up to this.
const MAX_PAUSE: Duration = Duration::from_secs(600);

/// When backups are taken, and what becomes of them.
pub struct Plan {
    /// Where they go.
    pub shelf: Shelf,
    /// When.
    pub schedule: Schedule,
    /// How many stay.
    pub keep: usize,
    /// With what they are encrypted.
    pub secret: Option<Secret>,
    /// A folder for the work, which nobody else uses.
    pub work: PathBuf,
}

impl Plan {
    /// Takes backups for ever, whenever it `is_ours` to do so, and tells the cluster of each.
    pub async fn run(&self, source: &dyn Source, api: &dyn ApiClient, is_ours: impl Fn() -> bool) {
        let (mut due, mut pause) = (Timestamp::MIN, LOOK);
        loop {
            let left = Duration::try_from(due.duration_since(Timestamp::now())).unwrap_or_default();
            if !left.is_zero() || !is_ours() {
                tokio::time::sleep(if left.is_zero() { LOOK } else { left.min(LOOK) }).await;
                continue;
            }
            match self.turn(source, api).await {
                Ok(next) => (due, pause) = (next, LOOK),
                Err(error) => {
                    let error = format!("{error:#}");
                    tracing::error!(error, "no backup was taken; trying again");
                    self.tell(api, None, &error).await;
                    tokio::time::sleep(pause).await;
                    pause = MAX_PAUSE.min(2 * pause);
                }
            }
        }
    }

    /// Takes one if it is due. Returns when the next is.
    async fn turn(&self, source: &dyn Source, api: &dyn ApiClient) -> Result<Timestamp> {
        let next = |entry: &Entry| self.schedule.next(entry.time).unwrap_or(Timestamp::MAX);
        let cluster = crate::source::cluster(source).await?;
        let (all, now) = (self.shelf.list().await?, Timestamp::now());
        // One of a clock that was far ahead must not end all backups.
        let horizon = now.saturating_add(MAX_PAUSE).unwrap_or(now);
        let last = all.iter().rfind(|entry| entry.cluster == cluster && entry.time < horizon);
        if let Some(due) = last.map(next).filter(|due| *due > now) {
            return Ok(due);
        }
        // With what a process left that was killed.
        let _ = std::fs::remove_dir_all(&self.work);
        std::fs::create_dir_all(&self.work)?;
        let (entry, contents) = take(source, &self.shelf, self.secret.as_ref(), &self.work).await?;
        tracing::info!(name = entry.name, objects = contents.objects, "a backup was taken and verified");
        // A bucket may be one from which nothing can be removed.
        if let Err(error) = self.shelf.prune(&entry, self.keep).await {
            tracing::warn!(error = format!("{error:#}"), "old backups stay");
        }
        self.tell(api, Some(&entry), "").await;
        Ok(next(&entry))
    }

    async fn tell(&self, api: &dyn ApiClient, taken: Option<&Entry>, error: &str) {
        let mut data = json!({"place": self.shelf.to_string(), "error": error});
        if let Some(entry) = taken {
            data["name"] = entry.name.as_str().into();
            data["last"] = entry.time.strftime("%Y-%m-%dT%H:%M:%SZ").to_string().into();
        }
        let map =
            json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": STATUS.1}, "data": data});
        let (maps, options) = (Gvr::new("", "v1", "configmaps"), WriteOptions::default());
        let at = |name| ResourceRef::new(&maps, STATUS.0, name);
        let told = match api.patch(at(STATUS.1), PatchType::Merge, map.to_string().into(), &options).await {
            Err(error) if error.is_not_found() => api.create(at(""), map.to_string().into(), &options).await,
            told => told,
        };
        if let Err(error) = told {
            tracing::warn!(%error, "the cluster is not told of its backup");
        }
    }
}

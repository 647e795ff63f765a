//! The flags for scheduled backups.

use anyhow::{Context, Result};
use orlop_backup::{Location, Plan, Secret};
use orlop_cron::Schedule;
use orlop_node::disks;
use std::path::{Path, PathBuf};

/// The flags for scheduled backups, shared by `orlop server` and `orlop supervisor`.
#[derive(clap::Args, Clone, Debug)]
pub struct ScheduleArgs {
    /// Take scheduled backups and store them in this directory or at s3://BUCKET/PREFIX
    #[arg(long, value_name = "LOCATION", value_parser = super::path::location)]
    backup_to: Option<String>,
    /// Backup schedule in CronJob syntax, in UTC
    #[arg(long, value_name = "CRON", default_value = "0 */6 * * *", requires = "backup_to")]
    backup_schedule: String,
    /// Number of scheduled backups to keep
    #[arg(long, value_name = "COUNT", default_value_t = 28, requires = "backup_to", value_parser = clap::value_parser!(u16).range(1..))]
    backup_keep: u16,
    /// File with the secret for encrypting scheduled backups
    #[arg(long, value_name = "FILE", requires = "backup_to")]
    backup_key: Option<PathBuf>,
    /// Include the data of local-path volumes in scheduled backups
    #[arg(long, requires = "backup_to")]
    backup_volumes: bool,
}

pub const UNENCRYPTED_WARNING: &str =
    "anyone who can read this bucket gets all keys and Secrets of the cluster; encrypt backups with";

impl ScheduleArgs {
    /// Returns `None` if scheduled backups are off. `data` is the data directory.
    pub fn plan(&self, data: &Path) -> Result<Option<Plan>> {
        let Some(place) = &self.backup_to else { return Ok(None) };
        let record = data.join("backup-disk");
        let location = Location::open(place)
            .context("cannot use --backup-to")?
            .with_mount_check(move |directory| disks::ensure_mounted(directory, &record));
        if location.is_remote() && self.backup_key.is_none() {
            tracing::warn!("{UNENCRYPTED_WARNING} --backup-key");
        }
        let schedule = Schedule::parse(&self.backup_schedule).context("cannot use --backup-schedule")?;
        schedule
            .next(jiff::Timestamp::now())
            .context("cannot use --backup-schedule: the schedule never matches")?;
        let secret = self.backup_key.as_deref().map(Secret::read).transpose()?;
        Ok(Some(Plan {
            location,
            schedule,
            keep: self.backup_keep.into(),
            volumes: self.backup_volumes,
            secret,
            work: data.join("backup-work"),
        }))
    }
}

//! The flags for scheduled backups.

use anyhow::{Context, Result, bail};
use clap::builder::BoolishValueParser;
use orlop_apimachinery::ErrorChain;
use orlop_backup::{Location, Plan, Secret};
use orlop_cron::Schedule;
use orlop_machines::version::{Version, last_version};
use orlop_node::disks;
use orlop_record::Record;
use serde::{Deserialize, Serialize};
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
    /// Store scheduled backups without a key; anyone who can read one gets full control of the cluster
    #[arg(long, requires = "backup_to", conflicts_with = "backup_key")]
    backup_unencrypted: bool,
    /// Include the data of volumes in scheduled backups
    #[arg(
        long, value_name = "BOOL", action = clap::ArgAction::Set, num_args = 0..=1, require_equals = true,
        default_value_t = true, default_missing_value = "true", requires_if("true", "backup_to"),
        value_parser = BoolishValueParser::new(), hide_possible_values = true
    )]
    backup_volumes: bool,
}

/// Returns the error for a backup location without a key. `prefix` begins the names of the command's flags.
pub fn key_required(prefix: &str) -> String {
    format!(
        "a backup contains the cluster's keys and all Secrets, so it needs an encryption key. Create one with \
         `(umask 077; head -c 32 /dev/urandom | base64 > backup.key)`, keep a copy outside the cluster, and pass it \
         with {prefix}key. To store backups in plain text, pass {prefix}unencrypted"
    )
}

/// Which location may receive backups without a key, because it did before a key was required.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct KeylessSchedule {
    location: Option<String>,
}

impl Record for KeylessSchedule {
    const FORMAT: u32 = 1;
}

impl KeylessSchedule {
    fn path(data: &Path) -> PathBuf {
        data.join("keyless-backups.json")
    }

    /// A data directory that belongs to a cluster and has no record was last used by a release that required no key.
    fn allows(data: &Path, location: &str) -> Result<bool> {
        // After a rollback, the record may be outdated.
        if last_version(data).is_some_and(|last| last < Version::V0_5) {
            return Ok(true);
        }

        Ok(match Self::read_file_if_intact(&Self::path(data))? {
            Some(record) => record.location.as_deref() == Some(location),
            None => data.join("cluster.json").exists(),
        })
    }
}

/// Records whether a master or a supervisor has started with a schedule that lacks a key. No other may be set later.
pub fn remember_keyless_schedule(data: &Path, plan: Option<&Plan>) {
    let location = plan.filter(|plan| plan.lacks_key).map(|plan| plan.location.to_string());

    // A node must start even with a full disk.
    if let Err(error) = (KeylessSchedule { location }).write_file(&KeylessSchedule::path(data)) {
        tracing::warn!(error = %ErrorChain(&error), "cannot record the backup schedule");
    }
}

impl ScheduleArgs {
    /// Returns `None` if no location is set. `data` is the data directory.
    pub fn plan(&self, data: &Path) -> Result<Option<Plan>> {
        let Some(place) = &self.backup_to else { return Ok(None) };
        let record = data.join("backup-disk");
        let location = Location::open(place)
            .context("cannot use --backup-to")?
            .with_mount_check(move |directory| disks::ensure_mounted(directory, &record));

        let schedule = Schedule::parse(&self.backup_schedule).context("cannot use --backup-schedule")?;
        schedule
            .next(jiff::Timestamp::now())
            .context("cannot use --backup-schedule: the schedule never matches")?;

        let secret = self.backup_key.as_deref().map(Secret::read).transpose()?;
        let lacks_key = secret.is_none() && !self.backup_unencrypted;
        if lacks_key && !KeylessSchedule::allows(data, &location.to_string())? {
            bail!("cannot use --backup-to: {}", key_required("--backup-"));
        }

        Ok(Some(Plan {
            location,
            schedule,
            keep: self.backup_keep.into(),
            volumes: self.backup_volumes,
            secret,
            lacks_key,
            work: data.join("backup-work"),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        args: ScheduleArgs,
    }

    fn plan(data: &Path, flags: &str) -> Result<Option<Plan>> {
        Line::try_parse_from(["orlop"].into_iter().chain(flags.split_whitespace()))?.args.plan(data)
    }

    #[test]
    fn only_a_schedule_from_before_the_upgrade_runs_without_a_key() {
        let data = tempfile::tempdir().unwrap();
        let start = |flags| {
            plan(data.path(), flags).inspect(|plan| remember_keyless_schedule(data.path(), plan.as_ref()))
        };
        assert!(start("--backup-to /old").is_err());

        std::fs::write(data.path().join("cluster.json"), "{}").unwrap();
        for _ in 0..2 {
            assert!(start("--backup-to /old").unwrap().unwrap().lacks_key);
        }
        assert!(start("--backup-to /new").is_err());

        assert!(!start("--backup-to /new --backup-unencrypted").unwrap().unwrap().lacks_key);
        assert!(start("--backup-to /old").is_err());
    }

    #[test]
    fn volumes_are_included_unless_they_are_turned_off() {
        let volumes = |flag| {
            let flags = format!("--backup-to /a --backup-unencrypted {flag}");
            plan(Path::new("/nonexistent"), &flags).unwrap().unwrap().volumes
        };
        assert_eq!(["", "--backup-volumes", "--backup-volumes=false"].map(volumes), [true, true, false]);
        assert!(plan(Path::new("/nonexistent"), "--backup-volumes=false").unwrap().is_none());
        assert!(plan(Path::new("/nonexistent"), "--backup-volumes").is_err());
    }

    #[test]
    fn format_1_is_read() {
        let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/format-1/keyless-backups.json");
        assert_eq!(KeylessSchedule::read_file(&file).unwrap().unwrap().location.unwrap(), "/mnt/backups");
    }
}

//! `orlop backup`, and the flags for scheduled backups.

mod restore;
mod volumes;

use super::{ApiAccess, Directories, block_on};
use anyhow::{Context, Result};
use clap::Subcommand;
use orlop_backup::{Location, Plan, Secret, Unpacked, Volumes};
use orlop_cron::Schedule;
use orlop_node::{disks, fstab};
use std::path::{Path, PathBuf};

/// The flags for scheduled backups, shared by `orlop server` and `orlop supervisor`.
#[derive(clap::Args, Clone, Debug)]
pub(crate) struct ScheduleArgs {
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

const UNENCRYPTED_WARNING: &str =
    "anyone who can read this bucket gets all keys and Secrets of the cluster; encrypt backups with";

impl ScheduleArgs {
    /// Returns `None` if scheduled backups are off. `data` is the data directory.
    pub(crate) fn plan(&self, data: &Path) -> Result<Option<Plan>> {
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

#[derive(clap::Args, Debug)]
pub(crate) struct KeyArgs {
    /// File with the secret that encrypts the backups
    #[arg(long, value_name = "FILE")]
    key: Option<PathBuf>,
}

impl KeyArgs {
    fn secret(&self) -> Result<Option<Secret>> {
        Ok(self.key.as_deref().map(Secret::read).transpose()?)
    }
}

#[derive(Subcommand, Debug)]
pub(crate) enum BackupCommand {
    /// Back up the running cluster and verify the backup
    Create {
        /// Directory or s3://BUCKET/PREFIX
        #[arg(value_name = "LOCATION", value_parser = super::path::location)]
        place: String,
        /// Afterwards, delete this cluster's oldest backups until this many remain
        #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..))]
        keep: Option<u16>,
        /// Include the data of local-path volumes, except those whose PVC has the label orlop.dev/backup=false
        #[arg(long)]
        volumes: bool,
        #[command(flatten)]
        key: KeyArgs,
        #[command(flatten)]
        api: ApiAccess,
    },
    /// List backups, oldest first
    #[command(visible_alias = "ls")]
    List {
        /// Directory or s3://BUCKET/PREFIX
        #[arg(value_name = "LOCATION", value_parser = super::path::location)]
        place: String,
    },
    /// Restore a backup to a temporary directory and read all its objects, without touching a cluster
    Verify {
        /// A backup, or a directory or bucket whose newest backup is used
        backup: String,
        #[command(flatten)]
        key: KeyArgs,
    },
    /// Restore a backup on a stopped master or a new host, which becomes the cluster's only master
    Restore {
        /// A backup, or a directory or bucket whose newest backup is used
        backup: String,
        #[command(flatten)]
        key: KeyArgs,
        #[command(flatten)]
        directories: Directories,
    },
    /// Restore the data of local-path volumes from a backup into the running cluster
    RestoreVolumes(volumes::RestoreArgs),
}

/// Fetches and verifies a backup, and prints a summary.
async fn verified(backup: &str, key: &KeyArgs, work: &Path, with_volumes: bool) -> Result<Unpacked> {
    let secret = key.secret()?;
    let (location, name) = Location::find(backup, fstab::ensure_mounted).await?;
    let unpacked = Unpacked::fetch(&location, &name, secret.as_ref(), work).await?;
    let contents = unpacked.verify().await.with_context(|| format!("cannot restore {name}"))?;
    if with_volumes {
        Volumes { location: &location, secret: secret.as_ref(), work }.verify(&contents.volumes).await?;
    }

    let is_complete = contents.ensure_complete().is_ok();
    let verdict = if is_complete { "intact" } else { "incomplete" };
    let manifest = &unpacked.manifest;
    println!(
        "{name} is {verdict}: {} objects at revision {}, taken {:.0} on {} by version {}",
        contents.objects,
        contents.revision,
        manifest.time,
        manifest.master.escape_debug(),
        manifest.version.escape_debug()
    );
    volumes::print(&contents.volumes);
    anyhow::ensure!(is_complete || !with_volumes, "the objects can be restored, but not every volume");
    Ok(unpacked)
}

/// Runs the command.
pub(crate) fn run(command: BackupCommand) -> Result<()> {
    match command {
        BackupCommand::Create { place, keep, volumes, key, api } => api.run(async |client| {
            let location = Location::open(&place)?.with_mount_check(fstab::ensure_mounted);
            let secret = key.secret()?;
            if location.is_remote() && secret.is_none() {
                eprintln!("warning: {UNENCRYPTED_WARNING} --key");
            }
            let (entry, contents) =
                orlop_backup::take(&client, &location, secret.as_ref(), &std::env::temp_dir(), volumes)
                    .await?;
            let verdict = if contents.ensure_complete().is_err() {
                "incomplete"
            } else if contents.volumes.iter().any(|volume| volume.unsupported) {
                "verified, but some volumes are not included"
            } else {
                "verified by restoring it"
            };
            println!(
                "{location}/{}: {} objects, {} bytes; {verdict}",
                entry.name, contents.objects, entry.bytes
            );
            volumes::print(&contents.volumes);

            if let Some(keep) = keep {
                let data =
                    Volumes { location: &location, secret: secret.as_ref(), work: &std::env::temp_dir() };
                println!(
                    "removed {} older backups",
                    data.prune(&entry, &contents.volumes, keep.into()).await?
                );
            }
            Ok(contents.ensure_complete()?)
        }),
        BackupCommand::List { place } => block_on(async {
            let location = Location::open(&place)?.with_mount_check(fstab::ensure_mounted);
            let all = location.list().await?;
            println!("{:<20} {:>12} BACKUP", "TAKEN", "BYTES");
            all.iter().for_each(|it| println!("{:.0} {:>12} {location}/{}", it.time, it.bytes, it.name));
            Ok(())
        }),
        BackupCommand::Verify { backup, key } => {
            block_on(async { verified(&backup, &key, &std::env::temp_dir(), true).await.map(drop) })
        }
        BackupCommand::RestoreVolumes(args) => volumes::restore(&args),
        BackupCommand::Restore { backup, key, directories } => block_on(async {
            let layout = restore::ready(&directories.data_dir)?;
            restore::install(&verified(&backup, &key, layout.data(), false).await?, &layout)
        }),
    }
}

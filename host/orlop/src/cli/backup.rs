//! `orlop backup`, and the flags of backups on a schedule.

mod restore;

use super::{ApiAccess, Directories, block_on};
use anyhow::{Context, Result};
use clap::Subcommand;
use orlop_backup::{Plan, Secret, Shelf, Unpacked};
use orlop_cron::Schedule;
use std::path::{Path, PathBuf};

/// Of `orlop server` and `orlop supervisor`.
#[derive(clap::Args, Clone, Debug)]
pub(crate) struct ScheduleArgs {
    /// Take backups on a schedule, to a folder or to s3://BUCKET/PREFIX
    #[arg(long, value_name = "PLACE")]
    backup_to: Option<String>,
    /// When, as a CronJob says it, in UTC
    #[arg(long, value_name = "CRON", default_value = "0 */6 * * *", requires = "backup_to")]
    backup_schedule: String,
    /// How many of them stay
    #[arg(long, value_name = "NUMBER", default_value_t = 28, requires = "backup_to", value_parser = clap::value_parser!(u16).range(1..))]
    backup_keep: u16,
    /// Encrypt them with the secret in this file
    #[arg(long, value_name = "FILE", requires = "backup_to")]
    backup_key: Option<PathBuf>,
}

const READABLE: &str =
    "whoever can read this bucket gets all keys and Secrets of the cluster; encrypt backups by";

impl ScheduleArgs {
    /// `None` where there are to be no backups. `data` is the data folder.
    pub(crate) fn plan(&self, data: &Path) -> Result<Option<Plan>> {
        let Some(place) = &self.backup_to else { return Ok(None) };
        let shelf = Shelf::open(place).context("cannot use --backup-to")?;
        if shelf.is_remote() && self.backup_key.is_none() {
            tracing::warn!("{READABLE} --backup-key");
        }
        let schedule = Schedule::parse(&self.backup_schedule).context("cannot use --backup-schedule")?;
        schedule
            .next(jiff::Timestamp::now())
            .context("cannot use --backup-schedule: that time never comes")?;
        let secret = self.backup_key.as_deref().map(Secret::read).transpose()?;
        Ok(Some(Plan {
            shelf,
            schedule,
            keep: self.backup_keep.into(),
            secret,
            work: data.join("backup-work"),
        }))
    }
}

#[derive(clap::Args, Debug)]
pub(crate) struct KeyArgs {
    /// A file with the secret that backups are encrypted with
    #[arg(long, value_name = "FILE")]
    key: Option<PathBuf>,
}

impl KeyArgs {
    fn secret(&self) -> Result<Option<Secret>> {
        self.key.as_deref().map(Secret::read).transpose()
    }
}

#[derive(Subcommand, Debug)]
pub(crate) enum BackupCommand {
    /// Take one of the running cluster, and verify it
    Create {
        /// A folder, or s3://BUCKET/PREFIX
        place: String,
        /// Then remove the oldest of this cluster until so many are left
        #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u16).range(1..))]
        keep: Option<u16>,
        #[command(flatten)]
        key: KeyArgs,
        #[command(flatten)]
        api: ApiAccess,
    },
    /// List them, the oldest first
    #[command(visible_alias = "ls")]
    List {
        /// A folder, or s3://BUCKET/PREFIX
        place: String,
    },
    /// Restore one aside, and read all its objects; no cluster is touched
    Verify {
        /// A backup, or the place of which the newest is meant
        backup: String,
        #[command(flatten)]
        key: KeyArgs,
    },
    /// Make this stopped master, or a new machine, the only master of the cluster of a backup
    Restore {
        /// A backup, or the place of which the newest is meant
        backup: String,
        #[command(flatten)]
        key: KeyArgs,
        #[command(flatten)]
        directories: Directories,
    },
}

/// Fetches and verifies, and says so.
async fn verified(backup: &str, key: &KeyArgs, work: &Path) -> Result<Unpacked> {
    let (secret, (shelf, name)) = (key.secret()?, Shelf::find(backup).await?);
    let unpacked = Unpacked::fetch(&shelf, &name, secret.as_ref(), work).await?;
    let contents = unpacked.verify().await.with_context(|| format!("{name} cannot be restored"))?;
    let said = &unpacked.manifest;
    println!(
        "{name} is whole: {} objects of revision {}, taken {:.0} on {} by version {}",
        contents.objects,
        contents.revision,
        said.time,
        said.master.escape_debug(),
        said.version.escape_debug()
    );
    Ok(unpacked)
}

/// Runs the command.
///
/// # Errors
/// With what to do.
pub(crate) fn run(command: BackupCommand) -> Result<()> {
    match command {
        BackupCommand::Create { place, keep, key, api } => api.run(async |client| {
            let (shelf, secret) = (Shelf::open(&place)?, key.secret()?);
            if shelf.is_remote() && secret.is_none() {
                eprintln!("warning: {READABLE} --key");
            }
            let (entry, contents) =
                orlop_backup::take(&client, &shelf, secret.as_ref(), &std::env::temp_dir()).await?;
            println!(
                "{shelf}/{}: {} objects, {} bytes; verified by restoring it",
                entry.name, contents.objects, entry.bytes
            );
            if let Some(keep) = keep {
                println!("removed {} older ones", shelf.prune(&entry, keep.into()).await?);
            }
            Ok(())
        }),
        BackupCommand::List { place } => block_on(async {
            let shelf = Shelf::open(&place)?;
            let all = shelf.list().await?;
            println!("{:<20} {:>12} BACKUP", "TAKEN", "BYTES");
            all.iter().for_each(|it| println!("{:.0} {:>12} {shelf}/{}", it.time, it.bytes, it.name));
            Ok(())
        }),
        BackupCommand::Verify { backup, key } => {
            block_on(async { verified(&backup, &key, &std::env::temp_dir()).await.map(drop) })
        }
        BackupCommand::Restore { backup, key, directories } => block_on(async {
            let layout = restore::ready(&directories.data_dir)?;
            restore::install(&verified(&backup, &key, layout.data()).await?, &layout)
        }),
    }
}

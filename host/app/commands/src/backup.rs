//! `orlop backup`.

mod restore;
mod volumes;

use super::{ApiAccess, Directories, Effect, Output, block_on};
use anyhow::{Context, Result, ensure};
use clap::Subcommand;
use clap::builder::BoolishValueParser;
use orlop_backup::{Location, Secret, Unpacked, Volumes};
use orlop_node::fstab;
use orlop_roles::flags::backup::key_required;
use serde_json::json;
use std::path::{Path, PathBuf};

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
        #[arg(value_name = "LOCATION", value_parser = orlop_roles::flags::path::location)]
        place: String,
        /// Afterwards, delete this cluster's oldest backups until this many remain
        #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..))]
        keep: Option<u16>,
        /// Include the data of volumes, except those with the label orlop.dev/backup=false
        #[arg(
            long, value_name = "BOOL", action = clap::ArgAction::Set, num_args = 0..=1, require_equals = true,
            default_value_t = true, default_missing_value = "true", value_parser = BoolishValueParser::new(),
            hide_possible_values = true
        )]
        volumes: bool,
        #[command(flatten)]
        key: KeyArgs,
        /// Store the backup without a key; anyone who can read it gets full control of the cluster
        #[arg(long, conflicts_with = "key")]
        unencrypted: bool,
        #[command(flatten)]
        api: ApiAccess,
    },
    /// List backups, oldest first
    #[command(visible_alias = "ls")]
    List {
        /// Directory or s3://BUCKET/PREFIX
        #[arg(value_name = "LOCATION", value_parser = orlop_roles::flags::path::location)]
        place: String,
        #[command(flatten)]
        output: Output,
    },
    /// Restore a backup to a temporary directory and read all its objects, without touching a cluster
    Verify {
        /// A backup, or a directory or bucket whose newest backup is used
        backup: String,
        #[command(flatten)]
        key: KeyArgs,
        #[command(flatten)]
        output: Output,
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
    /// Restore the data of volumes from a backup into the running cluster
    RestoreVolumes(volumes::RestoreArgs),
}

/// Fetches and verifies a backup, and prints a summary.
async fn verified(
    backup: &str,
    key: &KeyArgs,
    work: &Path,
    with_volumes: bool,
    output: Output,
) -> Result<Unpacked> {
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
    let report = json!({
        "name": name, "complete": is_complete, "objects": contents.objects, "revision": contents.revision,
        "time": manifest.time, "master": manifest.master, "version": manifest.version, "volumes": contents.volumes,
        "includesVolumes": unpacked.includes_volumes(),
    });
    output.print(&report, || {
        println!(
            "{name} is {verdict}: {} objects at revision {}, taken {:.0} on {} by version {}",
            contents.objects,
            contents.revision,
            manifest.time,
            manifest.master.escape_debug(),
            manifest.version.escape_debug()
        );
        volumes::print(&contents.volumes);
        if !unpacked.includes_volumes() {
            println!("it was taken without volumes");
        }
        Ok(())
    })?;

    ensure!(is_complete || !with_volumes, "the objects can be restored, but not every volume");
    Ok(unpacked)
}

/// Runs the command.
pub(crate) fn run(command: BackupCommand) -> Result<()> {
    match command {
        // A schedule must not start to save another cluster unnoticed.
        BackupCommand::Create { place, keep, volumes, key, unencrypted, api } => {
            api.run(Effect::Change, async |client| {
                let location = Location::open(&place)?.with_mount_check(fstab::ensure_mounted);
                let secret = key.secret()?;
                ensure!(secret.is_some() || unencrypted, "{}", key_required("--"));

                let data =
                    Volumes { location: &location, secret: secret.as_ref(), work: &std::env::temp_dir() };
                let (entry, contents) = orlop_backup::take(&client, &data, volumes).await?;
                let verdict = if contents.ensure_complete().is_err() {
                    "incomplete"
                } else if volumes {
                    "verified by restoring it"
                } else {
                    "verified by restoring it, and has no volumes"
                };
                println!(
                    "{location}/{}: {} objects, {} bytes; {verdict}",
                    entry.name, contents.objects, entry.bytes
                );
                volumes::print(&contents.volumes);

                if let Some(keep) = keep {
                    println!(
                        "removed {} older backups",
                        data.prune(&entry, &contents.volumes, keep.into()).await?
                    );
                }
                Ok(contents.ensure_complete()?)
            })
        }
        BackupCommand::List { place, output } => block_on(async {
            let location = Location::open(&place)?.with_mount_check(fstab::ensure_mounted);
            let all = location.list().await?;

            let items = all.iter().map(
                |it| json!({"backup": format!("{location}/{}", it.name), "time": it.time, "bytes": it.bytes}),
            );
            output.print(&json!({"items": Vec::from_iter(items)}), || {
                println!("{:<20} {:>12} BACKUP", "TAKEN", "BYTES");
                all.iter().for_each(|it| println!("{:.0} {:>12} {location}/{}", it.time, it.bytes, it.name));
                Ok(())
            })
        }),
        BackupCommand::Verify { backup, key, output } => {
            block_on(async { verified(&backup, &key, &std::env::temp_dir(), true, output).await.map(drop) })
        }
        BackupCommand::RestoreVolumes(args) => volumes::restore(&args),
        BackupCommand::Restore { backup, key, directories } => block_on(async {
            let layout = restore::ready(&directories.data_dir)?;
            restore::install(&verified(&backup, &key, layout.data(), false, Output::TEXT).await?, &layout)
        }),
    }
}

//! `orlop store snapshot`

use super::access::Place;
use crate::cli::Folders;
use crate::folders::Layout;
use anyhow::{Context, Result, anyhow, ensure};
use clap::Subcommand;
use futures::TryStreamExt;
use orlop_etcd::wire::{Empty, SnapshotResponse, method};
use orlop_raft::{Summary, inspect};
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use tempfile::NamedTempFile;

/// More than a cluster writes in a year.
pub(crate) const BUMP: u64 = 1_000_000_000;

#[derive(Subcommand, Debug)]
pub(crate) enum SnapshotCommand {
    /// Write one, on a master. It holds the Secrets, so only its owner can read the file
    Save {
        file: PathBuf,
        /// Read the data folder of a master that is stopped
        #[arg(long, conflicts_with = "endpoint")]
        offline: bool,
        #[command(flatten)]
        place: Place,
    },
    /// Check one, and say what it holds
    Status { file: PathBuf },
    /// Make this stopped master, or a new one, the only master of a cluster with the objects of a snapshot
    Restore {
        file: PathBuf,
        /// Added to all revisions, so that no client takes what it remembers for current
        #[arg(long, value_name = "NUMBER", default_value_t = BUMP, value_parser = clap::value_parser!(u64).range(..1 << 48))]
        bump_revision: u64,
        #[command(flatten)]
        folders: Folders,
    },
}

pub(super) fn run(command: SnapshotCommand) -> Result<()> {
    match command {
        SnapshotCommand::Save { file, offline, place } => {
            let folder = std::path::absolute(&file)?.parent().map(Path::to_owned).unwrap_or_default();
            let mut part = NamedTempFile::new_in(&folder)
                .with_context(|| format!("cannot write in {}", folder.display()))?;
            if offline {
                read_folder(&Layout::existing(&place.folders.data_dir)?, part.as_file_mut())?;
            } else {
                super::block_on(download(&place, part.as_file_mut()))?;
            }
            let summary = status(part.path())?;
            part.as_file().sync_all()?;
            part.persist(&file).with_context(|| format!("cannot write {}", file.display()))?;
            File::open(folder)?.sync_all()?;
            show(&file, summary)
        }
        SnapshotCommand::Status { file } => show(&file, status(&file)?),
        SnapshotCommand::Restore { file, bump_revision, folders } => {
            let summary = status(&file)?;
            let layout = Layout::new(&folders.data_dir)?;
            let hint = "restore it to another --data-dir, then `orlop store migrate --to etcd`";
            ensure!(!layout.external_store().exists(), "the objects of this cluster are in an etcd; {hint}");
            restore(&file, &layout, bump_revision)?;
            println!(
                "restored {} keys of revision {}; start this master, and have the others join again",
                summary.keys, summary.revision
            );
            Ok(())
        }
    }
}

/// `orlop store recover`
pub(super) fn recover(folders: &Folders) -> Result<()> {
    let layout = Layout::existing(&folders.data_dir)?;
    layout.ensure_stopped()?;
    ensure!(
        layout.store().exists(),
        "{} has no store; run this on a master, or restore a backup",
        layout.data().display()
    );
    let mut file = NamedTempFile::new_in(layout.data())?;
    read_folder(&layout, file.as_file_mut())?;
    let Summary { keys, revision, .. } = status(file.path())?;
    restore(file.path(), &layout, BUMP)?;
    println!(
        "recovered {keys} keys of revision {revision}; start this master, and have the others join again"
    );
    Ok(())
}

fn status(file: &Path) -> Result<Summary> {
    inspect(file).with_context(|| format!("cannot use {}", file.display()))
}

fn show(file: &Path, Summary { revision, keys, leases }: Summary) -> Result<()> {
    println!(
        "{}: revision {revision}, {keys} keys, {leases} leases, {} bytes; the checksum is right",
        file.display(),
        fs::metadata(file)?.len()
    );
    Ok(())
}

async fn download(place: &Place, out: &mut File) -> Result<()> {
    let failed = |status: orlop_grpc::Status| {
        anyhow!("{}; where the master is stopped, say --offline", status.message())
    };
    let mut parts =
        place.client()?.watch::<SnapshotResponse>(method::SNAPSHOT, &Empty {}).await.map_err(failed)?;
    while let Some(part) = parts.try_next().await.map_err(failed)? {
        out.write_all(&part.blob).context("cannot write the snapshot")?;
    }
    Ok(())
}

pub(super) fn read_folder(layout: &Layout, out: &mut File) -> Result<()> {
    let loss = orlop_raft::save_folder(&layout.store(), out)
        .with_context(|| format!("cannot read {}", layout.store().display()))?;
    loss.into_iter().for_each(|loss| eprintln!("warning: {loss}; the snapshot has the writes before them"));
    Ok(())
}

/// Puts a snapshot in place of the store.
pub(crate) fn restore(file: &Path, layout: &Layout, bump: u64) -> Result<()> {
    layout.ensure_stopped()?;
    let work = tempfile::tempdir_in(layout.data())?;
    let new = work.path().join("store");
    orlop_raft::restore(Some(file), &new, bump)
        .with_context(|| format!("cannot restore {}; nothing was changed", file.display()))?;
    install(&new, layout)
}

/// Puts a folder in place of the store.
pub(super) fn install(new: &Path, layout: &Layout) -> Result<()> {
    set_aside(&layout.store())?;
    fs::rename(new, layout.store())?;
    Ok(File::open(layout.data())?.sync_all()?)
}

/// Keeps a folder under another name, where it is there.
pub(crate) fn set_aside(folder: &Path) -> Result<()> {
    if folder.exists() {
        let kept =
            folder.with_extension(format!("until-{}", jiff::Timestamp::now().strftime("%Y%m%dT%H%M%S%.3fZ")));
        fs::rename(folder, &kept).with_context(|| format!("cannot move {} aside", folder.display()))?;
        let name = folder.file_name().unwrap_or_default().display();
        println!("the {name} as it was is in {}; remove it when all is well", kept.display());
    }
    Ok(())
}

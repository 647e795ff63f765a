//! `orlop store snapshot`

use super::access::LocalMaster;
use crate::{Directories, Output};
use anyhow::{Context, Result, anyhow, ensure};
use clap::Subcommand;
use futures::TryStreamExt;
use orlop_doctor::notes::{Note, Revision};
use orlop_durable::StagedFile;
use orlop_etcd::wire::{Empty, SnapshotResponse, method};
use orlop_machines::print_line;
use orlop_raft::{Summary, inspect};
use orlop_roles::directories::{Layout, remove_file, set_aside};
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use tempfile::NamedTempFile;

/// The default revision bump: more than a cluster writes in a year.
pub(crate) const REVISION_BUMP: u64 = 1_000_000_000;

#[derive(Subcommand, Debug)]
pub(crate) enum SnapshotCommand {
    /// Save a snapshot on a master; it contains all Secrets, so only its owner can read the file
    Save {
        /// Snapshot file to write
        file: PathBuf,
        /// Read the data directory of a stopped master
        #[arg(long, conflicts_with = "endpoint")]
        offline: bool,
        #[command(flatten)]
        master: LocalMaster,
    },
    /// Verify a snapshot and print its revision and size
    Status {
        /// Snapshot file
        file: PathBuf,
        #[command(flatten)]
        output: Output,
    },
    /// Restore a snapshot on a stopped master or a new host, which becomes the cluster's only master
    Restore {
        /// Snapshot file
        file: PathBuf,
        /// Number added to all revisions, so that clients do not mistake their cached state for current
        #[arg(long, value_name = "NUMBER", default_value_t = REVISION_BUMP, value_parser = clap::value_parser!(u64).range(..1 << 48))]
        bump_revision: u64,
        #[command(flatten)]
        directories: Directories,
    },
}

pub(super) fn run(command: SnapshotCommand) -> Result<()> {
    match command {
        SnapshotCommand::Save { file, offline, master } => {
            let context = || format!("cannot write {}", file.display());
            let mut part = StagedFile::create(&file, orlop_durable::PRIVATE).with_context(context)?;
            if offline {
                read_directory(&Layout::existing(&master.directories.data_dir)?, &mut part)?;
            } else {
                super::block_on(download(&master, &mut part))?;
            }
            let summary = status(part.path())?;
            part.commit().with_context(context)?;
            show(&file, summary, Output::TEXT)
        }
        SnapshotCommand::Status { file, output } => show(&file, status(&file)?, output),
        SnapshotCommand::Restore { file, bump_revision, directories } => {
            let summary = status(&file)?;
            let layout = Layout::new(&directories.data_dir)?;
            let hint = "restore the snapshot to another --data-dir, then run `orlop store migrate --to etcd`";
            ensure!(!layout.external_store().exists(), "this cluster uses an external etcd; {hint}");
            restore_earlier(&file, &layout, bump_revision)?;
            // The snapshot may come from another cluster. The next start rebuilds the record from it.
            remove_file(&layout.cluster())?;
            print_line!(
                "restored {} keys at revision {}; start this master, and run `orlop rejoin` on the others",
                summary.keys,
                summary.revision
            );
            Ok(())
        }
    }
}

/// `orlop store recover`
pub(super) fn recover(directories: &Directories) -> Result<()> {
    let layout = Layout::existing(&directories.data_dir)?;
    layout.ensure_stopped()?;
    ensure!(
        layout.store().exists(),
        "{} has no store; run this on a master, or restore a backup",
        layout.data().display()
    );
    let mut file = NamedTempFile::new_in(layout.data())?;
    read_directory(&layout, file.as_file_mut())?;
    let Summary { keys, revision, .. } = status(file.path())?;
    restore(file.path(), &layout, REVISION_BUMP)?;
    print_line!(
        "recovered {keys} keys at revision {revision}; start this master, and run `orlop rejoin` on the others"
    );
    Ok(())
}

fn status(file: &Path) -> Result<Summary> {
    inspect(file).with_context(|| format!("cannot use {}", file.display()))
}

fn show(file: &Path, Summary { revision, keys, leases }: Summary, output: Output) -> Result<()> {
    let bytes = fs::metadata(file)?.len();
    let report = serde_json::json!({"revision": revision, "keys": keys, "leases": leases, "bytes": bytes});

    output.print(&report, || {
        let file = file.display();
        print_line!(
            "{file}: revision {revision}, {keys} keys, {leases} leases, {bytes} bytes; the checksum is right"
        );
        Ok(())
    })
}

async fn download(master: &LocalMaster, out: &mut dyn Write) -> Result<()> {
    let failed = |status: orlop_grpc::Status| {
        anyhow!("{}; if the master is stopped, pass --offline", status.message())
    };
    let mut parts =
        master.client()?.watch::<SnapshotResponse>(method::SNAPSHOT, &Empty {}).await.map_err(failed)?;
    while let Some(part) = parts.try_next().await.map_err(failed)? {
        out.write_all(&part.blob).context("cannot write the snapshot")?;
    }
    Ok(())
}

pub(super) fn read_directory(layout: &Layout, out: &mut dyn Write) -> Result<()> {
    let loss = orlop_raft::save_directory(&layout.store(), out)
        .with_context(|| format!("cannot read {}", layout.store().display()))?;
    loss.into_iter().for_each(|loss| eprintln!("warning: {loss}; the snapshot has the writes before them"));
    Ok(())
}

/// Replaces the store with a snapshot that may be older than the nodes' volumes.
pub(crate) fn restore_earlier(file: &Path, layout: &Layout, bump: u64) -> Result<()> {
    layout.ensure_stopped()?;
    let marker = layout.restored_store();
    orlop_durable::write(&marker, "", orlop_durable::PUBLIC)
        .with_context(|| format!("cannot write {}", marker.display()))?;

    // An earlier restore may have advanced the revisions beyond what the default bump reaches.
    let mut bump = bump;
    if bump == REVISION_BUMP
        && let Some(last) = Revision::read(layout.data())
    {
        let ahead = last.revision.saturating_sub(status(file)?.revision);
        bump += if ahead > bump / 2 { ahead } else { 0 };
    }
    restore(file, layout, bump)
}

/// Replaces the store with a snapshot.
fn restore(file: &Path, layout: &Layout, bump: u64) -> Result<()> {
    layout.ensure_stopped()?;
    let work = tempfile::tempdir_in(layout.data())?;
    let new = work.path().join("store");
    orlop_raft::restore(Some(file), &new, bump)
        .with_context(|| format!("cannot restore {}; nothing was changed", file.display()))?;
    install(&new, layout)?;
    // Cancel any unfinished join to another cluster.
    [layout.rejoin(), layout.joining(), layout.cluster_copy()].iter().try_for_each(|file| remove_file(file))
}

/// Replaces the store with a directory.
pub(super) fn install(new: &Path, layout: &Layout) -> Result<()> {
    set_aside(&layout.store())?;
    orlop_durable::rename(new, layout.store())
        .with_context(|| format!("cannot write {}", layout.store().display()))
}

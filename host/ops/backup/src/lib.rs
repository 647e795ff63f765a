//! Backups of a whole cluster: its objects, its keys and what its masters need to use both.
//!
//! A master's [`Giver`] hands these out as files. Whoever takes a backup packs them into one archive, puts that on a [`Shelf`],
//! fetches it again and restores it aside: only then does it count.
#![forbid(unsafe_code)]

mod archive;
mod cipher;
mod giver;
mod schedule;
mod shelf;
mod source;
mod verify;

pub use archive::Manifest;
pub use cipher::Secret;
pub use giver::{Belongings, Giver};
pub use schedule::{Plan, STATUS};
pub use shelf::{Entry, Shelf};
pub use source::{PATH, Source};
pub use verify::{Contents, Unpacked};

use anyhow::{Context, Result};
use std::path::Path;

/// In a backup: the store.
pub const SNAPSHOT: &str = "store.snap";
/// The folder of the keys that masters share.
pub const PKI: &str = "pki";
/// The address ranges and the network of the cluster.
pub const CLUSTER: &str = "cluster.json";
/// The file of `--encryption-provider-config`.
pub const ENCRYPTION: &str = "encryption.yaml";
/// The folder of `--policies`.
pub const POLICIES: &str = "policies";
/// Modules of plugins that were fetched from files and registries.
pub const MODULES: &str = "plugin-modules";

/// For its owner alone.
fn scratch(below: &Path) -> Result<tempfile::TempDir> {
    use std::os::unix::fs::PermissionsExt;
    let private = std::fs::Permissions::from_mode(0o700);
    let made = tempfile::Builder::new().prefix(".orlop-backup-").permissions(private).tempdir_in(below);
    made.with_context(|| format!("cannot write in {}", below.display()))
}

/// Takes a backup, and verifies what has arrived on the shelf. `work` is a folder with room for the store, three times.
///
/// # Errors
/// With what to do; the shelf has nothing that did not pass.
pub async fn take(
    source: &dyn Source,
    shelf: &Shelf,
    secret: Option<&Secret>,
    work: &Path,
) -> Result<(Entry, Contents)> {
    let directory = scratch(work)?;
    let (files, packed) = (directory.path().join("files"), directory.path().join("archive"));
    let manifest = source::fetch(source, &files).await?;
    let entry = Entry::of(&manifest, secret.is_some());
    let (to, key) = (packed.clone(), secret.cloned());
    tokio::task::spawn_blocking(move || archive::pack(&manifest, &files, &to, key.as_ref())).await??;
    let entry = Entry { bytes: packed.metadata()?.len(), ..entry };
    shelf.put(&entry.name, &packed).await?;
    drop(directory);
    match async { Unpacked::fetch(shelf, &entry.name, secret, work).await?.verify().await }.await {
        Ok(contents) => Ok((entry, contents)),
        Err(error) => {
            let fate =
                if shelf.remove(&entry.name).await.is_ok() { "was removed" } else { "is to be removed" };
            Err(error.context(format!("{} cannot be restored, and {fate}", entry.name)))
        }
    }
}

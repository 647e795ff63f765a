//! Puts the files of a backup into a data folder. Whatever was there is kept under another name.

use crate::cli::store::snapshot::{BUMP, restore, set_aside};
use crate::directories::Layout;
use anyhow::{Context, Result, ensure};
use orlop_backup::{CLUSTER, ENCRYPTION, MODULES, PKI, POLICIES, SNAPSHOT, Unpacked};
use orlop_pki::Keyring;
use std::fs;
use std::path::Path;

/// A data folder into which a backup can go.
pub(super) fn ready(data: &Path) -> Result<Layout> {
    let layout = Layout::new(data)?;
    layout.ensure_stopped()?;
    let hint = "restore to another --data-dir, then `orlop store migrate --to etcd`";
    ensure!(!layout.external_store().exists(), "the objects of this cluster are in an etcd; {hint}");
    Ok(layout)
}

fn put(from: &Path, to: &Path) -> Result<()> {
    let moved = orlop_durable::create_dir_all(to.parent().unwrap_or(to), 0o700)
        .and_then(|()| orlop_durable::rename(from, to));
    moved.with_context(|| format!("cannot write {}; run the same command again", to.display()))
}

/// `backup` is unpacked below the data folder.
pub(super) fn install(backup: &Unpacked, layout: &Layout) -> Result<()> {
    // The unpacked files must be on disk before they get their final names.
    nix::unistd::syncfs(fs::File::open(layout.data())?)?;
    restore(&backup.path(SNAPSHOT), layout, BUMP)?;
    let (own, theirs) = (Keyring::load(&layout.pki()).ok().flatten(), Keyring::load(&backup.path(PKI))?);
    // Nodes have followed the later keys, and what was revoked since stays so.
    if own
        .zip(theirs)
        .is_some_and(|(own, theirs)| own.lineage == theirs.lineage && own.generation >= theirs.generation)
    {
        println!("this machine keeps its keys, which are the backup's or later ones");
    } else {
        set_aside(&layout.pki())?;
        put(&backup.path(PKI), &layout.pki())?;
    }
    put(&backup.path(CLUSTER), &layout.cluster())?;
    for module in fs::read_dir(backup.path(MODULES)).into_iter().flatten().flatten() {
        put(&module.path(), &layout.plugin_modules().join(module.file_name()))?;
    }
    let (directory, mut flags) = (layout.data().join("restored"), String::new());
    set_aside(&directory)?;
    for (name, flag) in [(ENCRYPTION, "--encryption-provider-config"), (POLICIES, "--policies")] {
        if backup.path(name).exists() {
            put(&backup.path(name), &directory.join(name))?;
            flags += &format!(" {flag} {}", directory.join(name).display());
        }
    }
    println!(
        "restored. Start this master with the flags that the masters had, and run `orlop rejoin` on the others"
    );
    if !flags.is_empty() {
        println!("their files are here:{flags}");
    }
    Ok(())
}

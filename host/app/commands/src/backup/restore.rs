//! Installs the files of a backup in a data directory. Existing files are kept under another name.

use crate::store::snapshot::{REVISION_BUMP, restore_earlier};
use anyhow::{Context, Result, ensure};
use orlop_backup::{CLUSTER, ENCRYPTION, ENCRYPTION_OMITTED, MODULES, PKI, POLICIES, SNAPSHOT, Unpacked};
use orlop_machines::print_line;
use orlop_pki::Keyring;
use orlop_roles::directories::{Layout, set_aside};
use orlop_roles::flags::backup::remember_keyless_schedule;
use std::fs;
use std::path::Path;

/// Checks that a backup can be restored into a data directory, and creates the directory.
pub(super) fn ready(data: &Path) -> Result<Layout> {
    let layout = Layout::new(data)?;
    layout.ensure_stopped()?;
    let hint = "restore to another --data-dir, then run `orlop store migrate --to etcd`";
    ensure!(!layout.external_store().exists(), "this cluster uses an external etcd; {hint}");
    Ok(layout)
}

fn put(from: &Path, to: &Path) -> Result<()> {
    let moved = orlop_durable::create_dir_all(to.parent().unwrap_or(to), 0o700)
        .and_then(|()| orlop_durable::rename(from, to));
    moved.with_context(|| format!("cannot write {}; run the same command again", to.display()))
}

fn copy_if_absent(from: &Path, to: &Path) -> Result<()> {
    if to.exists() || !from.exists() {
        return Ok(());
    }
    orlop_durable::create_dir_all(to.parent().unwrap_or(to), 0o700)
        .and_then(|()| orlop_durable::write(to, fs::read(from)?, orlop_durable::PRIVATE))
        .with_context(|| format!("cannot write {}; run the same command again", to.display()))
}

/// Installs a backup that has been unpacked inside the data directory.
pub(super) fn install(backup: &Unpacked, layout: &Layout) -> Result<()> {
    // The unpacked files must be on disk before they get their final names.
    nix::unistd::syncfs(fs::File::open(layout.data())?)?;
    // A new host has no schedule from before a key was required.
    if !layout.cluster().exists() {
        remember_keyless_schedule(layout.data(), None);
    }
    // With this record, a start after an interruption fails instead of creating a cluster or keys.
    copy_if_absent(&backup.path(CLUSTER), &layout.cluster())?;
    // A new host has an empty --policies directory, which must not lift the cluster's restrictions.
    for (name, copy) in [
        ("plugins.yaml", "plugins.yaml"),
        ("scheduler.yaml", "scheduler.yaml"),
        ("last-authorization.yaml", "last-authorization.yaml"),
        // Backups of 0.2.0 have only the file itself.
        ("authorization.yaml", "last-authorization.yaml"),
    ] {
        copy_if_absent(&backup.path(POLICIES).join(name), &layout.policy_copies().join(copy))?;
    }

    restore_earlier(&backup.path(SNAPSHOT), layout, REVISION_BUMP)?;
    let (own, theirs) = (Keyring::load(&layout.pki()).ok().flatten(), Keyring::load(&backup.path(PKI))?);
    // Newer keys are kept: nodes already use them, and certificates revoked since the backup must stay revoked.
    if own
        .zip(theirs)
        .is_some_and(|(own, theirs)| own.lineage == theirs.lineage && own.generation >= theirs.generation)
    {
        print_line!("this host keeps its keys, which are the same as the backup's or newer");
    } else {
        print_line!(
            "certificates that were revoked and keys that were retired after {:.0} are valid again; repeat those revocations",
            backup.manifest.time
        );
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
    print_line!(
        "restored. Start this master with the flags that the masters used before, except old addresses, then run `orlop rejoin` on the others"
    );
    print_line!(
        "workers that joined after the backup register again, without labels and taints that were added to them"
    );
    print_line!(
        "tokens, ServiceAccounts and role bindings that were deleted after the backup are back; delete them again"
    );
    if !backup.volumes()?.is_empty() {
        print_line!(
            "the nodes' volumes are unchanged, and deleted ones return if their node still has them; for the others, run \
             `orlop backup restore-volumes` once the nodes are running"
        );
    }
    if backup.path(ENCRYPTION_OMITTED).exists() {
        print_line!(
            "the objects are encrypted at rest, so --encryption-provider-config must have the keys of that time"
        );
    }
    if !flags.is_empty() {
        print_line!("use these restored configuration files:{flags}");
    }
    Ok(())
}

//! `orlop store migrate`. Both directions go through a store in a temporary directory, and leave the source unchanged.
//!
//! Revisions keep increasing, so nodes and other clients need no restart.

use super::snapshot::{install, read_directory};
use crate::Directories;
use anyhow::{Context, Result, bail, ensure};
use orlop_etcd::EtcdStore;
use orlop_machines::print_line;
use orlop_raft::{Options, RaftStore};
use orlop_roles::directories::{Layout, set_aside};
use orlop_roles::flags::etcd::EtcdArgs;
use orlop_store::{Detail, Op, Range, Span, Store, Txn, copy};
use std::fs::File;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The last key written to etcd. Its value is the revision that was copied.
const MIGRATED: &str = "/orlop/migrated";
/// A running master writes at least once in this time, because it renews Leases.
const QUIET_PERIOD: Duration = Duration::from_secs(3);

#[derive(clap::ValueEnum, Clone, Copy, Debug)]
enum Destination {
    /// Copy this master's store to etcd. Start with the master that stopped last; on the others, the command only moves
    /// the store aside
    Etcd,
    /// Copy etcd's data to a built-in store on this master, which the other masters then join
    Orlop,
}

#[derive(clap::Args, Debug)]
pub(crate) struct MigrateArgs {
    /// Store to migrate to
    #[arg(long, value_name = "STORE", requires = "etcd_servers")]
    to: Destination,
    #[command(flatten)]
    etcd: EtcdArgs,
    #[command(flatten)]
    directories: Directories,
}

pub(super) async fn run(args: &MigrateArgs) -> Result<()> {
    let layout = Layout::existing(&args.directories.data_dir)?;
    layout.ensure_stopped()?;
    let (tracker, cancel, work) =
        (TaskTracker::new(), CancellationToken::new(), tempfile::tempdir_in(layout.data())?);
    let mut etcd = args.etcd.open(&args.etcd.cluster()?, &tracker, &cancel).await?;
    let (snapshot, directory) = (work.path().join("snapshot"), work.path().join("store"));
    let open = || RaftStore::open(&directory, Options::default(), tracker.clone(), cancel.clone());
    let copied = async {
        match args.to {
            Destination::Etcd => {
                read_directory(&layout, &mut File::create(&snapshot)?)?;
                orlop_raft::restore(Some(&snapshot), &directory, 0)?;
                to_etcd(&*open().await?, &mut etcd, &args.etcd.etcd_prefix).await
            }
            Destination::Orlop => {
                ensure!(
                    layout.external_store().exists(),
                    "{} does not use an external etcd",
                    layout.data().display()
                );
                orlop_raft::restore(None, &directory, etcd.revision())?;
                from_etcd(&etcd, &*open().await?).await
            }
        }
    };
    let copied = copied.await;
    cancel.cancel();
    tracker.close();
    tracker.wait().await;
    copied?;
    match args.to {
        Destination::Etcd => {
            layout.mark_external_store()?;
            set_aside(&layout.store())?;
            print_line!(
                "run the same command on the other masters, then start all masters with these --etcd-* flags"
            );
        }
        Destination::Orlop => {
            install(&directory, &layout)?;
            orlop_roles::directories::remove_file(&layout.external_store())?;
            print_line!(
                "start this master without --etcd-* flags, and run `orlop rejoin` on the others; etcd keeps its copy"
            );
        }
    }
    Ok(())
}

/// Returns the number of keys and the revision of the latest write.
async fn extent(store: &dyn Store) -> Result<(u64, Option<u64>)> {
    let all = store.range(Range { detail: Detail::Keys, ..Span::all().into() }).await?;
    Ok((all.count, all.kvs.iter().map(|kv| kv.mod_revision).max()))
}

async fn to_etcd(own: &RaftStore, etcd: &mut EtcdStore, prefix: &str) -> Result<()> {
    let (revision, clear) = (own.revision(), format!("remove it with `etcdctl del --prefix {prefix}`"));
    if let Some(done) = etcd.range(Span::single(MIGRATED.into()).into()).await?.kvs.pop() {
        let copied: u64 = String::from_utf8_lossy(&done.value).parse().unwrap_or(0);
        ensure!(
            revision <= copied,
            "etcd has a copy of revision {copied}, but this master is at revision {revision}; {clear}"
        );
        print_line!("etcd already has the objects");
        return Ok(());
    }
    if extent(etcd).await?.0 > 0 {
        bail!(
            "etcd already has data under {prefix}; choose another --etcd-prefix or, if the data is from a failed migration, {clear}"
        );
    }
    etcd.shift(revision.cast_signed()).await?;
    let count = copy(own, etcd)
        .await
        .with_context(|| format!("this master is unchanged, but etcd has a partial copy; {clear}"))?;
    etcd.txn(Txn::of([Op::Put { key: MIGRATED.into(), value: revision.to_string().into() }])).await?;
    print_line!("copied {count} keys to etcd");
    Ok(())
}

async fn from_etcd(etcd: &dyn Store, own: &RaftStore) -> Result<()> {
    let before = extent(etcd).await?;
    ensure!(before.0 > 0, "etcd has no data under this prefix; check --etcd-servers and --etcd-prefix");
    let (count, ()) = tokio::join!(copy(etcd, own), tokio::time::sleep(QUIET_PERIOD));
    let count = count?;
    ensure!(extent(etcd).await? == before, "the cluster is still being written to; stop all masters first");
    own.txn(Txn::of([Op::Delete { key: MIGRATED.into() }])).await?;
    print_line!("copied {count} keys from etcd");
    Ok(())
}

//! Places a node's [`Persistence`] in its directories, and reads it for the parts that start before any informer.

mod migration;

use crate::Tasks;
use crate::directories::Layout;
use crate::identity::Identity;
use nix::mount::{MsFlags, mount};
use nix::sys::statfs::{TMPFS_MAGIC, statfs};
use orlop_apimachinery::Object;
use orlop_client::Persistence;
use orlop_dns::SavedObjects;
use orlop_network::Ipv4Net;
use orlop_node::last_known;
use orlop_record::Record;
use orlop_types::resources::NODES;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// How long a process that stops waits for the disk before its DNS standby takes over.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(3);
/// The pause between attempts to convert the checkpoints of release 0.4.
const MIGRATION_PAUSE: Duration = Duration::from_secs(10);

/// Opens the saved objects of the node `name`. Only a worker keeps Secrets, because a master has its own store. Blocks.
///
/// The token is cancelled after `tasks`, once the standby of any release can find the objects.
pub(crate) fn open(
    layout: &Layout,
    name: &str,
    keeps_secrets: bool,
    tasks: &Tasks,
) -> (Persistence, CancellationToken) {
    let secrets = keeps_secrets.then(|| layout.run().join("last-known")).filter(|directory| {
        let created = create_in_memory(directory).inspect_err(|error| {
            tracing::warn!(path = %directory.display(), %error, "cannot keep Secrets in memory for a restart without a master");
        });
        created.is_ok()
    });
    let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();

    let persistence = Persistence::new(layout.last_known(), secrets, boot.trim(), tasks.cancel.clone());
    // A second process fails later in its start, and must not take the files of the first.
    if layout.ensure_stopped().is_err() {
        return (persistence, tasks.cancel.clone());
    }

    if let Err(error) = migration::run(layout, name, &persistence) {
        tracing::warn!(%error, "cannot convert the checkpoints of release 0.4; retrying");
        tasks.track(retry_migration(
            layout.clone(),
            name.to_owned(),
            persistence.clone(),
            tasks.cancel.clone(),
        ));
    }

    let handed_over = hand_over_at_stop(layout.clone(), name.to_owned(), persistence.clone(), tasks);
    (persistence, handed_over)
}

/// Removes the old files as soon as the disk has their objects or newer ones. The next start would prefer them otherwise.
async fn retry_migration(layout: Layout, name: String, persistence: Persistence, cancel: CancellationToken) {
    while cancel.run_until_cancelled(tokio::time::sleep(MIGRATION_PAUSE)).await.is_some() {
        let (layout, name, persistence) = (layout.clone(), name.clone(), persistence.clone());
        let attempt = tokio::task::spawn_blocking(move || migration::run(&layout, &name, &persistence));

        if matches!(attempt.await, Ok(Ok(()))) {
            return;
        }
    }
}

fn hand_over_at_stop(
    layout: Layout,
    name: String,
    persistence: Persistence,
    tasks: &Tasks,
) -> CancellationToken {
    let handed_over = CancellationToken::new();
    let guard = handed_over.clone().drop_guard();
    let cancel = tasks.cancel.clone();

    tasks.track(async move {
        cancel.cancelled().await;
        let writing = tokio::task::spawn_blocking(move || migration::hand_over(&layout, &name, &persistence));
        if let Ok(Ok(Err(error))) = tokio::time::timeout(HANDOVER_TIMEOUT, writing).await {
            tracing::warn!(%error, "cannot save the objects that release 0.4 needs after a rollback");
        }
        drop(guard);
    });
    handed_over
}

/// Creates a private directory on a tmpfs. On most hosts, `/run` is one already.
fn create_in_memory(directory: &Path) -> io::Result<()> {
    orlop_durable::create_dir_all(directory, 0o700)?;
    if statfs(directory)?.filesystem_type() != TMPFS_MAGIC {
        let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
        mount(Some("tmpfs"), directory, Some("tmpfs"), flags, Some("mode=0700"))?;
    }
    Ok(())
}

/// For a process that is not the node's, and only reads.
fn reader(directory: &Path) -> Persistence {
    Persistence::new(directory.to_owned(), None, "", CancellationToken::new())
}

/// Returns the podCIDR that the node `name` has last had. Blocks.
pub(crate) fn pod_cidr(persistence: &Persistence, name: &str) -> Option<Ipv4Net> {
    let node = persistence.last_known(&NODES, &last_known::named("", name))?.pop()?;
    // The route controller reports a podCIDR that cannot be used.
    orlop_network::pod_cidr(&node).ok()?
}

/// Returns the objects for a DNS standby. The nodes of all releases give it the path [`Layout::dns`]. Blocks.
pub(crate) fn dns_objects(path: &Path) -> Option<SavedObjects> {
    let layout = Layout::former(path.parent()?);
    migration::read_dns(path).or_else(|| SavedObjects::load(&reader(&layout.last_known())))
}

/// Returns the pods that a stopped node has last seen. Blocks.
#[must_use]
pub fn last_known_pods(layout: &Layout) -> Vec<Arc<Object>> {
    let saved = || {
        let identity = Identity::read_file_or_warn(&layout.identity())?;
        Some(last_known::pods(&reader(&layout.last_known()), &identity.name))
    };
    migration::read_pods(layout).or_else(saved).unwrap_or_default()
}

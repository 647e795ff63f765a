//! Places a node's [`Persistence`] in its directories, and reads it for the parts that start before any informer.

mod migration;

use crate::Tasks;
use crate::directories::Layout;
use crate::identity::Identity;
use migration::Migration;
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
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

/// How long a process that stops waits for the disk before its DNS standby takes over.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(3);
/// The shortest interval of updating the files that release 0.4 needs after a rollback.
const HANDOVER_INTERVAL: Duration = Duration::from_secs(10);
const MAX_HANDOVER_INTERVAL: Duration = Duration::from_mins(5);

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

    let mut migration = Migration::new(layout, name, &persistence);
    if let Err(error) = migration.convert() {
        tracing::warn!(%error, "cannot convert the checkpoints of release 0.4; retrying");
    }

    let handed_over = CancellationToken::new();
    let guard = handed_over.clone().drop_guard();
    let cancel = tasks.cancel.clone();
    tasks.track(async move {
        let _guard = guard;
        let deadline = async {
            cancel.cancelled().await;
            tokio::time::sleep(HANDOVER_TIMEOUT).await;
        };
        tokio::select! {
            () = keep_current(migration, &cancel) => {}
            () = deadline => {}
        }
    });
    (persistence, handed_over)
}

/// Takes a step of the migration from time to time, and a last one after `cancel`.
async fn keep_current(mut migration: Migration, cancel: &CancellationToken) {
    let mut pause = HANDOVER_INTERVAL;
    let mut has_failed = false;
    loop {
        let is_last = cancel.run_until_cancelled(tokio::time::sleep(pause)).await.is_none();

        let started = Instant::now();
        let step = tokio::task::spawn_blocking(move || (migration.step(), migration));
        let Ok((result, next)) = step.await else { return };
        migration = next;

        if !has_failed && let Err(error) = &result {
            tracing::warn!(%error, "cannot save the objects that release 0.4 needs after a rollback");
        }
        has_failed = result.is_err();
        if is_last {
            return;
        }

        // A large cluster changes constantly, so spend at most 1 % of the time on this.
        pause = (started.elapsed() * 100).clamp(HANDOVER_INTERVAL, MAX_HANDOVER_INTERVAL);
    }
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

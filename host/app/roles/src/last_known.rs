//! Places a node's [`Persistence`] in its directories, and reads it for the parts that start before any informer.

mod migration;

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
use tokio_util::sync::CancellationToken;

/// Opens the saved objects of the node `name`, whose process stops with `cancel`. Only a worker keeps Secrets, because a
/// master has its own store. Blocks.
pub(crate) fn open(
    layout: &Layout,
    name: &str,
    keeps_secrets: bool,
    cancel: CancellationToken,
) -> Persistence {
    let secrets = keeps_secrets.then(|| layout.run().join("last-known")).filter(|directory| {
        let created = create_in_memory(directory).inspect_err(|error| {
            tracing::warn!(path = %directory.display(), %error, "cannot keep Secrets in memory for a restart without a master");
        });
        created.is_ok()
    });
    let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();

    let persistence = Persistence::new(layout.last_known(), secrets, boot.trim(), cancel);
    // A second process fails later in its start, and must not take the files of the first.
    if layout.ensure_stopped().is_ok() {
        migration::run(layout, name, &persistence);
    }
    persistence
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

/// Returns the objects for a DNS standby, at the path that its node has named. Blocks.
pub(crate) fn dns_objects(path: &Path) -> Option<SavedObjects> {
    if path.is_file() { migration::read_dns(path) } else { SavedObjects::load(&reader(path)) }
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

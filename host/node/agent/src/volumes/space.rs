//! Reads the size of a volume's file system, whose server may never respond.

use crate::pod::handle::PodSnapshot;
use crate::pod::model::spec_of;
use nix::sys::statvfs::{Statvfs, statvfs};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(5);

/// The paths on which a thread is blocked. There is at most one thread per path, however often it is queried.
static IN_FLIGHT: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

/// Calls `statvfs`. Returns `None` on timeout.
pub(crate) async fn space(path: &Path) -> Option<nix::Result<Statvfs>> {
    let path = path.to_owned();
    let answer = async {
        while !IN_FLIGHT.lock().insert(path.clone()) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        tokio::task::spawn_blocking(move || (statvfs(&path), IN_FLIGHT.lock().remove(&path)).0).await.ok()
    };
    tokio::time::timeout(TIMEOUT, answer).await.ok()?
}

/// The file system of a PVC.
pub(crate) struct ClaimSpace {
    pub(crate) volume: String,
    pub(crate) claim: String,
    pub(crate) space: Statvfs,
}

/// Returns the file systems of a running pod's PVCs, skipping those that do not respond.
pub(crate) async fn of_claims(published: &PodSnapshot) -> Vec<ClaimSpace> {
    let pod = &published.pod;
    let all = spec_of(pod).volumes.iter().flatten().filter(|_| !published.is_finished).map(async |v| {
        let own = v.ephemeral.as_ref().and(pod.metadata.name.as_ref()).map(|pod| format!("{pod}-{}", v.name));
        let claim = own.or_else(|| Some(v.persistent_volume_claim.as_ref()?.claim_name.clone()))?;
        // Appending `.` makes the call fail for a block device.
        Some(ClaimSpace {
            volume: v.name.clone(),
            claim,
            space: space(&published.mounted.path(&v.name)?.join(".")).await?.ok()?,
        })
    });
    futures::future::join_all(all).await.into_iter().flatten().collect()
}

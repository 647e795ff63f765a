//! The size of a volume's file system, whose server may never answer.

use crate::pod::model::spec_of;
use crate::pod::worker::Published;
use nix::sys::statvfs::{Statvfs, statvfs};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(5);

/// Those for which a thread waits: one each, however often they are asked about.
static ASKED: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

/// `None` where it says nothing in time.
pub(crate) async fn space(path: &Path) -> Option<nix::Result<Statvfs>> {
    let path = path.to_owned();
    let answer = async {
        while !ASKED.lock().insert(path.clone()) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        tokio::task::spawn_blocking(move || (statvfs(&path), ASKED.lock().remove(&path)).0).await.ok()
    };
    tokio::time::timeout(TIMEOUT, answer).await.ok()?
}

/// The file system of a claim.
pub(crate) struct ClaimSpace {
    pub(crate) volume: String,
    pub(crate) claim: String,
    pub(crate) space: Statvfs,
}

/// Those of a running pod that answer.
pub(crate) async fn of_claims(published: &Published) -> Vec<ClaimSpace> {
    let pod = &published.pod;
    let all = spec_of(pod).volumes.iter().flatten().filter(|_| !published.over).map(async |v| {
        let own = v.ephemeral.as_ref().and(pod.metadata.name.as_ref()).map(|pod| format!("{pod}-{}", v.name));
        let claim = own.or_else(|| Some(v.persistent_volume_claim.as_ref()?.claim_name.clone()))?;
        // A device has no `.` in it.
        Some(ClaimSpace {
            volume: v.name.clone(),
            claim,
            space: space(&published.mounted.path(&v.name)?.join(".")).await?.ok()?,
        })
    });
    futures::future::join_all(all).await.into_iter().flatten().collect()
}

//! What a node remembers of its network, so that it comes up without any master.
//!
//! Ways to other nodes are not among it: they stay in the kernel, see [`crate::router`].

use crate::cidr::Cidr;
use serde::{Deserialize, Serialize};
use std::fs;
use std::io;
use std::path::Path;

/// Beside the leases.
pub(crate) const FILE: &str = "network.json";

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Remembered {
    version: u32,
    #[serde(rename = "podCIDR")]
    pod_cidr: String,
}

/// The podCIDR that the node had last.
pub(crate) fn pod_cidr(directory: &Path) -> Option<Cidr> {
    let text = fs::read(directory.join(FILE)).ok()?;
    let remembered: Remembered = serde_json::from_slice(&text).ok()?;
    (remembered.version == 1).then(|| remembered.pod_cidr.parse().ok())?
}

/// Remembers the podCIDR.
pub(crate) fn remember(directory: &Path, pod_cidr: Cidr) -> io::Result<()> {
    orlop_durable::create_dir_all(directory, 0o755)?;
    let text = serde_json::to_vec(&Remembered { version: 1, pod_cidr: pod_cidr.to_string() })?;
    orlop_durable::write(directory.join(FILE), text, orlop_durable::PUBLIC)
}

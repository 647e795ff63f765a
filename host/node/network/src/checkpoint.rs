//! Persists the node's podCIDR, so that the network starts without a control plane.
//!
//! Routes to other nodes are not stored, because they stay in the kernel; see [`crate::router`].

use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};
use std::fs;
use std::io;
use std::path::Path;

/// The file is stored next to the leases.
pub(crate) const FILE: &str = "network.json";

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Checkpoint {
    version: u32,
    #[serde(rename = "podCIDR")]
    pod_cidr: String,
}

/// Returns the node's last podCIDR.
pub(crate) fn pod_cidr(directory: &Path) -> Option<Ipv4Net> {
    let text = fs::read(directory.join(FILE)).ok()?;
    let checkpoint: Checkpoint = serde_json::from_slice(&text).ok()?;
    (checkpoint.version == 1).then(|| crate::parse_cidr(&checkpoint.pod_cidr).ok())?
}

/// Stores the podCIDR.
pub(crate) fn save(directory: &Path, pod_cidr: Ipv4Net) -> io::Result<()> {
    orlop_durable::create_dir_all(directory, 0o755)?;
    let text = serde_json::to_vec(&Checkpoint { version: 1, pod_cidr: pod_cidr.to_string() })?;
    orlop_durable::write(directory.join(FILE), text, orlop_durable::PUBLIC)
}

//! Measures the usage that cgroups do not account for: directories and networks. All calls block.

use crate::cri::{FilesystemUsage, NetworkInterfaceUsage};
use crate::runc::now;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Counts the bytes and inodes under a directory, without crossing file systems. Hard links count once.
pub fn measure(directory: &Path) -> FilesystemUsage {
    let mut usage =
        FilesystemUsage { timestamp: now(), mountpoint: directory.to_owned(), ..Default::default() };
    let mut seen = std::collections::HashSet::new();
    let Ok(top) = fs::symlink_metadata(directory) else { return usage };
    let mut open = vec![directory.to_owned()];
    while let Some(path) = open.pop() {
        for entry in fs::read_dir(&path).into_iter().flatten().flatten() {
            let Ok(meta) = entry.metadata() else { continue };
            if meta.dev() != top.dev() || (meta.nlink() > 1 && meta.is_file() && !seen.insert(meta.ino())) {
                continue;
            }
            usage.used_bytes += meta.blocks() * 512;
            usage.inodes_used += 1;
            if meta.is_dir() {
                open.push(entry.path());
            }
        }
    }
    usage
}

/// Returns the interfaces in a process's network namespace.
pub fn network_of(pid: impl std::fmt::Display) -> Vec<NetworkInterfaceUsage> {
    interfaces(&fs::read_to_string(format!("/proc/{pid}/net/dev")).unwrap_or_default())
}

/// Reads `/proc/net/dev`, without loopback.
fn interfaces(table: &str) -> Vec<NetworkInterfaceUsage> {
    table
        .lines()
        .filter_map(|line| {
            let (name, counters) = line.split_once(':')?;
            let counters: Vec<u64> = counters.split_whitespace().filter_map(|n| n.parse().ok()).collect();
            let name = name.trim();
            (name != "lo" && counters.len() >= 12).then(|| NetworkInterfaceUsage {
                name: name.to_owned(),
                rx_bytes: counters[0],
                rx_errors: counters[2],
                tx_bytes: counters[8],
                tx_errors: counters[10],
                rx_packets: counters[1],
                rx_dropped: counters[3],
                tx_packets: counters[9],
                tx_dropped: counters[11],
            })
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interfaces_of_a_pod() {
        let table = "Inter-|   Receive\n face |bytes    packets errs\n    lo: 5 1 0 0 0 0 0 0 5 1 0 0 0 0 0 0\n  \
                     eth0: 100 2 3 0 0 0 0 0 200 4 5 0 0 0 0 0\n";
        let found = interfaces(table);
        assert_eq!(found.len(), 1);
        let eth0 = &found[0];
        assert_eq!((eth0.rx_bytes, eth0.rx_errors, eth0.tx_bytes, eth0.tx_errors), (100, 3, 200, 5));
    }
}

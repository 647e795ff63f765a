//! Notes that a node keeps in its data directory, so that the doctor can diagnose it when it is not running.

use crate::Code;
use jiff::Timestamp;
use orlop_record::Record;
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

/// A file in the data directory that no start depends on. It is not synced, and errors are ignored.
pub trait Note: Record {
    /// The file name.
    const FILE: &'static str;

    /// `None` if it is missing, damaged or of a newer format.
    #[must_use]
    fn read(data: &Path) -> Option<Self> {
        Self::read_file(&data.join(Self::FILE)).ok().flatten()
    }

    /// Returns whether it was written.
    fn write(&self, data: &Path) -> bool {
        let write =
            |bytes| orlop_durable::write_unsynced(data.join(Self::FILE), bytes, orlop_durable::PUBLIC);
        self.encode().and_then(write).is_ok()
    }
}

/// How the node was last started, and how it exited.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Run {
    /// Where the API listens; `None` on a worker.
    pub api: Option<SocketAddr>,
    /// The node's address.
    pub address: Option<IpAddr>,
    /// The ports that it requires, with the flags that set them.
    pub ports: Vec<(String, u16)>,
    /// The programs that it needs, with their packages.
    pub programs: Vec<(String, String)>,
    /// The error with which it exited.
    pub error: Option<String>,
    /// The class of that error.
    pub code: Option<Code>,
    /// The port of the store's etcd API; `None` on a worker.
    pub store_port: Option<u16>,
    /// The problems of its settings that did not stop its start.
    pub warnings: Vec<String>,
    /// Whether its Node was deleted while it ran.
    pub is_node_deleted: bool,
    /// The systemd service in which it was started.
    pub service: Option<Service>,
    /// Whether it is a worker that needs no inbound port.
    pub is_behind_nat: bool,
}

/// A process in a systemd service. It may be the main process, or one that a shell in that service has started.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Service {
    /// Such as `orlop-server.service`.
    pub unit: String,
    /// The process ID.
    pub pid: u32,
}

impl Service {
    /// Returns the service whose cgroup has a process.
    #[must_use]
    pub fn of(pid: u32) -> Option<Self> {
        let cgroups = std::fs::read_to_string(format!("/proc/{pid}/cgroup")).ok()?;
        let unit =
            cgroups.lines().flat_map(|line| line.rsplit('/')).find(|name| name.ends_with(".service"))?;
        Some(Self { unit: unit.to_owned(), pid })
    }
}

impl Run {
    /// The address at which this master, and no other, can be reached.
    #[must_use]
    pub fn own_api(&self) -> Option<SocketAddr> {
        let api = self.api?;
        Some(if api.ip().is_unspecified() { SocketAddr::new(self.address?, api.port()) } else { api })
    }
}

impl Record for Run {
    const FORMAT: u32 = 1;
}

impl Note for Run {
    const FILE: &'static str = "last-run.json";
}

/// The store's membership, as this master last saw it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Members {
    /// The voting members.
    pub voters: Vec<Member>,
}

/// A voting master.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Member {
    /// Its node name.
    pub name: String,
    /// Its peer address, or empty if it has none.
    pub address: String,
    /// Whether its disk is nearly full, or its quota is reached.
    pub lacks_room: bool,
}

impl Record for Members {
    const FORMAT: u32 = 1;
}

impl Note for Members {
    const FILE: &'static str = "members.json";
}

/// The highest revision that this master has seen. It is kept outside the store, to detect that an older copy replaced it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Revision {
    /// Identifies the store. A restore by Orlop's own commands creates a new one.
    pub store: String,
    /// May lag by some seconds.
    pub revision: u64,
    /// The last rollback that was detected.
    pub rollback: Option<Rollback>,
}

/// The store was found at a lower revision than it once had.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Rollback {
    /// A revision that it had reached.
    pub from: u64,
    /// Its revision at the time of detection.
    pub to: u64,
    /// The time of detection.
    pub at: Timestamp,
}

impl Record for Revision {
    const FORMAT: u32 = 1;
}

impl Note for Revision {
    const FILE: &'static str = "revision.json";
}

/// The problems of a development cluster's policy files. A master publishes them on its Node instead.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct PolicyProblems {
    /// One entry for each rejected or missing file.
    pub problems: Vec<String>,
}

impl Record for PolicyProblems {
    const FORMAT: u32 = 1;
}

impl Note for PolicyProblems {
    const FILE: &'static str = "policy-problems.json";
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notes_of_format_1_are_read() {
        let data = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/format-1");
        let run = Run::read(&data).unwrap();
        assert!(run.own_api().is_some_and(|api| !api.ip().is_unspecified()) && run.code.is_none());
        assert!(!Members::read(&data).unwrap().voters.is_empty());
        assert_eq!(Revision::read(&data).unwrap().rollback.unwrap().from, 1100);
    }
}

//! What a node writes down in its data folder for the time when it cannot be asked.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io::Read;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

/// A note is never longer.
const MOST: u64 = 1 << 20;

/// A file in the data folder. None is needed for a start, so failures to write one are passed over.
pub trait Note: Serialize + DeserializeOwned {
    /// Its name.
    const FILE: &'static str;

    /// `None` where it is missing or damaged.
    #[must_use]
    fn read(data: &Path) -> Option<Self> {
        let mut bytes = Vec::new();
        std::fs::File::open(data.join(Self::FILE)).ok()?.take(MOST).read_to_end(&mut bytes).ok()?;
        serde_json::from_slice(&bytes).ok()
    }

    /// Returns whether it was written.
    fn write(&self, data: &Path) -> bool {
        let (path, fresh) = (data.join(Self::FILE), data.join(Self::FILE).with_extension("new"));
        let Ok(bytes) = serde_json::to_vec(self) else { return false };
        std::fs::write(&fresh, bytes).and_then(|()| std::fs::rename(&fresh, path)).is_ok()
    }
}

/// How the node was started last, and how that ended.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Run {
    /// Where the API listens; `None` on a worker.
    pub api: Option<SocketAddr>,
    /// The node's address.
    pub address: Option<IpAddr>,
    /// The ports that it cannot do without, by the flags that choose them.
    pub ports: Vec<(String, u16)>,
    /// The programs that it needs, with their packages.
    pub programs: Vec<(String, String)>,
    /// With what it ended.
    pub error: Option<String>,
}

impl Note for Run {
    const FILE: &'static str = "last-run.json";
}

/// The store as this master saw it last.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Members {
    /// All that vote.
    pub voters: Vec<Member>,
}

/// A master that votes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Member {
    /// Of its node.
    pub name: String,
    /// Of its port for other masters; empty where it has none.
    pub address: String,
    /// Whether its disk is nearly full, or its quota is reached.
    pub lacks_room: bool,
}

impl Note for Members {
    const FILE: &'static str = "members.json";
}

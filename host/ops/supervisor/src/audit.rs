//! Copies of the masters' audit logs, in `audit/MASTER/DAY.log`.
//!
//! The supervisor polls each master and resumes from its last position. While it is down, the masters' own files keep
//! the events.

mod tail;

pub use tail::answer;

use crate::directory;
use crate::error::{Result, SupervisorError};
use crate::link::Link;
use orlop_apimachinery::ErrorChain;
use orlop_record::Record;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use tail::{Position, Tail};

/// The path at which a master serves its audit log.
pub const PATH: &str = "/orlop/v1/audit";
/// Maximum number of responses fetched from one master before moving on to the next.
const MAX_RESPONSES: usize = 64;

pub(crate) struct Collector {
    directory: PathBuf,
    /// The collection state of each master, for display.
    states: Mutex<BTreeMap<String, String>>,
}

impl Collector {
    pub(crate) fn new(data: &Path) -> Self {
        Self { directory: data.join("audit"), states: Mutex::default() }
    }

    pub(crate) fn states(&self) -> BTreeMap<String, String> {
        self.states.lock().clone()
    }

    pub(crate) async fn collect(&self, link: &Link, days: u32) {
        let (mut states, before) = (BTreeMap::new(), self.states());
        for master in link.masters() {
            let directory = self
                .directory
                .join(master.trim_start_matches("https://").replace(|c: char| "[]/".contains(c), ""));
            let state = fetch(link, &master, &directory)
                .await
                .map_or_else(|error| ErrorChain(&error).to_string(), str::to_owned);
            if before.get(&master) != Some(&state) {
                tracing::info!(master, state, "the state of a master's audit log changed");
            }
            states.insert(master, state);
        }
        *self.states.lock() = states;
        if days > 0 {
            remove_expired(&self.directory, &day(jiff::Timestamp::now(), days));
        }
    }
}

/// Returns the file name for the day `back` days before `time`.
fn day(time: jiff::Timestamp, back: u32) -> String {
    let then = time.checked_sub(jiff::SignedDuration::from_hours(24 * i64::from(back)));
    then.unwrap_or_default().max(jiff::Timestamp::UNIX_EPOCH).strftime("%Y-%m-%d.log").to_string()
}

fn remove_expired(directory: &Path, oldest: &str) {
    let below = |directory: &Path| std::fs::read_dir(directory).into_iter().flatten().flatten();
    for file in below(directory).flat_map(|master| below(&master.path())) {
        if file.file_name().to_str().is_some_and(|name| name.ends_with(".log") && name < oldest) {
            let _ = std::fs::remove_file(file.path());
        }
    }
}

/// Copies new lines of one master's log. Returns the state to display.
async fn fetch(link: &Link, master: &str, directory: &Path) -> Result<&'static str> {
    let (client, _ends) = link.client_of(master)?;
    let file = directory.join("position.json");
    // Without a position, start over: lines are repeated, but none is lost.
    let mut position = Position::read_file_if_intact(&file)?.unwrap_or_default();
    for _ in 0..MAX_RESPONSES {
        let answer = client.raw(http::Method::POST, PATH, serde_json::to_vec(&position)?.into()).await?;
        let tail: Tail = serde_json::from_slice(&answer).map_err(|_| SupervisorError::Response)?;
        if tail.has_gap {
            tracing::error!(
                master,
                "audit events may be lost: the master removed a file before it was fetched completely"
            );
        }
        if tail.position != position {
            // Write the lines before the position, so that a crash repeats lines but loses none.
            directory::append(&directory.join(day(jiff::Timestamp::now(), 0)), tail.lines.as_bytes())?;
            directory::write(&file, &tail.position)?;
            position = tail.position;
        }
        if !tail.has_more {
            return Ok("up to date");
        }
    }
    Ok("catching up")
}

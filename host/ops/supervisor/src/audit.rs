//! Copies of the masters' audit logs, in `audit/MASTER/DAY.log`.
//!
//! The supervisor fetches what the masters have written, from where it stopped: while it is off, their own files keep it.

mod tail;

pub use tail::answer;

use crate::directory;
use crate::link::Link;
use anyhow::{Context, Result};
use orlop_record::Record;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use tail::{Position, Tail};

/// Where a master gives its log.
pub const PATH: &str = "/orlop/v1/audit";
/// Answers of one master before it is the next one's turn.
const MAX_ANSWERS: usize = 64;

pub(crate) struct Keeper {
    directory: PathBuf,
    /// How it is with each master, in words.
    states: Mutex<BTreeMap<String, String>>,
}

impl Keeper {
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
                .map_or_else(|error| format!("{error:#}"), |()| "up to date".to_owned());
            if before.get(&master) != Some(&state) {
                tracing::info!(master, state, "the audit log of a master");
            }
            states.insert(master, state);
        }
        *self.states.lock() = states;
        if days > 0 {
            forget(&self.directory, &day(jiff::Timestamp::now(), days));
        }
    }
}

/// The name of the file of the day that lies `back` days before `time`.
fn day(time: jiff::Timestamp, back: u32) -> String {
    let then = time.checked_sub(jiff::SignedDuration::from_hours(24 * i64::from(back)));
    then.unwrap_or_default().max(jiff::Timestamp::UNIX_EPOCH).strftime("%Y-%m-%d.log").to_string()
}

fn forget(directory: &Path, oldest: &str) {
    let below = |directory: &Path| std::fs::read_dir(directory).into_iter().flatten().flatten();
    for file in below(directory).flat_map(|master| below(&master.path())) {
        if file.file_name().to_str().is_some_and(|name| name.ends_with(".log") && name < oldest) {
            let _ = std::fs::remove_file(file.path());
        }
    }
}

async fn fetch(link: &Link, master: &str, directory: &Path) -> Result<()> {
    let (client, _ends) = link.client_of(master)?;
    let file = directory.join("position.json");
    // Without a position, lines are repeated and none is lost.
    let mut position = Position::read_file_if_intact(&file)?.unwrap_or_default();
    for _ in 0..MAX_ANSWERS {
        let answer = client.raw(http::Method::POST, PATH, serde_json::to_vec(&position)?.into()).await?;
        let tail: Tail = serde_json::from_slice(&answer).context("the answer cannot be read")?;
        if tail.has_gap {
            tracing::error!(
                master,
                "audit events may be lost: the master has removed a file that was not fetched to its end"
            );
        }
        if tail.position != position {
            // In this order a crash repeats lines, and loses none.
            directory::append(&directory.join(day(jiff::Timestamp::now(), 0)), tail.lines.as_bytes())?;
            directory::write(&file, &tail.position)?;
            position = tail.position;
        }
        if !tail.has_more {
            return Ok(());
        }
    }
    anyhow::bail!("catching up")
}

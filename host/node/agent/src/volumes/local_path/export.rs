//! Exports the state of a volume at one instant, as a zstd-compressed tar archive. These functions block.
//!
//! The containers that write to the volume are frozen while a [`Snapshot`] is taken, and run again while it is sent.
//! An idle volume, or one for which that fails, is read directly. Either way, every file is checked against its change
//! time, so the report also covers writers that were not frozen.

mod pax;
mod snapshot;
#[cfg(test)]
mod tests;
mod walk;

use super::freezer::Writers;
use crate::Eviction;
use orlop_client::transfer::VolumeReport;
use snapshot::{Snapshot, Survey};
use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;
use walk::{Entry, Tree};

/// How many files a report names, and how many characters of each name or message it shows.
const MAX_NAMES: usize = 5;
const MAX_CHARS: usize = 150;

fn shortened(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { '?' } else { c }).take(MAX_CHARS).collect()
}

/// The first few of a list of paths.
#[derive(Default)]
struct Names {
    first: Vec<String>,
    more: u64,
}

impl Names {
    fn add(&mut self, path: &[u8]) {
        let name = shortened(&String::from_utf8_lossy(path));
        if self.first.contains(&name) {
            return;
        }
        if self.first.len() < MAX_NAMES {
            self.first.push(name);
        } else {
            self.more += 1;
        }
    }

    fn describe(&self, what: &str) -> Option<String> {
        let more = if self.more > 0 { " and others" } else { "" };
        (!self.first.is_empty()).then(|| format!("{what}: {}{more}", self.first.join(", ")))
    }
}

/// How an archive differs from its volume.
#[derive(Default)]
struct Findings {
    changed: Names,
    too_long: Names,
}

impl Findings {
    fn report(&self, snapshot_error: Option<io::Error>) -> VolumeReport {
        let changed = self.changed.describe("files changed while they were copied");
        let retry = changed.is_some() && snapshot_error.is_none();
        let cause = snapshot_error
            .filter(|_| changed.is_some())
            .map(|error| format!("no snapshot was taken: {}", shortened(&error.to_string())));
        let too_long = self.too_long.describe("paths that are too long to restore were left out");

        let parts: Vec<String> = [changed, cause, too_long].into_iter().flatten().collect();
        VolumeReport { warning: (!parts.is_empty()).then(|| parts.join("; ")), retry }
    }
}

/// Writes the archive of the directory `path`. Its writers are frozen for at most `limit`, and a snapshot stays
/// clear of the thresholds of `eviction`. `make_room` is asked to free the bytes that a snapshot needs.
pub(super) fn run(
    path: &Path,
    writers: &Writers,
    limit: Duration,
    eviction: &Eviction,
    make_room: impl Fn(u64),
    output: impl Write,
) -> io::Result<VolumeReport> {
    let tree = Tree::open(path)?;
    let survey = Survey::of(&tree)?;
    let snapshot =
        (!survey.is_idle()).then(|| Snapshot::take(&tree, &survey, writers, limit, eviction, make_room));

    let mut compressed = zstd::Encoder::new(output, 3)?;
    compressed.include_checksum(true)?;
    let mut archive = pax::Writer::new(&mut compressed);
    let report = match snapshot {
        Some(Ok(snapshot)) => snapshot.write(&tree, &mut archive)?.report(None),
        Some(Err(error)) => write_directly(&tree, &mut archive)?.report(Some(error)),
        None => write_directly(&tree, &mut archive)?.report(None),
    };

    archive.finish()?;
    compressed.finish()?.flush()?;
    Ok(report)
}

fn write_directly(tree: &Tree, archive: &mut pax::Writer<'_>) -> io::Result<Findings> {
    let instant = walk::mark_instant();
    tree.flush()?;
    tree.walk(instant, |entry, findings| write_from_volume(tree, entry, archive, findings))
}

/// Writes an entry whose contents are still in the volume.
fn write_from_volume(
    tree: &Tree,
    mut entry: Entry,
    archive: &mut pax::Writer<'_>,
    findings: &mut Findings,
) -> io::Result<()> {
    if !entry.has_contents() {
        return archive.append(&entry, None);
    }
    tree.read(&mut entry, findings, |entry, file| archive.append(entry, Some((file, 0))))
}

//! `orlop plugin diff`: compares the decisions of two versions of a plugin.

mod describe;

use crate::golden::{Golden, GoldenError, difference};
use crate::replay::Guests;
use crate::workbench::Workbench;
use describe::Names;
use orlop_plugin::{Compiled, Kind, Manifest};
use orlop_plugin_set::record::{Call, Entry, RecordingError};
use std::collections::BTreeMap;

/// The number of examples shown for each hook.
const EXAMPLES: usize = 5;

/// Why two versions cannot be compared. The author must choose other inputs.
#[derive(Debug, thiserror::Error)]
pub enum CompareError {
    /// The two plugins are of different kinds.
    #[error("cannot compare the {old_kind} plugin {old} with the {new_kind} plugin {new}")]
    Kinds {
        /// The old plugin's name.
        old: String,
        /// The old plugin's kind.
        old_kind: Kind,
        /// The new plugin's name.
        new: String,
        /// The new plugin's kind.
        new_kind: Kind,
    },
    /// The new version reads data that the recording does not contain.
    #[error(
        "the new version reads {}, which a recording of the old version does not contain; compare with \
         golden tests (--tests), or record the new version",
        .fields.join(", ")
    )]
    ReadsMore {
        /// The missing data.
        fields: Vec<String>,
    },
    /// The recording is damaged.
    #[error(transparent)]
    Recording(#[from] RecordingError),
    /// A golden test is damaged.
    #[error(transparent)]
    Golden(#[from] GoldenError),
}

/// The differences in one hook or one golden test.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub struct Part {
    /// The number of decisions that both versions made.
    pub asked: u64,
    /// The number of decisions that differ.
    pub different: u64,
    /// Totals over all differing decisions, such as the number of nodes that no longer fit.
    pub totals: BTreeMap<String, i64>,
    /// Descriptions of the first differences.
    pub examples: Vec<String>,
}

/// The differences between two versions.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub struct Comparison {
    /// The differences by hook or golden test name.
    pub parts: BTreeMap<String, Part>,
    /// The number of calls missing from the recording.
    pub dropped: u64,
    /// The number of a planner's calls that were not compared, because one version had departed from the recorded pass.
    pub skipped: u64,
}

impl Comparison {
    /// Returns the total number of decisions.
    #[must_use]
    pub fn asked(&self) -> u64 {
        self.parts.values().map(|p| p.asked).sum()
    }

    /// Returns the number of decisions that differ.
    #[must_use]
    pub fn different(&self) -> u64 {
        self.parts.values().map(|p| p.different).sum()
    }
}

fn check_kinds(old: &Manifest, new: &Manifest) -> Result<(), CompareError> {
    if old.kind == new.kind {
        return Ok(());
    }
    Err(CompareError::Kinds {
        old: old.name.clone(),
        old_kind: old.kind,
        new: new.name.clone(),
        new_kind: new.kind,
    })
}

/// Lists what the new version reads that a recording of the old version does not contain.
fn reads_more(old: &Manifest, new: &Manifest) -> Vec<String> {
    let mut more = Vec::new();
    if let (Some(old), Some(new)) = (&old.scheduler, &new.scheduler) {
        for (what, had, has) in [
            ("column", &old.columns, &new.columns),
            ("pod field", &old.pod_fields, &new.pod_fields),
            ("placed pod field", &old.placed_pod_fields, &new.placed_pod_fields),
        ] {
            more.extend(has.iter().filter(|f| !had.contains(f)).map(|f| format!("{what} {f}")));
        }
        if old.watches != new.watches {
            more.push("other watched objects".to_owned());
        }
        if old.only_changed_columns && !new.only_changed_columns {
            more.push("columns that did not change".to_owned());
        }
    }
    if let (Some(old), Some(new)) = (&old.admission, &new.admission) {
        let all = new.projection.is_empty() && !old.projection.is_empty();
        if all {
            more.push("the whole object".to_owned());
        }
        let had = |path: &String| old.projection.is_empty() || old.projection.contains(path);
        more.extend(new.projection.iter().filter(|p| !had(p)).map(|p| format!("path {p}")));
        for (at, rule) in old.rules.iter().enumerate() {
            let is_read =
                |path: &&String| new.rules.get(at).is_none_or(|rule| !rule.omit.paths().contains(path));
            more.extend(rule.omit.paths().iter().filter(is_read).map(|p| format!("path {p}")));
        }
        if old.context != new.context {
            more.push("other context objects".to_owned());
        }
        if new.old_object && !old.old_object {
            more.push("old objects".to_owned());
        }
    }
    if let (Some(old), Some(new)) = (&old.controller, &new.controller)
        && old.0.get("inputs") != new.0.get("inputs")
    {
        more.push("other inputs".to_owned());
    }
    more
}

/// Replays a recording against both versions.
///
/// # Errors
/// If the recording is corrupt or does not suit both versions.
pub fn over_recording(
    workbench: &Workbench,
    old: &Compiled,
    new: &Compiled,
    entries: impl Iterator<Item = Result<Entry, RecordingError>>,
) -> Result<Comparison, CompareError> {
    check_kinds(old.manifest(), new.manifest())?;
    let fields = reads_more(old.manifest(), new.manifest());
    if !fields.is_empty() {
        return Err(CompareError::ReadsMore { fields });
    }
    let (mut before, mut after) = (Guests::new(workbench, old), Guests::new(workbench, new));
    let mut names: BTreeMap<u64, Names> = BTreeMap::new();
    let mut out = Comparison::default();
    for entry in entries {
        match entry? {
            Entry::Dropped(calls) => out.dropped += calls,
            Entry::Opened { instance, config, .. } => {
                before.open(instance, &config);
                after.open(instance, &config);
                names.insert(instance, Names::default());
            }
            Entry::Called { instance, call, outcome, seed, now } => {
                before.set_time(instance, now);
                after.set_time(instance, now);
                before.repeat_seed(instance, seed);
                after.repeat_seed(instance, seed);
                let (a, b) =
                    (before.perform(instance, &call, &outcome), after.perform(instance, &call, &outcome));
                let Some((a, b)) = a.zip(b) else {
                    out.skipped += 1;
                    continue;
                };
                let (a, b) = (before.readable(instance, a), after.readable(instance, b));
                let names = names.entry(instance).or_default();
                names.learn(&call);
                if is_decision(&call) {
                    let part = out.parts.entry(call.hook().to_owned()).or_default();
                    describe::compare(part, names, &call, &a, &b);
                    part.examples.truncate(EXAMPLES);
                }
            }
        }
    }
    Ok(out)
}

/// Runs golden tests against both versions.
///
/// # Errors
/// If the versions are of different kinds, or a test is invalid.
pub fn over_golden(
    workbench: &Workbench,
    old: &Compiled,
    new: &Compiled,
    tests: &[Golden],
) -> Result<Comparison, CompareError> {
    check_kinds(old.manifest(), new.manifest())?;
    let mut out = Comparison::default();
    for test in tests {
        let (a, b) = (test.run(workbench, old)?, test.run(workbench, new)?);
        let part = out.parts.entry(test.name()).or_default();
        part.asked += 1;
        if let Some(shown) = difference(&a, &b) {
            part.different += 1;
            part.examples.push(shown);
        }
    }
    Ok(out)
}

/// Calls that only update the plugin's state are not decisions.
const fn is_decision(call: &Call) -> bool {
    !matches!(
        call,
        Call::Reset | Call::Sync { .. } | Call::Release { .. } | Call::Objects { .. } | Call::PostBind { .. }
    )
}

#[cfg(test)]
mod tests;

//! Replays the calls of a recording and compares the results.

use crate::workbench::{Guest, Workbench};
use orlop_plugin::Compiled;
use orlop_plugin_manager::record::{Call, Entry, Failure, Outcome, RecordingError};
use std::collections::{BTreeMap, HashMap};

/// The number of differences that are kept in full.
const EXAMPLES: usize = 10;

/// A call whose result differs from the recording.
#[derive(Clone, Debug, PartialEq)]
pub struct Difference {
    /// The call's position in the recording, starting at 1.
    pub number: u64,
    /// The call.
    pub call: Call,
    /// The recorded result.
    pub recorded: Outcome,
    /// The result of the replay.
    pub replayed: Outcome,
}

/// The result of a replay.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Replay {
    /// For each hook, the number of calls and the number of differences.
    pub hooks: BTreeMap<&'static str, (u64, u64)>,
    /// The first differences.
    pub differences: Vec<Difference>,
    /// The failures of instances that could not be created.
    pub not_opened: Vec<Failure>,
    /// The number of calls missing from the recording.
    pub dropped: u64,
    /// The digests of the recorded modules.
    pub digests: Vec<String>,
    /// The number of calls that missed their wall-clock deadline when they were recorded. They are replayed but not
    /// compared.
    pub timed_out: u64,
}

impl Replay {
    /// Returns the number of replayed calls.
    #[must_use]
    pub fn calls(&self) -> u64 {
        self.hooks.values().map(|(calls, _)| calls).sum()
    }

    /// Returns the number of calls whose result differs.
    #[must_use]
    pub fn different(&self) -> u64 {
        self.hooks.values().map(|(_, different)| different).sum()
    }

    /// Returns whether the replay matches the recording.
    #[must_use]
    pub fn is_same(&self) -> bool {
        self.different() == 0 && self.not_opened.is_empty()
    }
}

/// The plugin instances of a recording, created again for a replay.
pub(crate) struct Guests<'w> {
    workbench: &'w Workbench,
    plugin: &'w Compiled,
    guests: HashMap<u64, Result<Guest, Failure>>,
}

impl<'w> Guests<'w> {
    pub(crate) fn new(workbench: &'w Workbench, plugin: &'w Compiled) -> Self {
        Self { workbench, plugin, guests: HashMap::new() }
    }

    pub(crate) fn open(&mut self, instance: u64, config: &serde_json::Value) -> Option<Failure> {
        let opened = self.workbench.open(self.plugin, config);
        let failure = opened.as_ref().err().cloned();
        self.guests.insert(instance, opened);
        failure
    }

    pub(crate) fn perform(&mut self, instance: u64, call: &Call) -> Outcome {
        match self.guests.get_mut(&instance) {
            Some(Ok(guest)) => guest.perform(call),
            Some(Err(failure)) => Outcome::Failure(failure.clone()),
            None => Outcome::Failure(Failure {
                reason: "BadRecording".to_owned(),
                message: format!("instance {instance} is called, but was never opened"),
            }),
        }
    }
}

/// Replays all calls of a recording.
///
/// # Errors
/// If the recording is corrupt.
pub fn replay(
    workbench: &Workbench,
    plugin: &Compiled,
    entries: impl Iterator<Item = Result<Entry, RecordingError>>,
) -> Result<Replay, RecordingError> {
    let mut guests = Guests::new(workbench, plugin);
    let mut replay = Replay::default();
    for entry in entries {
        match entry? {
            Entry::Dropped(calls) => replay.dropped += calls,
            Entry::Opened { instance, digest, config } => {
                if !replay.digests.contains(&digest) {
                    replay.digests.push(digest);
                }
                replay.not_opened.extend(guests.open(instance, &config));
            }
            Entry::Called { instance, call, outcome } => {
                let replayed = guests.perform(instance, &call);
                let number = replay.calls() + 1;
                let counts = replay.hooks.entry(call.hook()).or_default();
                counts.0 += 1;
                if matches!(&outcome, Outcome::Failure(f) if f.reason == "Deadline") {
                    replay.timed_out += 1;
                } else if !replayed.same_as(&outcome) {
                    counts.1 += 1;
                    if replay.differences.len() < EXAMPLES {
                        replay.differences.push(Difference { number, call, recorded: outcome, replayed });
                    }
                }
            }
        }
    }
    Ok(replay)
}

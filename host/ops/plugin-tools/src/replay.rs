//! Replays the calls of a recording and compares the results.

mod planner;

use crate::verdict::without_violations;
use crate::workbench::{Guest, Workbench};
use orlop_plugin::{Compiled, Kind, Seed};
use orlop_plugin_set::record::{Call, Entry, Failure, Outcome, RecordingError};
use planner::Replayer;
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
    /// The number of a planner's calls that were not replayed, because they followed a different decision in their pass.
    pub skipped: u64,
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
    guests: HashMap<u64, Result<Player, Failure>>,
}

enum Player {
    Guest(Guest),
    Planner(Box<Replayer>),
}

impl<'w> Guests<'w> {
    pub(crate) fn new(workbench: &'w Workbench, plugin: &'w Compiled) -> Self {
        Self { workbench, plugin, guests: HashMap::new() }
    }

    pub(crate) fn open(&mut self, instance: u64, config: &serde_json::Value) -> Option<Failure> {
        let opened = match self.plugin.manifest().kind {
            Kind::Planner => {
                let slot = self.workbench.open_slot(self.plugin, config);
                slot.map(|slot| Player::Planner(Box::new(Replayer::new(slot))))
            }
            _ => self.workbench.open(self.plugin, config).map(Player::Guest),
        };
        let failure = opened.as_ref().err().cloned();
        self.guests.insert(instance, opened);
        failure
    }

    /// Gives an instance's next call the random numbers of the recorded one.
    pub(crate) fn repeat_seed(&mut self, instance: u64, seed: Option<Seed>) {
        match self.guests.get_mut(&instance) {
            Some(Ok(Player::Guest(Guest::Admission(slot)))) => slot.repeat_seed(seed),
            Some(Ok(Player::Guest(Guest::Controller(slot)))) => slot.repeat_seed(seed),
            _ => {}
        }
    }

    /// Gives an instance's next call the time of the recorded one.
    pub(crate) fn set_time(&mut self, instance: u64, now: Option<u64>) {
        if let Some(Ok(Player::Guest(guest))) = self.guests.get_mut(&instance) {
            guest.set_time(now);
        }
    }

    /// Makes a recorded call, or returns `None` if a planner's different decision has made it meaningless.
    pub(crate) fn perform(&mut self, instance: u64, call: &Call, recorded: &Outcome) -> Option<Outcome> {
        Some(match self.guests.get_mut(&instance) {
            Some(Ok(Player::Guest(guest))) => without_violations(call, guest.perform(call)),
            Some(Ok(Player::Planner(planner))) => planner.perform(call, recorded)?,
            Some(Err(failure)) => Outcome::Failure(failure.clone()),
            None => Outcome::Failure(Failure {
                reason: "BadRecording".to_owned(),
                message: format!("instance {instance} is called, but was never opened"),
            }),
        })
    }

    /// Prepares the outcome of the latest call for display.
    pub(crate) fn readable(&self, instance: u64, mut outcome: Outcome) -> Outcome {
        if let (Some(Ok(Player::Planner(planner))), Outcome::Answer(response)) =
            (self.guests.get(&instance), &mut outcome)
        {
            planner.name_groups(response);
        }
        outcome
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
            Entry::Called { instance, call, outcome, seed, now } => {
                let outcome = without_violations(&call, outcome);
                guests.set_time(instance, now);
                guests.repeat_seed(instance, seed);
                let Some(replayed) = guests.perform(instance, &call, &outcome) else {
                    replay.skipped += 1;
                    continue;
                };
                let number = replay.calls() + replay.skipped + 1;
                let counts = replay.hooks.entry(call.hook()).or_default();
                counts.0 += 1;
                if matches!(&outcome, Outcome::Failure(f) if f.reason == "Deadline") {
                    replay.timed_out += 1;
                } else if !replayed.same_as(&outcome) {
                    counts.1 += 1;
                    if replay.differences.len() < EXAMPLES {
                        let [recorded, replayed] =
                            [outcome, replayed].map(|it| guests.readable(instance, it));
                        replay.differences.push(Difference { number, call, recorded, replayed });
                    }
                }
            }
        }
    }
    Ok(replay)
}

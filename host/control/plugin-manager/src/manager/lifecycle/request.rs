//! The request: which spec was staged, with what result, and when it is staged again.

use super::identity::Identity;
use super::{Action, Context, Job};
use crate::manager::stage::{Progress, Refusal, Source};
use orlop_plugin::Digest;
use orlop_plugin_api::ConditionReason;
use orlop_plugin_set::ActivePlugin;
use orlop_plugin_set::interpreter::InterpreterError;
use orlop_plugin_set::names::Names;
use orlop_plugin_set::object::{FetchError, PluginSpec, StageError};
use orlop_polling::backoff;
use std::mem::take;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The initial delay before a failed staging is retried.
const FIRST_RETRY: Duration = Duration::from_secs(5);
const LAST_RETRY: Duration = Duration::from_secs(300);
/// The delay for the first retries after a missing permission.
const FAST_RETRY: Duration = Duration::from_secs(2);
const FAST_RETRIES: u32 = 60;
/// Providing a prerequisite does not change the Plugin, so only a retry notices it.
const PREREQUISITE_RETRY: Duration = Duration::from_secs(20);

#[derive(Default)]
pub(super) struct Request {
    state: State,
    /// The generation that has a result, or 0 without an object.
    generation: i64,
    /// The number of the revision that the latest spec was known to equal.
    record: Option<u64>,
    retry: Option<Retry>,
    obstacle: Option<Obstacle>,
}

#[derive(Default)]
enum State {
    /// The next spec is staged, even if it equals the previous one.
    #[default]
    Due,
    /// The spec with this fingerprint is being staged.
    Staging(String, Staging),
    /// The staging continues, but the next spec is staged in any case.
    Outdated(Staging),
    /// The spec with this fingerprint has a result, good or bad.
    Answered(String),
}

#[derive(Clone, Copy)]
struct Retry {
    at: Instant,
    tries: u32,
}

/// A cause of a refusal that lies outside the spec.
enum Obstacle {
    /// Another plugin has one of these names.
    NameTaken(Names),
    /// The operator does not allow the plugin.
    Banned,
}

/// One version of the spec.
#[derive(Clone)]
pub(in crate::manager) struct Wanted {
    /// Identifies the fields that determine what runs.
    pub(super) fingerprint: String,
    pub(super) generation: i64,
}

impl Wanted {
    pub(super) fn new(spec: &PluginSpec, generation: i64) -> Self {
        Self { fingerprint: fingerprint(spec), generation }
    }
}

pub(super) fn fingerprint(spec: &PluginSpec) -> String {
    Digest::of(&serde_json::to_vec(&spec.content()).unwrap_or_default()).hex()
}

pub(super) struct Staging {
    pub(super) serial: u64,
    pub(super) progress: Arc<Progress>,
    pub(super) generation: i64,
    pub(super) began: Instant,
    pub(super) mode: StagingMode,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum StagingMode {
    /// The revision passes the object's rollout.
    Rollout,
    Immediate,
    /// Like `Immediate`, for the revision with this number, which was active before a restart.
    Restore(u64),
}

impl Request {
    /// Returns the request of a generation that needs no staging.
    pub(super) fn empty(generation: i64) -> Self {
        Self { generation, ..Self::default() }
    }

    /// Returns a request that a loaded revision fulfills.
    pub(super) fn fulfilled(Wanted { fingerprint, generation }: Wanted) -> Self {
        Self { state: State::Answered(fingerprint), generation, ..Self::default() }
    }

    pub(super) const fn generation(&self) -> i64 {
        self.generation
    }

    pub(super) fn fingerprint(&self) -> Option<&str> {
        match &self.state {
            State::Staging(fingerprint, _) | State::Answered(fingerprint) => Some(fingerprint),
            State::Due | State::Outdated(_) => None,
        }
    }

    pub(super) const fn staging(&self) -> Option<&Staging> {
        match &self.state {
            State::Staging(_, staging) | State::Outdated(staging) => Some(staging),
            State::Due | State::Answered(_) => None,
        }
    }

    pub(super) fn is_for(&self, plugin: &ActivePlugin) -> bool {
        self.is_recorded_as(plugin.number())
    }

    /// Whether the latest spec was known to equal the revision with this number.
    pub(super) fn is_recorded_as(&self, number: u64) -> bool {
        self.record == Some(number)
    }

    pub(super) const fn is_answered(&self) -> bool {
        matches!(self.state, State::Answered(_))
    }

    pub(super) const fn has_retry(&self) -> bool {
        self.retry.is_some()
    }

    pub(super) const fn is_banned(&self) -> bool {
        matches!(self.obstacle, Some(Obstacle::Banned))
    }

    pub(super) const fn waits_for_a_name(&self) -> bool {
        matches!(self.obstacle, Some(Obstacle::NameTaken(_)))
    }

    /// Whether the object must be reconciled although it has not changed.
    pub(super) fn is_due(&self, object: &Identity, cx: &Context<'_>) -> bool {
        self.retry.is_some_and(|retry| retry.at <= cx.now)
            || matches!(&self.obstacle, Some(Obstacle::NameTaken(names)) if cx.names.check(&object.name, names).is_ok())
    }

    /// Returns whether `wanted` must be staged. If not, the latest staging also applies to its generation.
    pub(super) fn observe(&mut self, wanted: &Wanted) -> bool {
        match &mut self.state {
            State::Staging(fingerprint, staging) if *fingerprint == wanted.fingerprint => {
                staging.generation = wanted.generation;
            }
            State::Answered(fingerprint) if *fingerprint == wanted.fingerprint => {
                self.generation = wanted.generation;
            }
            _ => return true,
        }
        false
    }

    pub(super) fn begin_due_retry(&mut self, object: &Identity, cx: &Context<'_>) {
        if self.is_due(object, cx) {
            self.invalidate();
            self.obstacle.take_if(|obstacle| matches!(obstacle, Obstacle::NameTaken(_)));
            // The new staging schedules its own retry.
            self.retry = self.retry.map(|retry| Retry { at: cx.now + LAST_RETRY, ..retry });
        }
    }

    /// Starts a staging, which supersedes the one in progress.
    pub(super) fn stage(
        &mut self,
        wanted: Wanted,
        source: Source,
        mode: StagingMode,
        cx: &Context<'_>,
    ) -> Action {
        if let Some(earlier) = self.staging() {
            earlier.progress.supersede();
        }

        let serial = cx.factory.next_serial();
        let progress = Arc::<Progress>::default();
        let staging = Staging {
            serial,
            progress: progress.clone(),
            generation: wanted.generation,
            began: cx.now,
            mode,
        };
        self.state = State::Staging(wanted.fingerprint, staging);
        self.record = source.record();

        let is_awaited = matches!(mode, StagingMode::Restore(_));
        Action::Stage(Job { serial, sources: vec![source], progress, is_awaited })
    }

    /// Ends the staging in progress, and returns it if it has a result.
    pub(super) fn finish(&mut self, has_result: bool) -> Option<Staging> {
        let staging = self.take_staging()?;
        if !has_result {
            self.state = State::Due;
            return None;
        }

        self.generation = self.generation.max(staging.generation);
        Some(staging)
    }

    /// Notes that the requested revision is loaded. A staging that is still in progress is discarded.
    pub(super) fn succeed(&mut self) {
        self.take_staging();
        self.retry = None;
        self.obstacle.take_if(|obstacle| matches!(obstacle, Obstacle::NameTaken(_)));
    }

    /// Notes a refusal, and schedules a retry if that can help.
    pub(super) fn fail(&mut self, Refusal { error, facts, .. }: &Refusal, now: Instant) {
        self.obstacle = match (error, facts) {
            (StageError::NameTaken { .. } | StageError::ObjectNameTaken { .. }, Some(facts)) => {
                Some(Obstacle::NameTaken(facts.names.clone()))
            }
            _ => error.is_ban().then_some(Obstacle::Banned),
        };

        let tries = self.retry.map_or(0, |retry| retry.tries);
        self.retry = error.is_retryable().then(|| Retry { at: now + delay(error, tries), tries: tries + 1 });
    }

    /// Answers a generation without staging it. Without a fingerprint, the next spec is staged in any case.
    pub(super) fn answer(&mut self, fingerprint: Option<String>, generation: i64) {
        self.state = fingerprint.map_or(State::Due, State::Answered);
        self.record = None;
        self.generation = generation;
    }

    /// Notes that the leader has given up the spec.
    pub(super) const fn cancel_retry(&mut self) {
        self.retry = None;
    }

    pub(super) fn set_banned(&mut self, is_banned: bool) {
        if is_banned || self.is_banned() {
            self.obstacle = is_banned.then_some(Obstacle::Banned);
        }
    }

    /// Has the object staged again as soon as possible.
    pub(super) fn repeat(&mut self, now: Instant) {
        self.invalidate();
        self.retry = Some(Retry { at: now, tries: 0 });
    }

    /// Has the next spec staged even if it is unchanged.
    pub(super) fn invalidate(&mut self) {
        self.state = self.take_staging().map_or(State::Due, State::Outdated);
    }

    fn take_staging(&mut self) -> Option<Staging> {
        let (state, staging) = match take(&mut self.state) {
            State::Staging(fingerprint, staging) => (State::Answered(fingerprint), Some(staging)),
            State::Outdated(staging) => (State::Due, Some(staging)),
            idle => (idle, None),
        };
        self.state = state;
        staging
    }
}

fn delay(error: &StageError, tries: u32) -> Duration {
    // The user who installs it is probably about to grant it a role, or to create or delete an object.
    if [
        ConditionReason::Forbidden,
        ConditionReason::ChunkMissing,
        ConditionReason::NotServed,
        ConditionReason::StrandedFinalizers,
    ]
    .contains(&error.reason())
        && tries < FAST_RETRIES
    {
        return FAST_RETRY;
    }

    let limit = match error {
        StageError::Prerequisite(_) | StageError::Declaration(_) => PREREQUISITE_RETRY,
        // The upload does not change the Plugin either, and a retry costs one request.
        StageError::Fetch(FetchError::Interpreter(InterpreterError::Missing(_))) => FIRST_RETRY,
        _ => LAST_RETRY,
    };
    backoff::delay(FIRST_RETRY, limit, tries)
}

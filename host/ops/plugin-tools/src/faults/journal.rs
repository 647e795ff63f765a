//! What a controller does during one run, and the fault that one of its steps gets.

use super::endpoints::Endpoints;
use crate::golden::scenario::ObjectId;
use crate::head::Head;
use orlop_apimachinery::{Gvr, Object};
use serde::Deserialize;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

/// After this many decisions that change nothing, a key is only polling or retrying.
const MAX_IDLE_DECISIONS: usize = 3;
/// How often a key's requeue is brought forward.
const MAX_EARLY_REQUEUES: usize = 10;
/// The clock skips a requeue's delay up to this. A longer one is a schedule, which would give each run another end state.
const MAX_SKIPPED_MILLISECONDS: u64 = 10_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    /// The step takes effect, and the host stops before it learns that.
    Crash,
    /// The step takes effect, but seems to have failed.
    LostResponse,
    Error,
    Conflict,
}

/// When a run deletes its primaries.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Timing {
    Never,
    /// When the controller has settled.
    Settled,
    /// Before the decision that follows the fault.
    BeforeRetry,
}

/// Identifies a step in all runs, in which the names of objects may differ.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct StepId {
    /// Such as `create secrets`.
    kind: String,
    /// The number of earlier steps of that kind.
    occurrence: usize,
    is_deleting: bool,
}

#[derive(Clone)]
pub(super) enum Injection {
    AtStep(StepId, Fault),
    /// The objects of a resource reach the cache after the controller has started.
    LateWatch(Gvr),
}

#[derive(Default)]
pub(super) struct Decisions {
    pub(super) total: usize,
    since_change: usize,
    early_requeues: usize,
}

/// The successful requests with one method and URL.
#[derive(Clone, Default)]
pub(super) struct Sent {
    /// How many of them the endpoint would treat as new.
    pub(super) distinct: usize,
    /// Whether two decisions sent the same body.
    pub(super) is_repeated: bool,
    /// The number of all of them.
    pub(super) total: usize,
    /// Whether one followed a look-up that had failed.
    pub(super) is_unfounded: bool,
    /// The last body, unless it is of a POST or may differ.
    pub(super) body: Option<Value>,
    idempotency_keys: BTreeSet<String>,
    decisions_by_body: BTreeMap<String, usize>,
}

/// A view of a Secret that has data.
#[derive(Deserialize)]
struct SecretData {
    data: BTreeMap<String, Value>,
}

pub(super) struct Journal {
    injection: Option<Injection>,
    timing: Timing,
    is_deleting: bool,
    /// Describes the fault, once it has happened.
    pub(super) injected: Option<String>,
    /// The number of crashes. A host of an earlier generation is dead.
    pub(super) generation: u32,
    steps: Vec<(StepId, &'static [Fault])>,
    occurrences: BTreeMap<String, usize>,
    pub(super) decisions: BTreeMap<String, Decisions>,
    /// Whether the latest decision follows another that changed nothing.
    is_repeating: bool,
    pub(super) calls_in_progress: usize,
    pub(super) last_activity: Instant,
    pub(super) skipped_milliseconds: u64,
    /// The failure of the latest decision.
    pub(super) error: Option<String>,
    /// Whether any decision has failed.
    pub(super) has_failed: bool,
    /// The latest resourceVersion of each object that was written.
    pub(super) written: BTreeMap<ObjectId, u64>,
    pub(super) deleted: BTreeSet<ObjectId>,
    /// The values that each key of a Secret has had.
    pub(super) secret_values: BTreeMap<(ObjectId, String), BTreeSet<String>>,
    pub(super) sent: BTreeMap<String, Sent>,
    pub(super) endpoints: Endpoints,
}

impl Journal {
    pub(super) fn new(injection: Option<Injection>, timing: Timing) -> Self {
        let injected = match &injection {
            Some(Injection::LateWatch(gvr)) => Some(format!("after a stale read of {}", gvr.resource)),
            _ => None,
        };
        Self {
            injection,
            timing,
            is_deleting: false,
            injected,
            generation: 0,
            steps: Vec::new(),
            occurrences: BTreeMap::new(),
            decisions: BTreeMap::new(),
            is_repeating: false,
            calls_in_progress: 0,
            last_activity: Instant::now(),
            skipped_milliseconds: 0,
            error: None,
            has_failed: false,
            written: BTreeMap::new(),
            deleted: BTreeSet::new(),
            secret_values: BTreeMap::new(),
            sent: BTreeMap::new(),
            endpoints: Endpoints::default(),
        }
    }

    /// Whether the primaries must be deleted before the next decision.
    pub(super) fn awaits_deletion(&self) -> bool {
        self.timing == Timing::BeforeRetry && self.injected.is_some() && !self.is_deleting
    }

    /// Counts steps and decisions from the start, so that they do not depend on the retries before the deletion.
    pub(super) fn begin_deletion(&mut self) {
        self.is_deleting = true;
        self.occurrences.clear();
        self.decisions.clear();
        self.is_repeating = false;
        self.endpoints.has_unmodeled_request = false;
    }

    /// Returns each fault at each of the steps since the last call.
    pub(super) fn take_injections(&mut self) -> Vec<Injection> {
        let steps = self.steps.drain(..);
        steps
            .flat_map(|(step, faults)| {
                faults.iter().map(move |fault| Injection::AtStep(step.clone(), *fault))
            })
            .collect()
    }

    /// Records a step that can have `faults`, and returns the one to inject.
    pub(super) fn step(&mut self, kind: &str, target: &str, faults: &'static [Fault]) -> Option<Fault> {
        let count = self.occurrences.entry(kind.to_owned()).or_default();
        let id = StepId { kind: kind.to_owned(), occurrence: *count, is_deleting: self.is_deleting };
        *count += 1;
        if !self.is_repeating || id.occurrence == 0 {
            self.steps.push((id.clone(), faults));
        }

        let fault = match &self.injection {
            Some(Injection::AtStep(step, fault)) if *step == id => *fault,
            _ => return None,
        };
        let cause = match fault {
            Fault::Crash => "a crash",
            Fault::LostResponse => "a lost response",
            Fault::Error => "an error",
            Fault::Conflict => "a conflict",
        };
        let number: usize = self.occurrences.values().sum();
        let step = format!("{kind} {target}");
        let phase = if self.is_deleting { " of the deletion" } else { "" };
        let sequel =
            if self.timing == Timing::BeforeRetry { ", and a deletion before the retry" } else { "" };
        self.injected = Some(format!("after {cause} at step {number}{phase} ({}){sequel}", step.trim_end()));
        self.changed();
        Some(fault)
    }

    pub(super) fn changed(&mut self) {
        self.last_activity = Instant::now();
        self.decisions.values_mut().for_each(|decisions| decisions.since_change = 0);
    }

    pub(super) fn begin_decision(&mut self, key: &str) {
        let decisions = self.decisions.entry(key.to_owned()).or_default();
        decisions.total += 1;
        decisions.since_change += 1;
        self.is_repeating = decisions.since_change > 1;
        self.error = None;
    }

    /// Returns whether the key's requeue should come early, because the controller may still be making progress.
    pub(super) fn end_call(&mut self, key: &str, delay: Option<u64>) -> bool {
        let decisions = self.decisions.entry(key.to_owned()).or_default();
        if decisions.since_change <= MAX_IDLE_DECISIONS {
            self.last_activity = Instant::now();
        }

        let is_early =
            delay.is_some() && decisions.since_change <= 1 && decisions.early_requeues < MAX_EARLY_REQUEUES;
        decisions.early_requeues += usize::from(is_early);
        self.skipped_milliseconds +=
            delay.filter(|it| is_early && *it <= MAX_SKIPPED_MILLISECONDS).unwrap_or(0);
        is_early
    }

    pub(super) fn stored(&mut self, id: ObjectId, object: &Object) {
        self.note_secret(&id, &object.to_value());
        let version = object.meta().resource_version;
        if self.written.insert(id, version) != Some(version) {
            self.changed();
        }
    }

    pub(super) fn note_secret(&mut self, id: &ObjectId, object: &Value) {
        if Head::of(object).kind != "Secret" {
            return;
        }

        for (key, value) in SecretData::deserialize(object).into_iter().flat_map(|secret| secret.data) {
            self.secret_values.entry((id.clone(), key)).or_default().insert(value.to_string());
        }
    }

    /// Records a request that an endpoint has carried out. `idempotency_key` tells which requests it treats as one.
    pub(super) fn sent(&mut self, request: String, body: &str, idempotency_key: Option<&str>) -> &mut Sent {
        let decision = self.decisions.values().map(|decisions| decisions.total).sum();
        let sent = self.sent.entry(request).or_default();
        sent.total += 1;
        if idempotency_key.is_none_or(|key| sent.idempotency_keys.insert(key.to_owned())) {
            sent.distinct += 1;
            sent.is_repeated |=
                sent.decisions_by_body.insert(body.to_owned(), decision).is_some_and(|it| it != decision);
        }
        sent
    }
}

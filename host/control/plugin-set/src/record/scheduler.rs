//! Performs recorded scheduler calls, and defines how their results are serialized.

use super::call::{Call, Failure, Outcome};
use super::wire::{bits, text, unpack_bits};
use orlop_scheduler::framework::{
    Binder, Call as Hook, Decision, Details, Explanation, PluginError, Prepared, Reason, RebalanceSettings,
    Reply, Rows, SchedulerPlugin, Stale, Synced, Verdict,
};
use serde_json::{Value, json};

/// Replays a recorded call. Calls for other kinds of plugins fail.
pub fn perform(plugin: &mut dyn SchedulerPlugin, call: &Call) -> Outcome {
    let mut run = |hook: Hook<'_>| of(plugin.call(hook), reply);
    match call {
        Call::Reset => of(plugin.reset(), |()| Value::Null),
        Call::Sync { delta } => of(plugin.sync(&delta.into()), synced),
        Call::Prepare { class, pod } => {
            evaluated(of(plugin.prepare(*class, pod.as_bytes()), prepared), plugin.details())
        }
        Call::Release { class } => of(plugin.release(*class), |()| Value::Null),
        Call::Filter { class, rows: r } => {
            evaluated(of(plugin.filter(*class, rows(r)), mask), plugin.details())
        }
        Call::Score { class, rows: r } => {
            evaluated(of(plugin.score(*class, rows(r)), numbers), plugin.details())
        }
        Call::ScoreRaw { class, rows: r } => {
            evaluated(of(plugin.score_raw(*class, rows(r)), numbers), plugin.details())
        }
        Call::Normalize { class, feasible, raw } => {
            of(plugin.normalize(*class, &unpack_bits(feasible), raw), numbers)
        }
        Call::Explain { class, rows } => of(plugin.explain(*class, rows), explanation),
        Call::Overlay { class, delta } => {
            evaluated(of(plugin.overlay(*class, &delta.into()), mask), plugin.details())
        }
        Call::Objects { full, changes } => {
            let changes: Vec<_> = changes.iter().map(Into::into).collect();
            of(plugin.objects(*full, &changes), |s| stale(&s))
        }
        Call::PreEnqueue { pod } => run(Hook::PreEnqueue { pod: pod.as_bytes() }),
        Call::SortKey { pod } => run(Hook::SortKey { pod: pod.as_bytes() }),
        Call::Reserve { placement } => run(Hook::Reserve { placement: &placement.into() }),
        Call::Unreserve { placement } => run(Hook::Unreserve { placement: &placement.into() }),
        Call::Permit { placement } => run(Hook::Permit { placement: &placement.into() }),
        Call::PreBind { placement } => run(Hook::PreBind { placement: &placement.into() }),
        Call::Bind { placement } => run(Hook::Bind { placement: &placement.into() }),
        Call::PostBind { placement } => run(Hook::PostBind { placement: &placement.into() }),
        Call::Eligible { pod, nodes, terminating } => {
            run(Hook::Eligible { pod: pod.as_bytes(), nodes: *nodes, terminating: *terminating })
        }
        Call::Victims { pod, pods } => run(Hook::Victims { pod: pod.as_bytes(), pods: &pods.into() }),
        Call::Choose { pod, victims } => run(Hook::Choose { pod: pod.as_bytes(), victims: &victims.into() }),
        Call::OfferDevices { pod, slot } => run(Hook::OfferDevices { pod: pod.as_bytes(), slot: *slot }),
        Call::ScoreDevices { pod, slot, offer } => {
            run(Hook::ScoreDevices { pod: pod.as_bytes(), slot: *slot, offer: offer.as_bytes() })
        }
        Call::PreferDevices { pod, order } => run(Hook::PreferDevices { pod: pod.as_bytes(), order }),
        Call::RebalanceSettings => run(Hook::RebalanceSettings {}),
        Call::Movable { pod } => run(Hook::Movable { pod: pod.as_bytes() }),
        Call::ApproveMove { pod, proposal } => {
            run(Hook::ApproveMove { pod: pod.as_bytes(), proposal: &proposal.into() })
        }
        Call::Reconcile { .. } | Call::Exchange { .. } | Call::Mutate { .. } | Call::Validate { .. } => {
            Outcome::Failure(Failure {
                reason: "Incompatible".to_owned(),
                message: format!("a scheduler plugin has no {}", call.hook()),
            })
        }
    }
}

impl From<Hook<'_>> for Call {
    fn from(hook: Hook<'_>) -> Self {
        match hook {
            Hook::PreEnqueue { pod } => Self::PreEnqueue { pod: text(pod) },
            Hook::SortKey { pod } => Self::SortKey { pod: text(pod) },
            Hook::Reserve { placement } => Self::Reserve { placement: placement.into() },
            Hook::Unreserve { placement } => Self::Unreserve { placement: placement.into() },
            Hook::Permit { placement } => Self::Permit { placement: placement.into() },
            Hook::PreBind { placement } => Self::PreBind { placement: placement.into() },
            Hook::Bind { placement } => Self::Bind { placement: placement.into() },
            Hook::PostBind { placement } => Self::PostBind { placement: placement.into() },
            Hook::Eligible { pod, nodes, terminating } => {
                Self::Eligible { pod: text(pod), nodes, terminating }
            }
            Hook::Victims { pod, pods } => Self::Victims { pod: text(pod), pods: pods.into() },
            Hook::Choose { pod, victims } => Self::Choose { pod: text(pod), victims: victims.into() },
            Hook::OfferDevices { pod, slot } => Self::OfferDevices { pod: text(pod), slot },
            Hook::ScoreDevices { pod, slot, offer } => {
                Self::ScoreDevices { pod: text(pod), slot, offer: text(offer) }
            }
            Hook::PreferDevices { pod, order } => {
                Self::PreferDevices { pod: text(pod), order: order.to_vec() }
            }
            Hook::RebalanceSettings {} => Self::RebalanceSettings,
            Hook::Movable { pod } => Self::Movable { pod: text(pod) },
            Hook::ApproveMove { pod, proposal } => {
                Self::ApproveMove { pod: text(pod), proposal: proposal.into() }
            }
        }
    }
}

pub(crate) fn reply(reply: Reply) -> Value {
    match reply {
        Reply::Reserve(()) | Reply::PostBind(()) | Reply::PreferDevices(()) => Value::Null,
        Reply::PreEnqueue(held) => json!(held),
        Reply::SortKey(key) => numbers(key),
        Reply::Unreserve(others) => decisions(&others),
        Reply::Permit((permit, others)) => {
            json!({ "verdict": verdict(&permit), "decisions": decisions(&others) })
        }
        Reply::PreBind((may, planned)) => json!({ "verdict": verdict(&may), "writes": writes(&planned) }),
        Reply::Bind(Binder::Host) => json!("host"),
        Reply::Bind(Binder::Next) => json!("next"),
        Reply::Bind(Binder::Writes(planned)) => json!({ "writes": writes(&planned) }),
        Reply::Eligible(Ok(nodes)) => json!({ "nodes": nodes }),
        Reply::Eligible(Err(message)) => json!({ "never": message }),
        Reply::Victims(positions) => numbers(positions),
        Reply::Choose(chosen) => json!(chosen),
        Reply::OfferDevices(offer) => text(&offer).into(),
        Reply::ScoreDevices(scores) => numbers(scores),
        Reply::RebalanceSettings(settings) => rebalance_settings(settings),
        Reply::Movable(answer) | Reply::ApproveMove(answer) => consent(answer),
    }
}

/// Converts a failure to the recording format.
#[must_use]
pub fn failure_of(error: &PluginError) -> Failure {
    let reason = match error {
        PluginError::Trap { .. } => "Trap",
        PluginError::Deadline => "Deadline",
        PluginError::MemoryLimit => "MemoryLimit",
        PluginError::BadOutput { .. } => "BadOutput",
        PluginError::RuleFailed { .. } => "RuleFailed",
        PluginError::NeedsName => "NeedsName",
        PluginError::Refused { .. } => "Refused",
    };
    Failure { reason: reason.to_owned(), message: error.to_string() }
}

/// Adds a rule's details to the outcome of its call: a failure for any node is the outcome, and scores get their fractions.
pub(crate) fn evaluated(outcome: Outcome, details: Option<&Details>) -> Outcome {
    let (Outcome::Answer(answer), Some(details)) = (&outcome, details) else { return outcome };
    if let Some(message) = details.failure.clone() {
        return Outcome::Failure(failure_of(&PluginError::RuleFailed { message }));
    }

    let Some(integers) = answer.as_array().filter(|_| !details.scores.is_empty()) else { return outcome };
    // Whole numbers are written as in earlier recordings.
    let scores = integers.iter().zip(&details.scores).map(|(integer, exact)| {
        exact.value().filter(|value| value.fract() != 0.0).map_or_else(|| integer.clone(), Value::from)
    });
    Outcome::Answer(scores.collect())
}

/// Converts the result of a trait method to an outcome.
pub(crate) fn of<T>(answer: Result<T, PluginError>, value: impl FnOnce(T) -> Value) -> Outcome {
    match answer {
        Ok(answer) => Outcome::Answer(value(answer)),
        Err(error) => Outcome::Failure(failure_of(&error)),
    }
}

fn rows(rows: &Option<Vec<u32>>) -> Rows<'_> {
    rows.as_deref().map_or(Rows::All, Rows::Some)
}

pub(crate) fn mask(words: Vec<u64>) -> Value {
    Value::String(bits(&words))
}

pub(crate) fn numbers<T: Into<Value>>(list: Vec<T>) -> Value {
    Value::Array(list.into_iter().map(Into::into).collect())
}

pub(crate) fn stale(stale: &Stale) -> Value {
    match stale {
        Stale::Nothing => json!([]),
        Stale::Classes(classes) => json!(classes),
        Stale::Rows(_) | Stale::Everything => json!([0]),
    }
}

pub(crate) fn synced(synced: Synced) -> Value {
    json!({ "checksum": synced.checksum, "stale": stale(&synced.stale) })
}

fn reason(reason: &Reason) -> Value {
    json!({ "text": reason.text, "unresolvable": reason.unresolvable })
}

pub(crate) fn prepared(p: Prepared) -> Value {
    let mut answer = json!({
        "skipFilter": p.skip_filter,
        "skipScore": p.skip_score,
        "skipPlacing": p.skip_placing,
        "readsObjects": p.reads_objects,
        "rejected": p.rejected.as_ref().map(reason),
    });
    // Write the field only if it is set, because older recordings do not have it.
    if p.until_stale {
        answer["untilStale"] = json!(true);
    }
    answer
}

/// Reasons written out for each row, so that their order and sharing do not matter.
pub(crate) fn explanation(e: Explanation) -> Value {
    let of_row = |window: &[u32]| -> Value {
        let (from, to) = (window.first().copied().unwrap_or(0), window.last().copied().unwrap_or(0));
        let refs = e.refs.get(from as usize..to as usize).unwrap_or_default();
        refs.iter().filter_map(|r| e.reasons.get(*r as usize)).map(reason).collect()
    };
    e.offsets.windows(2).map(of_row).collect()
}

fn decisions(decisions: &[Decision]) -> Value {
    decisions.iter().map(|d| json!({ "pod": d.pod, "rejected": d.rejected })).collect()
}

pub(crate) fn verdict(verdict: &Verdict) -> Value {
    match verdict {
        Verdict::Allow => json!({ "allow": true }),
        Verdict::Wait { timeout, message } => {
            let milliseconds = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
            json!({ "waitMilliseconds": milliseconds, "message": message })
        }
        Verdict::Reject { message } => json!({ "reject": message }),
    }
}

fn writes(writes: &[Vec<u8>]) -> Value {
    writes.iter().map(|w| serde_json::from_slice(w).unwrap_or_else(|_| Value::String(text(w)))).collect()
}

/// Serializes a plugin's limits on rebalancing.
#[must_use]
pub fn rebalance_settings(settings: RebalanceSettings) -> Value {
    json!({
        "intervalSeconds": settings.interval_seconds,
        "minAgeSeconds": settings.min_age_seconds,
        "maxPods": settings.max_pods,
        "maxEvictions": settings.max_evictions,
        "dryRun": settings.dry_run,
    })
}

/// Serializes whether a pod may move.
#[must_use]
pub fn consent(answer: Result<(), String>) -> Value {
    answer.map_or_else(|reason| json!({ "stays": reason }), |()| json!(true))
}

//! What the manager knows of one plugin.

use super::report::{Standing, State};
use super::stage::{Progress, Stage};
use crate::comparison::{Candidate, Mode, Numbers};
use crate::discovery::Discovery;
use crate::latency::Snapshot;
use crate::names::Names;
use crate::object::FORBIDDEN;
use crate::rollout::Rollout;
use crate::set::{ActivePlugin, Facts, FailurePolicy};
use orlop_plugin::Kind;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// First and longest time until what could not be staged is tried again.
const FIRST_RETRY: Duration = Duration::from_secs(5);
/// The same for what lacks a permission, so many times.
const SOON_RETRY: Duration = Duration::from_secs(2);
const SOON: u32 = 60;
const LAST_RETRY: Duration = Duration::from_secs(300);

/// What is known of one plugin.
#[derive(Default)]
pub(super) struct Entry {
    /// The object was looked at.
    pub(super) seen: bool,
    /// Of the object. Another object of the same name is another plugin.
    pub(super) uid: Box<str>,
    /// Name in profiles and policies; empty while nobody knows it.
    pub(super) called: String,
    /// Spec and policy that were staged last, or are being staged, whatever came of it.
    pub(super) staged: Option<String>,
    /// What is being staged.
    pub(super) staging: Option<Staging>,
    /// What decided before this process started, until it does again or is given up.
    pub(super) earlier: Option<Earlier>,
    /// Names that another plugin has, for which it was refused.
    pub(super) wants: Option<Names>,
    /// It was refused because the operator does not want it.
    pub(super) banned: bool,
    /// What runs.
    pub(super) active: Option<Arc<ActivePlugin>>,
    /// What ran before, without being given up; it takes over at once.
    pub(super) standby: Option<Arc<ActivePlugin>>,
    /// Number of the `PluginRevision` to go back to where nothing is on standby, as after a restart.
    pub(super) fallback: u64,
    /// Until when something to go back to is being looked for, or need not be looked for again.
    pub(super) falling: Option<Instant>,
    /// What runs is of an object that is gone, and runs until something else can.
    pub(super) orphan: bool,
    /// How fast the active revision answered of late, where its budget asks for it.
    pub(super) pace: Option<Pace>,
    /// What is in shadow or canary.
    pub(super) candidate: Option<Rolling>,
    /// What the object says of failures, rollouts and history.
    pub(super) failure_policy: Option<FailurePolicy>,
    pub(super) rollout: Rollout,
    pub(super) history: usize,
    /// What may not decide, for the record: its facts, its number once recorded, stage and message.
    pub(super) rejected: Option<Rejected>,
    /// What the user is told.
    pub(super) standing: Standing,
    /// The object's generation that all this is about; 0 without an object.
    pub(super) generation: i64,
    /// When staging is tried again, and how often that was done.
    pub(super) retry: Option<(Instant, u32)>,
}

/// The answers of the active revision.
pub(super) struct Pace {
    /// Of the process, see [`ActivePlugin::revision`].
    pub(super) revision: u64,
    /// What was counted when they were judged last.
    pub(super) judged: Snapshot,
    /// How often in a row they were too slow.
    pub(super) late: u32,
    /// What was wrong with them, once that was so too often.
    pub(super) fault: Option<String>,
}

/// What an object's status said at the start.
#[derive(Clone, Copy)]
pub(super) struct Earlier {
    /// Of the `PluginRevision` that decided.
    pub(super) number: u64,
    pub(super) kind: Kind,
    /// Requests may not pass without it.
    pub(super) is_awaited: bool,
}

/// A staging under way.
pub(super) struct Staging {
    /// Tells it from later ones, which replace it.
    pub(super) serial: u64,
    pub(super) progress: Arc<Progress>,
    pub(super) generation: i64,
    /// Without shadow and canary.
    pub(super) at_once: bool,
}

/// A candidate, and what its record was when its mode began.
pub(super) struct Rolling {
    pub(super) candidate: Arc<Candidate>,
    pub(super) failures_before: u64,
}

/// A revision that was refused or given up.
pub(super) struct Rejected {
    pub(super) facts: Arc<Facts>,
    pub(super) number: u64,
    /// Of the `PluginRevision`.
    pub(super) stage: &'static str,
    pub(super) message: String,
}

impl Rolling {
    pub(super) fn failures(&self) -> u64 {
        self.candidate.plugin.health.report().budgeted().saturating_sub(self.failures_before)
    }

    /// Figures and examples, for the status.
    pub(super) fn figures(&self) -> Value {
        let candidate = &self.candidate;
        let numbers = candidate.comparison.numbers();
        let mut figures = figures(&numbers);
        figures["revision"] = json!(candidate.plugin.number());
        figures["failures"] = json!(self.failures());
        if candidate.comparison.is_with_nothing() {
            figures["comparedWith"] = json!("nothing");
            let left_out = candidate.plugin.left_out();
            if !left_out.is_empty() {
                figures["notCompared"] = json!(left_out);
            }
        }
        match candidate.mode {
            Mode::Shadow => {
                figures["compared"] = json!(numbers.compared);
                figures["differences"] = json!(numbers.different);
                figures["dropped"] = json!(numbers.dropped);
                let by_hook = candidate.comparison.by_hook();
                if !by_hook.is_empty() {
                    let each = by_hook.into_iter().map(|(hook, d)| {
                        let nodes = if d.nodes == 0 { Value::Null } else { json!(d.nodes) };
                        (hook, json!({ "inputs": d.inputs, "nodes": nodes }))
                    });
                    figures["differencesAt"] = Value::Object(each.collect());
                }
                let examples = candidate
                    .comparison
                    .examples()
                    .into_iter()
                    .map(|e| json!({ "key": e.key, "active": e.active, "candidate": e.candidate }));
                figures["examples"] = examples.collect();
            }
            Mode::Canary { percent } => {
                figures["percent"] = json!(percent);
                figures["requests"] = json!(numbers.candidate.count);
            }
        }
        figures
    }
}

fn figures(numbers: &Numbers) -> Value {
    #[expect(clippy::cast_possible_truncation, reason = "microseconds of a call fit")]
    let whole = |micros: f64| micros.round() as i64;
    let times = |t: &crate::comparison::Times| json!({ "mean": whole(t.mean), "p99": whole(t.p99) });
    json!({
        "seconds": numbers.elapsed.as_secs(),
        "activeMicroseconds": times(&numbers.active),
        "candidateMicroseconds": times(&numbers.candidate),
    })
}

impl Entry {
    /// Plans the next try, later each time.
    pub(super) fn try_later(&mut self) {
        let tries = self.retry.map_or(0, |(_, n)| n);
        if self.standing.reason == FORBIDDEN && tries < SOON {
            // Whoever installs it is about to give it a role.
            self.retry = Some((Instant::now() + SOON_RETRY, tries + 1));
            return;
        }
        let wait = (FIRST_RETRY * 2u32.saturating_pow(tries.min(10))).min(LAST_RETRY);
        self.retry = Some((Instant::now() + wait, tries + 1));
    }

    /// Whether the revision on standby still ends what it began: its adapters hold its health.
    pub(super) fn is_draining(&self) -> bool {
        self.standby.as_ref().is_some_and(|s| Arc::strong_count(&s.health) > 1 || Arc::strong_count(s) > 1)
    }

    /// Whether users or the operator want, or a trial showed, that it has no say, so that who names it goes without.
    pub(super) fn is_off(&self) -> bool {
        let idle = self.active.is_none() && self.candidate.is_none();
        idle && (self.banned || matches!(self.standing.state, State::Disabled | State::RolledBack))
    }

    /// What is to decide again and does not yet, because it is being staged or its source does not answer.
    pub(super) fn missing(&self) -> Option<Earlier> {
        self.earlier.filter(|_| self.active.is_none())
    }

    /// Whether nothing decides until it is loaded.
    pub(super) fn is_awaited(&self) -> bool {
        self.missing().is_some_and(|earlier| earlier.is_awaited)
    }

    /// What kind of plugin it is; `None` while nobody knows.
    pub(super) fn kind(&self) -> Option<Kind> {
        let tried = self.candidate.as_ref().map(|rolling| &rolling.candidate.plugin);
        let plugin = tried.or(self.active.as_ref()).map(|plugin| plugin.manifest().kind);
        plugin.or(self.earlier.map(|earlier| earlier.kind))
    }

    /// Why the active revision is too slow.
    pub(super) fn fault(&self) -> Option<&str> {
        let active = self.active.as_ref()?;
        self.pace.as_ref().filter(|p| p.revision == active.revision)?.fault.as_deref()
    }

    /// Has the object staged again as soon as may be.
    pub(super) fn again(&mut self) {
        self.staged = None;
        self.retry = Some((Instant::now(), 0));
    }

    /// Numbers that must be kept.
    pub(super) fn used(&self) -> BTreeSet<u64> {
        let plugins = self.active.iter().chain(&self.standby).map(|p| p.number());
        let candidate = self.candidate.iter().map(|r| r.candidate.plugin.number());
        let missing = self.missing().map(|earlier| earlier.number);
        plugins.chain(candidate).chain(missing).chain([self.fallback]).filter(|n| *n > 0).collect()
    }

    /// What profiles and policies call the plugin.
    pub(super) fn names(&self) -> Vec<String> {
        let tried = self.candidate.as_ref().map(|rolling| &rolling.candidate.plugin);
        let plugins = self.active.iter().chain(tried).map(|plugin| plugin.name().to_owned());
        plugins.chain([self.called.clone()]).collect()
    }

    /// The standing with what health, candidate and staging add.
    pub(super) fn standing_now(&self, discovery: &Discovery) -> Standing {
        let mut standing = self.standing.clone();
        standing.generation = self.generation;
        standing.plugin.clone_from(&self.called);
        if let Some(active) = &self.active {
            let report = active.health.report();
            standing.failures += report.failures;
            standing.active_digest = active.digest().to_string();
            standing.active_revision = active.number();
            standing.kind = active.manifest().kind.as_str();
            standing.plugin = active.name().to_owned();
            if report.open {
                standing.suspend(report.last);
            } else if let Some(fault) = self.fault().filter(|_| standing.state == State::Active) {
                standing.message = format!("too slow: {fault}");
            } else if let Some((reason, message)) = report.last
                && standing.state == State::Active
            {
                standing.message = format!("last failure: {reason}: {message}");
            }
        }
        if let Some(earlier) = self.missing() {
            // So that another start knows of it, too.
            standing.active_revision = earlier.number;
            standing.kind = earlier.kind.as_str();
        }
        let known = self.active.as_ref().map_or(0, |_| self.fallback);
        standing.standby_revision = self.standby.as_ref().map_or(known, |s| s.number());
        if let Some(rolling) = &self.candidate {
            let plugin = &rolling.candidate.plugin;
            standing.candidate_revision = plugin.number();
            if self.active.is_none() {
                standing.kind = plugin.manifest().kind.as_str();
                standing.plugin = plugin.name().to_owned();
            }
            match rolling.candidate.mode {
                Mode::Shadow => standing.shadow = rolling.figures(),
                Mode::Canary { .. } => standing.canary = rolling.figures(),
            }
        }
        let tried = self.candidate.as_ref().map(|rolling| &rolling.candidate.plugin);
        if let Some(newest) = tried.or(self.active.as_ref()) {
            standing.tell_unknown(&newest.facts.unknown);
            standing.tell_awaited(&newest.facts.custom, discovery);
        }
        let refused = self.rejected.as_ref().filter(|_| standing.reason == FORBIDDEN).map(|r| &r.facts);
        let newest = refused.or(tried.or(self.active.as_ref()).map(|plugin| &plugin.facts));
        standing.needs = json!(newest.map(|facts| &facts.needs).filter(|needs| !needs.is_empty()));
        if let Some(staging) = &self.staging {
            standing.stage = staging.progress.stage();
            if standing.state == State::Loading {
                standing.message = format!("in stage {}", standing.stage.as_str());
            }
        }
        standing
    }

    /// What there is to say about each revision that is in use or was rejected last.
    pub(super) fn stages(&self) -> Vec<(u64, Value)> {
        let stage = |stage: Stage, message: &str| json!({ "stage": stage.as_str(), "message": message });
        let mut stages = Vec::new();
        if let Some(rejected) = &self.rejected {
            stages.push((rejected.number, json!({ "stage": rejected.stage, "message": rejected.message })));
        }
        if let Some(standby) = &self.standby {
            let now = if self.is_draining() { Stage::Drain } else { Stage::Standby };
            stages.push((standby.number(), stage(now, "")));
        }
        if let Some(rolling) = &self.candidate {
            let now = match rolling.candidate.mode {
                Mode::Shadow => Stage::Shadow,
                Mode::Canary { .. } => Stage::Canary,
            };
            stages.push((rolling.candidate.plugin.number(), stage(now, "")));
        }
        if let Some(active) = &self.active {
            stages.push((active.number(), stage(Stage::Active, "")));
        }
        stages.retain(|(number, _)| *number > 0);
        stages
    }
}

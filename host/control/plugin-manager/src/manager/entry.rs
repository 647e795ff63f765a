//! The manager's state for one plugin.

use super::agreement::Decision;
use super::catch_up::{Attempt, LoadError};
use super::crds::CrdCheck;
use super::observed::{Agreed, CandidateReport, Observed, RollbackCause};
use super::report::{PluginStatus, State};
use super::stage::{Progress, Stage};
use crate::comparison::{Candidate, Mode, Numbers};
use crate::discovery::Discovery;
use crate::latency::Snapshot;
use crate::names::Names;
use crate::object::{CHUNK_MISSING, FORBIDDEN, INSTALL_FAILED, NOT_SERVED, StageError};
use crate::rollout::Rollout;
use crate::scope::Scope;
use crate::set::{ActivePlugin, Facts};
use crate::{access, finalizers};
use orlop_plugin::Kind;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The initial delay before a failed staging is retried.
const FIRST_RETRY: Duration = Duration::from_secs(5);
/// The delay for the first retries after a missing permission.
const FAST_RETRY: Duration = Duration::from_secs(2);
const FAST_RETRIES: u32 = 60;
/// How long an update may load before the status says so.
const SLOW_STAGING: Duration = Duration::from_millis(400);
const LAST_RETRY: Duration = Duration::from_secs(300);
/// Providing a prerequisite does not change the Plugin, so only a retry notices it.
const PREREQUISITE_RETRY: Duration = Duration::from_secs(20);

/// The state of one plugin.
#[derive(Default)]
pub(super) struct Entry {
    /// Whether the object has been reconciled.
    pub(super) seen: bool,
    /// The object's UID. Another object with the same name is another plugin.
    pub(super) uid: Box<str>,
    /// The name in profiles and policies, or empty while it is unknown.
    pub(super) called: String,
    /// The fingerprint of the spec and policy of the latest staging, whatever its outcome.
    pub(super) staged: Option<String>,
    /// The staging in progress.
    pub(super) staging: Option<Staging>,
    /// The object, as it was when the entry was last refreshed.
    pub(super) observed: Arc<Observed>,
    /// Whether this master led for the plugin at that time.
    pub(super) leads: bool,
    /// The cluster's active revision.
    pub(super) agreed: Agreed,
    /// Why the leader has activated `active`, until that is recorded in `agreed`.
    pub(super) decision: Option<Decision>,
    /// A staged revision that the leader has not activated.
    pub(super) held: Option<Arc<ActivePlugin>>,
    /// The attempt in progress to load the agreed revision.
    pub(super) catching_up: Option<Attempt>,
    pub(super) last_load_error: Option<LoadError>,
    /// What the record of a revision that this master tried to load shows of its scope.
    pub(super) recorded_scope: Option<Scope>,
    /// The revision that was active at startup if it is an embedded module, or 0.
    pub(super) builtin_revision: u64,
    /// Why the active revision does not work on this master.
    pub(super) rollback_cause: Option<RollbackCause>,
    /// The names for which it was refused because another plugin has them.
    pub(super) wants: Option<Names>,
    /// Whether it was refused because the operator does not allow it.
    pub(super) banned: bool,
    /// The object's latest valid `spec.namespaces`.
    pub(super) namespaces: Option<BTreeSet<String>>,
    pub(super) crd_check: Option<CrdCheck>,
    /// The active revision.
    pub(super) active: Option<Arc<ActivePlugin>>,
    /// The previous revision, unless it was abandoned. It can take over immediately.
    pub(super) standby: Option<Arc<ActivePlugin>>,
    /// The number of the `PluginRevision` to roll back to if there is no standby, as after a restart.
    pub(super) fallback: u64,
    /// No new search for a fallback starts before this time.
    pub(super) fallback_not_before: Option<Instant>,
    /// Whether the active revision belongs to a deleted object and runs only until it can be replaced.
    pub(super) orphan: bool,
    /// The active revision's recent latency, if it has a latency budget.
    pub(super) pace: Option<LatencyWatch>,
    /// The revision in shadow or canary.
    pub(super) candidate: Option<Rolling>,
    /// The object's settings for rollouts and history.
    pub(super) rollout: Rollout,
    pub(super) history: usize,
    /// The most recently refused or abandoned revision, to be recorded.
    pub(super) rejected: Option<Rejected>,
    /// The status that is reported to the user.
    pub(super) standing: PluginStatus,
    /// The object generation that this state describes, or 0 without an object.
    pub(super) generation: i64,
    /// The time of the next staging retry, and the number of retries so far.
    pub(super) retry: Option<(Instant, u32)>,
}

/// The latency state of the active revision.
pub(super) struct LatencyWatch {
    /// The process-local revision; see [`ActivePlugin::revision`].
    pub(super) revision: u64,
    /// The histogram at the last check.
    pub(super) judged: Snapshot,
    /// The number of consecutive failed checks.
    pub(super) late: u32,
    /// The budget violation, once too many checks have failed.
    pub(super) violation: Option<String>,
}

/// A staging in progress.
pub(super) struct Staging {
    /// Distinguishes it from later stagings, which supersede it.
    pub(super) serial: u64,
    pub(super) progress: Arc<Progress>,
    pub(super) generation: i64,
    pub(super) began: Instant,
    /// Whether shadow and canary are skipped.
    pub(super) at_once: bool,
}

/// A candidate, and its health counters when its current mode began.
pub(super) struct Rolling {
    pub(super) candidate: Arc<Candidate>,
    pub(super) failures_before: u64,
    /// The generation at that time. Earlier reports of other masters belong to another rollout.
    pub(super) generation: i64,
}

/// A revision that was refused or abandoned.
pub(super) struct Rejected {
    pub(super) facts: Arc<Facts>,
    pub(super) number: u64,
    /// The stage to record in the `PluginRevision`.
    pub(super) stage: &'static str,
    pub(super) message: String,
}

impl Rolling {
    pub(super) fn failures(&self) -> u64 {
        self.candidate.plugin.health.report().budgeted().saturating_sub(self.failures_before)
    }

    /// Returns the metrics and examples for the status.
    pub(super) fn rollout_metrics(&self, totals: &CandidateReport) -> Value {
        let candidate = &self.candidate;
        let numbers = totals.calls;
        let mut rollout_metrics = rollout_metrics(&numbers);
        rollout_metrics["revision"] = json!(candidate.plugin.number());
        rollout_metrics["failures"] = json!(totals.failures);
        if let Some(object) = candidate.comparison.baseline() {
            rollout_metrics["comparedWith"] = json!(object);
        }
        if candidate.comparison.is_without_active() {
            rollout_metrics["comparedWith"] = json!("nothing");
            let left_out = candidate.plugin.left_out();
            if !left_out.is_empty() {
                rollout_metrics["notCompared"] = json!(left_out);
            }
        }
        match candidate.mode {
            Mode::Shadow => {
                rollout_metrics["compared"] = json!(numbers.compared);
                rollout_metrics["differences"] = json!(numbers.different);
                rollout_metrics["dropped"] = json!(numbers.dropped);
                let by_hook = candidate.comparison.by_hook();
                if !by_hook.is_empty() {
                    let each = by_hook.into_iter().map(|(hook, d)| {
                        let nodes = if d.nodes == 0 { Value::Null } else { json!(d.nodes) };
                        (hook, json!({ "inputs": d.inputs, "nodes": nodes }))
                    });
                    rollout_metrics["differencesAt"] = Value::Object(each.collect());
                }
                rollout_metrics["examples"] = json!(totals.examples);
            }
            Mode::Canary { percent } => {
                rollout_metrics["percent"] = json!(percent);
                rollout_metrics["requests"] = json!(numbers.candidate.count);
            }
        }
        rollout_metrics
    }
}

fn rollout_metrics(numbers: &Numbers) -> Value {
    #[expect(clippy::cast_possible_truncation, reason = "a call's duration in microseconds fits")]
    let whole = |micros: f64| micros.round() as i64;
    let times = |t: &crate::comparison::Times| json!({ "mean": whole(t.mean), "p99": whole(t.p99) });
    json!({
        "seconds": numbers.elapsed.as_secs(),
        "activeMicroseconds": times(&numbers.active),
        "candidateMicroseconds": times(&numbers.candidate),
    })
}

impl Entry {
    /// Schedules the next retry with exponential backoff.
    pub(super) fn try_later(&mut self, error: &StageError) {
        let tries = self.retry.map_or(0, |(_, n)| n);
        if [FORBIDDEN, CHUNK_MISSING, NOT_SERVED].contains(&self.standing.reason) && tries < FAST_RETRIES {
            // The user who installs it is probably about to grant it a role, or to create the missing object.
            self.retry = Some((Instant::now() + FAST_RETRY, tries + 1));
            return;
        }

        let limit =
            if matches!(error, StageError::Prerequisite(_)) { PREREQUISITE_RETRY } else { LAST_RETRY };
        let wait = (FIRST_RETRY * 2u32.saturating_pow(tries.min(10))).min(limit);
        self.retry = Some((Instant::now() + wait, tries + 1));
    }

    /// Whether the standby revision is still finishing calls, which is the case while adapters hold its health.
    pub(super) fn is_draining(&self) -> bool {
        self.standby.as_ref().is_some_and(|s| Arc::strong_count(&s.health) > 1 || Arc::strong_count(s) > 1)
    }

    /// Whether the plugin is disabled, banned or failed its first trial, so that profiles omit it.
    pub(super) fn is_off(&self) -> bool {
        let idle = self.active.is_none() && self.candidate.is_none();
        idle && (self.banned || matches!(self.standing.state, State::Disabled | State::RolledBack))
    }

    /// Replaces the active revision, and forgets the problems of the previous one.
    pub(super) fn set_active(&mut self, plugin: Arc<ActivePlugin>) {
        self.active = Some(plugin);
        self.apply_proven();
        self.crd_check = None;
        self.orphan = false;
        self.fallback_not_before = None;
        self.rollback_cause = None;
        if !self.is_behind() {
            self.last_load_error = None;
        }
    }

    /// Returns the kind of the newest revision that this master has loaded.
    pub(super) fn loaded_kind(&self) -> Option<Kind> {
        let tried = self.candidate.as_ref().map(|rolling| &rolling.candidate.plugin);
        tried.or(self.held.as_ref()).or(self.active.as_ref()).map(|plugin| plugin.manifest().kind)
    }

    /// Returns the plugin's kind, or `None` while it is unknown.
    pub(super) fn kind(&self) -> Option<Kind> {
        self.loaded_kind().or(self.observed.kind)
    }

    /// Whether masters other than the leader call the plugin. If not, a former leader's breaker never closes again.
    pub(super) fn is_called_on_followers(&self) -> bool {
        matches!(self.kind(), Some(Kind::Admission | Kind::Cloud))
    }

    /// Why the active revision is too slow.
    pub(super) fn violation(&self) -> Option<&str> {
        let active = self.active.as_ref()?;
        self.pace.as_ref().filter(|p| p.revision == active.revision)?.violation.as_deref()
    }

    /// Schedules the object to be staged again as soon as possible.
    pub(super) fn again(&mut self) {
        self.staged = None;
        self.retry = Some((Instant::now(), 0));
    }

    /// Returns the revision numbers that must not be pruned.
    pub(super) fn used(&self) -> BTreeSet<u64> {
        let plugins = self.active.iter().chain(&self.standby).map(|p| p.number());
        let candidate = self.candidate.iter().map(|r| r.candidate.plugin.number());
        let agreed = [self.agreed.number(), self.agreed.history.previous_number()];
        plugins.chain(candidate).chain(agreed).filter(|n| *n > 0).collect()
    }

    /// Returns the plugin's names in profiles and policies.
    pub(super) fn names(&self) -> Vec<String> {
        let tried = self.candidate.as_ref().map(|rolling| &rolling.candidate.plugin);
        let plugins = self.active.iter().chain(tried).map(|plugin| plugin.name().to_owned());
        plugins.chain([self.called.clone()]).collect()
    }

    /// Returns the status, combined with the current health, candidate and staging.
    pub(super) fn current_status(&self, discovery: &Discovery) -> PluginStatus {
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
            standing.controller = active.facts.names.controller.clone().filter(|_| !active.builtin);
            let is_admission = active.manifest().admission.is_some();
            standing.makes_no_progress = report.degraded && !report.open && !is_admission;
            if report.open {
                standing.suspend(report.last);
            } else if let Some(violation) = self.violation().filter(|_| standing.state == State::Active) {
                standing.message = format!("too slow: {violation}");
            } else if let Some((reason, message)) = report.last
                && standing.state == State::Active
            {
                standing.message = format!("last failure: {reason}: {message}");
                if report.degraded || report.fails_probes {
                    let (reason, cause) = if report.fails_probes {
                        ("ProbesFail", "it fails on a request and on every probe")
                    } else if is_admission {
                        ("ContextFails", super::report::CONTEXT_FAILS)
                    } else {
                        ("NoProgress", super::report::NO_PROGRESS)
                    };
                    standing.state = State::Degraded;
                    standing.reason = reason;
                    standing.message = format!("{cause}; {}", standing.message);
                }
            }
        }
        standing.standby_revision = if self.agreed.number() > 0 { self.fallback } else { 0 };
        if let Some(rolling) = &self.candidate {
            let plugin = &rolling.candidate.plugin;
            standing.candidate_revision = plugin.number();
            if self.active.is_none() {
                standing.kind = plugin.manifest().kind.as_str();
                standing.plugin = plugin.name().to_owned();
            }
        }
        let tried = self.candidate.as_ref().map(|rolling| &rolling.candidate.plugin);
        if let Some(newest) = tried.or(self.active.as_ref()) {
            standing.note_unknown_names(&discovery.ineffective(newest));
            let unserved = newest.facts.custom.iter().filter(|gvr| discovery.lacks(gvr));
            standing.note_unserved(
                newest.manifest().kind,
                &unserved.map(ToString::to_string).collect::<Vec<_>>(),
            );
        }
        let refused = self
            .rejected
            .as_ref()
            .filter(|_| [FORBIDDEN, INSTALL_FAILED].contains(&standing.reason))
            .map(|r| &r.facts);
        let newest = refused.or(tried.or(self.active.as_ref()).map(|plugin| &plugin.facts));
        let mut needs = newest.map(|facts| facts.needs.clone()).unwrap_or_default();

        // A plugin whose CRDs are in place needs no permission to install them.
        let crd_error = self.crd_check.as_ref().and_then(|check| check.error.as_ref());
        if refused.is_none() && tried.is_none() && crd_error.is_none() {
            needs.retain(|rule| *rule != access::crd_permission());
        }
        standing.needs = json!((!needs.is_empty()).then_some(needs));
        standing.crd_error = crd_error.map(ToString::to_string);

        let canary = tried.filter(|_| self.standing.state == State::Canary);
        let deciding = self.active.iter().chain(canary);
        standing.finalizers = deciding.flat_map(|plugin| finalizers::declared(plugin.manifest())).collect();

        if let Some(staging) = &self.staging {
            standing.stage = staging.progress.stage();
            if standing.state == State::Loading {
                standing.message = standing.stage.activity().to_owned();
            }
            // Most updates take milliseconds, which is not worth a write.
            if self.generation == 0 || staging.began.elapsed() >= SLOW_STAGING {
                standing.loading = staging.generation;
            }
        }
        standing
    }

    /// Returns the status of each revision that is in use or was rejected last.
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
        stages.push((self.agreed.number(), stage(Stage::Active, "")));
        stages.retain(|(number, _)| *number > 0);
        stages
    }
}

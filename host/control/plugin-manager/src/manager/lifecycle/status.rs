//! Describes a plugin on this master, for the status of its object and of its `PluginRevision`s.

use super::verdict::Outcome;
use super::{Context, Lifecycle};
use crate::finalizers;
use crate::manager::report::{Author, CONTEXT_FAILS, Findings, NO_PROGRESS, Names, PluginReport, Revisions};
use crate::manager::stage::activity;
use orlop_plugin::Kind;
use orlop_plugin_api::{ConditionReason, MasterReport, PluginState, RevisionStatus, Stage};
use orlop_plugin_set::comparison::Mode;
use orlop_plugin_set::discovery::Discovery;
use orlop_plugin_set::{ActivePlugin, Facts, access};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// How long an update may load before the status says so. Most updates take milliseconds, which is not worth a write.
const SLOW_STAGING: Duration = Duration::from_millis(400);

/// What the leader writes to the `PluginRevision`s.
pub(in crate::manager) struct History {
    /// The status of each revision that is in use or was rejected last.
    pub(in crate::manager) stages: BTreeMap<u64, RevisionStatus>,
    /// The revisions that must not be pruned.
    pub(in crate::manager) used: BTreeSet<u64>,
    /// The number of other revisions to keep.
    pub(in crate::manager) limit: usize,
}

/// Returns the status, combined with the current health, candidate and staging.
pub(in crate::manager) fn describe(
    life: &Lifecycle,
    discovery: &Discovery,
    cx: &Context<'_>,
) -> PluginReport {
    let mut status = from_verdict(life, cx);
    status.revisions.standby =
        if life.agreement.agreed().number() > 0 { life.agreement.fallback() } else { 0 };
    status.revisions.candidate = life.candidate().map_or(0, |candidate| candidate.plugin.number());

    status.names.plugin.clone_from(&life.object.called);
    if life.stand_in().is_some() {
        // The failure policy depends on the kind and the name of the revision that is not loaded.
        status.names.kind = life.observed().kind.map_or("", Kind::as_str);
        status.names.plugin.clone_from(&life.observed().plugin);
    } else if let Some(plugin) = life.running().next() {
        status.names.kind = plugin.manifest().kind.as_str();
        plugin.name().clone_into(&mut status.names.plugin);
    }
    if let Some(active) = life.own_active() {
        note_health(life, active, &mut status);
    }

    if let Some(cause) = life.active().and_then(|active| discovery.served().pause(active.manifest())) {
        status.note_pause(&cause);
    }
    if let Some(newest) = life.running().last() {
        status.note_unknown_names(&discovery.ineffective(newest));
        status.note_mismatches(newest.manifest().kind, &discovery.mismatches(newest));
    }
    let tolerated = life.running().last().and_then(|newest| life.trial.tolerated(newest));
    if let Some(failures) = tolerated.filter(|_| status.findings.trial_failures.is_none()) {
        status.findings.trial_failures = Some((ConditionReason::FailuresTolerated, failures.clone()));
    }
    note_needs(life, &mut status);
    status.note_pin(life.pin.record(), life.pin.is_overriding());

    let canary = life.candidate().filter(|_| life.verdict.state() == PluginState::Canary);
    let deciding = life.own_active().into_iter().chain(canary.map(|canary| &canary.plugin));
    status.finalizers = deciding.flat_map(|plugin| finalizers::of_revision(plugin)).collect();

    if let Some(staging) = life.request.staging() {
        status.stages.current =
            if life.trial.is_running(staging.serial) { Stage::Trial } else { staging.progress.stage() };
        if status.state == PluginState::Loading {
            activity(&status.stages.current).clone_into(&mut status.message);
        }
        if life.request.generation() == 0 || cx.now >= staging.began + SLOW_STAGING {
            status.loading = staging.generation;
        }
    }
    status
}

fn from_verdict(life: &Lifecycle, cx: &Context<'_>) -> PluginReport {
    let verdict = &life.verdict;
    let findings = match &verdict.outcome {
        Outcome::Refused { lacks_roles, refuses_config, trial_failures, .. } => Findings {
            lacks_roles: *lacks_roles,
            refuses_config: *refuses_config,
            trial_failures: trial_failures.clone().map(|failures| (ConditionReason::TrialFailed, failures)),
            ..Findings::default()
        },
        _ => Findings::default(),
    };
    let author = if life.leads() && cx.role.leads_for(life.kind()) {
        Author::Leader { agreed: Box::default(), departed: Vec::new() }
    } else {
        Author::Follower
    };

    PluginReport {
        state: verdict.state(),
        reason: verdict.reason(),
        message: verdict.message.clone(),
        stages: verdict.stages.clone(),
        names: Names::default(),
        revisions: Revisions::default(),
        findings,
        failures: if let Outcome::RolledBack { failures, .. } = verdict.outcome { failures } else { 0 },
        finalizers: Vec::new(),
        profiles: None,
        needs: Vec::new(),
        pin: None,
        generation: life.request.generation(),
        loading: 0,
        own: MasterReport::default(),
        is_outdated: false,
        author,
    }
}

fn note_health(life: &Lifecycle, active: &ActivePlugin, status: &mut PluginReport) {
    let report = active.health.report();
    let is_admission = active.manifest().admission.is_some();
    let is_rule = active.manifest().scheduler.is_some();
    status.failures += report.failures;
    status.revisions.active_digest = active.digest().to_string();
    status.revisions.active = active.number();
    status.findings.cost = report.cost;
    status.names.controller = active.facts.names.controller.clone().filter(|_| !active.builtin);
    status.findings.makes_no_progress = report.degraded && !report.open && !is_admission && !is_rule;

    if report.open {
        return status.suspend(report.last);
    }
    if status.state != PluginState::Active {
        return;
    }
    if let Some(violation) = life.violation() {
        status.message = format!("too slow: {violation}");
        return;
    }

    let Some((reason, message)) = report.last else { return };
    status.message = format!("last failure: {reason}: {message}");
    let (reason, cause) = match (report.fails_probes, report.degraded) {
        (true, _) => {
            (ConditionReason::ProbesFail, "it has failed on every request and existing object so far")
        }
        (false, true) if is_admission => (ConditionReason::ContextFails, CONTEXT_FAILS),
        (false, true) if is_rule => {
            (ConditionReason::RuleFails, "a rule has failed for every pod that it has selected")
        }
        (false, true) => (ConditionReason::NoProgress, NO_PROGRESS),
        (false, false) => return,
    };
    status.state = PluginState::Degraded;
    status.reason = reason;
    status.message = format!("{cause}; {}", status.message);
}

/// Adds the permissions that the newest revision needs.
fn note_needs(life: &Lifecycle, status: &mut PluginReport) {
    let lacks_permission =
        [ConditionReason::Forbidden, ConditionReason::InstallFailed].contains(&status.reason);
    let refused = life.revisions.rejected().filter(|_| lacks_permission).map(|it| &it.facts);
    let newest = refused.or(life.running().last().map(|plugin| &plugin.facts));
    let mut needs = newest.map(|facts| facts.needs.clone()).unwrap_or_default();

    // A plugin whose CRDs are in place needs no permission to install them.
    let crd_error = life.crd_check.as_ref().and_then(|check| check.error.as_ref());
    if refused.is_none() && life.candidate().is_none() && crd_error.is_none() {
        needs.retain(|rule| *rule != access::crd_permission());
    }
    status.needs = needs;
    status.findings.crd_error = crd_error.map(ToString::to_string);
}

/// Returns the loaded revisions that have no `PluginRevision`, oldest first.
pub(in crate::manager) fn unrecorded(life: &Lifecycle) -> Vec<Arc<ActivePlugin>> {
    let candidate = life.candidate().map(|candidate| &candidate.plugin);
    let all =
        [life.revisions.standby(), life.own_active(), life.agreement.held(), candidate].into_iter().flatten();
    all.filter(|plugin| plugin.number() == 0).cloned().collect()
}

pub(in crate::manager) fn unrecorded_rejection(life: &Lifecycle) -> Option<Arc<Facts>> {
    life.revisions.rejected().filter(|rejected| rejected.number == 0).map(|rejected| rejected.facts.clone())
}

pub(in crate::manager) fn history(life: &Lifecycle) -> History {
    let agreed = life.agreement.agreed();
    let mut used: BTreeSet<u64> = life.loaded().map(|plugin| plugin.number()).collect();
    used.extend([agreed.number(), agreed.history.previous_number()]);

    let mut stages = BTreeMap::new();
    let mut add = |number: u64, stage: Stage, message: &str| {
        stages.insert(number, RevisionStatus { stage: Some(stage), message: message.to_owned() });
    };
    if let Some(rejected) = life.revisions.rejected() {
        add(rejected.number, rejected.stage.clone(), &rejected.message);
    }
    if let Some(standby) = life.revisions.standby() {
        add(standby.number(), if life.revisions.is_draining() { Stage::Drain } else { Stage::Standby }, "");
    }
    if let Some(candidate) = life.candidate() {
        let stage = if candidate.mode == Mode::Shadow { Stage::Shadow } else { Stage::Canary };
        add(candidate.plugin.number(), stage, "");
    }
    add(agreed.number(), Stage::Active, "");

    stages.remove(&0);
    History { stages, used, limit: life.history_limit }
}

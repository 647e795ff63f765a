//! Builds this master's report about a plugin, and combines the reports of all masters into the plugin's status.

use super::{Context, Lifecycle, proven};
use crate::manager::observed::Peer;
use crate::manager::report::{Author, PluginReport};
use orlop_plugin::{Digest, Kind};
use orlop_plugin_api::{AdmissionSettings, ConditionReason, EndpointProblem, MasterReport, PluginState};
use orlop_plugin_set::FailurePolicy;

/// How a master deviates from the cluster, from the least to the most serious.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Deviation {
    PolicyDiffers,
    Loading,
    LoadFailed,
    Suspended,
}

impl Deviation {
    /// The reason of the condition `MastersAgree`.
    pub(in crate::manager) const fn reason(self) -> ConditionReason {
        match self {
            Self::PolicyDiffers => ConditionReason::PolicyDiffers,
            Self::Loading => ConditionReason::Loading,
            Self::LoadFailed => ConditionReason::LoadFailed,
            Self::Suspended => ConditionReason::Suspended,
        }
    }

    const fn state(self) -> PluginState {
        match self {
            Self::Loading => PluginState::Loading,
            Self::PolicyDiffers | Self::LoadFailed => PluginState::Degraded,
            Self::Suspended => PluginState::Suspended,
        }
    }
}

fn own_report(
    life: &Lifecycle,
    status: &PluginReport,
    endpoints: Vec<EndpointProblem>,
    departed: &[String],
    cx: &Context<'_>,
) -> MasterReport {
    let admission = life.active().filter(|active| active.manifest().kind == Kind::Admission);
    let policy = admission.map(|active| AdmissionSettings {
        enabled: cx.policy.calls(active.policy_name(), active.builtin),
        fails_closed: active.failure_policy == FailurePolicy::Fail,
        // Short, so that it does not confirm the guess of a secret in the configuration.
        config_hash: Digest::of(&active.options.config).hex().chars().take(4).collect(),
    });

    // The leader measures the time. Without it, an idle follower has nothing to write.
    let mut candidate = life.rollout.report();
    if let Some(candidate) = &mut candidate {
        candidate.calls.elapsed = std::time::Duration::ZERO;
    }

    MasterReport {
        name: cx.identity.to_owned(),
        stage: status.stages.current.clone(),
        active_revision: Some(status.revisions.active).filter(|number| *number > 0),
        message: status.message.clone(),
        state: status.state.clone(),
        observed_generation: status.generation,
        kind: life.newest().map(|it| it.manifest().kind.as_str().to_owned()).unwrap_or_default(),
        load_error: life.load_error().map(|error| error.message.clone()),
        failures: life.active().map_or(0, |active| active.health.report().failures),
        rollback_cause: life.rollback.local_cause().cloned(),
        policy,
        candidate,
        proven: proven::records(life, cx.identity, departed),
        endpoints,
        lacks_roles: status.findings.lacks_roles || life.load_error().is_some_and(|error| error.lacks_roles),
        revision_controls: true,
    }
}

/// Turns this master's status into the cluster's. `endpoints` are the problems of this master's requests.
pub(in crate::manager) fn summarize(
    life: &Lifecycle,
    status: &mut PluginReport,
    endpoints: Vec<EndpointProblem>,
    may_prune: bool,
    cx: &Context<'_>,
) {
    let mut departed = Vec::new();
    if status.leads() && may_prune {
        let peers = cx.peers(life.observed());
        let names = life.agreement.other_reports(cx).map(|report| report.name.clone());
        departed.extend(names.filter(|name| peers.iter().all(|peer| peer.name != *name)));
    }

    status.own = own_report(life, status, endpoints, &departed, cx);
    status.is_outdated = life.agreement.agreed().history != life.observed().agreed.history
        || !life.observed().reports.iter().any(|report| report.name == cx.identity);
    if !status.leads() {
        return;
    }

    status.author = Author::Leader { agreed: life.agreement.agreed().clone().into(), departed };
    if life.agreement.agreed().number() > 0 {
        status.revisions.active = life.agreement.agreed().number();
        status.revisions.active_digest.clone_from(&life.agreement.agreed().digest);
        if status.names.kind.is_empty() {
            status.names.kind = life.kind().map_or("", |kind| kind.as_str());
        }
    }

    life.rollout.note_metrics(&life.agreement, &mut status.stages, cx);

    let number = status.revisions.active;
    let failing = life
        .agreement
        .other_reports(cx)
        .filter(|report| report.active_revision == Some(number) && report.failures > 0);
    if let Some(report) =
        failing.last().filter(|_| status.state == PluginState::Active && status.failures == 0)
    {
        status.message = format!("{} (on master {})", report.message, report.name);
    }
    status.failures = status.failures.saturating_add(life.agreement.failures_elsewhere(number, cx));

    note_deviations(life, status, cx);
}

fn note_deviations(life: &Lifecycle, status: &mut PluginReport, cx: &Context<'_>) {
    let mut peers = cx.peers(life.observed());
    peers.retain(|peer| peer.is_live);
    status.findings.lacks_roles = status.own.lacks_roles
        || peers.iter().filter_map(|peer| peer.report).any(|report| report.lacks_roles);
    if status.state == PluginState::Refused && !peers.is_empty() {
        status.message = format!("{} (on master {})", status.message, cx.identity);
    }

    if status.state == PluginState::Active && life.agreement.is_deciding() && !peers.is_empty() {
        status.state = PluginState::Loading;
        status.message = "creating the PluginRevision, which the other masters wait for".to_owned();
    }

    let own = Peer { name: cx.identity.to_owned(), is_live: true, report: Some(&status.own) };
    let masters = peers.iter().chain(life.is_behind().then_some(&own));
    let deviations: Vec<_> =
        masters.filter_map(|peer| Some((&peer.name, deviation(life, status, peer.report)?))).collect();
    let Some(worst) = deviations.iter().map(|(_, (deviation, _))| *deviation).max() else { return };
    let described: Vec<_> =
        deviations.iter().map(|(name, (_, text))| format!("master {name} {text}")).collect();
    let message = described.join("; ");

    // The spec is in effect although the leader refuses it, if another master runs it.
    let is_active_elsewhere = peers
        .iter()
        .filter_map(|peer| peer.running(status.revisions.active))
        .any(|report| report.state == PluginState::Active && report.observed_generation == status.generation);
    if status.state == PluginState::Active
        || status.state == PluginState::Refused && life.is_behind() && is_active_elsewhere
    {
        status.state = worst.state();
        status.reason = worst.reason();
        status.message =
            if worst == Deviation::Loading { format!("waiting: {message}") } else { message.clone() };
    }
    status.findings.deviation = Some((worst, message));
}

/// Compares a master's report with the cluster's status.
fn deviation(
    life: &Lifecycle,
    status: &PluginReport,
    report: Option<&MasterReport>,
) -> Option<(Deviation, String)> {
    let number = status.revisions.active;
    if number == 0 && life.candidate().is_none() {
        return None;
    }

    // No master serves requests before it has loaded the built-in plugins.
    let is_builtin = life.active().is_some_and(|active| active.builtin) && !life.is_behind();
    let Some(report) = report else {
        return (!is_builtin || status.generation > 1)
            .then(|| (Deviation::Loading, "has not reported yet".to_owned()));
    };

    if report.observed_generation < status.generation {
        return Some((Deviation::Loading, "has not loaded the current spec".to_owned()));
    }
    if let Some(error) = &report.load_error {
        return Some((Deviation::LoadFailed, format!("cannot load revision {number}: {error}")));
    }

    let is_own_build = life.observed().wants_builtin && report.state == PluginState::Active;
    if report.active_revision.unwrap_or(0) != number && !(is_builtin && is_own_build) {
        return Some((Deviation::Loading, format!("has not loaded revision {number} ({})", report.message)));
    }
    let is_degraded = report.state == PluginState::Degraded && life.kind() == Some(Kind::Admission);
    if is_degraded || report.state == PluginState::Suspended && life.is_called_on_followers() {
        return Some((Deviation::Suspended, format!("reports: {}", report.message)));
    }

    if life.rollout.is_missing_in(Some(report), &life.agreement) {
        let is_refused = report.state == PluginState::Refused;
        let deviation = if is_refused { Deviation::LoadFailed } else { Deviation::Loading };
        return Some((deviation, format!("has not loaded the candidate ({})", report.message)));
    }

    let ours = status.own.policy.as_ref().filter(|_| !life.is_behind())?;
    let difference = match report.policy.as_ref()? {
        theirs if theirs.enabled != ours.enabled => "only one of them enables the plugin, so both call it",
        theirs if theirs.fails_closed != ours.fails_closed => "the plugin's failurePolicy differs",
        theirs if theirs.config_hash != ours.config_hash => "the plugin's config differs",
        _ => return None,
    };
    Some((
        Deviation::PolicyDiffers,
        format!("and master {} have different plugin policies: {difference}", status.own.name),
    ))
}

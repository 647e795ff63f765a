//! Builds this master's report about a plugin, and combines the reports of all masters into the plugin's status.

use super::PluginManager;
use super::entry::{Entry, Rolling};
use super::observed::{AdmissionSettings, CandidateReport, MasterReport, Peer};
use super::report::{PluginStatus, State};
use crate::comparison::{EXAMPLES, Mode};
use crate::scope::Scope;
use crate::set::FailurePolicy;
use orlop_plugin::{Digest, Kind};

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
    pub(super) const fn reason(self) -> &'static str {
        match self {
            Self::PolicyDiffers => "PolicyDiffers",
            Self::Loading => "Loading",
            Self::LoadFailed => "LoadFailed",
            Self::Suspended => "Suspended",
        }
    }

    const fn state(self) -> State {
        match self {
            Self::Loading => State::Loading,
            Self::PolicyDiffers | Self::LoadFailed => State::Degraded,
            Self::Suspended => State::Suspended,
        }
    }
}

impl Rolling {
    /// Returns the results on this master.
    fn report(&self) -> CandidateReport {
        let candidate = &self.candidate;
        CandidateReport {
            revision: candidate.plugin.number(),
            canary: candidate.mode != Mode::Shadow,
            calls: candidate.comparison.numbers(),
            failures: self.failures(),
            last_failure: candidate
                .plugin
                .health
                .report()
                .last
                .map(|(_, message)| message)
                .unwrap_or_default(),
            examples: candidate.comparison.examples(),
        }
    }

    /// Returns a master's results if they belong to this stage of this rollout.
    fn results_in<'a>(&self, report: &'a MasterReport) -> Option<&'a CandidateReport> {
        report.candidate.as_ref().filter(|results| {
            results.revision == self.candidate.plugin.number()
                && results.canary == (self.candidate.mode != Mode::Shadow)
                && report.observed_generation >= self.generation
        })
    }
}

impl PluginManager {
    /// The reports of the other masters, including those that have left, whose calls still count.
    fn other_reports<'a>(&'a self, entry: &'a Entry) -> impl Iterator<Item = &'a MasterReport> {
        entry.observed.reports.iter().filter(|report| report.name != self.identity)
    }

    /// Returns the candidate's results on all masters.
    pub(super) fn candidate_totals(&self, entry: &Entry, rolling: &Rolling) -> CandidateReport {
        let mut totals = rolling.report();
        for report in self.other_reports(entry) {
            let Some(results) = rolling.results_in(report) else { continue };
            totals.calls.merge(&results.calls);
            totals.failures = totals.failures.saturating_add(results.failures);
            totals.examples.extend_from_slice(&results.examples);
            if totals.last_failure.is_empty() && results.failures > 0 {
                totals.last_failure = format!("{} (on master {})", results.last_failure, report.name);
            }
        }

        totals.examples.truncate(EXAMPLES);
        totals
    }

    /// Returns the number of failed calls of a revision on the other masters.
    pub(super) fn failures_elsewhere(&self, entry: &Entry, number: u64) -> u64 {
        let same = self.other_reports(entry).filter(|report| report.active_revision == Some(number));
        same.fold(0, |sum, report| sum.saturating_add(report.failures))
    }

    /// Returns a live master that has not loaded the candidate.
    pub(super) fn master_without_candidate(&self, entry: &Entry) -> Option<String> {
        let mut live = self.peers(&entry.observed).into_iter().filter(|peer| peer.is_live);
        live.find(|peer| lacks_candidate(entry, peer.report)).map(|peer| peer.name)
    }

    fn own_report(&self, entry: &Entry, status: &PluginStatus) -> MasterReport {
        let admission = entry.active.as_ref().filter(|active| active.manifest().kind == Kind::Admission);
        let policy = admission.map(|active| AdmissionSettings {
            enabled: self.policy.borrow().calls(active.name(), active.builtin),
            fails_closed: active.failure_policy == FailurePolicy::Fail,
            // Short, so that it does not confirm the guess of a secret in the configuration.
            config_hash: Digest::of(&active.options.config).hex().chars().take(4).collect(),
        });

        let is_unrecorded = !status.leads && entry.agreed.scope.is_none();
        let scope = admission
            .filter(|active| is_unrecorded && !active.builtin)
            .and_then(|active| Scope::from_plugin(active));

        // The leader measures the time. Without it, an idle follower has nothing to write.
        let mut candidate = entry.candidate.as_ref().map(Rolling::report);
        if let Some(candidate) = &mut candidate {
            candidate.calls.elapsed = std::time::Duration::ZERO;
        }

        MasterReport {
            name: self.identity.clone(),
            stage: status.stage.as_str().to_owned(),
            active_revision: Some(status.active_revision).filter(|number| *number > 0),
            message: status.message.clone(),
            state: status.state.as_str().to_owned(),
            observed_generation: status.generation,
            kind: entry.loaded_kind().map(|kind| kind.as_str().to_owned()).unwrap_or_default(),
            load_error: entry.load_error().map(|error| error.message.clone()),
            failures: entry.active.as_ref().map_or(0, |active| active.health.report().failures),
            rollback_cause: entry.rollback_cause.clone(),
            policy,
            candidate,
            admission: scope,
            proven: entry.proven(&self.identity, &status.departed),
            endpoints: self.own_endpoint_problems(entry, status.leads),
        }
    }

    /// Turns this master's status into the cluster's.
    pub(super) fn summarize(&self, entry: &Entry, status: &mut PluginStatus) {
        // A leader whose watch of the Leases lags would take new members for departed ones.
        if status.leads && self.stager.environment.prunes_reports && self.masters().is_live() {
            let peers = self.peers(&entry.observed);
            let names = self.other_reports(entry).map(|report| report.name.clone());
            status.departed = names.filter(|name| peers.iter().all(|peer| peer.name != *name)).collect();
        }

        status.own = self.own_report(entry, status);
        status.is_outdated = entry.agreed.history != entry.observed.agreed.history
            || !entry.observed.reports.iter().any(|report| report.name == self.identity);
        if !status.leads {
            return;
        }

        status.agreed = entry.agreed.clone();
        if entry.agreed.number() > 0 {
            status.active_revision = entry.agreed.number();
            status.active_digest.clone_from(&entry.agreed.digest);
            if status.kind.is_empty() {
                status.kind = entry.kind().map_or("", |kind| kind.as_str());
            }
        }

        if let Some(rolling) = &entry.candidate {
            let metrics = rolling.rollout_metrics(&self.candidate_totals(entry, rolling));
            match rolling.candidate.mode {
                Mode::Shadow => status.shadow = metrics,
                Mode::Canary { .. } => status.canary = metrics,
            }
        }

        let number = status.active_revision;
        let failing = self
            .other_reports(entry)
            .filter(|report| report.active_revision == Some(number) && report.failures > 0);
        if let Some(report) = failing.last().filter(|_| status.state == State::Active && status.failures == 0)
        {
            status.message = format!("{} (on master {})", report.message, report.name);
        }
        status.failures = status.failures.saturating_add(self.failures_elsewhere(entry, number));

        self.note_deviations(entry, status);
        self.note_endpoints(entry, status);
    }

    fn note_deviations(&self, entry: &Entry, status: &mut PluginStatus) {
        let mut peers = self.peers(&entry.observed);
        peers.retain(|peer| peer.is_live);
        if status.state == State::Refused && !peers.is_empty() {
            status.message = format!("{} (on master {})", status.message, self.identity);
        }

        if status.state == State::Active && entry.decision.is_some() && !peers.is_empty() {
            status.state = State::Loading;
            status.message = "creating the PluginRevision, which the other masters wait for".to_owned();
        }

        let own = Peer { name: self.identity.clone(), is_live: true, report: Some(&status.own) };
        let masters = peers.iter().chain(entry.is_behind().then_some(&own));
        let deviations: Vec<_> =
            masters.filter_map(|peer| Some((&peer.name, deviation(entry, status, peer.report)?))).collect();
        let Some(worst) = deviations.iter().map(|(_, (deviation, _))| *deviation).max() else { return };
        let described: Vec<_> =
            deviations.iter().map(|(name, (_, text))| format!("master {name} {text}")).collect();
        let message = described.join("; ");

        // The spec is in effect although the leader refuses it, if another master runs it.
        let is_active_elsewhere =
            peers.iter().filter_map(|peer| peer.running(status.active_revision)).any(|report| {
                report.state == State::Active.as_str() && report.observed_generation == status.generation
            });
        if status.state == State::Active
            || status.state == State::Refused && entry.is_behind() && is_active_elsewhere
        {
            status.state = worst.state();
            status.reason = worst.reason();
            status.message =
                if worst == Deviation::Loading { format!("waiting: {message}") } else { message.clone() };
        }
        status.deviation = Some((worst, message));
    }
}

fn lacks_candidate(entry: &Entry, report: Option<&MasterReport>) -> bool {
    let Some(rolling) = &entry.candidate else { return false };
    let plugin = &rolling.candidate.plugin;

    // Only the leader compares a revision with itself, which happens when its plugin policy changes.
    let is_shared = !plugin.builtin && !entry.is_agreed(plugin);
    is_shared && report.is_none_or(|report| !report.is_legacy() && rolling.results_in(report).is_none())
}

/// Compares a master's report with the cluster's status.
fn deviation(
    entry: &Entry,
    status: &PluginStatus,
    report: Option<&MasterReport>,
) -> Option<(Deviation, String)> {
    let number = status.active_revision;
    if number == 0 && entry.candidate.is_none() {
        return None;
    }

    // No master serves requests before it has loaded the built-in plugins.
    let is_builtin = entry.active.as_ref().is_some_and(|active| active.builtin) && !entry.is_behind();
    let Some(report) = report else {
        return (!is_builtin || status.generation > 1)
            .then(|| (Deviation::Loading, "has not reported yet".to_owned()));
    };

    if !report.is_legacy() && report.observed_generation < status.generation {
        return Some((Deviation::Loading, "has not loaded the current spec".to_owned()));
    }
    if let Some(error) = &report.load_error {
        return Some((Deviation::LoadFailed, format!("cannot load revision {number}: {error}")));
    }

    let is_own_build =
        report.is_legacy() || entry.observed.wants_builtin && report.state == State::Active.as_str();
    if report.active_revision.unwrap_or(0) != number && !(is_builtin && is_own_build) {
        return Some((Deviation::Loading, format!("has not loaded revision {number} ({})", report.message)));
    }
    let is_degraded = report.state == State::Degraded.as_str() && entry.kind() == Some(Kind::Admission);
    if is_degraded || report.state == State::Suspended.as_str() && entry.is_called_on_followers() {
        return Some((Deviation::Suspended, format!("reports: {}", report.message)));
    }

    if lacks_candidate(entry, Some(report)) {
        let is_refused = report.state == State::Refused.as_str();
        let deviation = if is_refused { Deviation::LoadFailed } else { Deviation::Loading };
        return Some((deviation, format!("has not loaded the candidate ({})", report.message)));
    }

    let ours = status.own.policy.as_ref().filter(|_| !entry.is_behind())?;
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

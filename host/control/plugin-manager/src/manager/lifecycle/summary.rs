//! Builds this master's report about a plugin, and combines the reports of all masters into the plugin's status.

use super::rollout::Rolling;
use super::{Context, Lifecycle};
use crate::manager::observed::{AdmissionSettings, CandidateReport, MasterReport, Peer};
use crate::manager::report::{PluginStatus, State};
use orlop_gateway::Problem;
use orlop_plugin::{Digest, Kind};
use orlop_plugin_set::FailurePolicy;
use orlop_plugin_set::comparison::{EXAMPLES, Mode};
use orlop_plugin_set::scope::Scope;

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
    pub(in crate::manager) const fn reason(self) -> &'static str {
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

impl Lifecycle {
    /// The reports of the other masters, including those that have left, whose calls still count.
    fn other_reports<'a>(&'a self, cx: &'a Context<'_>) -> impl Iterator<Item = &'a MasterReport> {
        self.agreement.observed.reports.iter().filter(|report| report.name != cx.identity)
    }

    /// Returns the candidate's results on all masters.
    pub(super) fn candidate_totals(&self, rolling: &Rolling, cx: &Context<'_>) -> CandidateReport {
        let mut totals = rolling.report();
        for report in self.other_reports(cx) {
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
    pub(super) fn failures_elsewhere(&self, number: u64, cx: &Context<'_>) -> u64 {
        let same = self.other_reports(cx).filter(|report| report.active_revision == Some(number));
        same.fold(0, |sum, report| sum.saturating_add(report.failures))
    }

    /// Returns a live master that has not loaded the candidate.
    pub(super) fn master_without_candidate(&self, cx: &Context<'_>) -> Option<String> {
        let mut live = cx.peers(&self.agreement.observed).into_iter().filter(|peer| peer.is_live);
        live.find(|peer| self.lacks_candidate(peer.report)).map(|peer| peer.name)
    }

    fn own_report(&self, status: &PluginStatus, endpoints: Vec<Problem>, cx: &Context<'_>) -> MasterReport {
        let admission =
            self.revisions.active.as_ref().filter(|active| active.manifest().kind == Kind::Admission);
        let policy = admission.map(|active| AdmissionSettings {
            enabled: cx.policy.calls(active.name(), active.builtin),
            fails_closed: active.failure_policy == FailurePolicy::Fail,
            // Short, so that it does not confirm the guess of a secret in the configuration.
            config_hash: Digest::of(&active.options.config).hex().chars().take(4).collect(),
        });

        let is_unrecorded = !status.leads && self.agreement.agreed.scope.is_none();
        let scope = admission
            .filter(|active| is_unrecorded && !active.builtin)
            .and_then(|active| Scope::from_plugin(active));

        // The leader measures the time. Without it, an idle follower has nothing to write.
        let mut candidate = self.revisions.candidate.as_ref().map(Rolling::report);
        if let Some(candidate) = &mut candidate {
            candidate.calls.elapsed = std::time::Duration::ZERO;
        }

        MasterReport {
            name: cx.identity.to_owned(),
            stage: status.stage.as_str().to_owned(),
            active_revision: Some(status.active_revision).filter(|number| *number > 0),
            message: status.message.clone(),
            state: status.state.as_str().to_owned(),
            observed_generation: status.generation,
            kind: self.newest().map(|it| it.manifest().kind.as_str().to_owned()).unwrap_or_default(),
            load_error: self.load_error().map(|error| error.message.clone()),
            failures: self.revisions.active.as_ref().map_or(0, |active| active.health.report().failures),
            rollback_cause: self.rollback.cause.clone(),
            policy,
            candidate,
            admission: scope,
            proven: self.proven(cx.identity, &status.departed),
            endpoints,
        }
    }

    /// Turns this master's status into the cluster's. `endpoints` are the problems of this master's requests.
    pub(in crate::manager) fn summarize(
        &self,
        status: &mut PluginStatus,
        endpoints: Vec<Problem>,
        may_prune: bool,
        cx: &Context<'_>,
    ) {
        if status.leads && may_prune {
            let peers = cx.peers(&self.agreement.observed);
            let names = self.other_reports(cx).map(|report| report.name.clone());
            status.departed = names.filter(|name| peers.iter().all(|peer| peer.name != *name)).collect();
        }

        status.own = self.own_report(status, endpoints, cx);
        status.is_outdated = self.agreement.agreed.history != self.agreement.observed.agreed.history
            || !self.agreement.observed.reports.iter().any(|report| report.name == cx.identity);
        if !status.leads {
            return;
        }

        status.agreed = self.agreement.agreed.clone();
        if self.agreement.agreed.number() > 0 {
            status.active_revision = self.agreement.agreed.number();
            status.active_digest.clone_from(&self.agreement.agreed.digest);
            if status.kind.is_empty() {
                status.kind = self.kind().map_or("", |kind| kind.as_str());
            }
        }

        if let Some(rolling) = &self.revisions.candidate {
            let metrics = rolling.rollout_metrics(&self.candidate_totals(rolling, cx));
            match rolling.candidate.mode {
                Mode::Shadow => status.shadow = metrics,
                Mode::Canary { .. } => status.canary = metrics,
            }
        }

        let number = status.active_revision;
        let failing = self
            .other_reports(cx)
            .filter(|report| report.active_revision == Some(number) && report.failures > 0);
        if let Some(report) = failing.last().filter(|_| status.state == State::Active && status.failures == 0)
        {
            status.message = format!("{} (on master {})", report.message, report.name);
        }
        status.failures = status.failures.saturating_add(self.failures_elsewhere(number, cx));

        self.note_deviations(status, cx);
    }

    fn note_deviations(&self, status: &mut PluginStatus, cx: &Context<'_>) {
        let mut peers = cx.peers(&self.agreement.observed);
        peers.retain(|peer| peer.is_live);
        if status.state == State::Refused && !peers.is_empty() {
            status.message = format!("{} (on master {})", status.message, cx.identity);
        }

        if status.state == State::Active && self.agreement.decision.is_some() && !peers.is_empty() {
            status.state = State::Loading;
            status.message = "creating the PluginRevision, which the other masters wait for".to_owned();
        }

        let own = Peer { name: cx.identity.to_owned(), is_live: true, report: Some(&status.own) };
        let masters = peers.iter().chain(self.is_behind().then_some(&own));
        let deviations: Vec<_> =
            masters.filter_map(|peer| Some((&peer.name, self.deviation(status, peer.report)?))).collect();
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
            || status.state == State::Refused && self.is_behind() && is_active_elsewhere
        {
            status.state = worst.state();
            status.reason = worst.reason();
            status.message =
                if worst == Deviation::Loading { format!("waiting: {message}") } else { message.clone() };
        }
        status.deviation = Some((worst, message));
    }

    fn lacks_candidate(&self, report: Option<&MasterReport>) -> bool {
        let Some(rolling) = &self.revisions.candidate else { return false };
        let plugin = &rolling.candidate.plugin;

        // Only the leader compares a revision with itself, which happens when its plugin policy changes.
        let is_shared = !plugin.builtin && !self.is_agreed(plugin);
        is_shared && report.is_none_or(|report| !report.is_legacy() && rolling.results_in(report).is_none())
    }

    /// Compares a master's report with the cluster's status.
    fn deviation(&self, status: &PluginStatus, report: Option<&MasterReport>) -> Option<(Deviation, String)> {
        let number = status.active_revision;
        if number == 0 && self.revisions.candidate.is_none() {
            return None;
        }

        // No master serves requests before it has loaded the built-in plugins.
        let is_builtin =
            self.revisions.active.as_ref().is_some_and(|active| active.builtin) && !self.is_behind();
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

        let is_own_build = report.is_legacy()
            || self.agreement.observed.wants_builtin && report.state == State::Active.as_str();
        if report.active_revision.unwrap_or(0) != number && !(is_builtin && is_own_build) {
            return Some((
                Deviation::Loading,
                format!("has not loaded revision {number} ({})", report.message),
            ));
        }
        let is_degraded = report.state == State::Degraded.as_str() && self.kind() == Some(Kind::Admission);
        if is_degraded || report.state == State::Suspended.as_str() && self.is_called_on_followers() {
            return Some((Deviation::Suspended, format!("reports: {}", report.message)));
        }

        if self.lacks_candidate(Some(report)) {
            let is_refused = report.state == State::Refused.as_str();
            let deviation = if is_refused { Deviation::LoadFailed } else { Deviation::Loading };
            return Some((deviation, format!("has not loaded the candidate ({})", report.message)));
        }

        let ours = status.own.policy.as_ref().filter(|_| !self.is_behind())?;
        let difference = match report.policy.as_ref()? {
            theirs if theirs.enabled != ours.enabled => {
                "only one of them enables the plugin, so both call it"
            }
            theirs if theirs.fails_closed != ours.fails_closed => "the plugin's failurePolicy differs",
            theirs if theirs.config_hash != ours.config_hash => "the plugin's config differs",
            _ => return None,
        };
        Some((
            Deviation::PolicyDiffers,
            format!("and master {} have different plugin policies: {difference}", status.own.name),
        ))
    }
}

//! The results of a candidate in one mode, on this master and on all.

use orlop_plugin_api::{
    CanaryStatus, CandidateReport, HookDifferences, MasterReport, Microseconds, RolloutMetrics, ShadowStatus,
    Times,
};
use orlop_plugin_set::comparison::{Candidate, EXAMPLES, Mode, Numbers};
use std::sync::Arc;

/// A candidate, and its health counters when its current mode began.
pub(super) struct Trial {
    candidate: Arc<Candidate>,
    failures_before: u64,
    /// The generation at that time. Earlier reports of other masters belong to another rollout.
    generation: i64,
}

impl Trial {
    pub(super) fn new(candidate: Candidate, generation: i64) -> Self {
        let failures_before = candidate.plugin.health.report().budgeted();
        Self { candidate: Arc::new(candidate), failures_before, generation }
    }

    pub(super) const fn candidate(&self) -> &Arc<Candidate> {
        &self.candidate
    }

    fn failures(&self) -> u64 {
        self.candidate.plugin.health.report().budgeted().saturating_sub(self.failures_before)
    }

    /// Returns the results on this master.
    pub(super) fn report(&self) -> CandidateReport {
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
    pub(super) fn results_in<'a>(&self, report: &'a MasterReport) -> Option<&'a CandidateReport> {
        report.candidate.as_ref().filter(|results| {
            results.revision == self.candidate.plugin.number()
                && results.canary == (self.candidate.mode != Mode::Shadow)
                && report.observed_generation >= self.generation
        })
    }

    /// Returns the candidate's results on all masters.
    pub(super) fn totals<'a>(&self, others: impl Iterator<Item = &'a MasterReport>) -> CandidateReport {
        let mut totals = self.report();
        for report in others {
            let Some(results) = self.results_in(report) else { continue };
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

    pub(super) fn shadow_status(&self, totals: CandidateReport) -> ShadowStatus {
        let by_hook = self.candidate.comparison.by_hook().into_iter().map(|(hook, found)| {
            (hook, HookDifferences { inputs: found.inputs, nodes: (found.nodes > 0).then_some(found.nodes) })
        });

        ShadowStatus {
            metrics: self.metrics(&totals),
            compared: totals.calls.compared,
            differences: totals.calls.different,
            dropped: totals.calls.dropped,
            differences_at: by_hook.collect(),
            examples: totals.examples,
        }
    }

    pub(super) fn canary_status(&self, totals: &CandidateReport) -> CanaryStatus {
        let percent = if let Mode::Canary { percent } = self.candidate.mode { percent } else { 0 };
        CanaryStatus { metrics: self.metrics(totals), percent, requests: totals.calls.candidate.count }
    }

    fn metrics(&self, totals: &CandidateReport) -> RolloutMetrics {
        let Candidate { plugin, comparison, .. } = &*self.candidate;
        let mut metrics = RolloutMetrics {
            revision: plugin.number(),
            failures: totals.failures,
            compared_with: comparison.baseline(),
            ..rollout_metrics(&totals.calls)
        };

        if comparison.is_without_active() {
            metrics.compared_with = Some("nothing".to_owned());
            metrics.not_compared = plugin.left_out().into_iter().map(str::to_owned).collect();
        }
        metrics
    }
}

fn rollout_metrics(numbers: &Numbers) -> RolloutMetrics {
    #[expect(clippy::cast_possible_truncation, reason = "a call's duration in microseconds fits")]
    let whole = |micros: f64| micros.round() as i64;
    let rounded = |times: &Times| Microseconds { mean: whole(times.mean), p99: whole(times.p99) };

    RolloutMetrics {
        // In whole minutes, because each change rewrites the Plugin, which can contain its module.
        seconds: numbers.elapsed.as_secs() / 60 * 60,
        active_microseconds: rounded(&numbers.active),
        candidate_microseconds: rounded(&numbers.candidate),
        ..RolloutMetrics::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn an_idle_stage_changes_the_status_once_a_minute() {
        let after = |seconds| {
            rollout_metrics(&Numbers { elapsed: Duration::from_secs(seconds), ..Numbers::default() })
        };

        assert_eq!(after(60), after(119));
        assert_eq!(after(120).seconds, 120);
    }
}

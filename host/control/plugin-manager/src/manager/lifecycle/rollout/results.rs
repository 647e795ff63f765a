//! The results of a candidate in one mode, on this master and on all.

use crate::manager::observed::{CandidateReport, MasterReport};
use orlop_plugin_set::comparison::{Candidate, EXAMPLES, Mode, Numbers};
use serde_json::{Value, json};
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

    /// Returns the metrics and examples for the status.
    pub(super) fn metrics(&self, totals: &CandidateReport) -> Value {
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
    let times =
        |t: &orlop_plugin_set::comparison::Times| json!({ "mean": whole(t.mean), "p99": whole(t.p99) });
    json!({
        // In whole minutes, because each change rewrites the Plugin, which can contain its module.
        "seconds": numbers.elapsed.as_secs() / 60 * 60,
        "activeMicroseconds": times(&numbers.active),
        "candidateMicroseconds": times(&numbers.candidate),
    })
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
        assert_eq!(after(120)["seconds"], 120);
    }
}

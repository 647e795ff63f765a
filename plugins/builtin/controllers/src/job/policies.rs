//! Evaluates a Job's pod failure policy and success policy.

use crate::job::attempt;
use crate::job::backoff::all_failures;
use crate::job::indexes::Indexes;
use crate::job::model::{ContainerStatus, Pod, Spec};
use serde::Deserialize;

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct PodFailurePolicy {
    rules: Vec<FailureRule>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct FailureRule {
    action: String,
    on_exit_codes: Option<ExitCodes>,
    on_pod_conditions: Vec<Pattern>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ExitCodes {
    container_name: Option<String>,
    operator: String,
    values: Vec<i64>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Pattern {
    #[serde(rename = "type")]
    kind: String,
    status: String,
}

/// The action of the first rule that a failed pod matches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The failure counts toward the backoff limits. This is also the default if no rule matches.
    Count,
    Ignore,
    FailIndex,
    /// The Job fails with this message.
    FailJob(String),
}

/// The verdict on a failed pod.
pub(crate) fn verdict(spec: &Spec, pod: &Pod) -> Verdict {
    let requeues_of_task = spec.requeues_left.filter(|_| spec.backoff_limit_per_index.is_some());
    if pod.is_timed_out()
        || requeues_of_task.is_some_and(|left| attempt::ends_task(pod, left, all_failures(pod)))
    {
        return Verdict::FailIndex;
    }
    if pod.is_requeued() || requeues_of_task.is_some() && pod.has_vanished() {
        return Verdict::Ignore;
    }
    let rules = spec.pod_failure_policy.as_ref().map_or(&[][..], |policy| &policy.rules);
    for (i, rule) in rules.iter().enumerate() {
        let (namespace, name) = (&pod.metadata.namespace, &pod.metadata.name);
        let what = if let Some(codes) = &rule.on_exit_codes {
            codes.first(pod).map(|(container, code)| {
                format!("Container {container} for pod {namespace}/{name} failed with exit code {code}")
            })
        } else {
            let matches = |kind: &str, status: &str| {
                rule.on_pod_conditions.iter().any(|pattern| pattern.kind == kind && pattern.status == status)
            };
            let condition = pod.status.conditions.iter().find(|c| matches(&c.kind, &c.status));
            condition.map(|c| format!("Pod {namespace}/{name} has condition {}", c.kind))
        };
        let Some(what) = what else { continue };
        match rule.action.as_str() {
            "Ignore" => return Verdict::Ignore,
            "FailIndex" => return Verdict::FailIndex,
            "Count" => return Verdict::Count,
            "FailJob" => return Verdict::FailJob(format!("{what} matching FailJob rule at index {i}")),
            _ => {}
        }
    }
    Verdict::Count
}

impl ExitCodes {
    /// Returns the first container whose exit code matches, and that code.
    fn first<'p>(&self, pod: &'p Pod) -> Option<(&'p str, i64)> {
        let all = pod.status.container_statuses.iter().chain(&pod.status.init_container_statuses);
        all.filter(|c| self.container_name.as_ref().is_none_or(|name| *name == c.name))
            .filter_map(|c: &ContainerStatus| Some((c.name.as_str(), c.state.terminated.as_ref()?.exit_code)))
            .find(|(_, code)| {
                let listed = self.values.contains(code);
                *code != 0 && (self.operator == "In" && listed || self.operator == "NotIn" && !listed)
            })
    }
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct SuccessPolicy {
    rules: Vec<SuccessRule>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct SuccessRule {
    succeeded_indexes: Option<String>,
    succeeded_count: Option<i64>,
}

impl SuccessPolicy {
    /// Returns the index of the first rule that is met.
    pub(crate) fn met(&self, succeeded: &Indexes, completions: i64) -> Option<usize> {
        if succeeded.is_empty() {
            return None;
        }
        self.rules.iter().position(|rule| {
            let Some(wanted) = &rule.succeeded_indexes else {
                return rule.succeeded_count.is_some_and(|count| succeeded.count() >= count);
            };
            let wanted = Indexes::parse(wanted, completions);
            let there = wanted.count_common(succeeded);
            !wanted.is_empty()
                && (there == wanted.count() || rule.succeeded_count.is_some_and(|count| there >= count))
        })
    }
}

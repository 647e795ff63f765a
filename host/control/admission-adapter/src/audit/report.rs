//! Builds the PolicyReport of one plugin and namespace, or its ClusterPolicyReport. No I/O.

use super::Finding;
use orlop_apimachinery::patch::merge_patch;
use orlop_apimachinery::{Gvk, Gvr, Object};
use orlop_plugin_api::AuditSummary;
use orlop_types::resources::{CLUSTER_POLICY_REPORTS, PLUGINS, POLICY_REPORTS};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::HashMap;

const REVISION: &str = "orlop.dev/plugin-revision";
/// The annotation with the number of results that are counted but not listed.
const OMITTED: &str = "orlop.dev/omitted-results";
/// The maximum size of the results of one report.
const MAX_BYTES: usize = 256 << 10;
const MAX_MESSAGE: usize = 1024;

/// The longest name of an object.
const MAX_RULE: usize = 253;

/// The Plugin that a report is about.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Owner {
    pub(super) name: String,
    pub(super) uid: String,
    /// The number of the PluginRevision.
    pub(super) revision: u64,
}

/// In the order in which results are listed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Level {
    Fail,
    Error,
    Warn,
    Skip,
}

/// A result other than `pass`.
pub(super) struct Violation {
    level: Level,
    /// The Rego constraint.
    rule: Option<String>,
    message: String,
    resource: Resource,
}

/// The reference to a checked object.
#[derive(Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Resource {
    api_version: String,
    kind: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    namespace: String,
    name: String,
    uid: String,
}

/// What makes two results the same.
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Identity {
    result: Level,
    message: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    resources: Vec<Resource>,
}

/// An item of a report's `results`.
#[derive(Serialize)]
struct Listed<'a> {
    #[serde(flatten)]
    identity: Identity,
    #[serde(skip_serializing_if = "Option::is_none")]
    rule: Option<&'a str>,
    timestamp: Timestamp,
    source: &'static str,
    policy: &'a str,
    scored: bool,
}

/// What is kept of a result that was written before.
#[derive(Deserialize)]
struct Stored {
    #[serde(flatten)]
    identity: Identity,
    timestamp: Timestamp,
}

#[derive(Serialize, Deserialize)]
struct Timestamp {
    seconds: i64,
    #[serde(default)]
    nanos: i32,
}

/// The contents of a report.
#[derive(Default)]
pub(super) struct Report<'a> {
    pub(super) summary: AuditSummary,
    violations: Vec<&'a Violation>,
    /// Why some objects were not checked.
    gap: Option<&'a str>,
}

pub(super) fn name(plugin: &str) -> String {
    format!("orlop-{plugin}")
}

pub(super) fn resource(namespace: &str) -> &'static Gvr {
    if namespace.is_empty() { &CLUSTER_POLICY_REPORTS } else { &POLICY_REPORTS }
}

pub(super) fn abbreviated(message: &str) -> String {
    match message.split_at(message.floor_char_boundary(MAX_MESSAGE)) {
        (whole, "") => whole.to_owned(),
        (start, _) => format!("{start}…"),
    }
}

/// Returns the results for an object, which are empty if it passes.
pub(super) fn violations(finding: Finding, gvk: &Gvk, object: &Object) -> Vec<Violation> {
    let resource = Resource {
        api_version: gvk.api_version(),
        kind: gvk.kind.to_string(),
        namespace: object.namespace().to_owned(),
        name: object.name().to_owned(),
        uid: object.uid().to_owned(),
    };

    if let Some(message) = finding.skip_message() {
        return vec![Violation { level: Level::Skip, rule: None, message: abbreviated(&message), resource }];
    }

    let Finding { error, denial, changes, mut warnings, .. } = finding;
    if !changes.is_empty() {
        warnings.push(format!("the plugin would change {}", changes.join(", ")));
    }

    let results = [
        (Level::Fail, by_rule(denial.iter().flat_map(|text| text.split('\n')), "\n")),
        (Level::Error, by_rule(error.as_deref(), "")),
        (Level::Warn, by_rule(warnings.iter().map(String::as_str), "; ")),
    ];

    let mut violations = Vec::new();
    for (level, messages) in results {
        for (rule, message) in messages {
            violations.push(Violation {
                level,
                rule,
                message: abbreviated(&message),
                resource: resource.clone(),
            });
        }
    }
    violations
}

/// Joins the lines of each rule. As in Gatekeeper, a rule's lines start with `[RULE] `.
fn by_rule<'t>(lines: impl IntoIterator<Item = &'t str>, separator: &str) -> Vec<(Option<String>, String)> {
    let mut messages: Vec<(Option<String>, String)> = Vec::new();
    for line in lines {
        let rule = line.strip_prefix('[').and_then(|rest| rest.split_once("] ")).map(|(rule, _)| rule);
        let rule = rule.filter(|rule| rule.len() <= MAX_RULE && !rule.contains(' '));
        match messages.last_mut() {
            Some((last, message)) if rule.is_none() || rule == last.as_deref() => {
                message.extend([separator, line])
            }
            _ => messages.push((rule.map(str::to_owned), line.to_owned())),
        }
    }
    messages
}

pub(super) const fn sum(a: AuditSummary, b: AuditSummary) -> AuditSummary {
    AuditSummary {
        pass: a.pass + b.pass,
        fail: a.fail + b.fail,
        warn: a.warn + b.warn,
        error: a.error + b.error,
        skip: a.skip + b.skip,
    }
}

impl<'a> Report<'a> {
    /// Combines the results of the checked objects.
    pub(super) fn new(objects: impl Iterator<Item = &'a [Violation]>, gap: Option<&'a str>) -> Self {
        let mut report = Self { gap, ..Self::default() };
        for violations in objects {
            report.summary.pass += u64::from(violations.is_empty());
            report.violations.extend(violations);
        }

        report.violations.sort_by_key(|violation| violation.level);
        for violation in &report.violations {
            match violation.level {
                Level::Fail => report.summary.fail += 1,
                Level::Error => report.summary.error += 1,
                Level::Warn => report.summary.warn += 1,
                Level::Skip => report.summary.skip += 1,
            }
        }
        report
    }

    /// Returns the object to write, or `None` if the `stored` one is up to date. `now` is in seconds.
    pub(super) fn render(
        &self,
        owner: &Owner,
        namespace: &str,
        stored: Option<&Value>,
        now: i64,
    ) -> Option<Value> {
        let mut report = stored.cloned().unwrap_or_else(|| json!({}));
        let results = self.results(&owner.name, &report["results"], now);
        let omitted = self.violations.len() + usize::from(self.gap.is_some()) - results.len();

        let AuditSummary { pass, fail, warn, error, skip } = self.summary;
        let error = error + u64::from(self.gap.is_some());

        let plugin = json!({ "apiVersion": PLUGINS.api_version(), "kind": "Plugin", "name": owner.name, "uid": owner.uid });
        let own_fields = json!({
            "apiVersion": POLICY_REPORTS.api_version(),
            "kind": if namespace.is_empty() { "ClusterPolicyReport" } else { "PolicyReport" },
            "metadata": {
                "name": name(&owner.name),
                "labels": { "app.kubernetes.io/managed-by": "orlop" },
                "annotations": { REVISION: owner.revision.to_string(), OMITTED: omitted.to_string() },
                "ownerReferences": [plugin],
            },
            "results": results,
            "summary": { "pass": pass, "fail": fail, "warn": warn, "error": error, "skip": skip },
        });
        merge_patch(&mut report, &own_fields);

        Some(report).filter(|report| Some(report) != stored)
    }

    /// Returns as many results as fit. Those among the `stored` ones keep their timestamps.
    fn results(&self, policy: &str, stored: &Value, now: i64) -> Vec<Value> {
        // Whatever else somebody has written into the list is replaced.
        let found_at: HashMap<Identity, i64> = (stored.as_array().into_iter().flatten())
            .filter_map(|result| Stored::deserialize(result).ok())
            .map(|stored| (stored.identity, stored.timestamp.seconds))
            .collect();

        let gap = self.gap.map(|gap| {
            let message = format!("the audit is incomplete: {gap}");
            (Identity { result: Level::Error, message, resources: Vec::new() }, None)
        });
        let violations = self.violations.iter().map(|Violation { level, rule, message, resource }| {
            (
                Identity { result: *level, message: message.clone(), resources: vec![resource.clone()] },
                rule.as_deref(),
            )
        });

        let mut results = Vec::new();
        let mut size = 0;
        for (identity, rule) in gap.into_iter().chain(violations) {
            let timestamp = Timestamp { seconds: *found_at.get(&identity).unwrap_or(&now), nanos: 0 };
            let result = json!(Listed { identity, rule, timestamp, source: "orlop", policy, scored: true });

            size += result.to_string().len() + 1;
            if size > MAX_BYTES {
                break;
            }
            results.push(result);
        }
        results
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_constraint_has_its_own_result() {
        let lines = ["[images] one", "more", "[images] two", "[labels] three"];
        let expected = [("images", "[images] one|more|[images] two"), ("labels", "[labels] three")];

        assert_eq!(
            by_rule(lines, "|"),
            expected.map(|(rule, text)| (Some(rule.to_owned()), text.to_owned()))
        );
    }

    #[test]
    fn a_large_report_counts_everything_lists_failures_first_and_is_written_once() {
        let pod = Object::from_value(&json!({ "metadata": { "namespace": "shop", "name": "web" } })).unwrap();
        let check = |finding| violations(finding, &Gvk::new("", "v1", "Pod"), &pod);
        let warned = check(Finding { warnings: vec!["ü".repeat(3000)], ..Finding::default() });
        let denied = check(Finding { denial: Some("no".into()), ..Finding::default() });

        let objects = std::iter::repeat_n(&warned[..], 1000).chain([&denied[..], &[]]);
        let report = Report::new(objects, Some("secrets are forbidden"));
        let owner = Owner { name: "door".into(), uid: "1".into(), revision: 1 };
        let written = report.render(&owner, "shop", None, 100).unwrap();

        let results = written["results"].as_array().unwrap();
        assert_eq!(written["summary"], json!({ "pass": 1, "fail": 1, "warn": 1000, "error": 1, "skip": 0 }));
        assert_eq!(results[0]["message"], "the audit is incomplete: secrets are forbidden");
        assert_eq!(results[1]["result"], "fail");
        assert!(written.to_string().len() < MAX_BYTES + 1024);
        assert_eq!(written["metadata"]["annotations"][OMITTED], (1002 - results.len()).to_string());

        assert_eq!(report.render(&owner, "shop", Some(&written), 200), None);
    }
}

//! Builds the PolicyReport of one plugin and namespace, or its ClusterPolicyReport. No I/O.

use super::Finding;
use orlop_apimachinery::{Gvk, Gvr, Object};
use orlop_plugin_set::object::PLUGINS;
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::HashMap;

pub(super) const GROUP: &str = "wgpolicyk8s.io";
pub(super) static NAMESPACED: Gvr = Gvr::new(GROUP, "v1alpha2", "policyreports");
pub(super) static CLUSTER_SCOPED: Gvr = Gvr::new(GROUP, "v1alpha2", "clusterpolicyreports");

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
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
enum Level {
    Fail,
    Error,
    Warn,
}

/// A result other than `pass`.
pub(super) struct Violation {
    level: Level,
    /// The Rego constraint.
    rule: Option<String>,
    message: String,
    /// The reference to the object.
    resource: Value,
}

/// The number of results of each kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct Summary {
    pub(super) pass: u64,
    pub(super) fail: u64,
    pub(super) warn: u64,
    pub(super) error: u64,
}

/// The contents of a report.
#[derive(Default)]
pub(super) struct Report<'a> {
    pub(super) summary: Summary,
    violations: Vec<&'a Violation>,
    /// Why some objects were not checked.
    gap: Option<&'a str>,
}

pub(super) fn name(plugin: &str) -> String {
    format!("orlop-{plugin}")
}

pub(super) fn resource(namespace: &str) -> &'static Gvr {
    if namespace.is_empty() { &CLUSTER_SCOPED } else { &NAMESPACED }
}

pub(super) fn abbreviated(message: &str) -> String {
    match message.split_at(message.floor_char_boundary(MAX_MESSAGE)) {
        (whole, "") => whole.to_owned(),
        (start, _) => format!("{start}…"),
    }
}

/// Returns the results for an object, which are empty if it passes.
pub(super) fn violations(finding: Finding, gvk: &Gvk, object: &Object) -> Vec<Violation> {
    let Finding { error, denial, changes, mut warnings } = finding;
    if !changes.is_empty() {
        warnings.push(format!("the plugin would change {}", changes.join(", ")));
    }

    let mut resource = json!({ "apiVersion": gvk.api_version(), "kind": gvk.kind, "name": object.name(), "uid": object.uid() });
    if !object.namespace().is_empty() {
        resource["namespace"] = object.namespace().into();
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

impl Summary {
    pub(super) const fn plus(self, other: Self) -> Self {
        Self {
            pass: self.pass + other.pass,
            fail: self.fail + other.fail,
            warn: self.warn + other.warn,
            error: self.error + other.error,
        }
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

        report["apiVersion"] = NAMESPACED.api_version().into();
        report["kind"] = if namespace.is_empty() { "ClusterPolicyReport" } else { "PolicyReport" }.into();
        report["results"] = results.into();
        report["summary"] =
            json!(Summary { error: self.summary.error + u64::from(self.gap.is_some()), ..self.summary });
        report["summary"]["skip"] = 0.into();

        let metadata = &mut report["metadata"];
        metadata["name"] = name(&owner.name).into();
        metadata["labels"]["app.kubernetes.io/managed-by"] = "orlop".into();
        metadata["annotations"][REVISION] = owner.revision.to_string().into();
        metadata["annotations"][OMITTED] = omitted.to_string().into();
        metadata["ownerReferences"] = json!([{ "apiVersion": PLUGINS.api_version(), "kind": "Plugin", "name": owner.name, "uid": owner.uid }]);

        Some(report).filter(|report| Some(report) != stored)
    }

    /// Returns as many results as fit. Those among the `stored` ones keep their timestamps.
    fn results(&self, policy: &str, stored: &Value, now: i64) -> Vec<Value> {
        let identity =
            |result: &Value| format!("{}{}{}", result["resources"], result["result"], result["message"]);
        let found_at: HashMap<String, i64> = (stored.as_array().into_iter().flatten())
            .filter_map(|result| Some((identity(result), result["timestamp"]["seconds"].as_i64()?)))
            .collect();

        let gap = self.gap.map(
            |gap| json!({ "result": Level::Error, "message": format!("the audit is incomplete: {gap}") }),
        );
        let violations = self.violations.iter().map(|violation| {
            let mut result = json!({ "result": violation.level, "message": violation.message, "resources": [violation.resource] });
            if let Some(rule) = &violation.rule {
                result["rule"] = rule.as_str().into();
            }
            result
        });

        let mut results = Vec::new();
        let mut size = 0;
        for mut result in gap.into_iter().chain(violations) {
            result["timestamp"] =
                json!({ "seconds": found_at.get(&identity(&result)).unwrap_or(&now), "nanos": 0 });
            result["source"] = "orlop".into();
            result["policy"] = policy.into();
            result["scored"] = true.into();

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

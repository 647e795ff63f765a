//! Renders hooks as the entries of a webhook configuration. No I/O.
//!
//! Plugins with the same selectors, filter and failure policy share an entry, whose path names them. It matches exactly
//! the requests that one of them matches.

use super::stored::Entry;
use super::{GUARD_PATH, exemptions, filters, probe, signature};
use crate::{Endpoint, Installation, guard};
use base64::prelude::{BASE64_STANDARD, Engine};
use orlop_admission_adapter::hooks::{Call, Hook, Purpose};
use orlop_plugin::manifest::admission::{Phase, Rule};
use orlop_types::nullable;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

/// Longer than the handler's deadline, and short enough for two phases within kube-apiserver's 34 s.
const TIMEOUT_SECONDS: usize = 14;
/// For all mutating entries that fail open. It leaves time for their reinvocation.
const OPTIONAL_TIMEOUT_SECONDS: usize = 10;
/// For calls that wait for no plugin.
const SHORT_TIMEOUT_SECONDS: usize = 1;
/// Keeps a webhook's name, and a group's path, short.
const MAX_NAME: usize = 63;
const MAX_GROUP: usize = 32;

/// What all entries have in common.
#[derive(Clone, PartialEq)]
pub(super) struct Target {
    pub(super) installation: Installation,
    pub(super) endpoint: Endpoint,
    pub(super) ca_bundle: String,
    /// Signs the paths.
    pub(super) key: String,
    /// Whether the guard's validating entry is stored. It must be in effect before the mutating one.
    pub(super) has_validating_guard: bool,
}

impl Target {
    /// Returns the `webhooks` of the configuration of one phase.
    pub(super) fn entries(&self, phase: Phase, hooks: &[Hook]) -> Vec<Value> {
        let groups = group(phase, hooks);
        let optional =
            groups.iter().filter(|group| !group.first.fails_closed && !group.first.is_shadow).count();

        let mut entries = Vec::new();
        for (index, group) in groups.iter().enumerate() {
            let timeout = match group.first {
                hook if hook.is_shadow || hook.purpose == Purpose::Shares => SHORT_TIMEOUT_SECONDS,
                // These are called in turn. If Orlop hangs, they must not use up the request's time.
                hook if phase == Phase::Mutate && !hook.fails_closed => {
                    (OPTIONAL_TIMEOUT_SECONDS / optional).max(1)
                }
                _ => TIMEOUT_SECONDS,
            };
            entries.push(self.entry(phase, index, group, timeout));
        }

        if phase == Phase::Validate || self.has_validating_guard {
            entries.insert(0, guard::webhook(&self.installation, &self.client_config(GUARD_PATH)));
        }
        if phase == Phase::Validate {
            entries.push(probe::webhook(&self.installation.namespace, &self.client_config(probe::PATH)));
        }
        entries
    }

    fn entry(&self, phase: Phase, index: usize, group: &Group<'_>, timeout_seconds: usize) -> Value {
        let hook = group.first;
        let purpose = purpose_name(hook.purpose);
        let name = match group.plugins.as_slice() {
            [plugin] if plugin.len() <= MAX_NAME => format!("{plugin}.{purpose}.orlop.dev"),
            _ => format!("{purpose}-{}.orlop.dev", index + 1),
        };
        let path = format!("/{}/{purpose}/{}", phase_name(phase), group.plugins.join("/"));
        let converts = group.rules.iter().any(|rule| rule.api_versions != ["*"]);

        // Every plugin must see what other webhooks add, such as sidecars.
        let reinvocation = (phase == Phase::Mutate && !hook.is_shadow).then_some("IfNeeded");

        crate::without_nulls(json!({
            "timeoutSeconds": timeout_seconds,
            "reinvocationPolicy": reinvocation,
            "name": name,
            "clientConfig": self.client_config(&path),
            "admissionReviewVersions": ["v1"],
            "sideEffects": "NoneOnDryRun",
            "failurePolicy": if hook.fails_closed { "Fail" } else { "Ignore" },
            "matchPolicy": if converts { "Equivalent" } else { "Exact" },
            "rules": group.rules,
            "namespaceSelector": namespace_selector(hook),
            "objectSelector": hook.object_selector,
            "matchConditions": exemptions::conditions(&self.installation, hook),
        }))
    }

    fn client_config(&self, path: &str) -> Value {
        let path = signature::sign(path, &self.key);
        let bundle = BASE64_STANDARD.encode(&self.ca_bundle);
        match &self.endpoint {
            Endpoint::Service(name) => json!({
                "caBundle": bundle,
                "service": { "namespace": self.installation.namespace, "name": name, "path": path },
            }),
            Endpoint::Url(url) => {
                json!({ "caBundle": bundle, "url": format!("{}{path}", url.trim_end_matches('/')) })
            }
        }
    }
}

/// The plugins of one entry.
struct Group<'a> {
    first: &'a Hook,
    plugins: Vec<&'a str>,
    rules: Vec<WebhookRule<'a>>,
}

/// An item of an entry's `rules`.
#[derive(PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct WebhookRule<'a> {
    operations: Vec<&'a str>,
    api_groups: Vec<&'a str>,
    api_versions: Vec<&'a str>,
    resources: Vec<&'a String>,
    scope: &'a str,
}

impl Group<'_> {
    fn accepts(&self, hook: &Hook) -> bool {
        let settings = |hook: &Hook| Hook {
            plugin: String::new(),
            phases: Vec::new(),
            rules: Vec::new(),
            ..hook.clone()
        };
        self.plugins.len() < MAX_GROUP
            && filters::shared(&hook.rules).is_some_and(|it| Some(it) == filters::shared(&self.first.rules))
            && settings(self.first) == settings(hook)
            && exemptions::matches_all_groups(self.first) == exemptions::matches_all_groups(hook)
            && rules(hook).iter().all(|rule| self.rules.iter().all(|other| !versions_conflict(rule, other)))
    }
}

/// kube-apiserver converts a request only if no rule of the entry matches its own version.
fn versions_conflict(a: &WebhookRule<'_>, b: &WebhookRule<'_>) -> bool {
    let covers =
        |group: &&str| b.api_groups.iter().any(|other| *group == "*" || *other == "*" || other == group);
    a.api_versions != b.api_versions && a.api_groups.iter().any(covers)
}

/// The core group has only one version. Naming it would only keep plugins from sharing an entry.
fn versions(rule: &Rule) -> Vec<&str> {
    let named: Vec<_> = rule.versions().collect();
    if named.is_empty() || rule.api_groups == [""] { vec!["*"] } else { named }
}

fn group(phase: Phase, hooks: &[Hook]) -> Vec<Group<'_>> {
    // Shadows go last, so that they do not change how the other plugins are called.
    let mut hooks: Vec<_> = hooks.iter().filter(|hook| hook.phases.contains(&phase)).collect();
    hooks.sort_by_key(|hook| hook.is_shadow);

    let mut groups: Vec<Group<'_>> = Vec::new();
    for hook in hooks {
        let mut rules = rules(hook);
        if rules.is_empty() {
            continue;
        }

        // Mutating entries are called in order, so only neighbours can share one.
        let reach = if phase == Phase::Mutate { 1 } else { usize::MAX };
        if let Some(group) = groups.iter_mut().rev().take(reach).find(|group| group.accepts(hook)) {
            rules.retain(|rule| !group.rules.contains(rule));
            group.rules.append(&mut rules);
            group.plugins.push(&hook.plugin);
        } else {
            groups.push(Group { first: hook, plugins: vec![&hook.plugin], rules });
        }
    }
    groups
}

/// Unlike a manifest, a webhook's rule must not list a wildcard beside a value that it covers.
pub(super) fn rules(hook: &Hook) -> Vec<WebhookRule<'_>> {
    fn collapse(values: &[String]) -> Vec<&str> {
        if values.iter().any(|value| value == "*") {
            vec!["*"]
        } else {
            values.iter().map(String::as_str).collect()
        }
    }

    let mut rules = Vec::new();
    for rule in &hook.rules {
        let scope = match &hook.namespaces {
            Some(namespaces) if namespaces.is_empty() || rule.scope == "Cluster" => continue,
            Some(_) => "Namespaced",
            None => rule.scope.as_str(),
        };

        let (wildcards, plain): (Vec<_>, Vec<_>) = rule.resources.iter().partition(|name| name.contains('*'));
        for resources in wildcards.chunks(1).chain([plain.as_slice()]).filter(|names| !names.is_empty()) {
            let rule = WebhookRule {
                operations: collapse(&rule.operations),
                api_groups: collapse(&rule.api_groups),
                api_versions: versions(rule),
                resources: resources.to_vec(),
                scope,
            };
            if !rules.contains(&rule) {
                rules.push(rule);
            }
        }
    }
    rules
}

fn namespace_selector(hook: &Hook) -> Value {
    #[derive(Default, Serialize, Deserialize)]
    #[serde(default, rename_all = "camelCase")]
    struct Selector {
        #[serde(deserialize_with = "nullable")]
        match_expressions: Vec<Value>,
        #[serde(flatten)]
        rest: Map<String, Value>,
    }

    let selector = hook.namespace_selector.clone().filter(Value::is_object).unwrap_or_else(|| json!({}));
    let Some(namespaces) = &hook.namespaces else { return selector };

    // The API server rejects a malformed selector, and the hook is then widened.
    let Ok(mut confined) = Selector::deserialize(&selector) else { return selector };

    // kube-apiserver maintains this label.
    let names = json!({ "key": "kubernetes.io/metadata.name", "operator": "In", "values": namespaces });
    confined.match_expressions.push(names);
    json!(confined)
}

/// Returns the plugins that a stored entry calls.
pub(super) fn plugins(entry: &Entry) -> BTreeSet<String> {
    let address = signature::strip(entry.address());

    // A URL can have a path of its own.
    let call = address.match_indices('/').find_map(|(start, _)| parse_path(&address[start..]));
    call.map(|call| call.plugins).unwrap_or_default()
}

/// Parses `/PHASE/PURPOSE/PLUGIN/…`.
pub(super) fn parse_path(path: &str) -> Option<Call> {
    let segments: Vec<_> = path.split('/').collect();
    let ["", phase, purpose, plugins @ ..] = segments.as_slice() else { return None };

    Some(Call {
        phase: [Phase::Mutate, Phase::Validate].into_iter().find(|it| phase_name(*it) == *phase)?,
        purpose: [
            Purpose::Plugin,
            Purpose::Optional,
            Purpose::Candidate,
            Purpose::Shares,
            Purpose::Workloads,
        ]
        .into_iter()
        .find(|it| purpose_name(*it) == *purpose)?,
        plugins: (plugins.len() <= MAX_GROUP)
            .then(|| plugins.iter().map(|name| (*name).to_owned()).collect())?,
    })
}

const fn phase_name(phase: Phase) -> &'static str {
    match phase {
        Phase::Mutate => "mutate",
        Phase::Validate => "validate",
    }
}

const fn purpose_name(purpose: Purpose) -> &'static str {
    match purpose {
        Purpose::Plugin => "plugins",
        Purpose::Optional => "optional",
        Purpose::Candidate => "candidates",
        Purpose::Shares => "shares",
        Purpose::Workloads => "workloads",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hook(plugin: &str, fails_closed: bool) -> Hook {
        let rule = json!({ "operations": ["CREATE", "*"], "apiGroups": [""], "resources": ["pods", "*"] });
        Hook {
            plugin: plugin.to_owned(),
            phases: vec![Phase::Mutate, Phase::Validate],
            rules: vec![serde_json::from_value(rule).unwrap()],
            fails_closed,
            ..Hook::default()
        }
    }

    #[test]
    fn plugins_share_an_entry_only_if_that_keeps_their_order_and_failure_policy() {
        let shadow = Hook { is_shadow: true, ..hook("b", false) };
        let hooks = [hook("a", true), shadow, hook("c", true), hook("d", false), hook("e", true)];
        let grouped = |phase| Vec::from_iter(group(phase, &hooks).iter().map(|group| group.plugins.concat()));

        assert_eq!(grouped(Phase::Mutate), ["ac", "d", "e", "b"]);
        assert_eq!(grouped(Phase::Validate), ["ace", "d", "b"]);
    }

    #[test]
    fn plugins_share_an_entry_only_if_they_need_the_same_version() {
        let scaler = |plugin: &str, versions: &[&str]| {
            let rule = json!({ "operations": ["CREATE"], "apiGroups": ["autoscaling"], "apiVersions": versions,
                "resources": ["horizontalpodautoscalers"] });
            Hook { rules: vec![serde_json::from_value(rule).unwrap()], ..hook(plugin, true) }
        };
        let hooks = [scaler("a", &["v2"]), scaler("b", &[]), scaler("c", &["v2"]), hook("d", true)];

        let groups = group(Phase::Validate, &hooks);
        assert_eq!(Vec::from_iter(groups.iter().map(|group| group.plugins.concat())), ["ac", "bd"]);
        assert_eq!(groups[0].rules[0].api_versions, ["v2"]);
        assert_eq!(groups[1].rules[0].api_versions, ["*"]);
    }

    #[test]
    fn plugins_share_an_entry_only_if_they_exempt_the_same_namespaces() {
        let exempting = |plugin: &str, namespaces: &[&str]| {
            let mut hook = hook(plugin, true);
            hook.rules[0].filter.excluded_namespaces = namespaces.iter().map(|it| (*it).to_owned()).collect();
            hook
        };
        let hooks = [
            exempting("a", &["kube-system"]),
            exempting("b", &["dev-*", "ci"]),
            exempting("c", &[]),
            exempting("d", &["ci", "kube-system", "dev-*"]),
            exempting("e", &["ci"]),
        ];

        let groups = group(Phase::Validate, &hooks);
        assert_eq!(Vec::from_iter(groups.iter().map(|group| group.plugins.concat())), ["ac", "bd", "e"]);

        // The entry has the condition of its first plugin, which must not depend on that plugin's resources.
        assert_eq!(
            filters::condition(&hooks[4].rules).unwrap(),
            r#"!has(request.namespace) || (!(request.namespace == "ci"))"#
        );
    }

    #[test]
    fn workloads_have_their_own_entries_with_either_failure_policy() {
        let workloads = |plugin, fails_closed| Hook {
            purpose: Purpose::Workloads,
            phases: vec![Phase::Validate],
            ..hook(plugin, fails_closed)
        };
        let hooks = [hook("a", true), workloads("a", true), workloads("b", false), workloads("c", true)];

        let groups = group(Phase::Validate, &hooks);
        assert_eq!(Vec::from_iter(groups.iter().map(|group| group.plugins.concat())), ["a", "ac", "b"]);

        let call = parse_path("/validate/workloads/a/c").unwrap();
        assert_eq!((call.purpose, call.plugins.len()), (Purpose::Workloads, 2));
    }

    #[test]
    fn a_confined_plugin_matches_only_the_objects_in_its_namespaces() {
        let confined = Hook { namespaces: Some(["shop".to_owned()].into()), ..hook("a", true) };
        let expected = ["*", "pods"].map(|resource| {
            json!({ "operations": ["*"], "apiGroups": [""], "apiVersions": ["*"], "resources": [resource], "scope": "Namespaced" })
        });

        assert_eq!(json!(rules(&confined)), json!(expected));
        assert_eq!(namespace_selector(&confined)["matchExpressions"][0]["values"], json!(["shop"]));
        assert!(rules(&Hook { namespaces: Some([].into()), ..confined }).is_empty());
    }
}

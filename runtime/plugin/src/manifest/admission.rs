//! The manifest section of an admission plugin: which requests it receives, and with which context.

use super::policy::DeclaredPolicy;
use super::{ManifestError, check_len, check_text, check_texts, field};
use serde::{Deserialize, Serialize};
use serde_json::Value;

pub use super::filter::{Filter, Pattern};
pub use super::omissions::Omissions;

/// The requests and context that an admission plugin receives.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AdmissionManifest {
    /// `mutate`, `validate` or both.
    pub phases: Vec<Phase>,
    /// The plugin receives a request if at least one rule matches it.
    pub rules: Vec<Rule>,
    /// Top-level paths of the object that are sent, such as `metadata` and `spec.containers`;
    /// empty for the whole object.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub projection: Vec<String>,
    /// Whether updates carry the old object too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub old_object: bool,
    /// Whether the host may reuse an allowing verdict for an equal request. The verdict must depend only on the
    /// operation, the resource, the namespace (or the name, if there is no namespace), `object`, `old-object` and
    /// `context`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub memoize: bool,
    /// Whether the plugin receives only requests from nodes, that is, from users in the group `system:nodes`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub nodes_only: bool,
    /// Additional objects that the host looks up and passes with each request.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub context: Vec<ContextObject>,
    /// Keeps a built-in plugin from being loaded in every cluster. Any other plugin needs its object anyway.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub opt_in: Option<OptIn>,
    /// The scope and the mode that the source declares.
    #[serde(default, skip_serializing_if = "DeclaredPolicy::is_empty")]
    pub policy: DeclaredPolicy,
}

/// How a cluster opts in to a built-in plugin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OptIn {
    /// The plugin policy lists its name.
    Policy,
    /// Its Plugin object is created. From then on, a deleted object comes back unless it was disabled first.
    Object,
}

/// When the plugin is called.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Phase {
    /// May change the object.
    Mutate,
    /// Sees the final object and may deny the request.
    Validate,
}

/// Which requests match. `*` matches everything.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Rule {
    /// `CREATE`, `UPDATE`, `DELETE`, `CONNECT` or `*`.
    pub operations: Vec<String>,
    /// API groups. The empty string is the core group.
    pub api_groups: Vec<String>,
    /// The versions that the plugin understands. They do not affect matching: a request in another version is converted
    /// to the first one. If there is none apart from `*`, requests keep their version.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub api_versions: Vec<String>,
    /// `pods`, `pods/status`, `*` (no subresource), `*/*` (everything), `pods/*`, `*/scale`.
    pub resources: Vec<String>,
    /// `Namespaced`, `Cluster` or `*`.
    #[serde(default = "any_scope")]
    pub scope: String,
    /// Fields that are left out of the objects of requests for which this is the first matching rule.
    #[serde(default, skip_serializing_if = "Omissions::is_empty")]
    pub omit: Omissions,
    /// Whether the plugin denies none of these requests, unless a rule without this field matches them too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub fails_open: bool,
    /// Narrows the rule for requests, but not for audits.
    #[serde(default, skip_serializing_if = "Filter::is_empty")]
    pub filter: Filter,
}

impl Rule {
    /// Returns a rule for all operations, groups, resources and subresources.
    #[must_use]
    pub fn everything() -> Self {
        Self {
            operations: vec!["*".to_owned()],
            api_groups: vec!["*".to_owned()],
            api_versions: Vec::new(),
            resources: vec!["*/*".to_owned()],
            scope: any_scope(),
            omit: Omissions::default(),
            fails_open: false,
            filter: Filter::default(),
        }
    }
}

fn any_scope() -> String {
    "*".into()
}

/// An object, or all objects in a namespace, that the host passes with a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ContextObject {
    /// The key under which the plugin finds the object.
    pub name: String,
    /// `v1` or `group/version`.
    pub api_version: String,
    /// Plural name.
    pub resource: String,
    /// A template for the object's name. Each `{…}` is replaced by its first non-empty alternative. Alternatives are
    /// separated by `|` and can be the request's `namespace` or `name`, a path in the object such as
    /// `spec.serviceAccountName`, or a literal in single quotes. If absent, all objects in the request's namespace are
    /// passed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub object_name: Option<String>,
    /// Whether the object is cluster-scoped.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub cluster_scoped: bool,
    /// Whether to read from the store if the cache does not have the object.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub live: bool,
    /// Whether to skip the plugin if no such object exists.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub required: bool,
    /// Names to wait for, for up to 1.5 s, because a controller is about to create them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub wait_for: Vec<String>,
    /// Restricts the lookup to requests for these resources, such as `namespaces` or `pods/eviction`; the object is
    /// then fetched on demand. If empty, every request gets it from a cache that is maintained for the plugin.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub only_for: Vec<String>,
    /// The maximum number of objects in a list. The first ones by name are kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub most: Option<usize>,
}

impl ContextObject {
    /// Whether requests for this resource get the object.
    #[must_use]
    pub fn is_for(&self, resource: &str, subresource: &str) -> bool {
        let is_it = |only: &String| {
            let (of, sub) = only.split_once('/').unwrap_or((only, ""));
            of == resource && sub == subresource
        };
        self.only_for.is_empty() || self.only_for.iter().any(is_it)
    }

    /// Whether the lookup result `json` lacks a required object, so that the plugin is skipped.
    #[must_use]
    pub fn is_missing(&self, json: &[u8]) -> bool {
        self.required && matches!(json, b"null" | b"[]")
    }

    /// The paths into the request's object that [`Self::resolve`] reads.
    pub fn paths(&self) -> impl Iterator<Item = &str> {
        let template = self.object_name.as_deref().unwrap_or_default();
        let expressions = template.split('{').skip(1).filter_map(|rest| rest.split('}').next());
        let alternatives = expressions.flat_map(|expression| expression.split('|').map(str::trim));
        alternatives.filter(|word| !matches!(*word, "namespace" | "name" | "") && !word.starts_with('\''))
    }

    /// Returns the name to look up for a request, or `None` for all objects in the namespace. The name is empty if the
    /// request does not specify one.
    #[must_use]
    pub fn resolve(&self, namespace: &str, name: &str, object: &Value) -> Option<String> {
        let mut rest = self.object_name.as_deref()?;
        let mut out = String::new();
        while let Some((head, tail)) = rest.split_once('{') {
            out.push_str(head);
            let (expression, tail) = tail.split_once('}').unwrap_or((tail, ""));
            out.push_str(evaluate(expression, namespace, name, object));
            rest = tail;
        }
        out.push_str(rest);
        Some(out)
    }
}

fn evaluate<'a>(expression: &'a str, namespace: &'a str, name: &'a str, object: &'a Value) -> &'a str {
    let values = expression.split('|').map(|alternative| match alternative.trim() {
        "namespace" => namespace,
        "name" => name,
        quoted if quoted.starts_with('\'') => quoted.trim_matches('\''),
        path => path
            .split('.')
            .try_fold(object, |at, key| at.get(key))
            .and_then(Value::as_str)
            .unwrap_or_default(),
    });
    values.into_iter().find(|v| !v.is_empty()).unwrap_or_default()
}

const OPERATIONS: [&str; 5] = ["CREATE", "UPDATE", "DELETE", "CONNECT", "*"];

impl AdmissionManifest {
    pub(super) fn check(&self) -> Result<(), ManifestError> {
        if self.phases.is_empty() {
            return Err(field("admission.phases", "must name mutate, validate or both"));
        }
        check_len("admission.phases", self.phases.len())?;
        if self.rules.is_empty() {
            return Err(field("admission.rules", "must have at least one rule"));
        }
        check_len("admission.rules", self.rules.len())?;
        for (i, rule) in self.rules.iter().enumerate() {
            let at = |name: &str| format!("admission.rules[{i}].{name}");
            check_texts(&at("operations"), &rule.operations)?;
            check_texts(&at("apiGroups"), &rule.api_groups)?;
            check_texts(&at("apiVersions"), &rule.api_versions)?;
            check_texts(&at("resources"), &rule.resources)?;
            rule.filter.check(&at("filter"))?;
            if let Some(unknown) = rule.operations.iter().find(|o| !OPERATIONS.contains(&o.as_str())) {
                return Err(field(
                    at("operations"),
                    format!("\"{unknown}\" is not one of {}", OPERATIONS.join(", ")),
                ));
            }
            if rule.operations.is_empty() || rule.api_groups.is_empty() || rule.resources.is_empty() {
                return Err(field(at("*"), "operations, apiGroups and resources must not be empty"));
            }
            if !["Namespaced", "Cluster", "*"].contains(&rule.scope.as_str()) {
                return Err(field(at("scope"), "must be Namespaced, Cluster or *"));
            }
        }
        check_texts("admission.projection", &self.projection)?;
        check_len("admission.context", self.context.len())?;
        for (i, context) in self.context.iter().enumerate() {
            let at = |name: &str| format!("admission.context[{i}].{name}");
            check_text(&at("name"), &context.name)?;
            check_text(&at("apiVersion"), &context.api_version)?;
            check_text(&at("resource"), &context.resource)?;
            check_text(&at("objectName"), context.object_name.as_deref().unwrap_or_default())?;
            check_texts(&at("waitFor"), &context.wait_for)?;
            check_texts(&at("onlyFor"), &context.only_for)?;
            if context.name.is_empty() || context.resource.is_empty() || context.api_version.is_empty() {
                return Err(field(at("*"), "name, apiVersion and resource must not be empty"));
            }
            if self.context.iter().take(i).any(|c| c.name == context.name) {
                return Err(field(at("name"), format!("\"{}\" is listed twice", context.name)));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn named(template: &str) -> ContextObject {
        ContextObject {
            name: "c".into(),
            api_version: "v1".into(),
            resource: "serviceaccounts".into(),
            object_name: Some(template.into()),
            cluster_scoped: false,
            live: false,
            required: false,
            wait_for: Vec::new(),
            only_for: Vec::new(),
            most: None,
        }
    }

    #[test]
    fn context_may_be_for_some_resources_only() {
        let all = named("{name}");
        assert!(all.is_for("pods", "") && all.is_for("pods", "status"));
        let some = ContextObject { only_for: vec!["namespaces".into(), "pods/eviction".into()], ..all };
        assert!(some.is_for("namespaces", "") && some.is_for("pods", "eviction"));
        assert!(!some.is_for("pods", "") && !some.is_for("namespaces", "status"));
    }

    #[test]
    fn names_are_taken_from_the_request() {
        let pod = json!({ "spec": { "serviceAccount": "robot", "serviceAccountName": "" } });
        let resolve = |t: &str| named(t).resolve("shop", "web", &pod).unwrap();
        assert_eq!(resolve("{namespace}"), "shop");
        assert_eq!(resolve("a-{name}-{namespace}"), "a-web-shop");
        assert_eq!(resolve("{spec.serviceAccountName|spec.serviceAccount|'default'}"), "robot");
        assert_eq!(resolve("{spec.nothing|'default'}"), "default");
        assert_eq!(resolve("{spec.nothing}"), "");
        assert_eq!(resolve("{name"), "web");
        let paths = named("a-{name}-{spec.a | spec.b|'c'}{namespace}{spec.d}");
        assert_eq!(paths.paths().collect::<Vec<_>>(), ["spec.a", "spec.b", "spec.d"]);
        let all = ContextObject { object_name: None, ..named("") };
        assert_eq!(all.resolve("shop", "web", &pod), None);
    }
}

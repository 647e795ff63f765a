//! Matches requests against admission rules.
//!
//! Source: `apiserver/pkg/admission/plugin/webhook/predicates/rules`.

use orlop_apimachinery::Gvr;
use orlop_client::admission::Operation;
use orlop_registry::at;
use serde_json::Value;

/// A rule of a webhook.
#[derive(Debug)]
pub(crate) struct Rule {
    operations: Strings,
    groups: Strings,
    versions: Strings,
    /// Pairs of resource and subresource. The subresource is empty for the object itself.
    resources: Vec<(Box<str>, Box<str>)>,
    scope: Scope,
}

type Strings = Vec<Box<str>>;

#[derive(Debug)]
enum Scope {
    All,
    Cluster,
    Namespaced,
}

fn strings(rule: &Value, key: &str) -> Strings {
    let items = at(rule, &[key]).and_then(Value::as_array).into_iter().flatten();
    items.filter_map(Value::as_str).map(Into::into).collect()
}

fn covers(pattern: &str, text: &str) -> bool {
    pattern == "*" || pattern == text
}

fn any(patterns: &[Box<str>], text: &str) -> bool {
    patterns.iter().any(|pattern| covers(pattern, text))
}

impl Rule {
    pub(crate) fn read(rule: &Value) -> Self {
        let resources = strings(rule, "resources");
        Self {
            operations: strings(rule, "operations"),
            groups: strings(rule, "apiGroups"),
            versions: strings(rule, "apiVersions"),
            resources: resources
                .iter()
                .map(|resource| resource.split_once('/').unwrap_or((resource, "")))
                .map(|(name, sub)| (name.into(), sub.into()))
                .collect(),
            scope: match rule.get("scope").and_then(Value::as_str) {
                Some("Cluster") => Scope::Cluster,
                Some("Namespaced") => Scope::Namespaced,
                _ => Scope::All,
            },
        }
    }

    /// `namespaced` specifies whether the object is namespaced.
    pub(crate) fn matches(
        &self,
        operation: Operation,
        gvr: &Gvr,
        subresource: &str,
        namespaced: bool,
    ) -> bool {
        let in_scope = match self.scope {
            Scope::All => true,
            Scope::Cluster => !namespaced,
            Scope::Namespaced => namespaced,
        };
        in_scope
            && any(&self.operations, operation.as_str())
            && any(&self.groups, &gvr.group)
            && any(&self.versions, &gvr.version)
            && self
                .resources
                .iter()
                .any(|(name, sub)| covers(name, &gvr.resource) && covers(sub, subresource))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[track_caller]
    fn check(resources: &[&str], matched: &[&str]) {
        let rule = Rule::read(&json!({"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["*"],
            "resources": resources, "scope": "Namespaced"}));
        let all = ["pods", "pods/status", "pods/exec", "services", "services/status"];
        let matches = |resource: &&&str| {
            let (name, sub) = resource.split_once('/').unwrap_or((resource, ""));
            let gvr = Gvr { group: "".into(), version: "v1".into(), resource: name.to_owned().into() };
            rule.matches(Operation::Create, &gvr, sub, true)
        };
        assert_eq!(all.iter().filter(matches).copied().collect::<Vec<_>>(), matched, "{resources:?}");
    }

    #[test]
    fn wildcards_match_resources_or_subresources() {
        check(&["pods"], &["pods"]);
        check(&["*"], &["pods", "services"]);
        check(&["pods/*"], &["pods", "pods/status", "pods/exec"]);
        check(&["*/status"], &["pods/status", "services/status"]);
        check(&["*/*"], &["pods", "pods/status", "pods/exec", "services", "services/status"]);
    }

    #[test]
    fn all_fields_of_a_rule_must_match() {
        let rule = json!({"operations": ["CREATE", "DELETE"], "apiGroups": ["apps"], "apiVersions": ["v1"],
            "resources": ["*"], "scope": "Cluster"});
        let rule = Rule::read(&rule);
        let matches = |operation, group: &'static str, version: &'static str, namespaced| {
            rule.matches(operation, &Gvr::new(group, version, "x"), "", namespaced)
        };
        assert!(matches(Operation::Delete, "apps", "v1", false));
        assert!(!matches(Operation::Update, "apps", "v1", false));
        assert!(!matches(Operation::Create, "", "v1", false));
        assert!(!matches(Operation::Create, "apps", "v2", false));
        assert!(!matches(Operation::Create, "apps", "v1", true));
    }
}

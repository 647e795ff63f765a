//! `admission.policy`: the settings that a policy declares in its source. A field of the Plugin's spec replaces each.

use super::{ManifestError, check_len, check_text, field};
use orlop_apimachinery::selector::{Operator, Requirement, Selector, SelectorError};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

/// The maximum length of a namespace's name.
const MAX_PATTERN: usize = 63;

/// A flag or an option has a value that its setting lacks. The user must correct it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{found:?} is not one of {}", .expected.join(", ").to_lowercase())]
pub struct UnknownValue {
    found: String,
    expected: &'static [&'static str],
}

/// Defines the enum of a setting. Objects and manifests spell its values like the variants.
macro_rules! setting {
    ($(#[$doc:meta])* $name:ident { $($(#[$attribute:meta])* $variant:ident,)+ }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
        pub enum $name {
            $($(#[$attribute])* $variant,)+
        }

        impl $name {
            /// Returns the value as a Plugin's spec has it.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => stringify!($variant),)+
                }
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.as_str())
            }
        }

        impl FromStr for $name {
            type Err = UnknownValue;

            fn from_str(text: &str) -> Result<Self, UnknownValue> {
                let value = [$(Self::$variant),+].into_iter().find(|it| it.as_str().eq_ignore_ascii_case(text));
                value.ok_or_else(|| UnknownValue { found: text.to_owned(), expected: &[$(stringify!($variant)),+] })
            }
        }
    };
}

setting! {
    /// What happens to a request that violates the policy.
    Mode {
        /// It is rejected.
        #[default]
        Deny,
        /// It is admitted with a warning.
        Warn,
    }
}

setting! {
    /// What happens to a workload whose pod template violates a check of pods.
    Workloads {
        /// It is admitted with a warning, because a later mutation may repair its pods.
        #[default]
        Warn,
        /// It is rejected.
        Deny,
        /// Templates are not checked.
        Ignore,
    }
}

setting! {
    /// What happens to an update of an object that already violates the policy.
    ExistingViolations {
        /// It must remove the violations.
        #[default]
        Deny,
        /// It passes if it adds no violation.
        Allow,
    }
}

setting! {
    /// What happens to a request for which the policy fails.
    FailurePolicy {
        /// It is rejected.
        #[default]
        Fail,
        /// It is admitted without the policy.
        Ignore,
    }
}

/// The declared settings. The default declares nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct DeclaredPolicy {
    /// See [`Mode`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mode: Option<Mode>,
    /// See [`Workloads`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub workloads: Option<Workloads>,
    /// See [`ExistingViolations`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub existing_violations: Option<ExistingViolations>,
    /// The operator's plugin policy takes precedence, too.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure_policy: Option<FailurePolicy>,
    /// Patterns of the namespaces that are checked. Unlike `spec.namespaces`, they do not confine the plugin.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespaces: Option<Vec<String>>,
    /// Patterns of the namespaces that are not checked.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub exempt_namespaces: Vec<String>,
    /// The field of the configuration that has those patterns instead.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exempt_namespaces_from: Option<String>,
    /// In the syntax of `kubectl --selector`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace_selector: Option<String>,
    /// In the same syntax.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub object_selector: Option<String>,
}

impl DeclaredPolicy {
    /// Whether nothing is declared.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the `default` that the schema has for the field that `exemptNamespacesFrom` names.
    #[must_use]
    pub fn default_exemptions<'s>(&self, config_schema: Option<&'s Value>) -> Option<&'s Value> {
        properties(config_schema?)?.get(self.exempt_namespaces_from.as_ref()?)?.get("default")
    }

    pub(super) fn check(&self, config_schema: Option<&Value>) -> Result<(), ManifestError> {
        if self.namespaces.as_ref().is_some_and(Vec::is_empty) {
            return Err(field(path("namespaces"), "must not be empty; omit it for all namespaces"));
        }
        let namespaces = self.namespaces.as_deref().unwrap_or_default();
        for (name, patterns) in
            [("namespaces", namespaces), ("exemptNamespaces", &self.exempt_namespaces[..])]
        {
            check_len(&path(name), patterns.len())?;
            check_patterns(patterns).map_err(|error| field(path(name), error.to_string()))?;
        }

        for (name, selector) in
            [("namespaceSelector", &self.namespace_selector), ("objectSelector", &self.object_selector)]
        {
            let Some(selector) = selector else { continue };
            check_text(&path(name), selector)?;
            label_selector(selector).map_err(|error| {
                field(path(name), format!("is not a label selector such as env=prod,!legacy: {error}"))
            })?;
        }

        self.check_exempt_namespaces_from(config_schema)
    }

    fn check_exempt_namespaces_from(&self, config_schema: Option<&Value>) -> Result<(), ManifestError> {
        let Some(name) = &self.exempt_namespaces_from else { return Ok(()) };
        let path = path("exemptNamespacesFrom");
        check_text(&path, name)?;

        if !self.exempt_namespaces.is_empty() {
            return Err(field(path, "cannot be combined with exemptNamespaces; remove one of them"));
        }

        // A schema that lists no properties accepts any.
        let is_accepted = |schema| properties(schema).is_none_or(|properties| properties.get(name).is_some());
        if name.is_empty() || !config_schema.is_some_and(is_accepted) {
            let message = format!("the plugin's configuration has no field {name:?}; add it to configSchema");
            return Err(field(path, message));
        }

        let default = self.default_exemptions(config_schema).map(parse_patterns).transpose();
        default.map(drop).map_err(|error| field(path, format!("the default of {name}: {error}")))
    }
}

fn path(name: &str) -> String {
    format!("admission.policy.{name}")
}

fn properties(schema: &Value) -> Option<&Value> {
    schema.get("properties")
}

/// An invalid list of namespaces. Its author must correct it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PatternError {
    /// It has another type.
    #[error("must be a list of names or patterns, such as [prod-eu, \"prod-*\"]")]
    NotAList,
    /// An entry matches no namespace, for example because it is two names with a comma.
    #[error("`{0}` must be one name or pattern, such as prod-eu or prod-*")]
    Entry(String),
}

/// Checks that each entry is the name of a namespace, with `*` anywhere.
///
/// # Errors
/// For the first entry that is not.
pub fn check_patterns(patterns: &[String]) -> Result<(), PatternError> {
    let is_valid = |pattern: &str| {
        (1..=MAX_PATTERN).contains(&pattern.len())
            && pattern.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'*'))
            && !pattern.starts_with('-')
            && !pattern.ends_with('-')
    };

    let invalid = patterns.iter().find(|pattern| !is_valid(pattern));
    invalid.map_or(Ok(()), |pattern| Err(PatternError::Entry(super::cut(pattern))))
}

/// Returns the patterns in a field of a configuration. `null` has none.
///
/// # Errors
/// See [`PatternError`].
pub fn parse_patterns(value: &Value) -> Result<Vec<String>, PatternError> {
    let patterns = Option::<Vec<String>>::deserialize(value).map_err(|_| PatternError::NotAList)?;
    let patterns = patterns.unwrap_or_default();
    check_patterns(&patterns)?;
    Ok(patterns)
}

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct LabelSelector<'a> {
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    match_labels: BTreeMap<&'a str, &'a str>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    match_expressions: Vec<Expression<'a>>,
}

#[derive(Serialize)]
struct Expression<'a> {
    key: &'a str,
    operator: &'static str,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    values: &'a [Box<str>],
}

/// Converts a selector in the syntax of `kubectl --selector` to a `LabelSelector`. An empty one selects everything.
///
/// # Errors
/// If it is malformed, or compares numbers, which a `LabelSelector` cannot.
pub fn label_selector(text: &str) -> Result<Value, SelectorError> {
    let selector = Selector::parse(text)?;

    let mut converted = LabelSelector::default();
    for Requirement { key, operator, values } in selector.requirements() {
        let operator = match (operator, values.as_slice()) {
            (Operator::Equals, [value]) if !converted.match_labels.contains_key(&**key) => {
                converted.match_labels.insert(key, value);
                continue;
            }
            (Operator::Equals | Operator::In, _) => "In",
            (Operator::NotEquals | Operator::NotIn, _) => "NotIn",
            (Operator::Exists, _) => "Exists",
            (Operator::DoesNotExist, _) => "DoesNotExist",
            (Operator::GreaterThan | Operator::LessThan, _) => {
                return Err(SelectorError(format!("< and > are not supported; write `{key} in (1,2)`")));
            }
        };
        converted.match_expressions.push(Expression { key, operator, values });
    }
    Ok(json!(converted))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Manifest;

    fn parse(policy: &Value) -> Result<Manifest, ManifestError> {
        let rules = json!([{ "operations": ["CREATE"], "apiGroups": [""], "resources": ["pods"] }]);
        let manifest = json!({
            "manifestVersion": 1, "name": "p", "kind": "admission", "world": "orlop:admission/admission@2.0.0",
            "configSchema": { "properties": { "good": { "default": ["kube-*"] }, "bad": { "default": "a" } } },
            "admission": { "phases": ["validate"], "rules": rules, "policy": policy },
        });
        Manifest::parse(manifest.to_string().as_bytes())
    }

    #[test]
    fn only_what_is_declared_is_written() {
        let written = |policy: &Value| json!(parse(policy).unwrap().admission).get("policy").cloned();
        assert_eq!(written(&json!({})), None);

        let all = json!({
            "mode": "Warn", "workloads": "Ignore", "existingViolations": "Allow", "failurePolicy": "Fail",
            "namespaces": ["team-*-prod"], "exemptNamespacesFrom": "good",
            "namespaceSelector": "env=prod", "objectSelector": "!legacy",
        });
        assert_eq!(written(&all), Some(all));
    }

    #[test]
    fn errors_name_the_setting() {
        for (policy, expected) in [
            (json!({ "mode": "warn" }), "admission.policy.mode: unknown variant `warn`"),
            (json!({ "mod": "Warn" }), "unknown field `mod`"),
            (json!({ "namespaces": [] }), "omit it for all namespaces"),
            (json!({ "namespaces": ["Prod"] }), "`Prod` must be one name or pattern"),
            (json!({ "exemptNamespaces": ["a,b"] }), "admission.policy.exemptNamespaces"),
            (json!({ "exemptNamespaces": ["a"], "exemptNamespacesFrom": "good" }), "cannot be combined"),
            (json!({ "exemptNamespacesFrom": "other" }), "has no field \"other\""),
            (json!({ "exemptNamespacesFrom": "bad" }), "the default of bad: must be a list"),
            (json!({ "namespaceSelector": "a in" }), "admission.policy.namespaceSelector"),
            (json!({ "objectSelector": "a>1" }), "< and > are not supported"),
        ] {
            let error = parse(&policy).unwrap_err().to_string();
            assert!(error.contains(expected), "{policy}: {error}");
        }
    }

    #[test]
    fn flags_ignore_case() {
        assert_eq!("warn".parse(), Ok(Mode::Warn));
        assert_eq!("ALLOW".parse(), Ok(ExistingViolations::Allow));

        let error = "audit".parse::<Workloads>().unwrap_err();
        assert_eq!(error.to_string(), "\"audit\" is not one of warn, deny, ignore");
    }

    #[test]
    fn a_selector_keeps_all_of_its_requirements() {
        assert_eq!(label_selector("").unwrap(), json!({}));

        let expressions = json!([
            { "key": "a", "operator": "In", "values": ["c"] },
            { "key": "d", "operator": "NotIn", "values": ["e"] },
            { "key": "f", "operator": "Exists" },
            { "key": "g", "operator": "DoesNotExist" },
        ]);
        assert_eq!(
            label_selector("a=b,a=c,d!=e,f,!g").unwrap(),
            json!({ "matchLabels": { "a": "b" }, "matchExpressions": expressions })
        );
    }
}

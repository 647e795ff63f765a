//! Changes the settings that the host applies for a policy: its mode, its scope and its failure policy.

use crate::Session;
use crate::draft::DraftSpec;
use anyhow::{Context, Result, ensure};
use orlop_client::DynamicApi;
use orlop_plugin::Kind;
use orlop_plugin::manifest::policy::{ExistingViolations, Mode, Workloads, check_patterns};
use orlop_plugin_set::object::PluginSpec;
use orlop_plugin_set::settings::label_selector;
use orlop_types::resources::PLUGINS;
use serde::Serialize;
use serde_json::{Map, Value, json};

/// What happens to a request if the plugin fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum FailurePolicy {
    Fail,
    Ignore,
}

/// The flags of `orlop plugin apply`. One that is `None` keeps its field. An empty list or selector sets an empty field,
/// which also replaces what the source declares.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PolicyFlags {
    pub mode: Option<Mode>,
    pub workloads: Option<Workloads>,
    pub existing_violations: Option<ExistingViolations>,
    pub failure_policy: Option<FailurePolicy>,
    pub exempt_namespaces: Option<Vec<String>>,
    /// In the syntax of kubectl.
    pub namespace_selector: Option<String>,
    /// In the syntax of kubectl.
    pub object_selector: Option<String>,
}

/// The fields of the spec that are replaced.
#[derive(Debug, Default)]
pub(crate) struct PolicyChange(Map<String, Value>);

impl PolicyFlags {
    /// # Errors
    /// If a value is invalid, or this kind of plugin does not have the setting.
    pub(crate) fn to_change(&self, kind: Kind) -> Result<PolicyChange> {
        ensure!(
            kind == Kind::Admission
                || *self == Self { failure_policy: self.failure_policy, ..Self::default() },
            "--mode, --workloads, --existing-violations, --exempt-namespaces and the selectors are only for admission \
             plugins, not for {kind} plugins"
        );

        let selector = |flag: &str, text: &Option<String>| match text.as_deref().map(str::trim) {
            None => Ok(Value::Null),
            Some("") => Ok(json!({})),
            Some(text) => label_selector(text).with_context(|| format!("{flag} `{text}`")),
        };
        let fields = [
            ("mode", json!(self.mode)),
            ("workloads", json!(self.workloads)),
            ("existingViolations", json!(self.existing_violations)),
            ("failurePolicy", json!(self.failure_policy)),
            ("exemptNamespaces", json!(self.exempt_namespaces.as_deref().map(patterns).transpose()?)),
            ("namespaceSelector", selector("--namespace-selector", &self.namespace_selector)?),
            ("objectSelector", selector("--object-selector", &self.object_selector)?),
        ];

        let given = fields.into_iter().filter(|(_, value)| !value.is_null());
        Ok(PolicyChange(given.map(|(key, value)| (key.to_owned(), value)).collect()))
    }
}

impl PolicyChange {
    pub(crate) fn apply(&self, spec: &mut DraftSpec) {
        spec.other.extend(self.0.clone());
    }
}

/// Warns if an earlier `--mode warn` is still in effect.
pub(crate) async fn note_kept_mode(session: &Session, name: &str) -> Result<()> {
    let stored = DynamicApi::dynamic(&session.client, &PLUGINS, "").get(name).await?;
    if PluginSpec::of(&stored).is_ok_and(|spec| spec.mode == Some(Mode::Warn)) {
        session
            .progress()
            .warning(&format!("{name} still only warns; to enforce it, apply it with --mode deny"));
    }
    Ok(())
}

fn patterns(given: &[String]) -> Result<Vec<String>> {
    let trimmed = given.iter().map(|pattern| pattern.trim().to_owned());
    let patterns: Vec<_> = trimmed.filter(|pattern| !pattern.is_empty()).collect();

    check_patterns(&patterns).context("--exempt-namespaces")?;
    Ok(patterns)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde::Deserialize;

    fn applied(spec: &Value, flags: &PolicyFlags) -> Value {
        let mut spec = DraftSpec::deserialize(spec).unwrap();
        flags.to_change(Kind::Admission).unwrap().apply(&mut spec);
        spec.to_value()
    }

    #[test]
    fn a_flag_replaces_its_field_and_keeps_the_others() {
        let spec = json!({ "mode": "Warn", "workloads": "Ignore", "exemptNamespaces": ["a"] });
        assert_eq!(applied(&spec, &PolicyFlags::default()), spec);

        let flags = PolicyFlags {
            mode: Some(Mode::Deny),
            existing_violations: Some(ExistingViolations::Allow),
            failure_policy: Some(FailurePolicy::Ignore),
            exempt_namespaces: Some(vec!["b-*".into(), " c".into()]),
            object_selector: Some("a=b".into()),
            ..PolicyFlags::default()
        };
        let expected = json!({
            "mode": "Deny", "workloads": "Ignore", "existingViolations": "Allow", "failurePolicy": "Ignore",
            "exemptNamespaces": ["b-*", "c"], "objectSelector": label_selector("a=b").unwrap(),
        });
        assert_eq!(applied(&spec, &flags), expected);
    }

    #[test]
    fn an_empty_value_clears_a_list_or_a_selector() {
        let spec = json!({ "exemptNamespaces": ["a"], "namespaceSelector": { "matchLabels": { "a": "b" } } });
        let flags = PolicyFlags {
            exempt_namespaces: Some(vec![String::new()]),
            namespace_selector: Some(String::new()),
            ..PolicyFlags::default()
        };

        assert_eq!(applied(&spec, &flags), json!({ "exemptNamespaces": [], "namespaceSelector": {} }));
    }

    #[test]
    fn an_error_names_the_flag() {
        let none = PolicyFlags::default;
        for (flags, kind, expected) in [
            (
                PolicyFlags { exempt_namespaces: Some(vec!["a b".into()]), ..none() },
                Kind::Admission,
                "--exempt",
            ),
            (PolicyFlags { object_selector: Some("a in (".into()), ..none() }, Kind::Admission, "--object"),
            (PolicyFlags { mode: Some(Mode::Warn), ..none() }, Kind::Scheduler, "only for admission"),
        ] {
            let error = flags.to_change(kind).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}

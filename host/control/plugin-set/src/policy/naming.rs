//! Which plugin a name in the policy refers to.
//!
//! A plugin has two names, that of its object and that in its manifest, and the policy may use either. A plugin's
//! author chooses both, so a name that belongs to one plugin never refers to another.

use super::{PluginPolicy, signature};
use orlop_plugin::{Kind, did_you_mean};
use orlop_types::nullable;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;
use std::collections::BTreeMap;

/// The names of a plugin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PluginName<'a> {
    /// The name of its Plugin object, such as `pod-security`.
    pub object: &'a str,
    /// The name in its manifest, such as `PodSecurity`.
    pub manifest: &'a str,
}

/// A plugin that is built in or has an object, whether or not it runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InstalledPlugin {
    pub object: String,
    /// The name in its manifest, which is empty until that has been read.
    pub manifest: String,
    pub kind: Option<Kind>,
}

impl InstalledPlugin {
    pub fn name(&self) -> PluginName<'_> {
        PluginName { object: &self.object, manifest: &self.manifest }
    }
}

/// The names that more than one plugin could have, each with the object of the plugin that it refers to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Owners(BTreeMap<String, String>);

impl<'a> FromIterator<(&'a str, &'a str)> for Owners {
    fn from_iter<I: IntoIterator<Item = (&'a str, &'a str)>>(pairs: I) -> Self {
        Self(pairs.into_iter().map(|(name, object)| (name.to_owned(), object.to_owned())).collect())
    }
}

impl Owners {
    /// Returns the names that refer to a plugin. The later one takes precedence.
    pub(super) fn names_of<'a>(&self, plugin: PluginName<'a>) -> impl Iterator<Item = &'a str> {
        let object = (plugin.object != plugin.manifest).then_some(plugin.object);
        let is_own = move |name: &&str| self.0.get(*name).is_none_or(|owner| owner == plugin.object);
        object.into_iter().chain([plugin.manifest]).filter(is_own)
    }

    pub(super) fn refers_to(&self, name: &str, plugin: PluginName<'_>) -> bool {
        self.names_of(plugin).any(|own| own == name)
    }

    /// Returns both names of the built-in plugin with this name in its manifest.
    pub(super) fn builtin<'a>(&'a self, manifest: &'a str) -> PluginName<'a> {
        PluginName { object: self.0.get(manifest).map_or(manifest, String::as_str), manifest }
    }
}

/// The parts of a PluginPolicy's spec that name plugins.
#[derive(Default, Deserialize)]
#[serde(default)]
struct NamesInSpec {
    #[serde(deserialize_with = "nullable")]
    admission: AdmissionNames,
    #[serde(deserialize_with = "nullable")]
    plugins: BTreeMap<String, Option<IgnoredAny>>,
    #[serde(deserialize_with = "nullable")]
    signatures: SignatureNames,
}

#[derive(Default, Deserialize)]
struct AdmissionNames {
    order: Option<Vec<String>>,
    disabled: Option<Vec<String>>,
}

#[derive(Default, Deserialize)]
struct SignatureNames {
    rules: Option<Vec<RuleNames>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct RuleNames {
    plugins: Option<Vec<String>>,
    require_signature: Option<bool>,
}

impl PluginPolicy {
    /// Describes each name in the spec of the PluginPolicy object that has no effect.
    pub fn ineffective_names(&self, spec: &Value, installed: &[InstalledPlugin]) -> Vec<String> {
        let spec = match NamesInSpec::deserialize(spec) {
            Ok(spec) => spec,
            Err(error) => return vec![format!("cannot check the names in the spec: {error}")],
        };

        let mut found = Vec::new();
        let mut find = |path: &str, name: &str, check: &dyn Fn(&InstalledPlugin) -> Option<String>| {
            let problem = match installed.iter().find(|it| self.owners.refers_to(name, it.name())) {
                Some(plugin) => check(plugin),
                None => {
                    let known = installed.iter().flat_map(|it| [it.manifest.as_str(), it.object.as_str()]);
                    Some(format!("matches no plugin{}", did_you_mean(name, known)))
                }
            };
            found.extend(problem.map(|problem| format!("spec.{path}: {name} {problem}")));
        };

        for (list, names) in [("order", &spec.admission.order), ("disabled", &spec.admission.disabled)] {
            for name in names.iter().flatten() {
                find(&format!("admission.{list}"), name, &|plugin| {
                    let is_other = plugin.kind.is_some_and(|kind| kind != Kind::Admission);
                    is_other.then(|| "is not an admission plugin".to_owned())
                });
            }
        }
        for name in spec.plugins.keys() {
            find("plugins", name, &|plugin| {
                let is_overridden = plugin.manifest != *name
                    && spec.plugins.get(&plugin.manifest).is_some_and(Option::is_some);
                is_overridden
                    .then(|| format!("is the same plugin as {}, which overrides it", plugin.manifest))
            });
        }
        for (index, rule) in spec.signatures.rules.iter().flatten().enumerate() {
            let names = rule.plugins.iter().flatten().map(String::as_str);
            for name in names.filter(|name| !signature::is_pattern(name)) {
                find(&format!("signatures.rules[{index}].plugins"), name, &|plugin| {
                    let is_ignored = rule.require_signature == Some(false) && plugin.object != name;
                    is_ignored
                        .then(|| format!("can be exempted only by its object's name, {}", plugin.object))
                });
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::merged;
    use super::*;
    use crate::FailurePolicy;
    use serde_json::json;

    const POD_SECURITY: PluginName<'_> = PluginName { object: "pod-security", manifest: "PodSecurity" };
    const MINE: PluginName<'_> = PluginName { object: "my-rule", manifest: "Mine" };

    #[test]
    fn the_object_overrides_the_file_under_either_name() {
        for (in_file, in_object) in [("PodSecurity", "pod-security"), ("pod-security", "PodSecurity")] {
            let file = format!("plugins: {{{in_file}: {{failurePolicy: Ignore, config: {{a: 1, b: 1}}}}}}");
            let policy = merged(&file, &json!({"plugins": {in_object: {"config": {"b": 2}}}})).unwrap();

            assert_eq!(policy.rule(POD_SECURITY).config, Some(json!({"a": 1, "b": 2})));
            assert_eq!(policy.failure_policy(POD_SECURITY, None), FailurePolicy::Ignore);
        }
    }

    #[test]
    fn admission_plugins_are_ordered_and_disabled_by_their_objects_names() {
        let policy =
            merged("admission: {order: [my-rule, pod-security], userPlugins: false}", &json!({})).unwrap();
        assert!(policy.calls(MINE, false));
        assert!(policy.position(MINE) < policy.position(POD_SECURITY));

        let policy = merged("admission: {disabled: [my-rule, pod-security]}", &json!({})).unwrap();
        assert!(!policy.calls(MINE, false) && !policy.calls(POD_SECURITY, true));
        assert_eq!(policy.risks().map(|(name, _)| name).collect::<Vec<_>>(), ["PodSecurity"]);
    }

    #[test]
    fn a_custom_plugin_does_not_get_the_settings_of_another() {
        let file = "plugins: {pod-security: {config: {a: 1}}}\nadmission: {disabled: [pod-security]}";
        let policy = merged(file, &json!({})).unwrap();
        let namesake = PluginName { object: "other", manifest: "pod-security" };

        assert_eq!(policy.rule(namesake).config, None);
        assert!(policy.calls(namesake, false));
    }

    #[test]
    fn names_without_an_effect_are_described() {
        let installed = [(POD_SECURITY, Kind::Admission), (MINE, Kind::Scheduler)].map(|(name, kind)| {
            InstalledPlugin { object: name.object.into(), manifest: name.manifest.into(), kind: Some(kind) }
        });
        let spec = json!({
            "admission": {"disabled": ["Mine", "pod-security"]},
            "plugins": {"Mine": {}, "Podsecurity": {}, "my-rule": {}},
            "signatures": {"rules": [{"plugins": ["team-*", "Mine", "my-rule"], "requireSignature": false}]},
        });

        assert_eq!(
            merged("", &spec).unwrap().ineffective_names(&spec, &installed),
            [
                "spec.admission.disabled: Mine is not an admission plugin",
                "spec.plugins: Podsecurity matches no plugin; did you mean `PodSecurity`?",
                "spec.plugins: my-rule is the same plugin as Mine, which overrides it",
                "spec.signatures.rules[0].plugins: Mine can be exempted only by its object's name, my-rule",
            ]
        );
    }
}

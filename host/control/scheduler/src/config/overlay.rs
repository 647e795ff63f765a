//! Merges SchedulerProfile objects into the configuration file.
//!
//! An object extends the profile of the same name, or creates it. If both name a plugin, the file wins.

use super::aliases::rename;
use super::{ConfigError, File, FileProfile, invalid};
use orlop_apimachinery::json::items;
use orlop_plugin_api::{ProfileRemark, RemarkReason};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

const SAMPLING: &str = "percentageOfNodesToScore";

/// The settings of each profile's object that have no effect.
pub(crate) type Remarks = BTreeMap<String, BTreeSet<ProfileRemark>>;

fn overridden(name: &str, message: String) -> ProfileRemark {
    ProfileRemark { message, name: name.to_owned(), reason: RemarkReason::Overridden, revision: None }
}

fn not_active(name: &str) -> ProfileRemark {
    let message = format!("{name} is not an active scheduler plugin");
    ProfileRemark { message, name: name.to_owned(), reason: RemarkReason::NotActive, revision: None }
}

/// Specs by the name of their profile.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Overlays(BTreeMap<String, Value>);

impl Overlays {
    /// Sets or removes the spec of a profile.
    pub(crate) fn set(&mut self, name: &str, spec: Option<&Value>) -> Result<(), ConfigError> {
        let Some(spec) = spec else {
            self.0.remove(name);
            return Ok(());
        };
        let mut pruned = spec.clone();
        orlop_yaml::remove_nulls(&mut pruned);
        let profile: FileProfile =
            serde_json::from_value(pruned).map_err(|e| invalid("spec", e.to_string()))?;
        if profile.scheduler_name.as_ref().is_some_and(|message| message != name) {
            return Err(invalid("spec.schedulerName", "must match the object's name or be omitted"));
        }
        // Validate the object on its own, so that errors refer to paths in the object.
        let named: Vec<String> =
            profile.plugins.sets().iter().flat_map(|set| &set.enabled).map(|p| p.name.clone()).collect();
        let defaults = super::DEFAULT_PLUGINS.map(|(name, _)| name.to_owned());
        super::resolve(&profile, "spec", &[&named[..], &defaults].concat())?;
        self.0.insert(name.to_owned(), spec.clone());
        Ok(())
    }

    /// Returns the specs with the aliases of plugins replaced.
    pub(crate) fn renamed(&self, aliases: &BTreeMap<String, String>) -> Self {
        let mut renamed = self.clone();
        for spec in renamed.0.values_mut() {
            rename(spec, aliases);
        }
        renamed
    }

    /// Returns the merged configuration as text. `is_file` is false if `text` is the built-in configuration. `known`
    /// lists the existing plugins.
    pub(crate) fn upon(
        &self,
        text: &str,
        is_file: bool,
        known: &[String],
    ) -> Result<(String, Remarks), ConfigError> {
        let mut remarks = Remarks::new();
        if self.0.is_empty() {
            return Ok((text.to_owned(), remarks));
        }
        orlop_yaml::from_str::<File>(text).map_err(ConfigError::Malformed)?;
        let mut whole: Value = orlop_yaml::from_str(text).map_err(ConfigError::Malformed)?;
        edit(&mut whole, &["profiles"], |profiles| {
            if profiles.is_empty() {
                profiles.push(json!({}));
            }
            for (name, spec) in &self.0 {
                let is_it = |p: &Value| p["schedulerName"].as_str().unwrap_or("default-scheduler") == name;
                if !profiles.iter().any(is_it) {
                    profiles.push(json!({ "schedulerName": name }));
                }
                if let Some(profile) = profiles.iter_mut().find(|p| is_it(p)) {
                    let winner = if is_file { profile.clone() } else { Value::Null };
                    remarks.insert(name.clone(), add(profile, spec, &winner, known));
                }
            }
        });
        Ok((whole.to_string(), remarks))
    }
}

/// Returns a configuration file with the aliases of plugins replaced.
///
/// # Errors
/// If it is malformed.
pub fn renamed_file(text: &str, aliases: &BTreeMap<String, String>) -> Result<String, ConfigError> {
    orlop_yaml::from_str::<File>(text).map_err(ConfigError::Malformed)?;
    let mut whole: Value = orlop_yaml::from_str(text).map_err(ConfigError::Malformed)?;

    let mut is_renamed = false;
    for profile in whole.get_mut("profiles").and_then(Value::as_array_mut).into_iter().flatten() {
        is_renamed |= rename(profile, aliases);
    }
    Ok(if is_renamed { whole.to_string() } else { text.to_owned() })
}

fn add(profile: &mut Value, spec: &Value, file: &Value, known: &[String]) -> BTreeSet<ProfileRemark> {
    let mut remarks = BTreeSet::new();
    for (point, list, plugin) in choices(spec) {
        let name = name_of(plugin);
        // A `*` would disable plugins that the file enables.
        let collides =
            |(_, list, other): (_, &str, _)| name_of(other) == name || name == "*" && list == "enabled";
        if choices(file).any(collides) {
            remarks.insert(overridden(name, format!("scheduler.yaml takes precedence for {name}")));
        } else if name != "*" && !known.iter().any(|known| known == name) {
            remarks.insert(not_active(name));
        } else {
            edit(profile, &["plugins", point, list], |plugins| plugins.push(plugin.clone()));
        }
    }
    for args in items(&spec["pluginConfig"]) {
        let name = name_of(args);
        if items(&file["pluginConfig"]).any(|other| name_of(other) == name) {
            remarks.insert(overridden(name, format!("scheduler.yaml already sets the arguments of {name}")));
        } else if !known.iter().any(|known| known == name) {
            remarks.insert(not_active(name));
        } else {
            edit(profile, &["pluginConfig"], |all| {
                all.retain(|built_in| name_of(built_in) != name);
                all.push(args.clone());
            });
        }
    }

    if let Some(percentage) = spec.get(SAMPLING).filter(|percentage| !percentage.is_null()) {
        if file[SAMPLING].is_null() {
            profile[SAMPLING] = percentage.clone();
        } else {
            remarks.insert(overridden(SAMPLING, format!("scheduler.yaml takes precedence for {SAMPLING}")));
        }
    }
    remarks
}

/// Extension point, `enabled` or `disabled`, and the plugin.
pub(super) fn choices(profile: &Value) -> impl Iterator<Item = (&str, &str, &Value)> {
    let sets = profile["plugins"].as_object().into_iter().flatten();
    let lists =
        sets.flat_map(|(point, set)| ["enabled", "disabled"].map(|list| (point.as_str(), list, &set[list])));
    lists.flat_map(|(point, list, plugins)| items(plugins).map(move |plugin| (point, list, plugin)))
}

pub(super) fn name_of(plugin: &Value) -> &str {
    plugin["name"].as_str().unwrap_or_default()
}

/// Edits the list at `path`, creating it if necessary.
pub(super) fn edit(mut at: &mut Value, path: &[&str], change: impl FnOnce(&mut Vec<Value>)) {
    for field in path {
        if !at.is_object() {
            *at = json!({});
        }
        at = &mut at[*field];
    }
    let mut list = at.as_array_mut().map(std::mem::take).unwrap_or_default();
    change(&mut list);
    *at = list.into();
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{DEFAULT_CONFIG, SchedulerConfig};

    #[test]
    fn a_file_wins_and_the_built_in_configuration_loses() {
        let known = ["NodeResourcesFit", "Mine", "Yours"].map(str::to_owned);
        let enabled =
            json!([{"name": "Mine", "weight": 7}, {"name": "Yours", "weight": 2}, {"name": "Late"}]);
        let spec = json!({"plugins": {"multiPoint": {"enabled": enabled}}, "pluginConfig": [{"name": "NodeResourcesFit", "args": {"a": 1}}]});
        let mut overlays = Overlays::default();
        overlays.set("default-scheduler", Some(&spec)).unwrap();
        let seen = |file: Option<&str>| {
            let (text, remarks) =
                overlays.upon(file.unwrap_or(DEFAULT_CONFIG), file.is_some(), &known).unwrap();
            let plugins = SchedulerConfig::parse(&text, &known).unwrap().profiles.remove(0).plugins;
            (
                plugins[0].args["a"] == 1,
                plugins[1].weight,
                plugins[2].weight,
                remarks["default-scheduler"].len(),
            )
        };
        assert_eq!(seen(None), (true, 7, 2, 1));
        let file = format!(
            "{DEFAULT_CONFIG}    plugins: {{multiPoint: {{enabled: [{{name: Mine, weight: 3}}]}}}}\n"
        );
        assert_eq!(seen(Some(&file)), (false, 3, 2, 3));
    }

    #[test]
    fn aliases_and_empty_sections_are_accepted_in_files_and_objects() {
        let known = ["NodeResourcesFit", "Mine", "Yours"].map(str::to_owned);
        let aliases =
            [("mine", "Mine"), ("yours", "Yours")].map(|(a, b)| (a.to_owned(), b.to_owned())).into();
        let file = format!(
            "{DEFAULT_CONFIG}    plugins: {{filter: , multiPoint: {{disabled: , enabled: [{{name: mine, weight: 3}}]}}}}\n"
        );
        let enabled = json!([{"name": "Mine", "weight": 7}, {"name": "yours", "weight": 2}]);
        let spec =
            json!({"plugins": {"score": null, "multiPoint": {"enabled": enabled}}, "pluginConfig": null});
        let mut overlays = Overlays::default();
        overlays.set("default-scheduler", Some(&spec)).unwrap();

        let file = renamed_file(&file, &aliases).unwrap();
        let (text, _) = overlays.renamed(&aliases).upon(&file, true, &known).unwrap();
        let plugins = SchedulerConfig::parse(&text, &known).unwrap().profiles.remove(0).plugins;
        let weights: Vec<_> = plugins.iter().map(|plugin| (plugin.name.as_str(), plugin.weight)).collect();
        assert_eq!(weights, [("NodeResourcesFit", 1), ("Mine", 3), ("Yours", 2)]);
    }

    #[test]
    fn errors_refer_to_paths_in_the_object() {
        let fault = |spec| Overlays::default().set("p", Some(&spec)).unwrap_err().to_string();
        assert!(fault(json!({"plugins": {"scor": {}}})).contains("unknown field `scor`"));
        let heavy = json!({"plugins": {"score": {"enabled": [{"name": "A", "weight": -1}]}}});
        assert!(fault(heavy).contains("spec.plugins.score.enabled[0]: weight"));
    }
}

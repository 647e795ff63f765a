//! Restricts the configuration of a secondary scheduler, so that it cannot take the pods or devices of another.

use super::overlay::{choices, edit, name_of};
use super::{ConfigError, DEFAULT_CONFIG, File, invalid};
use orlop_apimachinery::json::items;
use serde_json::{Value, json};

/// The plugin that allocates devices. Only Orlop's API server keeps two schedulers from allocating the same one.
pub(crate) const DYNAMIC_RESOURCES: &str = "DynamicResources";

/// Validates a configuration, gives an unnamed profile the scheduler's name, and disables device allocation.
pub(crate) fn restrict(scheduler: &str, text: Option<&str>) -> Result<String, ConfigError> {
    let default = DEFAULT_CONFIG.replace("default-scheduler", scheduler);
    let text = text.unwrap_or(&default);
    orlop_yaml::from_str::<File>(text).map_err(ConfigError::Malformed)?;
    let mut config: Value = orlop_yaml::from_str(text).map_err(ConfigError::Malformed)?;

    for (index, profile) in items(&config["profiles"]).enumerate() {
        let name = profile["schedulerName"].as_str().unwrap_or(scheduler);
        check_profile(scheduler, name, profile, &format!("profiles[{index}]"))?;
    }

    edit(&mut config, &["profiles"], |profiles| {
        if profiles.is_empty() {
            profiles.push(json!({}));
        }
        for profile in profiles {
            let plugin = json!({ "name": DYNAMIC_RESOURCES });
            edit(profile, &["plugins", "multiPoint", "disabled"], |disabled| disabled.push(plugin));
            if !profile["schedulerName"].is_string() {
                profile["schedulerName"] = scheduler.into();
            }
        }
    });
    Ok(config.to_string())
}

/// Validates the profile `name`, which is at `path` in its file or object.
pub(crate) fn check_profile(
    scheduler: &str,
    name: &str,
    profile: &Value,
    path: &str,
) -> Result<(), ConfigError> {
    if !name.strip_prefix(scheduler).is_some_and(|rest| rest.is_empty() || rest.starts_with('-')) {
        let message = format!(
            "{name:?} may belong to another scheduler; name the profile \"{scheduler}\" or \"{scheduler}-NAME\""
        );
        return Err(invalid(format!("{path}.schedulerName"), message));
    }

    let enabled = choices(profile).filter(|(_, list, _)| *list == "enabled").map(|(.., plugin)| plugin);
    if enabled.chain(items(&profile["pluginConfig"])).any(|plugin| name_of(plugin) == DYNAMIC_RESOURCES) {
        let message = format!("{DYNAMIC_RESOURCES} needs Orlop's API server; remove it from the profile");
        return Err(invalid(path, message));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::SchedulerConfig;

    fn file(profiles: &str) -> String {
        format!(
            "apiVersion: kubescheduler.config.k8s.io/v1\nkind: KubeSchedulerConfiguration\nprofiles: {profiles}"
        )
    }

    #[test]
    fn the_default_profile_has_the_schedulers_name_and_allocates_no_devices() {
        for text in [None, Some(file("[]")), Some(file("[{}, {schedulerName: orlop-gpu}]"))] {
            let text = restrict("orlop", text.as_deref()).unwrap();
            let config = SchedulerConfig::parse(&text, &[DYNAMIC_RESOURCES.to_owned()]).unwrap();
            assert_eq!(config.profiles[0].scheduler_name, "orlop");
            assert!(config.profiles.iter().all(|profile| profile.plugins.is_empty()));
        }
    }

    #[test]
    fn other_names_and_device_settings_are_rejected() {
        for (profiles, expected) in [
            ("[{}, {schedulerName: default-scheduler}]", "profiles[1].schedulerName"),
            ("[{schedulerName: orlop2}]", "another scheduler"),
            ("[{plugins: {score: {enabled: [{name: DynamicResources}]}}}]", "remove it"),
            ("[{pluginConfig: [{name: DynamicResources}]}]", "remove it"),
        ] {
            let error = restrict("orlop", Some(&file(profiles))).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}

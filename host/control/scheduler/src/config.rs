//! Parses `KubeSchedulerConfiguration` of `kubescheduler.config.k8s.io/v1`.
//!
//! As upstream, every profile starts with the default plugins. A profile can enable, disable or reweight plugins, per
//! extension point or at `multiPoint`. Fields that only apply to kube-scheduler's own process are accepted and ignored:
//! `parallelism`, `leaderElection`, `clientConnection`, `enableProfiling`, `enableContentionProfiling`,
//! `delayCacheUntilActive`. Extenders are rejected.

pub(crate) mod aliases;
mod overlay;
mod points;
pub(crate) mod secondary;
mod sorting;

use crate::framework::Hooks;
pub use crate::framework::PRIORITY_SORT;
use crate::queue::Backoff;
pub use overlay::renamed_file;
pub(crate) use overlay::{Overlays, Remarks};
use serde::Deserialize;
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

#[cfg(test)]
mod tests;

/// The default plugins in Kubernetes' order, with their weights. Only the last one is Orlop's own.
pub const DEFAULT_PLUGINS: [(&str, i64); 21] = [
    ("SchedulingGates", 0),
    ("PrioritySort", 0),
    ("NodeUnschedulable", 0),
    ("NodeName", 0),
    ("TaintToleration", 3),
    ("NodeAffinity", 2),
    ("NodePorts", 0),
    ("NodeResourcesFit", 1),
    ("VolumeRestrictions", 0),
    ("NodeVolumeLimits", 0),
    ("VolumeBinding", 0),
    ("VolumeZone", 0),
    ("PodTopologySpread", 2),
    ("InterPodAffinity", 2),
    ("DynamicResources", 2),
    ("DefaultPreemption", 0),
    ("NodeResourcesBalancedAllocation", 1),
    ("ImageLocality", 1),
    ("DefaultBinder", 0),
    ("NodeDeclaredFeatures", 0),
    ("NodeDiskPressure", 1_000_000),
];

/// The configuration that is used without a file.
pub const DEFAULT_CONFIG: &str = include_str!("../../../../policies/scheduler.yaml");

/// An invalid configuration. The user must fix it.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The YAML is invalid, or has unknown fields or wrong types.
    #[error("the scheduler configuration is malformed")]
    Malformed(#[source] orlop_yaml::Error),
    /// The configuration is well formed but has an invalid value.
    #[error("the scheduler configuration is invalid: {path}: {message}")]
    Invalid {
        /// The path of the field.
        path: String,
        /// What is wrong.
        message: String,
    },
}

/// One plugin of a profile, as it will be used.
#[derive(Clone, Debug, PartialEq)]
pub struct PluginSpec {
    /// `NodeResourcesFit`
    pub name: String,
    /// The extension points that are enabled; the plugin need not implement all of them.
    pub hooks: Hooks,
    /// The score weight, at least 1.
    pub weight: i64,
    /// A JSON object.
    pub args: Value,
}

/// One profile.
#[derive(Clone, Debug, PartialEq)]
pub struct ProfileSpec {
    /// `spec.schedulerName` of its pods.
    pub scheduler_name: String,
    /// In the order in which they filter.
    pub plugins: Vec<PluginSpec>,
    /// The order at extension points where it differs from the filter order.
    pub orders: Vec<(Hooks, Vec<String>)>,
    /// `percentageOfNodesToScore`. Unlike in kube-scheduler, all nodes are scored unless it is set.
    pub sampling: Option<u32>,
}

/// A whole configuration.
#[derive(Clone, Debug, PartialEq)]
pub struct SchedulerConfig {
    /// At least one profile. Names are unique.
    pub profiles: Vec<ProfileSpec>,
    /// The queue's backoff settings.
    pub backoff: Backoff,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct File {
    api_version: String,
    kind: String,
    #[serde(default)]
    profiles: Vec<FileProfile>,
    pod_initial_backoff_seconds: Option<u64>,
    pod_max_backoff_seconds: Option<u64>,
    #[serde(default)]
    extenders: Vec<Value>,
    percentage_of_nodes_to_score: Option<i32>,
    #[serde(default, rename = "parallelism")]
    _parallelism: Option<i32>,
    #[serde(default, rename = "leaderElection")]
    _leader_election: Option<Value>,
    #[serde(default, rename = "clientConnection")]
    _client_connection: Option<Value>,
    #[serde(default, rename = "delayCacheUntilActive")]
    _delay_cache_until_active: Option<bool>,
    #[serde(default, rename = "enableProfiling")]
    _enable_profiling: Option<bool>,
    #[serde(default, rename = "enableContentionProfiling")]
    _enable_contention_profiling: Option<bool>,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct FileProfile {
    scheduler_name: Option<String>,
    percentage_of_nodes_to_score: Option<i32>,
    #[serde(default)]
    plugins: FilePlugins,
    #[serde(default)]
    plugin_config: Vec<FileArgs>,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
struct FilePlugins {
    multi_point: FileSet,
    pre_enqueue: FileSet,
    queue_sort: FileSet,
    pre_filter: FileSet,
    filter: FileSet,
    post_filter: FileSet,
    pre_score: FileSet,
    score: FileSet,
    reserve: FileSet,
    permit: FileSet,
    pre_bind: FileSet,
    bind: FileSet,
    post_bind: FileSet,
}

impl FilePlugins {
    const fn sets(&self) -> [&FileSet; 13] {
        [
            &self.multi_point,
            &self.pre_enqueue,
            &self.queue_sort,
            &self.pre_filter,
            &self.filter,
            &self.post_filter,
            &self.pre_score,
            &self.score,
            &self.reserve,
            &self.permit,
            &self.pre_bind,
            &self.bind,
            &self.post_bind,
        ]
    }

    fn leave_out(&mut self, mut is_off: impl FnMut(&String) -> bool) {
        for set in [
            &mut self.multi_point,
            &mut self.pre_enqueue,
            &mut self.queue_sort,
            &mut self.pre_filter,
            &mut self.filter,
            &mut self.post_filter,
            &mut self.pre_score,
            &mut self.score,
            &mut self.reserve,
            &mut self.permit,
            &mut self.pre_bind,
            &mut self.bind,
            &mut self.post_bind,
        ] {
            set.enabled.retain(|plugin| !is_off(&plugin.name));
        }
    }
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
struct FileSet {
    enabled: Vec<FilePlugin>,
    disabled: Vec<FilePlugin>,
}

impl FileSet {
    fn disables(&self, name: &str) -> bool {
        self.disabled.iter().any(|p| p.name == "*" || p.name == name)
    }

    fn enables(&self, name: &str) -> bool {
        self.enabled.iter().any(|p| p.name == name)
    }
}

#[derive(Deserialize, Clone)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct FilePlugin {
    name: String,
    #[serde(default)]
    weight: i64,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct FileArgs {
    name: String,
    #[serde(default)]
    args: Map<String, Value>,
}

fn invalid(path: impl Into<String>, message: impl Into<String>) -> ConfigError {
    ConfigError::Invalid { path: path.into(), message: message.into() }
}

impl SchedulerConfig {
    /// Reads a configuration. `known` are the plugins that exist.
    ///
    /// # Errors
    /// [`ConfigError`] with the field that is wrong.
    pub fn parse(yaml: &str, known: &[String]) -> Result<Self, ConfigError> {
        Self::parse_without(yaml, known, &[])
    }

    /// Like [`Self::parse`], but omits the plugins in `off` from profiles that name them.
    ///
    /// # Errors
    /// [`ConfigError`] with the field that is wrong.
    pub fn parse_without(yaml: &str, known: &[String], off: &[String]) -> Result<Self, ConfigError> {
        Self::resolve(yaml, known, |name| off.contains(name))
    }

    /// Like [`Self::parse`], but omits plugins that do not exist and returns their names.
    ///
    /// # Errors
    /// [`ConfigError`] with the field that is wrong.
    pub fn parse_omitting_missing(
        yaml: &str,
        known: &[String],
    ) -> Result<(Self, BTreeSet<String>), ConfigError> {
        let mut missing = BTreeSet::new();
        let config = Self::resolve(yaml, known, |name| {
            let is_default = DEFAULT_PLUGINS.iter().any(|(default, _)| default == name);
            if !is_default {
                missing.insert(name.clone());
            }
            !is_default
        })?;
        Ok((config, missing))
    }

    /// Returns the nonexistent plugins that profiles disable or configure, each with its path. Such settings have no
    /// effect.
    #[must_use]
    pub fn unknown_plugins(yaml: &str, known: &[String]) -> Vec<(String, String)> {
        let Ok(file) = orlop_yaml::from_str::<File>(yaml) else { return Vec::new() };
        let mut found = Vec::new();
        for (i, profile) in file.profiles.iter().enumerate() {
            let disabled = profile
                .plugins
                .sets()
                .into_iter()
                .flat_map(|set| &set.disabled)
                .map(|p| ("plugins", &p.name));
            let configured = profile.plugin_config.iter().map(|config| ("pluginConfig", &config.name));
            let strange =
                disabled.chain(configured).filter(|(_, name)| *name != "*" && !known.contains(name));
            found.extend(strange.map(|(part, name)| (format!("profiles[{i}].{part}"), name.clone())));
        }
        found
    }

    fn resolve(
        yaml: &str,
        known: &[String],
        mut is_off: impl FnMut(&String) -> bool,
    ) -> Result<Self, ConfigError> {
        let mut file: File = orlop_yaml::from_str(yaml).map_err(ConfigError::Malformed)?;
        for profile in &mut file.profiles {
            profile.plugins.leave_out(|name| !known.contains(name) && is_off(name));
        }
        if file.api_version != "kubescheduler.config.k8s.io/v1" {
            let message =
                format!("{:?} is not supported, want kubescheduler.config.k8s.io/v1", file.api_version);
            return Err(invalid("apiVersion", message));
        }
        if file.kind != "KubeSchedulerConfiguration" {
            return Err(invalid("kind", format!("{:?} is not KubeSchedulerConfiguration", file.kind)));
        }
        if !file.extenders.is_empty() {
            return Err(invalid("extenders", "not supported"));
        }
        check_percentage("percentageOfNodesToScore", file.percentage_of_nodes_to_score)?;
        let defaults = Backoff::default();
        let seconds = |value: Option<u64>, default| value.map_or(default, Duration::from_secs);
        let backoff = Backoff {
            initial: seconds(file.pod_initial_backoff_seconds, defaults.initial),
            max: seconds(file.pod_max_backoff_seconds, defaults.max),
            ..defaults
        };
        if backoff.initial.is_zero() {
            return Err(invalid("podInitialBackoffSeconds", "must be greater than 0"));
        }
        if backoff.max < backoff.initial {
            return Err(invalid(
                "podMaxBackoffSeconds",
                "must be greater than or equal to podInitialBackoffSeconds",
            ));
        }
        let mut profiles =
            if file.profiles.is_empty() { vec![FileProfile::default()] } else { file.profiles };
        for profile in &mut profiles {
            profile.percentage_of_nodes_to_score =
                profile.percentage_of_nodes_to_score.or(file.percentage_of_nodes_to_score);
        }
        let profiles: Vec<ProfileSpec> = profiles
            .iter()
            .enumerate()
            .map(|(i, profile)| resolve(profile, &format!("profiles[{i}]"), known))
            .collect::<Result<_, _>>()?;
        let mut names = BTreeSet::new();
        for (i, profile) in profiles.iter().enumerate() {
            if !names.insert(&profile.scheduler_name) {
                let message = format!("Duplicate value: {:?}", profile.scheduler_name);
                return Err(invalid(format!("profiles[{i}].schedulerName"), message));
            }
        }
        Ok(Self { profiles, backoff })
    }
}

fn check_percentage(path: &str, value: Option<i32>) -> Result<(), ConfigError> {
    match value {
        Some(p) if !(0..=100).contains(&p) => Err(invalid(path, "not in valid range [0-100]")),
        _ => Ok(()),
    }
}

fn resolve(profile: &FileProfile, path: &str, known: &[String]) -> Result<ProfileSpec, ConfigError> {
    check_percentage(&format!("{path}.percentageOfNodesToScore"), profile.percentage_of_nodes_to_score)?;
    let points = points::resolve(&profile.plugins, path, known)?;
    let mut args: BTreeMap<&str, &Map<String, Value>> = BTreeMap::new();
    for (i, config) in profile.plugin_config.iter().enumerate() {
        if args.insert(&config.name, &config.args).is_some() {
            return Err(invalid(
                format!("{path}.pluginConfig[{i}]"),
                format!("repeated config for plugin {}", config.name),
            ));
        }
    }
    let plugins = points.plugins.into_iter().map(|(name, hooks, weight)| {
        let mut given = args.get(name.as_str()).map_or_else(Map::new, |a| (*a).clone());
        given.remove("apiVersion");
        given.remove("kind");

        // To a custom plugin, null may mean something else than an empty section.
        let mut args = Value::Object(given);
        if DEFAULT_PLUGINS.iter().any(|(default, _)| *default == name) {
            orlop_yaml::remove_nulls(&mut args);
        }
        PluginSpec { hooks, weight, args, name }
    });
    let plugins = plugins.collect();
    let scheduler_name = profile.scheduler_name.clone().unwrap_or_else(|| "default-scheduler".to_owned());
    if scheduler_name.is_empty() {
        return Err(invalid(format!("{path}.schedulerName"), "Required value"));
    }
    let sampling = profile.percentage_of_nodes_to_score.map(i32::unsigned_abs);
    Ok(ProfileSpec { scheduler_name, plugins, orders: points.orders, sampling })
}

//! Prepares new profiles while the current ones keep running.
//!
//! A plugin whose revision, mode, arguments and hooks are unchanged is not reopened. It keeps its instance, its mirror,
//! its reservations and the pods that wait for it.

use crate::config::{PluginSpec, ProfileSpec, SchedulerConfig};
use crate::error::SchedulerError;
use crate::framework::{Hooks, PluginFactory, SchedulerPlugin};
use crate::objects::WatchKey;
use crate::profile::{Enabled, Profile};
pub use crate::profile::{Plan, Planned};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The properties that determine whether a plugin can be kept.
#[derive(Clone, Debug, PartialEq)]
struct InstalledPlugin {
    /// `None` if the plugin must always be reopened.
    stamp: Option<String>,
    args: Value,
    hooks: Hooks,
    watches: Vec<WatchKey>,
}

impl InstalledPlugin {
    fn serves(&self, stamp: Option<&str>, spec: &PluginSpec) -> bool {
        self.stamp.is_some()
            && self.stamp.as_deref() == stamp
            && self.args == spec.args
            && self.hooks == spec.hooks
    }
}

/// The most recently installed plugins.
#[derive(Clone, Debug, Default)]
pub(crate) struct InstalledPlugins {
    config: Option<SchedulerConfig>,
    /// By profile and plugin.
    installed: BTreeMap<(String, String), InstalledPlugin>,
}

impl InstalledPlugins {
    /// What the plugins of all profiles watch.
    pub(crate) fn watches(&self) -> BTreeSet<WatchKey> {
        self.installed.values().flat_map(|plugin| plugin.watches.iter().cloned()).collect()
    }

    /// Profiles and their plugins in one line, for the log.
    pub(crate) fn summary(&self) -> String {
        let line = |profile: &ProfileSpec| {
            let plugins: Vec<&str> = profile.plugins.iter().map(|p| p.name.as_str()).collect();
            format!("{}: {}", profile.scheduler_name, plugins.join(" "))
        };
        let profiles = self.config.iter().flat_map(|config| &config.profiles);
        profiles.map(line).collect::<Vec<_>>().join("; ")
    }
}

/// Profiles to install, and the resulting state.
pub(crate) struct Prepared {
    pub(crate) plans: Vec<Plan>,
    pub(crate) installed: InstalledPlugins,
    /// Names of the plugins that were opened.
    pub(crate) opened: Vec<String>,
    /// Whether anything changed.
    pub(crate) changed: bool,
}

impl Prepared {
    /// Converts plans that keep no plugin into profiles.
    pub(crate) fn into_profiles(self) -> Vec<Profile> {
        self.plans.into_iter().map(|plan| plan.install(None).0).collect()
    }
}

/// How to handle a configuration that names an unusable plugin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnusablePlugins {
    /// Reject it. The user has just changed it, and the previous configuration keeps running.
    Refuse,
    /// Omit plugins that do not exist, and keep those that fail to start as failing plugins, so that one plugin never
    /// blocks the others.
    Tolerate,
}

/// Opens the configured plugins that `before` does not have. A plugin that has disappeared since the configuration was
/// validated is omitted.
///
/// # Errors
/// Fails if a plugin does not start, unless such failures are tolerated.
pub(crate) fn prepare(
    config: &SchedulerConfig,
    plugins: &dyn PluginFactory,
    before: &InstalledPlugins,
    faults: UnusablePlugins,
) -> Result<Prepared, SchedulerError> {
    let mut config = config.clone();
    let known = plugins.names();
    for profile in &mut config.profiles {
        profile.plugins.retain(|spec| {
            let there = known.contains(&spec.name);
            if !there {
                let profile = &profile.scheduler_name;
                tracing::warn!(plugin = %spec.name, profile, "omitting a plugin that no longer exists from the profile");
            }
            there
        });
    }
    let (mut installed, mut opened) = (BTreeMap::new(), Vec::new());
    let mut plan = |profile: &ProfileSpec| {
        let mut planned = Vec::new();
        for spec in &profile.plugins {
            let key = (profile.scheduler_name.clone(), spec.name.clone());
            let stamp = plugins.stamp(&spec.name);
            if let Some(plugin) =
                before.installed.get(&key).filter(|plugin| plugin.serves(stamp.as_deref(), spec))
            {
                installed.insert(key, plugin.clone());
                planned.push(Planned::Kept { name: spec.name.clone(), weight: spec.weight });
                continue;
            }
            let plugin = open(spec, &profile.scheduler_name, plugins, faults)?;
            let enabled = Enabled {
                required: plugin.required(),
                user: plugin.user().into(),
                plugin,
                hooks: spec.hooks,
                weight: spec.weight,
            };
            let watches = &enabled.plugin.descriptor().watches;
            let watches = watches.iter().map(|watch| WatchKey::new(&enabled.user, watch)).collect();
            installed
                .insert(key, InstalledPlugin { stamp, args: spec.args.clone(), hooks: spec.hooks, watches });
            opened.push(spec.name.clone());
            planned.push(Planned::Opened(enabled));
        }
        Ok(Plan {
            name: profile.scheduler_name.clone(),
            plugins: planned,
            orders: profile.orders.clone(),
            sampling: profile.sampling,
        })
    };
    let plans = config.profiles.iter().map(&mut plan).collect::<Result<Vec<_>, SchedulerError>>()?;
    let changed = !opened.is_empty() || before.config.as_ref() != Some(&config);
    Ok(Prepared { plans, installed: InstalledPlugins { config: Some(config), installed }, opened, changed })
}

fn open(
    spec: &PluginSpec,
    profile: &str,
    plugins: &dyn PluginFactory,
    faults: UnusablePlugins,
) -> Result<Box<dyn SchedulerPlugin>, SchedulerError> {
    let source = match plugins.open(&spec.name, &spec.args) {
        Ok(plugin) => return Ok(plugin),
        Err(source) => source,
    };
    if faults == UnusablePlugins::Tolerate
        && let Some(plugin) = plugins.open_later(&spec.name, &spec.args)
    {
        tracing::error!(plugin = %spec.name, profile, error = %source, "a scheduler plugin failed to start");
        return Ok(plugin);
    }
    Err(SchedulerError::Plugin { plugin: spec.name.clone(), profile: profile.to_owned(), source })
}

//! The sources of the configuration: a file, and objects merged into it.

use crate::config::{
    ConfigError, DEFAULT_CONFIG, Overlays, PluginSpec, Remarks, SchedulerConfig, renamed_file, secondary,
};
use crate::error::SchedulerError;
use crate::framework::{Hooks, PluginFactory};
use crate::plan::UnusablePlugins;
use orlop_plugin_api::{ProfileRemark, RemarkReason};
use serde_json::Value;
use std::collections::BTreeMap;

/// The user-visible state of the effective configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EffectiveConfig {
    /// Each plugin that exists, with the profiles that enable it.
    pub profiles: BTreeMap<String, Vec<String>>,
    /// The settings of each profile's object that have no effect.
    pub remarks: Remarks,
    /// By plugin: why it is enabled but never called at one of its hooks.
    pub uncalled: BTreeMap<String, Vec<String>>,
    /// Why the current file was rejected.
    pub refusal: Option<String>,
}

/// See the module.
#[derive(Clone, PartialEq)]
pub(crate) struct Sources {
    /// `None` if there is no file.
    pub(crate) file: Option<String>,
    pub(crate) overlays: Overlays,
    /// The name of a secondary scheduler.
    pub(crate) secondary: Option<String>,
}

impl Sources {
    /// Sets or removes the spec of a SchedulerProfile.
    pub(crate) fn set_profile(&mut self, name: &str, spec: Option<&Value>) -> Result<(), ConfigError> {
        if let Some((scheduler, spec)) = self.secondary.as_deref().zip(spec) {
            secondary::check_profile(scheduler, name, spec, "spec")?;
        }
        self.overlays.set(name, spec)
    }

    fn merge(
        &self,
        known: &[String],
        aliases: &BTreeMap<String, String>,
    ) -> Result<(String, Remarks), ConfigError> {
        let overlays = self.overlays.renamed(aliases);
        let file = self.file.as_deref().map(|text| renamed_file(text, aliases)).transpose()?;
        let file = file.as_deref();
        let Some(scheduler) = &self.secondary else {
            return overlays.upon(file.unwrap_or(DEFAULT_CONFIG), file.is_some(), known);
        };

        // The file's profiles need their names before the merge, which can add more profiles.
        let named = secondary::restrict(scheduler, file)?;
        let (merged, remarks) = overlays.upon(&named, file.is_some(), known)?;
        Ok((secondary::restrict(scheduler, Some(&merged))?, remarks))
    }

    /// Returns the profiles that would enable a plugin if it were active, each with the plugin's settings there.
    pub(crate) fn uses_of(
        &self,
        plugins: &dyn PluginFactory,
        object: &str,
        name: &str,
    ) -> Result<Vec<(String, PluginSpec)>, ConfigError> {
        let mut known = plugins.names();
        known.retain(|other| other != name);
        let mut aliases = plugins.aliases();
        if known.iter().all(|other| other != object) {
            aliases.insert(object.to_owned(), name.to_owned());
        }
        known.push(name.to_owned());

        let (text, _) = self.merge(&known, &aliases)?;
        let (config, _) = SchedulerConfig::parse_omitting_missing(&text, &known)?;
        let uses = config.profiles.into_iter().filter_map(|profile| {
            Some((profile.scheduler_name, profile.plugins.into_iter().find(|spec| spec.name == name)?))
        });
        Ok(uses.collect())
    }

    /// Resolves the configuration against the current plugins. `absent` selects how to handle plugins that do not
    /// exist, and `unsorted` how to handle profiles with different queue sort plugins.
    pub(crate) fn resolve(
        &self,
        plugins: &dyn PluginFactory,
        absent: UnusablePlugins,
        unsorted: UnusablePlugins,
    ) -> Result<(SchedulerConfig, EffectiveConfig), SchedulerError> {
        let known = plugins.names();
        let mut off = plugins.off();
        if self.secondary.is_some() {
            off.push(secondary::DYNAMIC_RESOURCES.to_owned());
        }

        let (text, mut remarks) = self.merge(&known, &plugins.aliases())?;
        for (place, plugin) in
            SchedulerConfig::unknown_plugins(&text, &known).iter().filter(|(_, name)| !off.contains(name))
        {
            tracing::warn!(plugin, place, "the scheduler configuration names a plugin that does not exist");
        }
        let config = match SchedulerConfig::parse_without(&text, &known, &off) {
            Err(error) if absent == UnusablePlugins::Tolerate => {
                // Any other error is detected again here.
                let (config, missing) = SchedulerConfig::parse_omitting_missing(&text, &known)?;
                tracing::warn!(%error, ?missing, "omitting plugins that do not exist from profiles");
                config
            }
            result => result?,
        };
        match config.check_queue_sort(|name| plugins.implements(name, Hooks::QUEUE_SORT)) {
            // A queue sort plugin may have appeared or disappeared meanwhile, and that must not keep the scheduler
            // from starting.
            Err(error) if unsorted == UnusablePlugins::Tolerate => {
                tracing::warn!(%error, "these profiles use different queue sort plugins, so the order of their pods is undefined");
            }
            result => result?,
        }
        let enabling = |name: &String| {
            let profiles =
                config.profiles.iter().filter(|profile| profile.plugins.iter().any(|p| p.name == *name));
            (name.clone(), profiles.map(|profile| profile.scheduler_name.clone()).collect())
        };
        let mut uncalled: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for profile in &config.profiles {
            for (plugin, message) in profile.uncalled(|name, hook| plugins.implements(name, hook)) {
                tracing::warn!(profile = profile.scheduler_name, "{message}");
                let remark = ProfileRemark {
                    message: message.clone(),
                    name: plugin.clone(),
                    reason: RemarkReason::NotCalled,
                    revision: None,
                };
                remarks.entry(profile.scheduler_name.clone()).or_default().insert(remark);
                uncalled.entry(plugin).or_default().push(message);
            }
        }
        let profiles = known.iter().map(enabling).collect();
        let effective_config = EffectiveConfig { profiles, remarks, uncalled, refusal: None };
        Ok((config, effective_config))
    }
}

//! Where the configuration comes from: a file, and objects on top of it.

use crate::config::{Overlays, Remarks, SchedulerConfig};
use crate::framework::{Hooks, PluginFactory};
use crate::plan::Faults;
use crate::scheduler::SchedulerError;
use std::collections::BTreeMap;
use std::path::Path;

/// What users may want to know of the configuration that runs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InForce {
    /// Each plugin that exists, with the profiles that enable it.
    pub profiles: BTreeMap<String, Vec<String>>,
    /// By profile: what of its object has no effect.
    pub remarks: Remarks,
    /// By plugin: why it is enabled but never called at one of its hooks.
    pub uncalled: BTreeMap<String, Vec<String>>,
    /// Why the file, as it is now, is not in force.
    pub refusal: Option<String>,
}

/// See the module.
#[derive(Clone, PartialEq)]
pub(crate) struct Sources {
    /// `None` where there is none.
    pub(crate) file: Option<String>,
    pub(crate) overlays: Overlays,
}

/// The text of the file, where there is one.
pub(crate) fn read(path: Option<&Path>) -> Result<Option<String>, SchedulerError> {
    let Some(path) = path else { return Ok(None) };
    match std::fs::read_to_string(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        text => text.map(Some).map_err(|source| SchedulerError::Unreadable { path: path.to_owned(), source }),
    }
}

impl Sources {
    /// The configuration for the plugins of this moment. `absent` is about plugins that the file names in vain, `unsorted`
    /// about profiles that sort the queue differently.
    pub(crate) fn resolve(
        &self,
        plugins: &dyn PluginFactory,
        absent: Faults,
        unsorted: Faults,
    ) -> Result<(SchedulerConfig, InForce), SchedulerError> {
        let (known, off) = (plugins.names(), plugins.off());
        let (text, mut remarks) = self.overlays.upon(self.file.as_deref(), &known)?;
        for (place, plugin) in
            SchedulerConfig::strangers(&text, &known).iter().filter(|(_, name)| !off.contains(name))
        {
            tracing::warn!(plugin, place, "the scheduler configuration names a plugin that does not exist");
        }
        let config = match SchedulerConfig::parse_without(&text, &known, &off) {
            Err(error) if absent == Faults::Bear => {
                // What else is wrong with it is found again.
                let (config, missing) = SchedulerConfig::parse_what_exists(&text, &known)?;
                tracing::warn!(%error, ?missing, "profiles go without plugins that do not exist");
                config
            }
            result => result?,
        };
        match config.check_queue_sort(|name| plugins.implements(name, Hooks::QUEUE_SORT)) {
            // A scheduler that does not start helps nobody, and a plugin that sorts may have come or gone meanwhile.
            Err(error) if unsorted == Faults::Bear => {
                tracing::warn!(%error, "pods of these profiles stand in the queue by keys that do not compare");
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
                remarks.entry(profile.scheduler_name.clone()).or_default().insert(message.clone());
                uncalled.entry(plugin).or_default().push(message);
            }
        }
        let profiles = known.iter().map(enabling).collect();
        let in_force = InForce { profiles, remarks, uncalled, refusal: None };
        Ok((config, in_force))
    }
}

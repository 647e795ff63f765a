//! Builds an engine without an API server, from the same configuration sources as in a cluster.

use crate::config::{ConfigError, DEFAULT_CONFIG, Overlays};
use crate::engine::Engine;
use crate::error::SchedulerError;
use crate::framework::PluginFactory;
use crate::plan::{InstalledPlugins, UnusablePlugins, prepare};
use crate::sources::{EffectiveConfig, Sources};
use serde_json::Value;

/// Merges the specs of SchedulerProfile objects, by name, into `scheduler.yaml`. `known` lists the existing plugins.
///
/// # Errors
/// Fails if the file or a spec is invalid.
pub fn merge<'a>(
    file: Option<&str>,
    profiles: impl IntoIterator<Item = (&'a str, &'a Value)>,
    known: &[String],
) -> Result<Value, ConfigError> {
    let mut overlays = Overlays::default();
    for (name, spec) in profiles {
        overlays.set(name, Some(spec))?;
    }
    let (merged, _) = overlays.upon(file.unwrap_or(DEFAULT_CONFIG), file.is_some(), known)?;
    orlop_yaml::from_str(&merged).map_err(ConfigError::Malformed)
}

/// Creates an engine from a `KubeSchedulerConfiguration`.
///
/// # Errors
/// Fails if the configuration is invalid, or a plugin does not exist or does not start.
pub fn engine(
    config: &Value,
    plugins: &dyn PluginFactory,
    seed: u64,
) -> Result<(Engine, EffectiveConfig), SchedulerError> {
    let sources = Sources { file: Some(config.to_string()), overlays: Overlays::default(), secondary: None };
    let (config, effective) = sources.resolve(plugins, UnusablePlugins::Refuse, UnusablePlugins::Refuse)?;
    let prepared = prepare(&config, plugins, &InstalledPlugins::default(), UnusablePlugins::Refuse)?;
    Ok((Engine::new(prepared.into_profiles(), config.backoff, seed), effective))
}

//! The source of plugins and planners.

use super::planner::{Planner, Role};
use super::{EXCLUSIVE_HOOKS, Hooks, PluginError, SchedulerPlugin};
use serde_json::Value;
use std::collections::BTreeMap;

/// Creates plugins by name.
pub trait PluginFactory: Send + Sync + 'static {
    /// The names that [`PluginFactory::open`] knows.
    fn names(&self) -> Vec<String>;

    /// Returns the names of known but disabled plugins, which profiles omit.
    fn off(&self) -> Vec<String> {
        Vec::new()
    }

    /// Returns the other names by which profiles may refer to plugins, each with the name that it stands for.
    fn aliases(&self) -> BTreeMap<String, String> {
        BTreeMap::new()
    }

    /// Whether the named plugin implements a hook. Called only for exclusive hooks.
    fn implements(&self, name: &str, hook: Hooks) -> bool {
        EXCLUSIVE_HOOKS.iter().any(|it| it.hook == hook && it.default_plugin == name)
    }

    /// Returns a value that changes whenever [`PluginFactory::open`] would return a different plugin for the same
    /// arguments, or `None` if it always would. A plugin with an unchanged stamp is not reopened.
    fn stamp(&self, name: &str) -> Option<String> {
        let _ = name;
        None
    }

    /// Returns a configured plugin. `args` is a JSON object.
    ///
    /// # Errors
    /// Fails if the plugin is unknown, cannot start, or rejects its arguments.
    fn open(&self, name: &str, args: &Value) -> Result<Box<dyn SchedulerPlugin>, PluginError>;

    /// Returns an unstarted plugin after [`PluginFactory::open`] failed, or `None` if there is no such plugin. Its
    /// calls fail until a [`SchedulerPlugin::reset`] succeeds, so the normal failure policy applies to it.
    fn open_later(&self, name: &str, args: &Value) -> Option<Box<dyn SchedulerPlugin>> {
        let _ = (name, args);
        None
    }

    /// Returns a value that changes whenever [`PluginFactory::open_planner`] would return a different planner, or `None`
    /// if no planner has this role.
    fn planner_stamp(&self, role: Role) -> Option<String> {
        let _ = role;
        None
    }

    /// Returns the planner with this role. It has no instance until its first pass.
    fn open_planner(&self, role: Role) -> Option<Box<dyn Planner>> {
        let _ = role;
        None
    }
}

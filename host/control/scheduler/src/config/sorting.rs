//! Exclusive hooks, which only one plugin handles. All profiles share one queue, so they must also use the same queue
//! sort plugin.

use super::{ConfigError, PluginSpec, ProfileSpec, SchedulerConfig, invalid};
use crate::framework::{EXCLUSIVE_HOOKS, ExclusiveHook, Hooks, PRIORITY_SORT};
use serde_json::{Map, Value};

impl SchedulerConfig {
    /// Rejects profiles that differ in their queue sort plugin or its arguments. `sorts` returns whether a plugin
    /// implements the hook.
    ///
    /// # Errors
    /// [`ConfigError::Invalid`] with Kubernetes' message, naming both profiles and both plugins.
    pub fn check_queue_sort(&self, sorts: impl Fn(&str) -> bool) -> Result<(), ConfigError> {
        let none = Value::Object(Map::new());
        let sorter = |profile: &ProfileSpec| match profile.sorter(&sorts) {
            Some(plugin) => (plugin.name.clone(), plugin.args.clone()),
            None => (PRIORITY_SORT.to_owned(), none.clone()),
        };
        let Some(first) = self.profiles.first() else { return Ok(()) };
        let (wanted, args) = sorter(first);
        for (i, profile) in self.profiles.iter().enumerate().skip(1) {
            let (name, first) = (&profile.scheduler_name, &first.scheduler_name);
            let (found, its) = sorter(profile);
            if found != wanted {
                let message = format!(
                    "different queue sort plugins for profile {name:?}: {found:?}, first: {wanted:?} of profile {first:?}"
                );
                return Err(invalid(format!("profiles[{i}].plugins.queueSort"), message));
            }
            if its != args {
                let message = format!(
                    "different queue sort plugin args for profile {name:?}: {found:?} has other args in profile {first:?}"
                );
                return Err(invalid(format!("profiles[{i}].pluginConfig"), message));
            }
        }
        Ok(())
    }
}

impl ProfileSpec {
    /// The plugins that are enabled at a hook, in the order in which they are called.
    fn at_hook(&self, hook: Hooks) -> impl Iterator<Item = &PluginSpec> {
        let order = self.orders.iter().find(|(hooks, _)| hooks.has(hook)).map_or(&[][..], |(_, names)| names);
        let named = order.iter().filter_map(|name| self.plugins.iter().find(|p| p.name == *name));
        let others = self.plugins.iter().filter(|p| !order.contains(&p.name));
        named.chain(others).filter(move |p| p.hooks.has(hook))
    }

    /// Returns the profile's queue sort plugin.
    fn sorter(&self, sorts: impl Fn(&str) -> bool) -> Option<&PluginSpec> {
        self.at_hook(Hooks::QUEUE_SORT).find(|p| sorts(&p.name))
    }

    /// The enabled plugins that are never called at a hook that they implement, each with an explanation. A default
    /// plugin that another one precedes was replaced on purpose, and is not listed.
    pub(crate) fn uncalled(&self, implements: impl Fn(&str, Hooks) -> bool) -> Vec<(String, String)> {
        let mut found = Vec::new();
        for ExclusiveHook { hook, point, default_plugin } in EXCLUSIVE_HOOKS {
            let mut names = self.at_hook(hook).map(|p| p.name.as_str()).filter(|name| implements(name, hook));
            let Some(first) = names.find(|name| hook != Hooks::BIND || *name == default_plugin) else {
                continue;
            };
            let profile = &self.scheduler_name;
            found.extend(names.filter(|name| *name != default_plugin).map(|name| {
                let message = format!(
                    "{name} is not called at {point} because {first} comes first: run `orlop plugin disable {first} \
                     --profile {profile}`, or list it in plugins.{point}.enabled of the profile"
                );
                (name.to_owned(), message)
            }));
        }
        found
    }
}

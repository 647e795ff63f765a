//! Replaces a profile while kept plugins retain their state.

use super::{Enabled, Loaded, PluginChain, Profile};
use crate::framework::Hooks;

/// A profile to install.
pub struct Plan {
    /// `spec.schedulerName` of its pods.
    pub name: String,
    /// In the order in which they filter.
    pub plugins: Vec<Planned>,
    /// The order at hooks where it differs from the filter order.
    pub orders: Vec<(Hooks, Vec<String>)>,
    /// `percentageOfNodesToScore`
    pub sampling: Option<u32>,
}

/// A plugin of a profile to install.
pub enum Planned {
    /// A newly opened plugin.
    Opened(Enabled),
    /// A plugin that the current profile of the same name already has.
    Kept {
        /// Its name.
        name: String,
        /// The score weight, at least 1.
        weight: i64,
    },
}

impl Plan {
    /// Takes over kept plugins from earlier plans that opened them but were never installed.
    pub(crate) fn take_over(plans: &mut [Self], earlier: Vec<Self>) {
        for mut before in earlier {
            let Some(plan) = plans.iter_mut().find(|plan| plan.name == before.name) else { continue };
            for planned in &mut plan.plugins {
                let Planned::Kept { name, weight } = planned else { continue };
                let is_it =
                    |p: &Planned| matches!(p, Planned::Opened(e) if e.plugin.descriptor().name == *name);
                if let Some(at) = before.plugins.iter().position(is_it)
                    && let Planned::Opened(enabled) = before.plugins.swap_remove(at)
                {
                    *planned = Planned::Opened(Enabled { weight: *weight, ..enabled });
                }
            }
        }
    }

    /// Whether a profile has all plugins that the plan keeps.
    pub(crate) fn can_follow(&self, old: &Profile) -> bool {
        self.kept_names().all(|name| position(old, name).is_some())
    }

    /// Returns the positions in a profile of the plugins that the plan keeps.
    pub(crate) fn kept_in(&self, old: &Profile) -> Vec<usize> {
        self.kept_names().filter_map(|name| position(old, name)).collect()
    }

    fn kept_names(&self) -> impl Iterator<Item = &str> {
        self.plugins.iter().filter_map(|planned| match planned {
            Planned::Opened(_) => None,
            Planned::Kept { name, .. } => Some(name.as_str()),
        })
    }

    /// Builds the profile, and returns the new position of each plugin of `old`. Open classes are closed.
    pub(crate) fn install(self, old: Option<Profile>) -> (Profile, Vec<Option<usize>>) {
        let mut old = old.unwrap_or_else(|| Profile::new(self.name.clone(), Vec::new()));
        let kept = self.kept_in(&old);
        old.classes.close_all(&mut old.plugins.loaded, kept.into_iter());

        let mut places = vec![None; old.plugins.loaded.len()];
        let mut stock: Vec<Option<Loaded>> = old.plugins.loaded.into_iter().map(Some).collect();
        let mut plugins = Vec::with_capacity(self.plugins.len());
        for planned in self.plugins {
            match planned {
                Planned::Opened(enabled) => plugins.push(Loaded::new(enabled)),
                Planned::Kept { name, weight } => {
                    let is_it = |plugin: &Option<Loaded>| plugin.as_ref().is_some_and(|it| it.name() == name);
                    let Some(at) = stock.iter().position(is_it) else { continue };
                    let Some(mut loaded) = stock[at].take() else { continue };
                    loaded.enabled.weight = weight;
                    loaded.stale.clear();
                    places[at] = Some(plugins.len());
                    plugins.push(loaded);
                }
            }
        }

        // The old cache continues the class numbers, so that kept plugins do not confuse old and new classes.
        let new = Profile::of(self.name, PluginChain::new(plugins, &self.orders), old.classes);
        (new.with_sampling(self.sampling), places)
    }
}

fn position(profile: &Profile, plugin: &str) -> Option<usize> {
    profile.plugins.loaded.iter().position(|loaded| loaded.name() == plugin)
}

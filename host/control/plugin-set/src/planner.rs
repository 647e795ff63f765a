//! Selects the planner that is in use and the one that runs beside it.

use crate::comparison::{Candidate, Comparison};
use crate::set::{ActivePlugin, PluginSet, Unloaded};
use orlop_plugin::Kind;
use orlop_scheduler::planner::Role;
use std::sync::Arc;

/// The planners that the scheduler calls.
#[derive(Clone, Default)]
pub struct Roles {
    in_use: Option<Arc<ActivePlugin>>,
    /// The planner that would be in use if this master had loaded it, with its object's name.
    unloaded: Option<(String, Unloaded)>,
    candidate: Option<Arc<Candidate>>,
    /// A suspended planner that would otherwise be in use. Unless there is a candidate, it runs as the shadow, where its
    /// failures delay no job, until it completes a pass.
    retried: Option<Arc<ActivePlugin>>,
}

impl Roles {
    /// Prefers custom planners to the built-in one, and then the first object name. A suspended planner is in use only
    /// if all are suspended. No planner takes over from one that is not loaded.
    pub fn of(set: &PluginSet) -> Self {
        let mut ranked: Vec<_> = set.of_kind(Kind::Planner).collect();
        ranked.sort_by_key(|planner| planner.builtin);
        let position = ranked.iter().position(|planner| !planner.health.is_open()).unwrap_or(0);
        let best = ranked.get(position).copied();

        let unloaded = set.unloaded_of_kind(Kind::Planner).min_by_key(|(_, planner)| planner.builtin);
        let unloaded = unloaded.filter(|(object, planner)| {
            best.is_none_or(|best| (planner.builtin, *object) <= (best.builtin, &best.object))
        });

        Self {
            in_use: best.filter(|_| unloaded.is_none()).cloned(),
            unloaded: unloaded.map(|(object, planner)| (object.clone(), planner.clone())),
            candidate: set.candidates_of_kind(Kind::Planner).next().cloned(),
            retried: ranked.first().filter(|_| position > 0).copied().cloned(),
        }
    }

    pub fn with_role(&self, role: Role) -> Option<&Arc<ActivePlugin>> {
        match role {
            Role::Active => self.in_use.as_ref(),
            Role::Shadow => self.candidate.as_ref().map(|c| &c.plugin).or(self.retried.as_ref()),
        }
    }

    /// Returns the planner that queued jobs wait for.
    pub fn unloaded(&self) -> Option<&Unloaded> {
        self.unloaded.as_ref().map(|(_, planner)| planner)
    }

    /// Returns the candidate's comparison.
    pub fn comparison(&self) -> Option<&Arc<Comparison>> {
        self.candidate.as_ref().map(|candidate| &candidate.comparison)
    }

    /// Returns the revisions in both roles. If they are equal, so are the planners.
    pub fn revisions(&self) -> [Option<u64>; 2] {
        [Role::Active, Role::Shadow].map(|role| self.with_role(role).map(|planner| planner.revision))
    }

    /// Explains, for the status of the planner `object`, which planner is in use. `None` if there is nothing to explain.
    pub fn explain(&self, object: &str, set: &PluginSet) -> Option<String> {
        if let Some((name, _)) = &self.unloaded {
            return Some(format!("queued jobs do not start until the planner {name} is loaded or disabled"));
        }
        let Some(used) = &self.in_use else {
            return Some("no planner is in use, so queued jobs do not start".to_owned());
        };
        let name = &used.object;
        if name == object {
            let has_rival = set.of_kind(Kind::Planner).any(|other| other.object != object);
            return has_rival.then(|| "this planner is in use".to_owned());
        }
        let why = match set.plugins.get(object) {
            Some(this) if this.health.is_open() => "",
            Some(this) if this.builtin => ", because a custom planner replaces the built-in one",
            Some(_) => ", because it is the first custom planner by name",
            None => "",
        };
        Some(format!("the planner {name} is in use{why}"))
    }
}

//! Replaces the profiles, and adapts the table and the pod parser to what their plugins read.

use super::siblings::Siblings;
use super::unread::UnreadFields;
use super::{Placer, State, reads};
use crate::objects::{PlacementChange, WatchKey};
use crate::profile::{Plan, Planned, Profile};
use std::collections::{BTreeSet, HashMap, HashSet};

/// A plan keeps a plugin that the current profile does not have.
#[derive(Debug, thiserror::Error)]
#[error("profile {profile:?} cannot keep plugins that it does not have")]
pub struct PlanError {
    /// `spec.schedulerName`
    pub profile: String,
}

/// The new positions of kept profiles and plugins.
#[derive(Debug, Default)]
pub(crate) struct Moves {
    pub(super) profiles: HashMap<usize, usize>,
    /// Keyed by the old positions of the profile and the plugin.
    pub(super) plugins: HashMap<(usize, usize), usize>,
}

impl Moves {
    pub(super) fn plugin(&self, profile: usize, plugin: usize) -> Option<usize> {
        self.plugins.get(&(profile, plugin)).copied()
    }
}

impl Placer {
    /// What the plugins of all profiles watch.
    #[must_use]
    pub(crate) fn watches(&self) -> BTreeSet<WatchKey> {
        self.profiles.iter().flat_map(|p| p.plugins.watches().cloned()).collect()
    }

    /// Whether a plugin has begun to read a pod field that the classes lack.
    pub(crate) fn has_outdated_classes(&self) -> bool {
        self.profiles.iter().any(|profile| profile.definitions.is_outdated())
    }

    /// Adapts the pod parser to that field. All unplaced pods must then be classified again.
    pub(crate) fn renew_classes(&mut self) {
        let mut profiles = std::mem::take(&mut self.profiles);
        for profile in &mut profiles {
            profile.drop_outdated_definitions();
        }
        self.set_profiles(profiles);
    }

    /// Replaces all profiles, and passes their plugins' placed-pod fields, watches and need for measurements to the table.
    pub(crate) fn set_profiles(&mut self, profiles: Vec<Profile>) {
        self.profiles = profiles;
        // An assumed pod whose binding fails needs a class of the new profiles.
        for pod in self.pods.by_uid.values_mut().filter(|pod| matches!(pod.state, State::Assumed(_))) {
            pod.class = None;
        }

        let watches = self.watches();
        self.table.objects_mut().retain(&watches);
        self.show_assumed_pods();
        self.usage
            .set_enabled(self.profiles.iter().any(|profile| profile.plugins.reads_usage()), &mut self.table);

        self.siblings = Siblings::of(&self.profiles);
        self.unread = UnreadFields::new(|field| reads(&self.profiles, field));
        self.surroundings.read(
            reads(&self.profiles, "computed.namespaceLabels"),
            reads(&self.profiles, "computed.defaultSelector"),
        );
        self.parse_reference_pods();

        let fields = self
            .profiles
            .iter()
            .flat_map(|profile| profile.plugins.placed_pod_fields())
            .map(str::to_owned)
            .collect();
        if self.table.placed_mut().read(fields) {
            self.reaccount(|_| true);
        }
    }

    /// A new watch of pods does not list the bindings that are still to come.
    fn show_assumed_pods(&mut self) {
        for pod in self.pods.by_uid.values() {
            if let State::Assumed(slot) = pod.state
                && let Some(node) = self.table.name(slot).cloned()
            {
                self.table.objects_mut().place(&pod.object, PlacementChange::Assumed(&node));
            }
        }
    }

    /// Returns the positions of the profiles and plugins that the plans keep. Fails if one does not exist.
    pub(crate) fn kept_by(&self, plans: &[Plan]) -> Result<HashSet<(usize, usize)>, PlanError> {
        let find = |name: &str, all: &[Profile]| all.iter().position(|p| p.name == name);
        for plan in plans {
            let old = find(&plan.name, &self.profiles).and_then(|at| self.profiles.get(at));
            let keeps = plan.plugins.iter().any(|p| matches!(p, Planned::Kept { .. }));
            if keeps && old.is_none_or(|old| !plan.can_follow(old)) {
                return Err(PlanError { profile: plan.name.clone() });
            }
        }

        let mut stays: HashSet<(usize, usize)> = HashSet::new();
        for plan in plans {
            let Some(at) = find(&plan.name, &self.profiles) else { continue };
            let Some(old) = self.profiles.get(at) else { continue };
            stays.extend(plan.kept_in(old).into_iter().map(|plugin| (at, plugin)));
        }
        Ok(stays)
    }

    /// Replaces the profiles, but keeps the state of the plugins that the plans keep.
    pub(crate) fn follow_plans(&mut self, plans: Vec<Plan>) -> Moves {
        let mut profiles = Vec::new();
        let mut before: Vec<Option<Profile>> =
            std::mem::take(&mut self.profiles).into_iter().map(Some).collect();

        let mut moves = Moves::default();
        for plan in plans {
            let is_it = |p: &Option<Profile>| p.as_ref().is_some_and(|p| p.name == plan.name);
            let at = before.iter().position(is_it);
            let old = at.and_then(|at| before.get_mut(at)).and_then(Option::take);
            let (profile, places) = plan.install(old);
            if let Some(at) = at {
                moves.profiles.insert(at, profiles.len());
                let moved = places.iter().enumerate().filter_map(|(old, new)| Some(((at, old), (*new)?)));
                moves.plugins.extend(moved);
            }
            profiles.push(profile);
        }
        self.set_profiles(profiles);
        moves
    }
}

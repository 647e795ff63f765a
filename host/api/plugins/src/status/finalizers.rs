//! `status.finalizers`: the finalizers that a plugin's revisions may have left on objects.

use crate::PluginStatus;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Stands for all namespaces, and for the objects outside them.
const ALL: &str = "*";

/// Where a controller can write. The default contains nothing, but unlike an empty list it means "not recorded".
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Namespaces(Option<BTreeSet<String>>);

impl Namespaces {
    /// Converts the confinement of a revision.
    #[must_use]
    pub fn new(confined: Option<BTreeSet<String>>) -> Self {
        Self(confined.or_else(|| Some(BTreeSet::from([ALL.to_owned()]))))
    }

    /// Returns `None` for all namespaces.
    #[must_use]
    pub fn names(&self) -> Option<&BTreeSet<String>> {
        static NONE: BTreeSet<String> = BTreeSet::new();
        Some(self.0.as_ref().unwrap_or(&NONE)).filter(|names| !names.contains(ALL))
    }

    /// `namespace` is empty for a cluster-scoped object.
    #[must_use]
    pub fn contains(&self, namespace: &str) -> bool {
        self.names().is_none_or(|names| names.contains(namespace))
    }

    fn extend(&mut self, other: &Self) {
        let union = self.names().zip(other.names()).map(|(ours, theirs)| ours | theirs);
        *self = Self::new(union);
    }
}

/// A finalizer, and the objects that get it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Finalizer {
    /// Such as `example.org/cleanup`.
    pub name: String,
    /// The resource's API group.
    pub group: String,
    /// The plural name.
    pub resource: String,
    /// Release 0.3.0 does not record them; see [`PluginStatus::recorded_finalizers`].
    #[serde(default)]
    pub namespaces: Namespaces,
}

impl Finalizer {
    /// Whether both have the same name and resource.
    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        self.name == other.name && self.group == other.group && self.resource == other.resource
    }

    /// Returns where any of the `declared` finalizers handles this one.
    #[must_use]
    pub fn handled_in(&self, declared: &[Self]) -> Namespaces {
        let mut namespaces = Namespaces::default();
        for other in declared.iter().filter(|other| self.is_same(other)) {
            namespaces.extend(&other.namespaces);
        }
        namespaces
    }

    /// Whether the `declared` finalizers handle this one wherever objects may have it.
    #[must_use]
    pub fn is_handled(&self, declared: &[Self]) -> bool {
        let handled = self.handled_in(declared);
        self.namespaces.0.iter().flatten().all(|namespace| handled.contains(namespace))
    }

    /// Returns a name such as `widgets.example.org`.
    #[must_use]
    pub fn qualified_resource(&self) -> String {
        if self.group.is_empty() {
            self.resource.clone()
        } else {
            format!("{}.{}", self.resource, self.group)
        }
    }

    /// Adds it to a list, or adds its namespaces to the same finalizer there.
    pub fn add_to(&self, all: &mut Vec<Self>) {
        match all.iter_mut().find(|known| known.is_same(self)) {
            Some(known) => known.namespaces.extend(&self.namespaces),
            None => all.push(self.clone()),
        }
    }
}

impl PluginStatus {
    /// Returns `status.finalizers`. An entry without namespaces gets `spec_namespaces`.
    #[must_use]
    pub fn recorded_finalizers(&self, spec_namespaces: &Namespaces) -> Vec<Finalizer> {
        let mut all = Vec::new();
        for mut finalizer in self.finalizers.iter().cloned() {
            if finalizer.namespaces.0.is_none() {
                finalizer.namespaces = spec_namespaces.clone();
            }
            finalizer.add_to(&mut all);
        }
        all
    }
}

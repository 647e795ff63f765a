//! Applies the changes of nodes, and of the other objects that affect pods.

use super::{Placer, State};
use crate::framework::EventSet;
use crate::pod::Uid;
use crate::profile::Profile;
use crate::surroundings::{Affected, Surrounding};
use crate::table::NodeFacts;
use orlop_apimachinery::Object;
use orlop_types::decode_or_warn;
use std::collections::BTreeMap;

impl Placer {
    /// Records that a node was added, updated or deleted, and returns the resulting events.
    pub(crate) fn node(&mut self, name: &str, object: Option<&Object>) -> EventSet {
        // No pod is placed on a node that cannot be read.
        let events = match object.and_then(decode_or_warn::<NodeFacts>) {
            Some(facts) => self.table.set_node(name, &facts),
            None => {
                self.table.remove_node(name);
                EventSet::NODE_DELETE
            }
        };

        if events.intersects(EventSet::NODE_ADD.or(EventSet::NODE_DELETE).or(EventSet::NODE_LABELS)) {
            self.devices.nodes_changed();
        }
        self.events.note(events);
        self.compact_table();
        events
    }

    /// Frees the names, labels and images of past nodes and pods, once enough have accumulated.
    pub(crate) fn compact_table(&mut self) {
        if !self.table.needs_compaction() {
            return;
        }

        // The cached footprints of deleted pods would keep their entries.
        self.siblings.forget();
        if self.table.compact() {
            // Classes cache results by entry number, and so may plugins.
            self.profiles.iter_mut().for_each(Profile::close_classes);
        }
    }

    /// Records that a PodDisruptionBudget was added, updated or deleted.
    pub(crate) fn budget(&mut self, namespace: &str, name: &str, object: Option<&Object>) {
        self.budgets.set(&(namespace.into(), name.into()), object);
        self.budget_changes += 1;
    }

    /// Records a change of a DeviceClass. Returns the affected pods, and whether each is waiting.
    pub(crate) fn device_class(&mut self, name: &str, object: Option<&Object>) -> BTreeMap<Uid, bool> {
        if !self.devices.set_class(name, object) {
            return BTreeMap::new();
        }

        self.siblings.forget();
        self.reaccount(|pod| !pod.footprint.extended.is_empty());

        self.pods
            .iter()
            .filter(|(uid, pod)| !pod.footprint.extended.is_empty() || self.devices.has_claims(uid))
            .map(|(uid, pod)| (uid.clone(), pod.state == State::Waiting))
            .collect()
    }

    /// Records a change of a namespace, Service or controller. Returns the pods whose computed fields it changes.
    pub(crate) fn surrounding(
        &mut self,
        kind: Surrounding,
        namespace: &str,
        name: &str,
        object: Option<&Object>,
    ) -> Option<Affected> {
        let affected = self.surroundings.change(kind, namespace, name, object);
        // A deleted controller is tracked again only once one of its pods is read.
        if affected.is_some() || object.is_none() {
            self.siblings.forget();
        }
        affected
    }
}

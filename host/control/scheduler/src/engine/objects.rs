//! Objects that plugins watch, and other objects that affect a pod's computed fields.

use super::{Engine, Pod, State};
use crate::framework::EventSet;
use crate::objects::WatchKey;
use crate::pod::{PodFacts, Uid};
use crate::surroundings::Surrounding;
use orlop_apimachinery::Object;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

impl Engine {
    /// What the plugins of all profiles watch.
    #[must_use]
    pub fn watches(&self) -> BTreeSet<WatchKey> {
        self.profiles.iter().flat_map(|p| p.watches().cloned()).collect()
    }

    /// Records that a watched object was added, updated or deleted. Call [`Engine::objects_changed`] once after a
    /// batch.
    pub fn watched(&mut self, watch: &WatchKey, namespace: &str, name: &str, object: Option<Arc<Object>>) {
        self.table.objects_mut().change(watch, namespace, name, object);
    }

    /// Records that a watch restarted. All its objects will be delivered again, so the known ones are dropped.
    pub fn watch_begun(&mut self, watch: &WatchKey) {
        self.table.objects_mut().forget(watch);
    }

    /// Sends watched objects to the plugins and requeues the pods that this may help.
    pub fn objects_changed(&mut self, now: Instant) {
        self.sync_objects(now);
        self.recheck(now);
    }

    /// The part of [`Self::objects_changed`] whose cost depends on the objects.
    pub(crate) fn sync_objects(&mut self, now: Instant) {
        for profile in &mut self.profiles {
            let events = profile.sync_objects(&self.table, now);
            self.hints.note(events);
        }
    }

    /// Sends the placed pods to the plugins that read them, instead of before their next call.
    pub(crate) fn sync_placed_pods(&mut self, now: Instant) {
        for profile in &mut self.profiles {
            profile.sync_placed_pods(&self.table, now);
        }
    }

    pub(super) fn update_watches(&mut self) {
        let watches = self.watches();
        self.table.objects_mut().retain(&watches);
    }

    /// Records that an object that affects computed pod fields was added, updated or deleted.
    pub fn surrounding(
        &mut self,
        kind: Surrounding,
        namespace: &str,
        name: &str,
        object: Option<&Object>,
        now: Instant,
    ) {
        match kind {
            Surrounding::PodDisruptionBudget => return self.budget(namespace, name, object),
            Surrounding::DeviceClass => return self.device_class(name, object, now),
            Surrounding::ResourceClaim => return self.resource_claim(namespace, name, object, now),
            Surrounding::ResourceSlice => {
                self.planning.surroundings_changed();
                self.batch.is_changed = true;
                return self.devices.set_slice(name, object);
            }
            _ => {}
        }
        let affected = self.surroundings.change(kind, namespace, name, object);
        // A deleted controller is tracked again only once one of its pods is read.
        if affected.is_some() || object.is_none() {
            self.siblings.forget();
        }
        let Some(affected) = affected else { return };
        let waiting =
            self.pods.iter().filter(|(_, p)| p.state == State::Waiting && affected.concerns(&p.object));
        let waiting: Vec<Uid> = waiting.map(|(uid, _)| uid.clone()).collect();
        for uid in waiting {
            self.reclassify(&uid, now);
        }
        if affected.placed() {
            self.reaccount(|pod| affected.concerns(&pod.object));
            self.hints.note(EventSet::POD_ADD);
            self.recheck(now);
        }
    }

    /// Parses a pod and adds the computed fields for plugins.
    pub(super) fn facts(&mut self, object: &Object) -> PodFacts {
        let mut facts = PodFacts::from_value(self.unread.parse(object));
        self.surroundings.complete(&mut facts.value);
        self.devices.complete(object, &mut facts.value);
        facts
    }

    /// Reparses the placed pods that match `affected`, because the fields that plugins read have changed.
    pub(super) fn reaccount(&mut self, affected: impl Fn(&Pod) -> bool) {
        for pod in self.pods.values_mut().filter(|p| affected(p)) {
            let mut facts = PodFacts::from_value(self.unread.parse(&pod.object));
            self.surroundings.complete(&mut facts.value);
            self.devices.complete(&pod.object, &mut facts.value);
            let footprint = facts.footprint(&mut self.table);
            if footprint == pod.footprint {
                continue;
            }
            if let State::Assumed(slot) | State::Bound(slot) = pod.state {
                self.table.add_pod_at(slot, &footprint);
                self.table.remove_pod(slot, &pod.footprint);
            }
            pod.footprint = footprint;
        }
    }
}

//! Parses pods, and applies their additions, updates and deletions to the accounting.

use super::{ParsedPod, Placer, Pod, PodClass, State};
use crate::action::Key;
use crate::framework::EventSet;
use crate::objects::PlacementChange;
use crate::pod::{PodFacts, Uid};
use crate::profile::Profile;
use crate::table::{Footprint, Slot};
use orlop_apimachinery::{Object, raw};
use orlop_batch::JOB_LABEL;
use std::sync::Arc;

/// An unbound pod that one of the profiles must place.
pub(crate) struct WaitingPod {
    pub(crate) class: PodClass,
    pub(crate) priority: i32,
    pub(crate) nominated: Option<Arc<str>>,
    /// Whether it was known before, but not with this class.
    pub(crate) has_new_class: bool,
}

impl Placer {
    /// Parses a pod and adds the computed fields for plugins.
    pub(crate) fn facts(&mut self, object: &Object) -> PodFacts {
        let mut facts = PodFacts::from_value(self.unread.parse(object));
        self.surroundings.complete(object, &mut facts.value);
        self.devices.complete(object, &mut facts);
        facts
    }

    /// Returns the footprint of a pod that is not tracked.
    pub(crate) fn footprint_of(&mut self, object: &Object) -> Footprint {
        PodFacts::from_object(object).footprint(&mut self.table)
    }

    /// Returns the form of a new, unbound pod if it is known without parsing.
    pub(crate) fn recognize(&self, uid: &Uid, object: &Object) -> Option<ParsedPod> {
        if self.pods.get(uid).is_some() {
            return None;
        }
        foreign(&self.profiles, object).or_else(|| self.siblings.find(object))
    }

    /// Records which pod has a name.
    pub(crate) fn index(&mut self, key: Key, uid: &Uid) {
        self.pods.by_key.insert(key, uid.clone());
    }

    /// A fast path for an update that only confirms our own binding. The pod's footprint is unchanged, so it is not
    /// parsed again. Returns whether the update was of that kind.
    pub(crate) fn confirm(&mut self, uid: &Uid, object: &Arc<Object>) -> bool {
        let Some(pod) = self.pods.get_mut(uid) else { return false };
        let State::Assumed(slot) = pod.state else { return false };
        let node = self.table.name(slot);
        if self.table.placed().reads_binding_fields()
            || !node.is_some_and(|n| is_only_bound(&pod.object, object, n))
        {
            return false;
        }

        pod.object = object.clone();
        pod.state = State::Bound(slot);
        pod.class = None;
        pod.has_gates = false;
        pod.gated = None;
        pod.condition = None;
        pod.nominated = None;
        pod.unconfirmed = false;
        self.table.objects_mut().place(object, PlacementChange::Updated);
        self.status().remove_nomination(uid);
        self.offer_reference_pod(object);
        true
    }

    /// Removes a pod, and frees its node.
    pub(crate) fn remove(&mut self, uid: &Uid) -> Option<Box<Pod>> {
        self.devices.remove_pod(uid);
        let pod = self.pods.by_uid.remove(uid)?;
        if self.pods.by_key.get(&pod.key) == Some(uid) {
            self.pods.by_key.remove(&pod.key);
        }

        self.usage.remove(uid, &mut self.table);
        self.status().remove_nomination(uid);
        if let Some(slot) = pod.slot() {
            self.table.remove_pod(slot, &pod.footprint);
            self.pods.untrack_on_node(uid, slot, pod.priority);
            self.table.objects_mut().place(&pod.object, PlacementChange::Released);
            self.events.note(EventSet::POD_DELETE.or(EventSet::POD_LEFT).or(self.watch_event()));
        }
        Some(pod)
    }

    /// Handles a pod that the API server reports as bound. Returns whether it is new on its node.
    pub(crate) fn store_bound(&mut self, uid: &Uid, object: &Arc<Object>, facts: &PodFacts) -> bool {
        let footprint = facts.footprint(&mut self.table);
        let before = self.pods.by_uid.remove(uid);
        self.status().remove_nomination(uid);
        let at = before.as_ref().and_then(|p| Some((p.slot()?, p)));
        let evicting = before.as_ref().is_some_and(|p| p.evicting);
        let is_its_node = |slot| self.table.name(slot).is_some_and(|name| **name == facts.node);

        let slot = match at {
            Some((slot, p)) if p.footprint == footprint && is_its_node(slot) => {
                self.pods.untrack_on_node(uid, slot, p.priority);
                slot
            }
            Some((slot, p)) => {
                // Add before removing, so that the slot is not freed in between.
                let to = self.table.add_pod(&facts.node, &footprint);
                self.table.remove_pod(slot, &p.footprint);
                self.pods.untrack_on_node(uid, slot, p.priority);
                if to != slot || p.footprint.shrinks_to(&footprint) {
                    self.events.note(EventSet::POD_DELETE.or(EventSet::POD_LEFT));
                }
                self.events.note(EventSet::POD_ADD);
                to
            }
            None => {
                self.events.note(EventSet::POD_ADD);
                self.table.add_pod(&facts.node, &footprint)
            }
        };
        self.pods.track_on_node(uid, slot, facts.priority);
        self.table.objects_mut().place(object, PlacementChange::Updated);
        let has_moved = at.is_none_or(|(before, _)| before != slot);

        let pod = Pod {
            object: object.clone(),
            key: (object.namespace().into(), object.name().into()),
            state: State::Bound(slot),
            footprint,
            class: None,
            tries: before.as_ref().map(|p| p.tries).unwrap_or_default(),
            scheduler: before.map_or_else(|| facts.scheduler.as_str().into(), |p| p.scheduler),
            priority: facts.priority,
            has_gates: false,
            gated: None,
            last_failure: None,
            condition: None,
            nominated: None,
            unconfirmed: false,
            evicting,
        };
        self.pods.by_uid.insert(uid.clone(), Box::new(pod));
        self.offer_reference_pod(object);
        has_moved
    }

    /// Keeps an update that shows no node for a pod that is accounted to one. Returns that slot.
    pub(crate) fn update_assumed(&mut self, uid: &Uid, object: &Arc<Object>) -> Option<Slot> {
        let pod = self.pods.get_mut(uid)?;
        let slot = pod.slot()?;

        pod.object = object.clone();
        pod.class = None;
        self.table.objects_mut().place(object, PlacementChange::Updated);
        Some(slot)
    }

    /// Determines the class and the footprint of a pod that the API server reports as unbound.
    pub(crate) fn classify(&mut self, object: &Arc<Object>, facts: &PodFacts) -> ParsedPod {
        let profile = self.profiles.iter().position(|p| p.name == facts.scheduler);
        let ours = profile.filter(|_| !object.is_being_deleted());
        let parsed = ParsedPod {
            class: ours.and_then(|at| self.plugins().define(at, &facts.value)),
            footprint: facts.footprint(&mut self.table),
            scheduler: facts.scheduler.as_str().into(),
            priority: facts.priority,
            has_gates: !facts.gates.is_empty(),
            condition: facts.scheduled.clone(),
            nominated: facts.nominated.clone(),
        };
        self.siblings.note(object, facts, &parsed);
        parsed
    }

    /// Stores an unbound pod with its parsed form.
    pub(crate) fn store_unbound(
        &mut self,
        uid: &Uid,
        object: &Arc<Object>,
        parsed: ParsedPod,
    ) -> Option<WaitingPod> {
        let ParsedPod { class, footprint, scheduler, priority, has_gates, condition, nominated: reported } =
            parsed;
        let mut before = self.pods.by_uid.remove(uid);
        let same = match (before.as_ref().and_then(|p| p.class.as_ref()), &class) {
            (Some(old), Some(new)) => old.profile == new.profile && old.key() == new.key(),
            _ => false,
        };

        // This update may not include our latest write yet.
        let kept =
            before.as_ref().filter(|p| reported.is_none() && p.unconfirmed).and_then(|p| p.nominated.clone());
        let unconfirmed = kept.is_some();
        let is_known = before.is_some();
        let nominated = reported.or(kept);
        let pod = Pod {
            object: object.clone(),
            key: (object.namespace().into(), object.name().into()),
            state: if class.is_some() { State::Waiting } else { State::Foreign },
            footprint,
            class: class.clone(),
            scheduler,
            priority,
            has_gates,
            tries: before.as_ref().map(|p| p.tries).unwrap_or_default(),
            last_failure: before.as_mut().and_then(|p| p.last_failure.take()),
            gated: before.and_then(|p| p.gated),
            condition,
            nominated: nominated.clone(),
            unconfirmed,
            evicting: false,
        };
        self.pods.by_uid.insert(uid.clone(), Box::new(pod));
        self.status().release_claims(uid);

        Some(WaitingPod { class: class?, priority, nominated, has_new_class: is_known && !same })
    }

    /// Removes a pod from a slot's accounting without forgetting the pod.
    pub(crate) fn release(&mut self, uid: &Uid, slot: Slot) {
        let Some(pod) = self.pods.get(uid) else { return };
        let priority = pod.priority;
        self.table.remove_pod(slot, &pod.footprint);
        self.table.objects_mut().place(&pod.object, PlacementChange::Released);
        self.pods.untrack_on_node(uid, slot, priority);
        self.usage.remove(uid, &mut self.table);
    }

    /// Reparses the placed pods that match `affected`, because the fields that plugins read have changed.
    pub(crate) fn reaccount(&mut self, affected: impl Fn(&Pod) -> bool) {
        for pod in self.pods.by_uid.values_mut().filter(|p| affected(p)) {
            let mut facts = PodFacts::from_value(self.unread.parse(&pod.object));
            self.surroundings.complete(&pod.object, &mut facts.value);
            self.devices.complete(&pod.object, &mut facts);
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

/// Returns the form of a pod that waits for another scheduler, without parsing it. It is parsed once it changes.
fn foreign(profiles: &[Profile], object: &Object) -> Option<ParsedPod> {
    let name = object.written("spec.schedulerName")?;
    let scheduler = raw::string(&name).filter(|name| !name.is_empty() && !name.contains('\\'))?;
    let is_foreign = profiles.iter().all(|profile| profile.name != scheduler)
            && object.written("spec.nodeName").is_none()
            && object.written("status.phase").is_none_or(|phase| phase == "\"Pending\"")
            && object.written("status.nominatedNodeName").is_none()
            // The batch queue counts the requests of all its members.
            && object.label(JOB_LABEL).is_none();
    is_foreign.then(|| ParsedPod { scheduler: scheduler.into(), ..ParsedPod::default() })
}

/// Whether the only change to a pod is its binding to `node`.
fn is_only_bound(before: &Object, after: &Object, node: &str) -> bool {
    let same = |part: &str, except: &[&str]| match (before.part(part), after.part(part)) {
        (Some(before), Some(after)) => raw::same_but(&before, &after, except),
        (before, after) => before == after,
    };

    let bound = after.written("spec.nodeName");
    // Node names need no JSON escaping.
    bound.as_ref().and_then(|name| name.strip_prefix(b"\"")?.strip_suffix(b"\"")) == Some(node.as_bytes())
        && same("metadata", &["resourceVersion"])
        && same("spec", &["nodeName"])
        && same("status", &["conditions", "nominatedNodeName"])
}

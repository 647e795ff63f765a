//! Handles pod additions, updates and deletions.

use super::hints::WaitReason;
use super::siblings::ParsedPod;
use super::{Engine, Pod, State};
use crate::action::{Action, Key};
use crate::framework::EventSet;
use crate::pod::{PodFacts, Uid};
use crate::profile::{ClassDef, Failed};
use crate::queue::Group;
use crate::table::Slot;
use orlop_apimachinery::{Object, raw};
use orlop_batch::JOB_LABEL;
use std::sync::Arc;
use std::time::Instant;

/// The message that upstream's API server sets on a pod with scheduling gates.
pub(super) const GATED: &str = "Scheduling is blocked due to non-empty scheduling gates";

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

impl Engine {
    /// Records that a pod was added, updated or deleted.
    pub fn pod(&mut self, namespace: &str, name: &str, object: Option<&Arc<Object>>, now: Instant) {
        let key: Key = (namespace.into(), name.into());
        let known = self.by_key.get(&key).cloned();
        let uid: Option<Uid> = object.map(|o| o.uid().into());
        if let Some(known) = &known
            && uid.as_ref() != Some(known)
        {
            self.forget(known, now);
        }
        if let (Some(object), Some(uid)) = (object, uid) {
            if !self.confirm(&uid, object, now) {
                let is_new = !self.pods.contains_key(&uid);
                let known = is_new.then(|| self.foreign(object).or_else(|| self.siblings.find(object)));
                if let Some(parsed) = known.flatten() {
                    self.by_key.insert(key, uid.clone());
                    self.enter(&uid, object, parsed, now);
                } else {
                    self.read(key, &uid, object, now);
                }
            }
            self.track_usage(&uid, now);
            self.track_workload(&uid, now);
            self.track_member(&uid, now);
        }
        self.settle(now);
        self.compact_table();
    }

    /// Returns the form of a pod that waits for another scheduler, without parsing it. It is parsed once it changes.
    fn foreign(&self, object: &Object) -> Option<ParsedPod> {
        let name = object.written("spec.schedulerName")?;
        let scheduler = raw::string(&name).filter(|name| !name.is_empty() && !name.contains('\\'))?;
        let is_foreign = self.profiles.iter().all(|profile| profile.name() != scheduler)
            && object.written("spec.nodeName").is_none()
            && object.written("status.phase").is_none_or(|phase| phase == "\"Pending\"")
            // The batch queue counts the requests of all its members.
            && object.label(JOB_LABEL).is_none();
        is_foreign.then(|| ParsedPod { scheduler: scheduler.into(), ..ParsedPod::default() })
    }

    fn read(&mut self, key: Key, uid: &Uid, object: &Arc<Object>, now: Instant) {
        let facts = self.facts(object);
        if facts.ended {
            return self.forget(uid, now);
        }
        self.by_key.insert(key, uid.clone());
        if facts.node.is_empty() {
            self.unplaced(uid, object, &facts, now);
        } else {
            self.placed(uid, object, &facts, now);
        }
    }

    /// A fast path for an update that only confirms our own binding. The pod's footprint is unchanged, so it is not
    /// parsed again.
    fn confirm(&mut self, uid: &Uid, object: &Arc<Object>, now: Instant) -> bool {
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
        (pod.class, pod.has_gates, pod.gated, pod.condition) = (None, false, None, None);
        (pod.nominated, pod.unconfirmed) = (None, false);
        self.queue.remove(uid);
        self.remove_nomination(uid);
        // Another client may have bound a pod that is waiting for our plugins.
        if self.placing.is_waiting(uid) {
            self.abandon(uid, now);
        }
        true
    }

    pub(super) fn forget(&mut self, uid: &Uid, now: Instant) {
        self.devices.remove_pod(uid);
        let Some(pod) = self.pods.remove(uid) else { return };
        if self.by_key.get(&pod.key) == Some(uid) {
            self.by_key.remove(&pod.key);
        }
        self.usage.remove(uid, &mut self.table);
        self.rebalancers.iter_mut().for_each(|rebalancer| rebalancer.pod_deleted(uid, now));
        self.queue.remove(uid);
        self.remove_nomination(uid);
        if let State::Assumed(slot) | State::Bound(slot) = pod.state {
            self.table.remove_pod(slot, &pod.footprint);
            self.untrack_on_node(uid, slot, pod.priority);
            self.hints.note(EventSet::POD_DELETE.or(EventSet::POD_LEFT));
            if !self.batch.members.contains_key(uid) {
                self.planning.surroundings_changed();
            }
        }
        self.abandon(uid, now);
        self.untrack_member(uid, now);
    }

    /// Handles a pod that the API server reports as bound.
    fn placed(&mut self, uid: &Uid, object: &Arc<Object>, facts: &PodFacts, now: Instant) {
        let footprint = facts.footprint(&mut self.table);
        let before = self.pods.remove(uid);
        self.queue.remove(uid);
        self.remove_nomination(uid);
        let at = before.as_ref().and_then(|p| match p.state {
            State::Assumed(slot) | State::Bound(slot) => Some((slot, p)),
            State::Foreign | State::Waiting => None,
        });
        let evicting = before.as_ref().is_some_and(|p| p.evicting);
        let slot = match at {
            Some((slot, p)) if p.footprint == footprint && self.is_called(slot, &facts.node) => {
                self.untrack_on_node(uid, slot, p.priority);
                slot
            }
            Some((slot, p)) => {
                // Add before removing, so that the slot is not freed in between.
                let to = self.table.add_pod(&facts.node, &footprint);
                self.table.remove_pod(slot, &p.footprint);
                self.untrack_on_node(uid, slot, p.priority);
                if to != slot || p.footprint.shrinks_to(&footprint) {
                    self.hints.note(EventSet::POD_DELETE.or(EventSet::POD_LEFT));
                }
                self.hints.note(EventSet::POD_ADD);
                to
            }
            None => {
                self.hints.note(EventSet::POD_ADD);
                self.table.add_pod(&facts.node, &footprint)
            }
        };
        self.track_on_node(uid, slot, facts.priority);
        // Another client may have bound a pod that is waiting for our plugins.
        if self.placing.is_waiting(uid) || at.is_none_or(|(before, _)| before != slot) {
            self.abandon(uid, now);
        }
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
            condition: None,
            nominated: None,
            unconfirmed: false,
            evicting,
        };
        self.pods.insert(uid.clone(), Box::new(pod));
    }

    fn is_called(&self, slot: Slot, node: &str) -> bool {
        self.table.name(slot).is_some_and(|n| n.as_ref() == node)
    }

    /// Handles a pod that the API server reports as unbound.
    pub(super) fn unplaced(&mut self, uid: &Uid, object: &Arc<Object>, facts: &PodFacts, now: Instant) {
        let state = self.pods.get(uid).map(|p| p.state.clone());
        if let Some(State::Assumed(slot) | State::Bound(slot)) = state {
            if let Some(pod) = self.pods.get_mut(uid) {
                pod.object = object.clone();
                pod.class = None;
            }
            let leaves = object.is_being_deleted() && self.placing.is_waiting(uid);
            if !leaves {
                // Our binding is newer than this update. If it fails, the pod is parsed again.
                return;
            }
            self.release(uid, slot);
            self.hints.note(EventSet::POD_DELETE.or(EventSet::POD_LEFT));
            self.abandon(uid, now);
        }
        let profile = self.profiles.iter().position(|p| p.name() == facts.scheduler);
        let ours = profile.filter(|_| !object.is_being_deleted());
        let told = facts.value.pointer("/status/nominatedNodeName").and_then(serde_json::Value::as_str);
        let parsed = ParsedPod {
            class: ours.and_then(|at| Some((at, self.profiles.get_mut(at)?.define(&facts.value)))),
            footprint: facts.footprint(&mut self.table),
            scheduler: facts.scheduler.as_str().into(),
            priority: facts.priority,
            has_gates: !facts.gates.is_empty(),
            condition: facts.scheduled.clone(),
            nominated: told.filter(|node| !node.is_empty()).map(Into::into),
        };
        self.siblings.note(object, facts, &parsed);
        self.enter(uid, object, parsed, now);
    }

    /// Stores an unbound pod with its parsed form.
    fn enter(&mut self, uid: &Uid, object: &Arc<Object>, parsed: ParsedPod, now: Instant) {
        let ParsedPod { class, footprint, scheduler, priority, has_gates, condition, nominated: told } =
            parsed;
        let before = self.pods.remove(uid);
        let same = match (before.as_ref().and_then(|p| p.class.as_ref()), &class) {
            (Some((at, old)), Some((now_at, new))) => at == now_at && Arc::ptr_eq(old, new),
            _ => false,
        };
        // This update may not include our latest write yet.
        let kept =
            before.as_ref().filter(|p| told.is_none() && p.unconfirmed).and_then(|p| p.nominated.clone());
        let (unconfirmed, is_known) = (kept.is_some(), before.is_some());
        let nominated = told.or(kept);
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
            gated: before.and_then(|p| p.gated),
            condition,
            nominated: nominated.clone(),
            unconfirmed,
            evicting: false,
        };
        self.pods.insert(uid.clone(), Box::new(pod));
        self.release_claims(uid);
        let Some((at, def)) = class.filter(|_| !self.is_queued(uid, object)) else {
            self.queue.remove(uid);
            self.remove_nomination(uid);
            return;
        };
        match &nominated {
            Some(node) => self.nominated.put(uid, node, priority),
            None => self.remove_nomination(uid),
        }
        let gate = self.gate(uid, at, &def, now).unwrap_or_default();
        let Some(profile) = self.profiles.get_mut(at) else { return };
        let sort = profile.sort_key(&def, priority, &self.table, now);
        self.queue.update(uid, sort, gate, now);
        if !same && is_known && gate.is_none() {
            self.changed_class(uid, at, &def, priority, now);
        }
    }

    /// Handles a waiting pod whose class changed. It is retried if that may help; otherwise it waits for the same
    /// events in its new class.
    fn changed_class(&mut self, uid: &Uid, at: usize, def: &Arc<ClassDef>, priority: i32, now: Instant) {
        let Some(group) = self.queue.group_of(uid) else { return };
        match self.hints.waits_for(group) {
            Some((events, wants)) if !events.intersects(EventSet::POD_UPDATE) => {
                let group = self.hints.group(at, def, events, wants, priority);
                self.queue.regroup(uid, group);
            }
            _ => self.queue.wake_one(uid, now),
        }
    }

    /// Reclassifies the pod after the profiles changed or the pod was requeued.
    pub(super) fn reclassify(&mut self, uid: &Uid, now: Instant) {
        let Some(pod) = self.pods.get(uid) else { return };
        let object = pod.object.clone();
        let facts = self.facts(&object);
        self.unplaced(uid, &object, &facts, now);
        self.track_member(uid, now);
    }

    /// Returns the pod's group if it is gated, and reports that to the user.
    ///
    /// # Errors
    /// Fails if a required plugin failed.
    pub(super) fn gate(
        &mut self,
        uid: &Uid,
        at: usize,
        def: &Arc<ClassDef>,
        now: Instant,
    ) -> Result<Option<Group>, Failed> {
        let Some(pod) = self.pods.get(uid) else { return Ok(None) };
        let (has_gates, priority, was_reported) = (pod.has_gates, pod.priority, pod.gated.is_some());
        let Some(profile) = self.profiles.get_mut(at) else { return Ok(None) };
        let blocked = profile.gate(def, false, &self.table, now)?;
        let (events, message) = match blocked {
            Some(blocked) => (blocked.events, blocked.message.clone()),
            // The API server never binds a pod with gates, whichever plugins are enabled.
            None if has_gates => (EventSet::NONE, GATED.into()),
            None => {
                if was_reported {
                    self.gated(uid, None);
                }
                return Ok(None);
            }
        };
        // Every pod with a claim template waits like this for a moment, until the controller updates the pod.
        let is_routine =
            self.devices.awaits_templates(uid) && def.pod()["computed"].get("claimant").is_some();
        let events = if is_routine { EventSet::NONE } else { events };
        let group = self.hints.group(at, def, events, WaitReason::Gate, priority);
        if has_gates {
            self.condition(uid, "SchedulingGated", GATED.into());
        } else if is_routine {
            self.pods.get_mut(uid).into_iter().for_each(|pod| pod.gated = Some(message.clone()));
        } else {
            self.gated(uid, Some(message));
        }
        Ok(Some(group))
    }

    /// Reports once why a pod without scheduling gates is kept out of the queue. As upstream, no condition is set for
    /// this.
    fn gated(&mut self, uid: &Uid, message: Option<Arc<str>>) {
        let Some(pod) = self.pods.get_mut(uid) else { return };
        if pod.gated == message {
            return;
        }
        pod.gated.clone_from(&message);
        let Some(message) = message else { return };
        self.actions.push(Action::Event {
            pod: pod.reference(uid),
            normal: false,
            reason: "FailedScheduling",
            action: "Scheduling",
            message,
        });
    }
}

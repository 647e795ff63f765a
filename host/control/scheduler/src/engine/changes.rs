//! Routes the changes of pods, nodes, other objects and profiles to the parts.

use super::Engine;
use crate::action::Key;
use crate::framework::EventSet;
use crate::placement::{Moves, ParsedPod, PlanError, Pod, State};
use crate::pod::{PodFacts, Uid};
use crate::profile::{Plan, Profile};
use crate::queue::Backoff;
use crate::surroundings::Surrounding;
use crate::table::NodeUsage;
use orlop_apimachinery::Object;
use std::sync::Arc;
use std::time::Instant;

impl Engine {
    /// Records that a pod was added, updated or deleted.
    pub fn pod(&mut self, namespace: &str, name: &str, object: Option<&Arc<Object>>, now: Instant) {
        let key: Key = (namespace.into(), name.into());
        let uid: Option<Uid> = object.map(|object| object.uid().into());
        if let Some(known) = self.placer.pods().uid_of(&key)
            && uid.as_ref() != Some(known)
        {
            self.forget(&known.clone(), now);
        }

        if let Some((object, uid)) = object.zip(uid) {
            self.update(key, &uid, object, now);
            self.placer.track_usage(&uid, now);
            self.rebalancing.pod_changed(&self.placer, &uid, now);
            self.track_member(&uid, now);
        }

        self.settle(now);
        self.placer.compact_table();
    }

    fn update(&mut self, key: Key, uid: &Uid, object: &Arc<Object>, now: Instant) {
        let mut has_moved = false;
        if !self.placer.confirm(uid, object) {
            if let Some(parsed) = self.placer.recognize(uid, object) {
                self.placer.index(key, uid);
                return self.enqueue(uid, object, parsed, now);
            }

            let facts = self.placer.facts(object);
            if facts.ended {
                return self.forget(uid, now);
            }

            self.placer.index(key, uid);
            if facts.node.is_empty() {
                return self.unbound(uid, object, &facts, now);
            }
            has_moved = self.placer.store_bound(uid, object, &facts);
        }

        // The pod is bound. Another client may have done that while the pod was waiting for our plugins.
        self.cycle.remove(uid);
        if has_moved || self.binder.is_waiting(uid) {
            self.abandon(uid, now);
        }
    }

    /// Handles a pod that the API server reports as unbound.
    fn unbound(&mut self, uid: &Uid, object: &Arc<Object>, facts: &PodFacts, now: Instant) {
        if let Some(slot) = self.placer.update_assumed(uid, object) {
            let leaves = object.is_being_deleted() && self.binder.is_waiting(uid);
            if !leaves {
                // Our binding is newer than this update. If it fails, the pod is parsed again.
                return;
            }

            self.placer.release(uid, slot);
            let events = EventSet::POD_DELETE.or(EventSet::POD_LEFT).or(self.placer.watch_event());
            self.placer.events_mut().note(events);
            self.abandon(uid, now);
        }

        let parsed = self.placer.classify(object, facts);
        self.enqueue(uid, object, parsed, now);
    }

    /// Stores an unbound pod. It enters the scheduling queue unless it waits for a planner or another scheduler.
    fn enqueue(&mut self, uid: &Uid, object: &Arc<Object>, parsed: ParsedPod, now: Instant) {
        match self.placer.store_unbound(uid, object, parsed) {
            Some(pod) if !self.batch.is_queued(uid, object) => {
                self.cycle.enqueue(&mut self.placer, uid, &pod, now)
            }
            _ => {
                self.cycle.remove(uid);
                self.placer.sync_foreign_nomination(uid);
            }
        }
    }

    /// Reclassifies the pod after the profiles changed or the pod was requeued.
    pub(super) fn reclassify(&mut self, uid: &Uid, now: Instant) {
        let Some(pod) = self.placer.pods().get(uid) else { return };
        let object = pod.object.clone();
        let facts = self.placer.facts(&object);
        self.unbound(uid, &object, &facts, now);
        self.track_member(uid, now);
    }

    pub(super) fn track_member(&mut self, uid: &Uid, now: Instant) {
        let aborted = self.batch.pod_changed(&mut self.placer, &self.binder, uid, now);
        self.requeue_gang(aborted, now);
    }

    pub(super) fn forget(&mut self, uid: &Uid, now: Instant) {
        let Some(pod) = self.placer.remove(uid) else { return };
        self.rebalancing.pod_deleted(uid, now);
        self.cycle.remove(uid);
        if pod.slot().is_some() && !self.batch.is_member(uid) {
            self.batch.capacity_changed();
        }

        self.abandon(uid, now);
        let aborted = self.batch.pod_deleted(&self.placer, &self.binder, uid, now);
        self.requeue_gang(aborted, now);
    }

    /// Starts a batch queue that publishes its objects, once all stored ones have arrived. `ended` has the queued pods that
    /// have succeeded or failed, whose last usage an earlier leader may not have stored.
    pub fn batch_loaded(&mut self, ended: &[Arc<Object>], now: Instant) {
        for uid in self.batch.loaded(&mut self.placer, ended, now) {
            self.track_member(&uid, now);
        }
    }

    /// Records that a node was added, updated or deleted.
    pub fn node(&mut self, name: &str, object: Option<&Object>) {
        let events = self.placer.node(name, object);
        self.batch.node_changed(events);
        if object.is_none() {
            self.rebalancing.node_deleted(name);
        }
    }

    /// Records the usage that was measured on a node at `now`, or that it is unknown. This has no effect for an unknown
    /// node, or unless [`Engine::reads_usage`].
    pub fn node_usage(&mut self, node: &str, usage: Option<NodeUsage>, now: Instant) {
        if self.placer.node_usage(node, usage, now) && usage.is_some() {
            self.rebalancing.node_measured(node, now);
        }
    }

    /// Sends watched objects to the plugins and requeues the pods that this may help.
    pub fn objects_changed(&mut self, now: Instant) {
        self.plugins().sync_objects(now);
        self.binder.recheck();
        self.settle(now);
    }

    /// Records that an object that affects pods was added, updated or deleted.
    pub fn surrounding(
        &mut self,
        kind: Surrounding,
        namespace: &str,
        name: &str,
        object: Option<&Object>,
        now: Instant,
    ) {
        match kind {
            Surrounding::PodDisruptionBudget => self.placer.budget(namespace, name, object),
            Surrounding::DeviceClass => {
                for (uid, is_waiting) in self.placer.device_class(name, object) {
                    if is_waiting { self.reclassify(&uid, now) } else { self.track_member(&uid, now) }
                }
            }
            Surrounding::ResourceClaim => {
                for uid in self.placer.devices_mut().set_claim((namespace.into(), name.into()), object) {
                    self.placer.status().release_claims(&uid);
                    self.track_member(&uid, now);
                }
            }
            Surrounding::Job => {
                let is_queued = object.is_some_and(|job| job.label(orlop_batch::QUEUE_LABEL).is_some());
                for uid in self.placer.set_job_queued(&(namespace.into(), name.into()), is_queued) {
                    self.reclassify(&uid, now);
                }
            }
            Surrounding::ResourceSlice => {
                self.batch.replan();
                self.placer.devices_mut().set_slice(name, object);
            }
            _ => {
                let Some(affected) = self.placer.surrounding(kind, namespace, name, object) else { return };
                let is_affected = |pod: &Pod| affected.concerns(&pod.object);
                for uid in self.placer.pods().select(|pod| pod.state == State::Waiting && is_affected(pod)) {
                    self.reclassify(&uid, now);
                }

                if affected.placed() {
                    self.placer.reaccount(is_affected);
                    self.placer.events_mut().note(EventSet::POD_ADD);
                    self.binder.recheck();
                    self.settle(now);
                }
            }
        }
    }

    /// Replaces the profiles. Open classes are dropped, but no pod is lost or moved. Pods that wait for a plugin return
    /// to the queue, and bindings in progress continue.
    pub fn set_profiles(&mut self, profiles: Vec<Profile>, backoff: Backoff, now: Instant) {
        self.binder.reject_orphans(|_, _| false);
        self.settle(now);

        self.placer.set_profiles(profiles);
        self.profiles_changed(&Moves::default(), backoff, now);
    }

    /// Like [`Self::set_profiles`], but plugins that the plans keep retain their state. A waiting pod returns to the
    /// queue only if a replaced plugin is involved in its placement.
    ///
    /// # Errors
    /// Fails without changing anything if a plan keeps a plugin that does not exist.
    pub fn follow_plans(
        &mut self,
        plans: Vec<Plan>,
        backoff: Backoff,
        now: Instant,
    ) -> Result<(), PlanError> {
        let kept = self.placer.kept_by(&plans)?;
        self.binder.reject_orphans(|profile, plugin| kept.contains(&(profile, plugin)));
        self.settle(now);

        let moves = self.placer.follow_plans(plans);
        self.profiles_changed(&moves, backoff, now);
        Ok(())
    }

    /// Tells all parts that the profiles were replaced, and retries all unplaced pods.
    fn profiles_changed(&mut self, moves: &Moves, backoff: Backoff, now: Instant) {
        self.resend_clock(now);
        self.binder.move_records(moves);
        self.cycle.profiles_changed(backoff);
        self.reclassify_unplaced(now);
    }

    /// Classifies the pods again if a plugin has asked for their names. Returns whether one has.
    pub(super) fn renew_classes(&mut self, now: Instant) -> bool {
        let is_outdated = self.placer.has_outdated_classes();
        if is_outdated {
            self.placer.renew_classes();
            self.reclassify_unplaced(now);
        }
        is_outdated
    }

    fn reclassify_unplaced(&mut self, now: Instant) {
        self.batch.replan();
        self.preemptor.profiles_changed();
        self.rebalancing.profiles_changed(&mut self.placer, now);

        // Sort so that a replay uses the same order.
        let mut unplaced = self.placer.pods().select(|pod| pod.slot().is_none());
        unplaced.sort_unstable();
        for uid in unplaced {
            self.reclassify(&uid, now);
            self.cycle.wake(&uid, now);
        }
    }
}

//! Returns pods to the queue after rejections, timeouts, failures, and the removal of pods or plugins.

use super::super::hints::WaitReason;
use super::super::{Engine, State};
use super::{Cause, From, Record, Stage, Work};
use crate::action::Action;
use crate::framework::{EventSet, Hooks};
use crate::pod::Uid;
use orlop_apimachinery::duration::GoDuration;
use std::collections::BTreeMap;
use std::time::Instant;

impl Engine {
    /// Undoes the reservations for a pod that this scheduler will not bind.
    pub(in crate::engine) fn abandon(&mut self, uid: &Uid, now: Instant) {
        let Some(record) = self.placing.take(uid) else { return };
        self.unreserve(&record, now);
        if let Some(group) = self.batch.members.get(uid).and_then(|member| member.group) {
            self.abort_start(group, "one of its pods was deleted, or bound by another client".into(), now);
        }
    }

    fn unreserve(&mut self, record: &Record, now: Instant) {
        let Some(profile) = self.profiles.get(record.profile) else { return };
        let mut plugins: Vec<usize> = profile.with_hook(Hooks::RESERVE).collect();
        plugins.extend(profile.with_hook(Hooks::PERMIT).filter(|p| !profile.has(*p, Hooks::RESERVE)));
        for plugin in plugins.into_iter().rev().filter(|p| record.plugins.contains(p)) {
            if let Ok(decisions) = self.ask(record, plugin, now, |p, placement| p.unreserve(placement)) {
                self.decide(record.profile, plugin, decisions);
            }
        }
    }

    /// Returns the pod to the queue and frees its slot and reservations.
    pub(in crate::engine) fn requeue(&mut self, uid: &Uid, cause: Cause, now: Instant) {
        let record = self.placing.take(uid);
        if let Some(pod) = self.pods.get_mut(uid)
            && let State::Assumed(slot) = pod.state
        {
            pod.state = State::Waiting;
            self.release(uid, slot);
        } else {
            // The pod was bound or deleted in the meantime.
            if let Some(record) = record {
                self.unreserve(&record, now);
            }
            return;
        }
        if let Some(record) = &record {
            self.unreserve(record, now);
        }
        // Events caused by the pod itself do not help it.
        let helped = match (&cause, &record) {
            (Cause::Rejected(plugin, _), Some(record)) => {
                self.hints.since(record.mark, self.events_of(record, *plugin))
            }
            _ => false,
        };
        // A pod that did not get past Permit cannot have caused another pod's rejection.
        if record.as_ref().is_none_or(|record| record.parked) {
            self.hints.note(EventSet::POD_DELETE);
        }
        let is_queued = self.batch.members.contains_key(uid);
        if is_queued {
            let message = match &cause {
                Cause::Rejected(_, message) | Cause::Failed(message) => message,
                Cause::Preempted => "it was preempted",
                Cause::Exchanged => "a scheduler plugin was replaced",
            };
            self.placement_failed(uid, message.into(), now);
        }
        self.reclassify(uid, now);
        if is_queued || !matches!(cause, Cause::Exchanged) {
            self.withdraw_expected_node(uid);
        }
        if is_queued || self.pods.get(uid).is_none_or(|pod| pod.class.is_none()) {
            return;
        }
        match (cause, record) {
            (Cause::Rejected(plugin, message), Some(record)) => {
                if helped {
                    self.queue.retry_soon(uid, now);
                } else {
                    self.process_hints(now);
                    let events = self.events_of(&record, plugin);
                    let group =
                        self.hints.group(record.profile, &record.def, events, WaitReason::Event, i32::MIN);
                    self.queue.unschedulable(uid, group, now);
                }
                let message = format!("0/1 nodes are available: 1 {message}.");
                self.failed(uid, "Unschedulable", message.into());
            }
            (Cause::Preempted, _) => {
                self.queue.retry_soon(uid, now);
                self.failed(uid, "Unschedulable", "0/1 nodes are available: 1 preempted.".into());
            }
            (Cause::Rejected(_, message) | Cause::Failed(message), _) => {
                self.queue.retry_later(uid, now);
                self.failed(uid, "SchedulerError", message.into());
            }
            (Cause::Exchanged, _) => self.queue.retry_now(uid),
        }
    }

    /// Withdraws the expected node that was published for the pod.
    fn withdraw_expected_node(&mut self, uid: &Uid) {
        let Some(pod) = self.pods.get_mut(uid).filter(|pod| pod.nominated.is_some()) else { return };
        pod.nominated = None;
        pod.unconfirmed = false;
        self.actions.push(Action::Withdraw { pod: pod.reference(uid) });
        // It occupied the node like a placed pod, so other pods are notified as if it were deleted.
        self.nominated.remove(uid);
    }

    fn events_of(&self, record: &Record, plugin: usize) -> EventSet {
        self.profiles.get(record.profile).map_or(EventSet::ALL, |profile| profile.plugin_events(plugin))
    }

    /// Rejects pods that timed out, and pods whose plugins lost their reservations.
    pub(in crate::engine) fn expire(&mut self, now: Instant) {
        while let Some((at, number)) = self.placing.deadlines.first().copied()
            && at <= now
        {
            self.placing.deadlines.pop_first();
            let Some(uid) = self.placing.numbers.get(&number).cloned() else { continue };
            let Some(record) = self.placing.records.get(&uid) else { continue };
            let cause = match &record.stage {
                Stage::Permit(pending) => {
                    let late = pending.iter().find(|(_, p)| p.deadline <= now);
                    let Some((plugin, _)) = late else { continue };
                    let milliseconds = at.saturating_duration_since(record.since).as_millis();
                    let waited = GoDuration(i64::try_from(milliseconds * 1_000_000).unwrap_or(i64::MAX));
                    let name = self.profiles.get(record.profile).map_or("", |p| p.plugin_name(*plugin));
                    let message = format!("rejected due to timeout after waiting {waited} at plugin {name}");
                    Cause::Rejected(*plugin, message)
                }
                Stage::PreBindWaits(plugin, _, message) => self.failure(record, "PreBind", *plugin, message),
                Stage::PreBindWrites(..) | Stage::Gathered | Stage::Bind => continue,
            };
            self.placing.work.push_back(Work::Requeue(uid, cause));
        }
        let instances = self.profiles.iter().map(|p| p.instances()).sum();
        if instances != self.instances {
            self.instances = instances;
            self.reject_lost_reservations();
        }
        self.settle(now);
    }

    /// Rejects pods that wait for a restarted instance, which no longer knows them.
    fn reject_lost_reservations(&mut self) {
        let lost = |r: &Record| match &r.stage {
            Stage::Permit(pending) => self.profiles.get(r.profile).is_none_or(|profile| {
                pending.iter().any(|(plugin, p)| profile.instance(*plugin) != p.instance)
            }),
            _ => false,
        };
        let lost: BTreeMap<u64, Uid> = self
            .placing
            .records
            .iter()
            .filter(|(_, r)| lost(r))
            .map(|(uid, r)| (r.base.pod, uid.clone()))
            .collect();
        for uid in lost.into_values() {
            let cause = Cause::Failed("a plugin that the pod was waiting for was restarted".to_owned());
            self.placing.work.push_back(Work::Requeue(uid, cause));
        }
    }

    /// Calls waiting PreBind plugins again after watched objects changed.
    pub(in crate::engine) fn recheck(&mut self, now: Instant) {
        for number in std::mem::take(&mut self.placing.rechecks) {
            let Some(uid) = self.placing.numbers.get(&number).cloned() else { continue };
            let Some(record) = self.placing.records.get(&uid) else { continue };
            if let Stage::PreBindWaits(plugin, ..) = record.stage {
                self.pre_bind(&uid, From::Again(plugin), now);
            }
        }
        self.settle(now);
    }

    /// Preempts a pod that waits in Permit or PreBind. Returns whether it was waiting.
    pub(in crate::engine) fn preempt_waiting(&mut self, uid: &Uid) -> bool {
        let Some(record) = self.placing.records.get(uid) else { return false };
        let cause = match &record.stage {
            Stage::Permit(_) | Stage::Gathered => Cause::Preempted,
            Stage::PreBindWrites(plugin, _) | Stage::PreBindWaits(plugin, ..) => {
                self.failure(record, "PreBind", *plugin, "preempted")
            }
            Stage::Bind => return false,
        };
        self.placing.work.push_back(Work::Requeue(uid.clone(), cause));
        true
    }
}

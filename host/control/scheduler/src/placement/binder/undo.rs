//! Takes nodes back after rejections, timeouts, failures, and the removal of pods or plugins.

use super::{Record, Stage, Work, ask, failure};
use crate::framework::{EventSet, Hooks};
use crate::placement::{Binder, Cause, Placer, PodClass, State};
use crate::pod::Uid;
use orlop_apimachinery::duration::GoDuration;
use std::collections::BTreeMap;
use std::time::Instant;

/// A pod that has given its node back.
pub(crate) struct Returned {
    pub(crate) cause: Cause,
    /// Set if a plugin rejected it.
    pub(crate) hint: Option<RetryHint>,
}

/// What may help a pod that a plugin has rejected.
pub(crate) struct RetryHint {
    pub(crate) class: PodClass,
    pub(crate) events: EventSet,
    /// Whether one of the events occurred while the pod had its node.
    pub(crate) has_occurred: bool,
}

impl Binder {
    /// Undoes the reservations for a pod that this scheduler will not bind. Returns whether its binding had begun.
    pub(crate) fn abandon(&mut self, placer: &mut Placer, uid: &Uid, now: Instant) -> bool {
        let Some(record) = self.take(uid) else { return false };
        self.unreserve(placer, &record, now);
        true
    }

    /// Frees a pod's slot and reservations. Returns `None` if it was bound or deleted in the meantime.
    pub(crate) fn undo(
        &mut self,
        placer: &mut Placer,
        uid: &Uid,
        cause: Cause,
        now: Instant,
    ) -> Option<Returned> {
        if let Some(pod) = placer.pods.get_mut(uid)
            && let State::Assumed(slot) = pod.state
        {
            pod.state = State::Waiting;
            placer.release(uid, slot);
        } else {
            self.abandon(placer, uid, now);
            return None;
        }

        let record = self.take(uid);
        if let Some(record) = &record {
            self.unreserve(placer, record, now);
        }

        // This comes first, because events caused by the pod itself do not help it.
        let hint = match (&cause, &record) {
            (Cause::Rejected(plugin, _), Some(record)) => {
                let profile = placer.profiles.get(record.profile);
                let events = profile.map_or(EventSet::ALL, |profile| profile.plugins.events(*plugin));
                let class = PodClass { profile: record.profile, def: record.def.clone() };
                Some(RetryHint { class, events, has_occurred: placer.events.since(record.mark, events) })
            }
            _ => None,
        };

        // A pod that did not get past Permit cannot have caused another pod's rejection.
        if record.is_none_or(|record| record.parked) {
            placer.events.note(EventSet::POD_DELETE.or(placer.watch_event()));
        }
        Some(Returned { cause, hint })
    }

    fn unreserve(&mut self, placer: &mut Placer, record: &Record, now: Instant) {
        let Some(profile) = placer.profiles.get(record.profile) else { return };
        let mut plugins: Vec<usize> = profile.plugins.with_hook(Hooks::RESERVE).collect();
        plugins.extend(
            profile
                .plugins
                .with_hook(Hooks::PERMIT)
                .filter(|p| !profile.plugins.loaded[*p].hooks.has(Hooks::RESERVE)),
        );
        for plugin in plugins.into_iter().rev().filter(|p| record.plugins.contains(p)) {
            if let Ok(decisions) = ask(placer, record, plugin, now, |p, placement| p.unreserve(placement)) {
                self.decide(record.profile, plugin, decisions);
            }
        }
    }

    /// Rejects pods that timed out, and pods whose plugins lost their reservations.
    pub(crate) fn expire(&mut self, placer: &Placer, now: Instant) {
        while let Some((at, number)) = self.deadlines.first().copied()
            && at <= now
        {
            self.deadlines.pop_first();
            let Some(uid) = self.numbers.get(&number).cloned() else { continue };
            let Some(record) = self.records.get(&uid) else { continue };
            let cause = match &record.stage {
                Stage::Permit(pending) => {
                    let late = pending.iter().find(|(_, p)| p.deadline <= now);
                    let Some((plugin, _)) = late else { continue };
                    let milliseconds = at.saturating_duration_since(record.since).as_millis();
                    let waited = GoDuration(i64::try_from(milliseconds * 1_000_000).unwrap_or(i64::MAX));
                    let name = placer.profiles.get(record.profile).map_or("", |p| p.plugins.name(*plugin));
                    let message = format!("rejected due to timeout after waiting {waited} at plugin {name}");
                    Cause::Rejected(*plugin, message)
                }
                Stage::PreBindWaits(plugin, _, message) => {
                    failure(placer, record, "PreBind", *plugin, message)
                }
                Stage::PreBindWrites(..) | Stage::Gathered | Stage::Bind => continue,
            };
            self.work.push_back(Work::Requeue(uid, cause));
        }

        let instances =
            placer.profiles.iter().flat_map(|p| &p.plugins.loaded).map(|plugin| plugin.instance()).sum();
        if instances != self.instances {
            self.instances = instances;
            self.reject_lost_reservations(placer);
        }
    }

    /// Rejects pods that wait for a restarted instance, which no longer knows them.
    fn reject_lost_reservations(&mut self, placer: &Placer) {
        let lost = |r: &Record| match &r.stage {
            Stage::Permit(pending) => placer.profiles.get(r.profile).is_none_or(|profile| {
                pending.iter().any(|(plugin, p)| profile.plugins.instance(*plugin) != p.instance)
            }),
            _ => false,
        };

        let lost: BTreeMap<u64, Uid> =
            self.records.iter().filter(|(_, r)| lost(r)).map(|(uid, r)| (r.base.pod, uid.clone())).collect();
        for uid in lost.into_values() {
            let cause = Cause::Failed("a plugin that the pod was waiting for was restarted".to_owned());
            self.work.push_back(Work::Requeue(uid, cause));
        }
    }

    /// Preempts a pod that waits in Permit or PreBind. Returns whether it was waiting.
    pub(crate) fn preempt_waiting(&mut self, placer: &Placer, uid: &Uid) -> bool {
        let Some(record) = self.records.get(uid) else { return false };
        let cause = match &record.stage {
            Stage::Permit(_) | Stage::Gathered => Cause::Preempted,
            Stage::PreBindWrites(plugin, _) | Stage::PreBindWaits(plugin, ..) => {
                failure(placer, record, "PreBind", *plugin, "preempted")
            }
            Stage::Bind => return false,
        };
        self.work.push_back(Work::Requeue(uid.clone(), cause));
        true
    }
}

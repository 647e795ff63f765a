//! The way back to the queue: rejections, timeouts, failures, pods and plugins that go.

use super::super::hints::Wants;
use super::super::{Engine, State};
use super::{Cause, From, Record, Stage, Work};
use crate::action::Action;
use crate::framework::{EventSet, Hooks};
use crate::pod::Uid;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

impl Engine {
    /// Takes back what plugins reserved for a pod that is not to be bound by us.
    pub(in crate::engine) fn abandon(&mut self, uid: &Uid, now: Instant) {
        let Some(record) = self.placing.take(uid) else { return };
        self.unreserve(&record, now);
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

    /// The pod goes back to the queue; its place and what was reserved for it are free again.
    pub(in crate::engine) fn give_back(&mut self, uid: &Uid, cause: Cause, now: Instant) {
        let record = self.placing.take(uid);
        if let Some(pod) = self.pods.get_mut(uid)
            && let State::Assumed(slot) = pod.state
        {
            pod.state = State::Waiting;
            self.release(uid, slot);
        } else {
            // It was placed or went in the meantime.
            if let Some(record) = record {
                self.unreserve(&record, now);
            }
            return;
        }
        if let Some(record) = &record {
            self.unreserve(record, now);
        }
        // What comes from the pod itself does not help it.
        let helped = match (&cause, &record) {
            (Cause::Rejected(plugin, _), Some(record)) => {
                self.hints.since(record.mark, self.events_of(record, *plugin))
            }
            _ => false,
        };
        // Nobody was turned away by a pod that got no further than Permit.
        if record.as_ref().is_none_or(|record| record.parked) {
            self.hints.note(EventSet::POD_DELETE);
        }
        self.define_again(uid, now);
        if !matches!(cause, Cause::Exchanged) {
            self.expect_no_more(uid);
        }
        if self.pods.get(uid).is_none_or(|pod| pod.class.is_none()) {
            return;
        }
        match (cause, record) {
            (Cause::Rejected(plugin, message), Some(record)) => {
                if helped {
                    self.queue.retry_soon(uid, now);
                } else {
                    self.look_at_hints(now);
                    let events = self.events_of(&record, plugin);
                    let group = self.hints.group(record.profile, &record.def, events, Wants::Event, i32::MIN);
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

    /// The pod is not to be bound to the node that the API server was told of.
    fn expect_no_more(&mut self, uid: &Uid) {
        let Some(pod) = self.pods.get_mut(uid).filter(|pod| pod.nominated.is_some()) else { return };
        pod.nominated = None;
        pod.unconfirmed = false;
        self.actions.push(Action::Withdraw { pod: pod.reference(uid) });
        // It held the node as a placed pod does, of whose end others are told.
        self.nominated.remove(uid);
    }

    fn events_of(&self, record: &Record, plugin: usize) -> EventSet {
        self.profiles.get(record.profile).map_or(EventSet::ALL, |profile| profile.plugin_events(plugin))
    }

    /// Rejects pods that waited too long, and those whose plugins lost their books.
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
                    let waited = go_duration(at.saturating_duration_since(record.since));
                    let name = self.profiles.get(record.profile).map_or("", |p| p.plugin_name(*plugin));
                    let message = format!("rejected due to timeout after waiting {waited} at plugin {name}");
                    Cause::Rejected(*plugin, message)
                }
                Stage::PreBindWaits(plugin, _, message) => self.failure(record, "PreBind", *plugin, message),
                Stage::PreBindWrites(..) | Stage::Bind => continue,
            };
            self.placing.work.push_back(Work::GiveBack(uid, cause));
        }
        let instances = self.profiles.iter().map(|p| p.instances()).sum();
        if instances != self.instances {
            self.instances = instances;
            self.forget_lost_books();
        }
        self.settle(now);
    }

    /// An instance that was started anew knows nothing of the pods that wait for it.
    fn forget_lost_books(&mut self) {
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
            let cause = Cause::Failed("a plugin that the pod waited for was started anew".to_owned());
            self.placing.work.push_back(Work::GiveBack(uid, cause));
        }
    }

    /// Watched objects changed: PreBind plugins that wait are asked again.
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

    /// A pod that waits in Permit or PreBind is to make room. Says whether it does.
    pub(in crate::engine) fn preempt_waiting(&mut self, uid: &Uid) -> bool {
        let Some(record) = self.placing.records.get(uid) else { return false };
        let cause = match &record.stage {
            Stage::Permit(_) => Cause::Preempted,
            Stage::PreBindWrites(plugin, _) | Stage::PreBindWaits(plugin, ..) => {
                self.failure(record, "PreBind", *plugin, "preempted")
            }
            Stage::Bind => return false,
        };
        self.placing.work.push_back(Work::GiveBack(uid.clone(), cause));
        true
    }
}

/// As Go prints durations of whole milliseconds.
fn go_duration(duration: Duration) -> String {
    let (seconds, millis) = (duration.as_secs(), duration.subsec_millis());
    if seconds == 0 {
        return format!("{millis}ms");
    }
    let (hours, minutes, seconds) = (seconds / 3600, seconds / 60 % 60, seconds % 60);
    let fraction =
        if millis == 0 { String::new() } else { format!(".{millis:03}").trim_end_matches('0').to_owned() };
    match (hours, minutes) {
        (0, 0) => format!("{seconds}{fraction}s"),
        (0, _) => format!("{minutes}m{seconds}{fraction}s"),
        _ => format!("{hours}h{minutes}m{seconds}{fraction}s"),
    }
}

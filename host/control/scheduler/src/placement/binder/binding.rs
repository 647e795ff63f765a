//! PreBind, Bind and PostBind, and the results of their API requests.

use super::left_out::leave_out;
use super::{HOST, MAX_WAIT, Record, Resume, Stage, Work, ask, failure, with_hook};
use crate::action::{Action, BindResult, WriteError};
use crate::framework;
use crate::framework::{EventSet, Hooks, Verdict};
use crate::placement::{Binder, Cause, Placer};
use crate::pod::Uid;
use crate::profile::CallError;
use orlop_apimachinery::ErrorChain;
use std::sync::Arc;
use std::time::Instant;

impl Binder {
    /// Calls PreBind on the record's plugins. Returns whether the pod is ready to be bound.
    pub(super) fn pre_bind(&mut self, placer: &mut Placer, uid: &Uid, from: Resume, now: Instant) -> bool {
        let Some(mut record) = self.records.remove(uid) else { return false };
        self.rest(&record);
        let mut cause = None;
        let mut under_way = false;
        let mut plugins = with_hook(placer, &record, Hooks::PRE_BIND);
        if let Resume::Again(plugin) | Resume::After(plugin) = from {
            let at = plugins.iter().position(|p| *p == plugin).unwrap_or(plugins.len());
            plugins.drain(..at + usize::from(from == Resume::After(plugin)).min(plugins.len() - at));
        }

        for plugin in plugins {
            if from != Resume::Again(plugin) {
                record.pre_bind_since = None;
            }
            let first = *record.pre_bind_since.get_or_insert(now);
            let answer = ask(placer, &record, plugin, now, |p, placement| p.pre_bind(placement));
            if matches!(answer, Ok((Verdict::Wait { .. }, _))) {
                placer.status().expect_node(uid, record.base.node.clone());
            }

            match answer {
                Ok((verdict, writes)) if !writes.is_empty() => {
                    record.stage = Stage::PreBindWrites(plugin, verdict);
                    self.write(placer, uid, &mut record, plugin, writes);
                    under_way = true;
                }
                Ok((Verdict::Allow, _)) => continue,
                Ok((Verdict::Wait { timeout, message }, _)) => {
                    let deadline = first + timeout.min(MAX_WAIT);
                    record.stage = Stage::PreBindWaits(plugin, deadline, message);
                    under_way = true;
                }
                Err(error) if leave_out(placer, &record, plugin, error.message()) => continue,
                // As upstream, a failure from here on is retried and does not make the pod unschedulable.
                Ok((Verdict::Reject { message }, _))
                | Err(CallError::Refused(message) | CallError::Failed(message)) => {
                    cause = Some(failure(placer, &record, "PreBind", plugin, &message));
                }
            }
            break;
        }

        let is_ready = cause.is_none() && !under_way;
        if is_ready {
            record.stage = Stage::Gathered;
        }

        self.put_back(uid, record);
        if let Some(cause) = cause {
            self.work.push_back(Work::Requeue(uid.clone(), cause));
        }
        is_ready
    }

    /// Binds a pod if it is ready.
    pub(crate) fn bind_gathered(&mut self, placer: &mut Placer, uid: &Uid, now: Instant) {
        let Some(mut record) = self.records.remove(uid) else { return };
        let cause = matches!(record.stage, Stage::Gathered).then(|| self.bind(placer, uid, &mut record, now));
        self.records.insert(uid.clone(), record);
        if let Some(cause) = cause.flatten() {
            self.work.push_back(Work::Requeue(uid.clone(), cause));
        }
    }

    fn put_back(&mut self, uid: &Uid, record: Record) {
        if let Some(deadline) = record.deadline() {
            self.deadlines.insert((deadline, record.base.pod));
            if matches!(record.stage, Stage::PreBindWaits(..)) {
                self.rechecks.insert(record.base.pod);
            }
        }
        self.records.insert(uid.clone(), record);
    }

    fn bind(&mut self, placer: &mut Placer, uid: &Uid, record: &mut Record, now: Instant) -> Option<Cause> {
        record.stage = Stage::Bind;
        let binders = with_hook(placer, record, Hooks::BIND);
        let mut alone = true;

        for plugin in binders {
            match ask(placer, record, plugin, now, |p, placement| p.bind(placement)) {
                Ok(framework::Binder::Next) => alone = false,
                Ok(framework::Binder::Host) => {
                    self.send_binding(placer, uid, record.base.node.clone());
                    return None;
                }
                Ok(framework::Binder::Writes(writes)) if !writes.is_empty() => {
                    self.write(placer, uid, record, plugin, writes);
                    return None;
                }
                Ok(framework::Binder::Writes(_)) => {
                    return Some(failure(
                        placer,
                        record,
                        "Bind",
                        plugin,
                        "the plugin chose to bind but returned no writes",
                    ));
                }
                Err(error) if leave_out(placer, record, plugin, error.message()) => {}
                Err(error) => return Some(failure(placer, record, "Bind", plugin, error.message())),
            }
        }

        if alone {
            self.send_binding(placer, uid, record.base.node.clone());
            return None;
        }
        Some(Cause::Failed("no Bind plugin bound the pod".to_owned()))
    }

    pub(super) fn send_binding(&mut self, placer: &mut Placer, uid: &Uid, node: Arc<str>) {
        let Some(pod) = placer.pods.get(uid) else { return };
        self.in_flight += 1;
        placer.actions.push(Action::Bind { pod: pod.reference(uid), node });
    }

    fn write(
        &mut self,
        placer: &mut Placer,
        uid: &Uid,
        record: &mut Record,
        plugin: usize,
        writes: Vec<Vec<u8>>,
    ) {
        let Some(pod) = placer.pods.get(uid) else { return };
        let Some(profile) = placer.profiles.get(record.profile) else { return };
        self.next += 1;
        record.ticket = self.next;
        record.write_mark = placer.events.mark();
        self.in_flight += 1;
        placer.actions.push(Action::Write {
            pod: pod.reference(uid),
            plugin: profile.plugins.name(plugin).into(),
            user: profile.plugins.loaded.get(plugin).map_or_else(|| "".into(), |it| it.enabled.user.clone()),
            writes,
            ticket: record.ticket,
        });
    }

    /// Handles the result of a plugin's writes. Returns whether the pod was still waiting for it.
    pub(crate) fn written(
        &mut self,
        placer: &Placer,
        uid: &Uid,
        ticket: u64,
        result: Result<(), WriteError>,
        now: Instant,
    ) -> bool {
        self.in_flight = self.in_flight.saturating_sub(1);
        let Some(record) = self.records.get_mut(uid).filter(|r| r.ticket == ticket) else { return false };

        let requeue = |cause| Work::Requeue(uid.clone(), cause);
        let next = match (&record.stage, result) {
            (&Stage::PreBindWrites(plugin, ref verdict), Ok(())) => match verdict.clone() {
                Verdict::Allow => Work::PreBind(uid.clone(), Resume::After(plugin)),
                Verdict::Reject { message } => requeue(failure(placer, record, "PreBind", plugin, &message)),
                Verdict::Wait { timeout, message } => {
                    let deadline = record.pre_bind_since.unwrap_or(now) + timeout.min(MAX_WAIT);
                    record.stage = Stage::PreBindWaits(plugin, deadline, message);

                    // What the plugin waits for may have happened during its writes.
                    let has_news =
                        now < deadline && placer.events.since(record.write_mark, EventSet::OBJECTS);
                    if !has_news && let Some(record) = self.records.remove(uid) {
                        self.put_back(uid, record);
                        return true;
                    }
                    Work::PreBind(uid.clone(), Resume::Again(plugin))
                }
            },
            (Stage::PreBindWrites(plugin, _), Err(error)) => {
                requeue(failure(placer, record, "PreBind", *plugin, &ErrorChain(&error).to_string()))
            }
            (_, Ok(())) => Work::Finish(uid.clone(), record.base.node.clone()),
            (_, Err(error)) => requeue(Cause::Failed(format!("binding rejected: {}", ErrorChain(&error)))),
        };

        self.work.push_front(next);
        true
    }

    /// Handles the result of a binding.
    pub(crate) fn bound(
        &mut self,
        placer: &mut Placer,
        uid: &Uid,
        node: &str,
        result: &BindResult,
        now: Instant,
    ) {
        self.in_flight = self.in_flight.saturating_sub(1);
        match result {
            BindResult::Bound => self.finish(placer, uid, node, now),
            BindResult::Failed(error) => {
                let message = format!("binding rejected: running Bind plugin {HOST:?}: {error}");
                self.work.push_front(Work::Requeue(uid.clone(), Cause::Failed(message)));
            }
            BindResult::Gone => {}
        }
    }

    pub(super) fn finish(&mut self, placer: &mut Placer, uid: &Uid, node: &str, now: Instant) {
        placer.status().remove_nomination(uid);
        self.post_bind(placer, uid, now);
        let Some(pod) = placer.pods.get(uid) else { return };
        pod.tries.bound(&pod.scheduler);

        let message = format!("Successfully assigned {}/{} to {node}", pod.key.0, pod.key.1);
        placer.actions.push(Action::Event {
            pod: pod.reference(uid),
            normal: true,
            reason: "Scheduled",
            action: "Binding",
            message: message.into(),
        });
    }

    fn post_bind(&mut self, placer: &mut Placer, uid: &Uid, now: Instant) {
        let Some(record) = self.take(uid) else { return };
        for plugin in with_hook(placer, &record, Hooks::POST_BIND) {
            // A failure here does not affect the pod, which is already bound.
            _ = ask(placer, &record, plugin, now, |p, placement| p.post_bind(placement));
        }
    }

    /// Makes waiting PreBind plugins run again, in the order of the pods, after watched objects changed.
    pub(crate) fn recheck(&mut self) {
        for number in std::mem::take(&mut self.rechecks).into_iter().rev() {
            let Some(uid) = self.numbers.get(&number) else { continue };
            let Some(record) = self.records.get(uid) else { continue };
            if let Stage::PreBindWaits(plugin, ..) = record.stage {
                self.work.push_front(Work::PreBind(uid.clone(), Resume::Again(plugin)));
            }
        }
    }
}

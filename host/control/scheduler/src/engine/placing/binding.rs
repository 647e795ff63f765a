//! PreBind, Bind and PostBind, and the results of their API requests.

use super::super::{Engine, State};
use super::{Cause, From, HOST, MAX_WAIT, Record, Stage, Work};
use crate::action::{Action, BindResult, WriteError};
use crate::framework::{Binder, EventSet, Hooks, Verdict};
use crate::pod::Uid;
use crate::profile::CallError;
use orlop_apimachinery::ErrorChain;
use std::sync::Arc;
use std::time::Instant;

impl Engine {
    /// Calls PreBind on the record's plugins, then binds.
    pub(super) fn pre_bind(&mut self, uid: &Uid, from: From, now: Instant) {
        let Some(mut record) = self.placing.records.remove(uid) else { return };
        self.placing.rest(&record);
        let mut cause = None;
        let mut under_way = false;
        let mut plugins = self.with(&record, Hooks::PRE_BIND);
        if let From::Again(plugin) | From::After(plugin) = from {
            let at = plugins.iter().position(|p| *p == plugin).unwrap_or(plugins.len());
            plugins.drain(..at + usize::from(from == From::After(plugin)).min(plugins.len() - at));
        }
        for plugin in plugins {
            if from != From::Again(plugin) {
                record.pre_bind_since = None;
            }
            let first = *record.pre_bind_since.get_or_insert(now);
            let answer = self.ask(&record, plugin, now, |p, placement| p.pre_bind(placement));
            if matches!(answer, Ok((Verdict::Wait { .. }, _))) {
                self.expect(uid, record.base.node.clone());
            }
            match answer {
                Ok((verdict, writes)) if !writes.is_empty() => {
                    record.stage = Stage::PreBindWrites(plugin, verdict);
                    self.write(uid, &mut record, plugin, writes);
                    under_way = true;
                }
                Ok((Verdict::Allow, _)) => continue,
                Ok((Verdict::Wait { timeout, message }, _)) => {
                    let deadline = first + timeout.min(MAX_WAIT);
                    record.stage = Stage::PreBindWaits(plugin, deadline, message);
                    under_way = true;
                }
                // As upstream, a failure from here on is retried and does not make the pod unschedulable.
                Ok((Verdict::Reject { message }, _))
                | Err(CallError::Refused(message) | CallError::Failed(message)) => {
                    cause = Some(self.failure(&record, "PreBind", plugin, &message));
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
            self.placing.work.push_back(Work::Requeue(uid.clone(), cause));
        } else if is_ready {
            self.gather(uid).iter().for_each(|uid| self.bind_gathered(uid, now));
        }
    }

    fn bind_gathered(&mut self, uid: &Uid, now: Instant) {
        let Some(mut record) = self.placing.records.remove(uid) else { return };
        let cause = matches!(record.stage, Stage::Gathered).then(|| self.bind(uid, &mut record, now));
        self.placing.records.insert(uid.clone(), record);
        if let Some(cause) = cause.flatten() {
            self.placing.work.push_back(Work::Requeue(uid.clone(), cause));
        }
    }

    fn put_back(&mut self, uid: &Uid, record: Record) {
        if let Some(deadline) = record.deadline() {
            self.placing.deadlines.insert((deadline, record.base.pod));
            if matches!(record.stage, Stage::PreBindWaits(..)) {
                self.placing.rechecks.insert(record.base.pod);
            }
        }
        self.placing.records.insert(uid.clone(), record);
    }

    fn bind(&mut self, uid: &Uid, record: &mut Record, now: Instant) -> Option<Cause> {
        record.stage = Stage::Bind;
        let binders = self.with(record, Hooks::BIND);
        let alone = binders.is_empty();
        for plugin in binders {
            match self.ask(record, plugin, now, |p, placement| p.bind(placement)) {
                Ok(Binder::Next) => {}
                Ok(Binder::Host) => {
                    self.send_binding(uid, record.base.node.clone());
                    return None;
                }
                Ok(Binder::Writes(writes)) if !writes.is_empty() => {
                    self.write(uid, record, plugin, writes);
                    return None;
                }
                Ok(Binder::Writes(_)) => {
                    return Some(self.failure(
                        record,
                        "Bind",
                        plugin,
                        "the plugin chose to bind but returned no writes",
                    ));
                }
                Err(error) => return Some(self.failure(record, "Bind", plugin, error.message())),
            }
        }
        if alone {
            self.send_binding(uid, record.base.node.clone());
            return None;
        }
        Some(Cause::Failed("no Bind plugin bound the pod".to_owned()))
    }

    pub(in crate::engine) fn send_binding(&mut self, uid: &Uid, node: Arc<str>) {
        let Some(pod) = self.pods.get(uid) else { return };
        self.in_flight += 1;
        self.actions.push(Action::Bind { pod: pod.reference(uid), node });
    }

    fn write(&mut self, uid: &Uid, record: &mut Record, plugin: usize, writes: Vec<Vec<u8>>) {
        let Some(pod) = self.pods.get(uid) else { return };
        let Some(profile) = self.profiles.get(record.profile) else { return };
        self.placing.next += 1;
        record.ticket = self.placing.next;
        record.write_mark = self.hints.mark();
        self.in_flight += 1;
        self.actions.push(Action::Write {
            pod: pod.reference(uid),
            plugin: profile.plugin_name(plugin).into(),
            user: profile.user(plugin),
            writes,
            ticket: record.ticket,
        });
    }

    /// Handles the result of a plugin's writes.
    pub fn written(&mut self, uid: &Uid, ticket: u64, result: Result<(), WriteError>, now: Instant) {
        self.in_flight = self.in_flight.saturating_sub(1);
        let Some(record) = self.placing.records.get_mut(uid).filter(|r| r.ticket == ticket) else { return };
        match (&record.stage, result) {
            (Stage::PreBindWrites(plugin, verdict), Ok(())) => {
                let (plugin, verdict) = (*plugin, verdict.clone());
                match verdict {
                    Verdict::Allow => self.pre_bind(uid, From::After(plugin), now),
                    Verdict::Reject { message } => self.pre_bind_failed(uid, plugin, &message, now),
                    Verdict::Wait { timeout, message } => {
                        let deadline = record.pre_bind_since.unwrap_or(now) + timeout.min(MAX_WAIT);
                        record.stage = Stage::PreBindWaits(plugin, deadline, message);
                        // What the plugin waits for may have happened during its writes.
                        if now < deadline && self.hints.since(record.write_mark, EventSet::OBJECTS) {
                            self.pre_bind(uid, From::Again(plugin), now);
                        } else if let Some(record) = self.placing.records.remove(uid) {
                            self.put_back(uid, record);
                        }
                    }
                }
            }
            (Stage::PreBindWrites(plugin, _), Err(error)) => {
                let plugin = *plugin;
                self.pre_bind_failed(uid, plugin, &ErrorChain(&error).to_string(), now);
            }
            (_, Ok(())) => {
                let node = record.base.node.clone();
                self.is_bound(uid, &node, now);
            }
            (_, Err(error)) => {
                self.requeue(uid, Cause::Failed(format!("binding rejected: {}", ErrorChain(&error))), now);
            }
        }
        self.settle(now);
    }

    fn pre_bind_failed(&mut self, uid: &Uid, plugin: usize, message: &str, now: Instant) {
        let Some(record) = self.placing.records.get(uid) else { return };
        let cause = self.failure(record, "PreBind", plugin, message);
        self.requeue(uid, cause, now);
    }

    /// Handles the result of a binding.
    pub fn bound(&mut self, uid: &Uid, node: &str, result: BindResult, now: Instant) {
        self.in_flight = self.in_flight.saturating_sub(1);
        match result {
            BindResult::Bound => self.is_bound(uid, node, now),
            BindResult::Failed(error) => {
                let message = format!("binding rejected: running Bind plugin {HOST:?}: {error}");
                self.requeue(uid, Cause::Failed(message), now);
            }
            BindResult::Gone => {
                if self.pods.get(uid).is_some_and(|p| matches!(p.state, State::Assumed(_))) {
                    self.forget(uid, now);
                }
            }
        }
        self.settle(now);
    }

    fn is_bound(&mut self, uid: &Uid, node: &str, now: Instant) {
        self.queue.remove(uid);
        self.remove_nomination(uid);
        self.post_bind(uid, now);
        let Some(pod) = self.pods.get(uid) else { return };
        pod.tries.bound(&pod.scheduler);
        let message = format!("Successfully assigned {}/{} to {node}", pod.key.0, pod.key.1);
        self.actions.push(Action::Event {
            pod: pod.reference(uid),
            normal: true,
            reason: "Scheduled",
            action: "Binding",
            message: message.into(),
        });
    }

    fn post_bind(&mut self, uid: &Uid, now: Instant) {
        let Some(record) = self.placing.take(uid) else { return };
        for plugin in self.with(&record, Hooks::POST_BIND) {
            // A failure here does not affect the pod, which is already bound.
            _ = self.ask(&record, plugin, now, |p, placement| p.post_bind(placement));
        }
    }
}

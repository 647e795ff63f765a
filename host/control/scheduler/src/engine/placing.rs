//! The steps from node selection to binding: Reserve, Permit, PreBind, Bind and PostBind.
//!
//! If no plugin needs these hooks for a class, its pods are bound immediately. Other pods get a record of their
//! progress. A record ends with the binding or with [`Engine::requeue`], which undoes reservations in reverse order.

mod binding;
mod devices;
mod exchange;
mod requeue;
mod waits;

pub(super) use exchange::Moves;

use super::Engine;
use crate::action::Action;
use crate::framework::{Decision, EventSet, Hooks, Placement, PluginError, SchedulerPlugin, Verdict};
use crate::pod::Uid;
use crate::profile::{CallError, ClassDef};
use crate::table::Slot;
use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The maximum time that a pod may wait.
const MAX_WAIT: Duration = Duration::from_mins(15);
/// The name under which the host binds if no plugin does.
const HOST: &str = "DefaultBinder";

/// The stage that a pod has reached.
#[derive(Debug)]
enum Stage {
    /// These plugins want it to wait.
    Permit(BTreeMap<usize, Pending>),
    /// The plugin's writes are in progress. Its verdict applies when they complete.
    PreBindWrites(usize, Verdict),
    /// The plugin is called again when objects change. The message is reported on timeout.
    PreBindWaits(usize, Instant, String),
    /// It is ready to be bound, and waits for the other pods of its gang.
    Gathered,
    /// The binding is in progress.
    Bind,
}

#[derive(Clone, Debug)]
struct Pending {
    deadline: Instant,
    /// The plugin's reason for the wait.
    message: String,
    /// The plugin instance that was called. A later instance does not know the pod.
    instance: u64,
}

/// A pod between the choice of a node and the end of its binding.
#[derive(Debug)]
struct Record {
    profile: usize,
    def: Arc<ClassDef>,
    /// The plugins that take part in this placement.
    plugins: Vec<usize>,
    base: Placement,
    stage: Stage,
    since: Instant,
    /// When the waiting plugin's PreBind was first called.
    pre_bind_since: Option<Instant>,
    /// Whether the pod got past Reserve and Permit, so that other pods were scheduled around it.
    parked: bool,
    /// The hints' position when the placement began.
    mark: u64,
    /// Identifies the write in progress.
    ticket: u64,
    /// The hints' position when that write began.
    write_mark: u64,
}

/// Why a pod goes back to the queue.
#[derive(Debug)]
pub(super) enum Cause {
    /// A plugin rejected it.
    Rejected(usize, String),
    /// It was preempted.
    Preempted,
    /// Something failed.
    Failed(String),
    /// The plugins are being replaced.
    Exchanged,
}

/// The plugin with which PreBind continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum From {
    Start,
    Again(usize),
    After(usize),
}

#[derive(Debug)]
enum Work {
    Proceed(Uid),
    Requeue(Uid, Cause),
}

/// All records.
#[derive(Debug, Default)]
pub(super) struct Placing {
    records: HashMap<Uid, Record>,
    numbers: HashMap<u64, Uid>,
    deadlines: BTreeSet<(Instant, u64)>,
    /// Waiting for objects in PreBind.
    rechecks: BTreeSet<u64>,
    work: VecDeque<Work>,
    next: u64,
}

impl Placing {
    /// The next timeout.
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    /// Whether the pod waits for a plugin or its writes, and is not being bound yet.
    pub(super) fn is_waiting(&self, uid: &Uid) -> bool {
        self.records.get(uid).is_some_and(|record| !record.is_binding())
    }

    /// Whether a pod that is not being bound yet would lose its place if this plugin were restarted.
    pub(super) fn depends_on(&self, profile: usize, plugin: usize) -> bool {
        let mut waiting = self.records.values().filter(|record| !record.is_binding());
        waiting.any(|record| record.profile == profile && record.plugins.contains(&plugin))
    }

    /// Pods that wait for a plugin.
    pub(super) fn waiting(&self) -> usize {
        self.deadlines.len()
    }

    /// Removes the record from all indexes.
    fn take(&mut self, uid: &Uid) -> Option<Record> {
        let record = self.records.remove(uid)?;
        self.numbers.remove(&record.base.pod);
        self.rest(&record);
        Some(record)
    }

    /// Removes the record's deadline and recheck.
    fn rest(&mut self, record: &Record) {
        if let Some(deadline) = record.deadline() {
            self.deadlines.remove(&(deadline, record.base.pod));
        }
        self.rechecks.remove(&record.base.pod);
    }
}

impl Record {
    fn deadline(&self) -> Option<Instant> {
        match &self.stage {
            Stage::Permit(pending) => pending.values().map(|p| p.deadline).min(),
            Stage::PreBindWaits(_, deadline, _) => Some(*deadline),
            Stage::PreBindWrites(..) | Stage::Gathered | Stage::Bind => None,
        }
    }

    const fn is_binding(&self) -> bool {
        matches!(self.stage, Stage::Bind)
    }
}

impl Engine {
    /// Calls Reserve and Permit and acts on their results. The pod is already accounted.
    pub(super) fn place(
        &mut self,
        uid: &Uid,
        (profile, def): (usize, Arc<ClassDef>),
        plugins: Vec<usize>,
        (slot, node): (Slot, Arc<str>),
        now: Instant,
    ) {
        let Some(pod) = self.pods.get(uid) else { return };
        self.placing.next += 1;
        let base = Placement {
            pod: self.placing.next,
            namespace: pod.key.0.clone(),
            name: pod.key.1.clone(),
            uid: uid.clone(),
            fields: Arc::default(),
            slot,
            node,
        };
        let mut record = Record {
            profile,
            def,
            plugins,
            base,
            stage: Stage::Permit(BTreeMap::new()),
            since: now,
            pre_bind_since: None,
            parked: false,
            mark: self.hints.mark(),
            ticket: 0,
            write_mark: 0,
        };
        self.rank_devices(&record, now);
        let cause = self.reserve(&record, now).or_else(|| self.permit(&mut record, now));
        let deadline = record.deadline();
        let number = record.base.pod;
        if cause.is_none() {
            self.hints.note(EventSet::POD_ADD);
            record.parked = true;
            record.mark = self.hints.mark();
            if deadline.is_some() {
                self.expect(uid, record.base.node.clone());
            }
        }
        self.placing.numbers.insert(number, uid.clone());
        self.placing.records.insert(uid.clone(), record);
        match (cause, deadline) {
            (Some(cause), _) => {
                // This avoids looking up a deadline that was never registered.
                self.placing.work.push_front(Work::Requeue(uid.clone(), cause));
            }
            (None, Some(deadline)) => _ = self.placing.deadlines.insert((deadline, number)),
            (None, None) => self.placing.work.push_front(Work::Proceed(uid.clone())),
        }
        self.settle(now);
    }

    fn reserve(&mut self, record: &Record, now: Instant) -> Option<Cause> {
        for plugin in self.with(record, Hooks::RESERVE) {
            match self.ask(record, plugin, now, |p, placement| p.reserve(placement)) {
                Ok(()) => {}
                Err(CallError::Refused(message)) => return Some(Cause::Rejected(plugin, message)),
                Err(CallError::Failed(message)) => {
                    return Some(self.failure(record, "Reserve", plugin, &message));
                }
            }
        }
        None
    }

    fn permit(&mut self, record: &mut Record, now: Instant) -> Option<Cause> {
        let mut pending = BTreeMap::new();
        for plugin in self.with(record, Hooks::PERMIT) {
            let answer = self.ask(record, plugin, now, |p, placement| p.permit(placement));
            let verdict = match answer {
                Ok((verdict, decisions)) => {
                    self.decide(record.profile, plugin, decisions);
                    verdict
                }
                Err(CallError::Refused(message)) => Verdict::Reject { message },
                Err(CallError::Failed(message)) => {
                    return Some(self.failure(record, "Permit", plugin, &message));
                }
            };
            match verdict {
                Verdict::Allow => {}
                Verdict::Wait { timeout, message } => {
                    let instance = self.profiles.get(record.profile).map_or(0, |p| p.instance(plugin));
                    let deadline = now + timeout.min(MAX_WAIT);
                    pending.insert(plugin, Pending { deadline, message, instance });
                }
                Verdict::Reject { message } => return Some(Cause::Rejected(plugin, message)),
            }
        }
        record.stage = Stage::Permit(pending);
        None
    }

    /// Publishes the pod's expected node, for example for an autoscaler, because its binding may take a while.
    fn expect(&mut self, uid: &Uid, node: Arc<str>) {
        let Some(pod) = self.pods.get_mut(uid) else { return };
        if pod.nominated.as_ref() == Some(&node) {
            return;
        }
        pod.nominated = Some(node.clone());
        pod.unconfirmed = true;
        self.actions.push(Action::Nominate { pod: pod.reference(uid), node });
    }

    /// The record's plugins with a hook.
    fn with(&self, record: &Record, hook: Hooks) -> Vec<usize> {
        let Some(profile) = self.profiles.get(record.profile) else { return Vec::new() };
        profile.with_hook(hook).filter(|p| record.plugins.contains(p)).collect()
    }

    fn ask<R>(
        &mut self,
        record: &Record,
        plugin: usize,
        now: Instant,
        ask: impl FnOnce(&mut dyn SchedulerPlugin, &Placement) -> Result<R, PluginError>,
    ) -> Result<R, CallError> {
        let Some(profile) = self.profiles.get_mut(record.profile) else {
            return Err(CallError::Failed("the scheduler profile no longer exists".to_owned()));
        };
        let placement = Placement { fields: profile.fields_of(plugin, &record.def), ..record.base.clone() };
        profile.call(plugin, &record.def, &self.table, true, now, |p| ask(p, &placement))
    }

    fn failure(&self, record: &Record, point: &str, plugin: usize, message: &str) -> Cause {
        let name = self.profiles.get(record.profile).map_or("", |p| p.plugin_name(plugin));
        Cause::Failed(format!("running {point} plugin {name:?}: {message}"))
    }

    /// Queues a plugin's decisions about other waiting pods.
    fn decide(&mut self, profile: usize, plugin: usize, decisions: Vec<Decision>) {
        for decision in decisions {
            let Some(uid) = self.placing.numbers.get(&decision.pod) else { continue };
            let Some(record) = self.placing.records.get_mut(uid) else { continue };
            let before = record.deadline();
            let Stage::Permit(pending) = &mut record.stage else { continue };
            if record.profile != profile || !pending.contains_key(&plugin) {
                continue;
            }
            if let Some(message) = decision.rejected {
                let cause = Cause::Rejected(plugin, message);
                self.placing.work.push_back(Work::Requeue(uid.clone(), cause));
                continue;
            }
            pending.remove(&plugin);
            let done = pending.is_empty();
            if let Some(before) = before {
                self.placing.deadlines.remove(&(before, decision.pod));
            }
            match record.deadline() {
                Some(deadline) => _ = self.placing.deadlines.insert((deadline, decision.pod)),
                None if done => self.placing.work.push_back(Work::Proceed(uid.clone())),
                None => {}
            }
        }
    }

    /// Applies the queued decisions and their consequences.
    pub(super) fn settle(&mut self, now: Instant) {
        while let Some(work) = self.placing.work.pop_front() {
            match work {
                Work::Proceed(uid) => self.pre_bind(&uid, From::Start, now),
                Work::Requeue(uid, cause) => self.requeue(&uid, cause, now),
            }
        }
    }
}

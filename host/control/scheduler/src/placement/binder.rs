//! The steps from node selection to binding: Reserve, Permit, PreBind, Bind and PostBind.
//!
//! If no plugin needs these hooks for a class, its pods are bound immediately. Other pods get a record of their
//! progress. A record ends with the binding or with [`Binder::undo`], which undoes reservations in reverse order.

mod binding;
mod devices;
mod exchange;
mod left_out;
mod undo;
mod waits;

pub(crate) use undo::Returned;

use super::{OpenClass, Placer, PodClass, State};
use crate::framework::{Decision, Hooks, Placement, PluginError, SchedulerPlugin, Verdict};
use crate::objects::PlacementChange;
use crate::pod::Uid;
use crate::profile::{CallError, ClassDef, PodCalls};
use crate::table::Slot;
use orlop_devices::Selector;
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
    /// The events' position when the placement began.
    mark: u64,
    /// Identifies the write in progress.
    ticket: u64,
    /// The events' position when that write began.
    write_mark: u64,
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

/// Why a pod goes back to the queue.
#[derive(Debug)]
pub(crate) enum Cause {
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
enum Resume {
    Start,
    Again(usize),
    After(usize),
}

#[derive(Debug)]
enum Work {
    PreBind(Uid, Resume),
    Requeue(Uid, Cause),
    /// A plugin's writes have bound the pod to this node.
    Finish(Uid, Arc<str>),
}

/// A step in a pod's binding that concerns the pod's queue.
pub(crate) enum Progress {
    /// It has passed PreBind, and waits for [`Binder::bind_gathered`].
    Ready(Uid),
    /// It must give its node back with [`Binder::undo`].
    Failed(Uid, Cause),
    Bound(Uid),
}

/// A pod and the node that was chosen for it.
pub(crate) struct Assignment {
    pub(crate) uid: Uid,
    pub(crate) class: OpenClass,
    pub(crate) slot: Slot,
    /// The devices that it should get if there is a choice.
    pub(crate) preferred_devices: Option<Arc<Selector>>,
}

/// The pods that are on their way to a binding.
#[derive(Debug, Default)]
pub(crate) struct Binder {
    records: HashMap<Uid, Record>,
    numbers: HashMap<u64, Uid>,
    deadlines: BTreeSet<(Instant, u64)>,
    /// Waiting for objects in PreBind.
    rechecks: BTreeSet<u64>,
    work: VecDeque<Work>,
    next: u64,
    in_flight: usize,
    /// The instance counter of all profiles, as last seen.
    instances: u64,
}

impl Binder {
    /// The number of bindings and plugin writes whose result is outstanding.
    #[must_use]
    pub(crate) const fn in_flight(&self) -> usize {
        self.in_flight
    }

    /// The next timeout.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    /// Whether the pod waits for a plugin or its writes, and is not being bound yet.
    pub(crate) fn is_waiting(&self, uid: &Uid) -> bool {
        self.records.get(uid).is_some_and(|record| !record.is_binding())
    }

    /// Whether a pod that is not being bound yet would lose its place if this plugin were restarted.
    pub(super) fn depends_on(&self, profile: usize, plugin: usize) -> bool {
        let mut waiting = self.records.values().filter(|record| !record.is_binding());
        waiting.any(|record| record.profile == profile && record.plugins.contains(&plugin))
    }

    /// Pods that wait for a plugin.
    pub(crate) fn waiting(&self) -> usize {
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

    /// Accounts a pod to its node and begins its binding. A pod in a gang always stops at [`Progress::Ready`].
    pub(crate) fn assume(
        &mut self,
        placer: &mut Placer,
        assignment: Assignment,
        is_in_gang: bool,
        now: Instant,
    ) {
        let Assignment { ref uid, class: ref open, slot, .. } = assignment;
        let Some(pod) = placer.pods.get_mut(uid) else { return };
        let Some(node) = placer.table.name(slot).cloned() else { return };

        pod.state = State::Assumed(slot);
        let priority = pod.priority;
        placer.table.add_pod_at(slot, &pod.footprint);
        placer.table.objects_mut().place(&pod.object, PlacementChange::Assumed(&node));
        placer.pods.track_on_node(uid, slot, priority);
        placer.track_usage(uid, now);
        placer.status().remove_nomination(uid);
        left_out::report_class(placer, uid, open);

        let plugins = placer
            .profiles
            .get(open.class.profile)
            .map_or_else(Vec::new, |profile| profile.results(open.id).placing());
        if plugins.is_empty() && !is_in_gang {
            placer.note_assumed();
            self.send_binding(placer, uid, node);
        } else {
            self.place(placer, assignment, plugins, node, now);
        }
    }

    /// Calls Reserve and Permit and acts on their results. The pod is already accounted.
    fn place(
        &mut self,
        placer: &mut Placer,
        assignment: Assignment,
        plugins: Vec<usize>,
        node: Arc<str>,
        now: Instant,
    ) {
        let Assignment { ref uid, class: open, slot, preferred_devices } = assignment;
        let PodClass { profile, def } = open.class;
        let Some(pod) = placer.pods.get(uid) else { return };
        self.next += 1;

        let base = Placement {
            pod: self.next,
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
            mark: placer.events.mark(),
            ticket: 0,
            write_mark: 0,
        };

        devices::rank(placer, &record, preferred_devices.as_deref(), now);
        let cause = reserve(placer, &record, now).or_else(|| self.permit(placer, &mut record, now));
        let deadline = record.deadline();
        let number = record.base.pod;
        if cause.is_none() {
            placer.note_assumed();
            record.parked = true;
            record.mark = placer.events.mark();
            if deadline.is_some() {
                placer.status().expect_node(uid, record.base.node.clone());
            }
        }

        self.numbers.insert(number, uid.clone());
        self.records.insert(uid.clone(), record);
        match (cause, deadline) {
            (Some(cause), _) => {
                // This avoids looking up a deadline that was never registered.
                self.work.push_front(Work::Requeue(uid.clone(), cause));
            }
            (None, Some(deadline)) => _ = self.deadlines.insert((deadline, number)),
            (None, None) => self.work.push_front(Work::PreBind(uid.clone(), Resume::Start)),
        }
    }

    fn permit(&mut self, placer: &mut Placer, record: &mut Record, now: Instant) -> Option<Cause> {
        let mut pending = BTreeMap::new();
        for plugin in with_hook(placer, record, Hooks::PERMIT) {
            let answer = ask(placer, record, plugin, now, |p, placement| p.permit(placement));
            let verdict = match answer {
                Ok((verdict, decisions)) => {
                    self.decide(record.profile, plugin, decisions);
                    verdict
                }
                Err(CallError::Refused(message)) => Verdict::Reject { message },
                Err(CallError::Failed(message)) if left_out::leave_out(placer, record, plugin, &message) => {
                    continue;
                }
                Err(CallError::Failed(message)) => {
                    return Some(failure(placer, record, "Permit", plugin, &message));
                }
            };

            match verdict {
                Verdict::Allow => {}
                Verdict::Wait { timeout, message } => {
                    let instance =
                        placer.profiles.get(record.profile).map_or(0, |p| p.plugins.instance(plugin));
                    let deadline = now + timeout.min(MAX_WAIT);
                    pending.insert(plugin, Pending { deadline, message, instance });
                }
                Verdict::Reject { message } => return Some(Cause::Rejected(plugin, message)),
            }
        }
        record.stage = Stage::Permit(pending);
        None
    }

    /// Queues a plugin's decisions about other waiting pods.
    fn decide(&mut self, profile: usize, plugin: usize, decisions: Vec<Decision>) {
        for decision in decisions {
            let Some(uid) = self.numbers.get(&decision.pod) else { continue };
            let Some(record) = self.records.get_mut(uid) else { continue };
            let before = record.deadline();
            let Stage::Permit(pending) = &mut record.stage else { continue };
            if record.profile != profile || !pending.contains_key(&plugin) {
                continue;
            }

            if let Some(message) = decision.rejected {
                let cause = Cause::Rejected(plugin, message);
                self.work.push_back(Work::Requeue(uid.clone(), cause));
                continue;
            }

            pending.remove(&plugin);
            let done = pending.is_empty();
            if let Some(before) = before {
                self.deadlines.remove(&(before, decision.pod));
            }

            match record.deadline() {
                Some(deadline) => _ = self.deadlines.insert((deadline, decision.pod)),
                None if done => self.work.push_back(Work::PreBind(uid.clone(), Resume::Start)),
                None => {}
            }
        }
    }

    /// Works on the pending steps until one concerns a pod's queue. After any other call that changes the binder, this must
    /// be called until it returns `None`.
    pub(crate) fn advance(&mut self, placer: &mut Placer, now: Instant) -> Option<Progress> {
        loop {
            match self.work.pop_front()? {
                Work::PreBind(uid, from) => {
                    if self.pre_bind(placer, &uid, from, now) {
                        return Some(Progress::Ready(uid));
                    }
                }
                Work::Requeue(uid, cause) => return Some(Progress::Failed(uid, cause)),
                Work::Finish(uid, node) => {
                    self.finish(placer, &uid, &node, now);
                    return Some(Progress::Bound(uid));
                }
            }
        }
    }
}

fn reserve(placer: &mut Placer, record: &Record, now: Instant) -> Option<Cause> {
    for plugin in with_hook(placer, record, Hooks::RESERVE) {
        match ask(placer, record, plugin, now, |p, placement| p.reserve(placement)) {
            Ok(()) => {}
            Err(CallError::Refused(message)) => return Some(Cause::Rejected(plugin, message)),
            Err(CallError::Failed(message)) if left_out::leave_out(placer, record, plugin, &message) => {}
            Err(CallError::Failed(message)) => {
                return Some(failure(placer, record, "Reserve", plugin, &message));
            }
        }
    }
    None
}

/// The record's plugins with a hook.
fn with_hook(placer: &Placer, record: &Record, hook: Hooks) -> Vec<usize> {
    let Some(profile) = placer.profiles.get(record.profile) else { return Vec::new() };
    profile.plugins.with_hook(hook).filter(|p| record.plugins.contains(p)).collect()
}

fn ask<R>(
    placer: &mut Placer,
    record: &Record,
    plugin: usize,
    now: Instant,
    ask: impl FnOnce(&mut dyn SchedulerPlugin, &Placement) -> Result<R, PluginError>,
) -> Result<R, CallError> {
    let Some(profile) = placer.profiles.get_mut(record.profile) else {
        return Err(CallError::Failed("the scheduler profile no longer exists".to_owned()));
    };
    let placement =
        Placement { fields: record.def.fields_for(&profile.plugins, plugin), ..record.base.clone() };
    PodCalls::new(&mut profile.plugins, &record.def, &placer.table, now)
        .call(plugin, true, |p| ask(p, &placement))
}

fn failure(placer: &Placer, record: &Record, point: &str, plugin: usize, message: &str) -> Cause {
    let name = placer.profiles.get(record.profile).map_or("", |p| p.plugins.name(plugin));
    Cause::Failed(format!("running {point} plugin {name:?}: {message}"))
}

//! Changes that the scheduling thread has not processed yet.
//!
//! Changes to the same object are coalesced, so the inbox has at most two entries for each.
//! Producers never block.

use super::node_metrics::Measurements;
use crate::action::WriteError;
use crate::batch::{BatchKind, Publication};
use crate::decisions::PendingQuery;
use crate::engine::BindResult;
use crate::framework::planner::{Planner, Role};
use crate::objects::WatchKey;
use crate::plan::Plan;
use crate::pod::Uid;
use crate::queue::Backoff;
use crate::surroundings::Surrounding;
use orlop_apimachinery::Object;
use parking_lot::{Condvar, Mutex};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Instant;

/// Namespace and name.
type Key = (Box<str>, Box<str>);

/// A changed object and its current state, or `None` if it was deleted.
pub(crate) type Change = (Key, Option<Arc<Object>>);

/// The latest state of changed objects, in the order in which they first changed.
#[derive(Default)]
pub(crate) struct Coalesced {
    order: Vec<(Key, Option<Arc<Object>>)>,
    at: HashMap<Key, usize>,
}

impl Coalesced {
    fn put(&mut self, key: Key, state: Option<Arc<Object>>) {
        let next = self.order.len();
        let at = *self.at.entry(key.clone()).or_insert(next);
        match self.order.get_mut(at) {
            Some(cell) => cell.1 = state,
            None => self.order.push((key, state)),
        }
    }
}

/// The result of an action.
#[derive(Debug)]
pub(crate) enum Report {
    /// The binding of a pod to a node.
    Bound(Uid, Arc<str>, BindResult),
    /// The writes of a plugin for a pod, by their ticket.
    Written(Uid, u64, Result<(), WriteError>),
    /// The pod's condition could not be written, but a retry may succeed.
    ConditionFailed(Uid),
    /// The first pod could not be evicted for the second.
    NotEvicted(Uid, Uid),
    /// The pod could not be evicted for rebalancing.
    NotRebalanced(Uid),
    /// A round of the batch queue's writes has ended, and these have failed.
    Published(Vec<Publication>),
    /// All stored objects of the batch queue have arrived. These queued pods have ended.
    BatchLoaded(Vec<Arc<Object>>),
}

/// Everything that came in.
#[derive(Default)]
pub(crate) struct Batch {
    nodes: Coalesced,
    pods: Coalesced,
    surroundings: BTreeMap<Surrounding, Coalesced>,
    watched: HashMap<Arc<WatchKey>, Coalesced>,
    batch_objects: BTreeMap<BatchKind, Coalesced>,
    /// The planners to install.
    pub(crate) planners: Vec<(Role, Option<Box<dyn Planner>>)>,
    /// Watches that restarted, whose previous objects must be dropped.
    pub(crate) begun: Vec<Arc<WatchKey>>,
    /// Whether the API server lets the users of these watches read their objects.
    pub(crate) permitted: HashMap<Arc<WatchKey>, bool>,
    /// The number of [`Hold`]s. Unlike the rest, it stays when the batch is taken.
    holds: usize,
    is_hold_ended: bool,
    /// The latest measurements of all nodes.
    pub(crate) usage: Option<Measurements>,
    /// The results of actions.
    pub(crate) reports: Vec<Report>,
    /// The profiles to install.
    pub(crate) profiles: Option<(Vec<Plan>, Backoff)>,
    /// Users' queries, which arrive one at a time.
    pub(crate) questions: Vec<PendingQuery>,
    /// Whether the scheduler is stopping.
    pub(crate) stop: bool,
}

impl Batch {
    fn is_empty(&self) -> bool {
        self.nodes.order.is_empty()
            && self.pods.order.is_empty()
            && self.surroundings.is_empty()
            && self.watched.is_empty()
            && self.batch_objects.is_empty()
            && self.planners.is_empty()
            && self.begun.is_empty()
            && self.permitted.is_empty()
            && !self.is_hold_ended
            && self.usage.is_none()
            && self.reports.is_empty()
            && self.profiles.is_none()
            && self.questions.is_empty()
            && !self.stop
    }

    /// Whether no pod may be scheduled until a later batch.
    pub(crate) const fn is_held(&self) -> bool {
        self.holds > 0
    }

    /// Returns the changed nodes, with `None` for deleted ones.
    pub(crate) fn nodes(&mut self) -> Vec<(Key, Option<Arc<Object>>)> {
        std::mem::take(&mut self.nodes).order
    }

    /// Returns the changed objects that affect computed pod fields.
    pub(crate) fn surroundings(&mut self) -> Vec<(Surrounding, Vec<Change>)> {
        std::mem::take(&mut self.surroundings)
            .into_iter()
            .map(|(kind, changed)| (kind, changed.order))
            .collect()
    }

    /// Returns the changed objects of the batch queue.
    pub(crate) fn batch_objects(&mut self) -> Vec<(BatchKind, Vec<Change>)> {
        std::mem::take(&mut self.batch_objects)
            .into_iter()
            .map(|(kind, changed)| (kind, changed.order))
            .collect()
    }

    /// Changed objects that plugins watch.
    pub(crate) fn watched(&mut self) -> Vec<(Arc<WatchKey>, Vec<Change>)> {
        std::mem::take(&mut self.watched).into_iter().map(|(watch, changed)| (watch, changed.order)).collect()
    }

    /// Returns the changed pods, with `None` for deleted ones.
    pub(crate) fn pods(&mut self) -> Vec<(Key, Option<Arc<Object>>)> {
        std::mem::take(&mut self.pods).order
    }
}

/// Pauses scheduling until it is dropped. Changes are still applied.
pub(crate) struct Hold(Arc<Inbox>);

impl Drop for Hold {
    fn drop(&mut self) {
        self.0.put(|b| {
            b.holds -= 1;
            b.is_hold_ended = true;
        });
    }
}

/// See the module.
#[derive(Default)]
pub(crate) struct Inbox {
    batch: Mutex<Batch>,
    filled: Condvar,
}

impl Inbox {
    fn put(&self, f: impl FnOnce(&mut Batch)) {
        f(&mut self.batch.lock());
        self.filled.notify_one();
    }

    pub(crate) fn node(&self, name: &str, state: Option<Arc<Object>>) {
        self.put(|b| b.nodes.put(("".into(), name.into()), state));
    }

    pub(crate) fn pod(&self, namespace: &str, name: &str, state: Option<Arc<Object>>) {
        self.put(|b| b.pods.put((namespace.into(), name.into()), state));
    }

    pub(crate) fn surrounding(&self, kind: Surrounding, object: &Object, state: Option<Arc<Object>>) {
        let key = (object.namespace().into(), object.name().into());
        self.put(|b| b.surroundings.entry(kind).or_default().put(key, state));
    }

    pub(crate) fn batch_object(&self, kind: BatchKind, object: &Object, state: Option<Arc<Object>>) {
        let key = (object.namespace().into(), object.name().into());
        self.put(|b| {
            let changes = b.batch_objects.entry(kind).or_default();
            // A deletion must not hide how a Job or a pod has ended.
            if state.is_none() && matches!(kind, BatchKind::Workload | BatchKind::EndedPod) {
                changes.at.remove(&key);
            }
            changes.put(key, state);
        });
    }

    pub(crate) fn planner(&self, role: Role, planner: Option<Box<dyn Planner>>) {
        self.put(|b| b.planners.push((role, planner)));
    }

    pub(crate) fn begun(&self, watch: &Arc<WatchKey>) {
        self.put(|b| {
            b.watched.remove(watch);
            b.permitted.remove(watch);
            b.begun.push(watch.clone());
        });
    }

    pub(crate) fn permitted(&self, watch: &Arc<WatchKey>, is_permitted: bool) {
        self.put(|b| _ = b.permitted.insert(watch.clone(), is_permitted));
    }

    pub(crate) fn hold(self: &Arc<Self>) -> Hold {
        self.put(|b| b.holds += 1);
        Hold(self.clone())
    }

    pub(crate) fn watched(&self, watch: &Arc<WatchKey>, object: &Object, state: Option<Arc<Object>>) {
        let key = (object.namespace().into(), object.name().into());
        self.put(|b| b.watched.entry(watch.clone()).or_default().put(key, state));
    }

    pub(crate) fn usage(&self, measurements: Measurements) {
        self.put(|b| b.usage = Some(measurements));
    }

    pub(crate) fn report(&self, report: Report) {
        self.put(|b| b.reports.push(report));
    }

    pub(crate) fn profiles(&self, mut plans: Vec<Plan>, backoff: Backoff) {
        self.put(|b| {
            if let Some((earlier, _)) = b.profiles.take() {
                Plan::take_over(&mut plans, earlier);
            }
            b.profiles = Some((plans, backoff));
        });
    }

    pub(crate) fn ask(&self, asked: PendingQuery) {
        self.put(|b| b.questions.push(asked));
    }

    pub(crate) fn stop(&self) {
        self.put(|b| b.stop = true);
    }

    /// Whether anything is pending.
    pub(crate) fn has_pending(&self) -> bool {
        !self.batch.lock().is_empty()
    }

    /// Takes everything that is pending. If nothing is, waits until something arrives or `until` passes.
    pub(crate) fn take(&self, until: Option<Instant>) -> Batch {
        let mut batch = self.batch.lock();
        while batch.is_empty() {
            match until {
                Some(until) => {
                    if self.filled.wait_until(&mut batch, until).timed_out() {
                        break;
                    }
                }
                None => self.filled.wait(&mut batch),
            }
        }
        let next = Batch { holds: batch.holds, ..Batch::default() };
        std::mem::replace(&mut *batch, next)
    }
}

//! The scheduler's state machine: changes go in and actions come out.
//!
//! One thread owns it. It reads no clock and does no I/O, so tests can drive it.
//!
//! Invariants: a pod is accounted to at most one slot. It is accounted before its binding is sent, and stays accounted
//! until the binding is rejected or the pod terminates or is deleted. The API server's `spec.nodeName` overrides any
//! assumption.

mod cycle;
mod devices;
mod explaining;
mod hints;
mod isolated;
mod objects;
mod placing;
mod planning;
mod pods;
mod preempting;
mod reasons;
mod rebalancing;
mod siblings;
mod usage;

use crate::action::Key;
pub use crate::action::{Action, BindResult, PodRef, Termination};
use crate::batch::Batch;
pub use crate::batch::BatchKind;
use crate::decisions::Decisions;
use crate::devices::Devices;
use crate::disruption::Budgets;
use crate::framework::EventSet;
use crate::nominated::Nominated;
use crate::plan::{Plan, Planned};
use crate::pod::{ScheduledCondition, Uid};
use crate::profile::{ClassDef, Profile};
use crate::queue::{Backoff, Queue};
use crate::surroundings::Surroundings;
pub use crate::table::NodeUsage;
use crate::table::{Footprint, NodeFacts, NodeTable, Slot};
use crate::unread::UnreadFields;
use hints::Hints;
pub use isolated::{SlowPlugin, Step};
use orlop_apimachinery::Object;
use placing::{Moves, Placing};
use siblings::Siblings;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;
pub use usage::WARM_UP;

#[derive(Clone, Debug, PartialEq, Eq)]
enum State {
    /// Belongs to another scheduler, or is being deleted before it was placed.
    Foreign,
    /// In the scheduling queue, or in a batch queue.
    Waiting,
    /// Accounted to the slot, but not yet confirmed by the API server.
    Assumed(Slot),
    /// Accounted to the slot and confirmed by the API server.
    Bound(Slot),
}

struct Pod {
    object: Arc<Object>,
    key: Key,
    state: State,
    footprint: Footprint,
    /// The profile's index and the class definition. Set only while the pod is unplaced.
    class: Option<(usize, Arc<ClassDef>)>,
    scheduler: Arc<str>,
    priority: i32,
    /// Has scheduling gates.
    has_gates: bool,
    /// The message that was reported for a plugin that keeps the pod out of the queue.
    gated: Option<Arc<str>>,
    condition: Option<ScheduledCondition>,
    /// `status.nominatedNodeName`, as last read from or written to the API server.
    nominated: Option<Arc<str>>,
    /// Whether `nominated` was written but has not been observed yet.
    unconfirmed: bool,
    /// Whether the pod is being evicted.
    evicting: bool,
    tries: crate::metrics::Attempts,
}

impl Pod {
    /// The slot to which it is accounted.
    const fn slot(&self) -> Option<Slot> {
        match self.state {
            State::Assumed(slot) | State::Bound(slot) => Some(slot),
            State::Foreign | State::Waiting => None,
        }
    }

    fn reference(&self, uid: &Uid) -> PodRef {
        PodRef {
            namespace: self.key.0.clone(),
            name: self.key.1.clone(),
            uid: uid.clone(),
            resource_version: self.object.meta().resource_version,
            generation: self.object.meta().generation,
            scheduler: self.scheduler.clone(),
        }
    }
}

/// A plan keeps a plugin that the current profile does not have.
#[derive(Debug, thiserror::Error)]
#[error("profile {profile:?} cannot keep plugins that it does not have")]
pub struct PlanError {
    /// `spec.schedulerName`
    pub profile: String,
}

/// The scheduler's state. See the module.
pub struct Engine {
    table: NodeTable,
    profiles: Vec<Profile>,
    queue: Queue,
    hints: Hints,
    placing: Placing,
    nominated: Nominated,
    budgets: Budgets,
    /// Counts changes of `budgets`.
    budget_changes: u64,
    surroundings: Surroundings,
    devices: Devices,
    siblings: Siblings,
    unread: UnreadFields,
    /// Boxed, because under churn up to three quarters of the table are empty.
    pods: HashMap<Uid, Box<Pod>>,
    by_key: HashMap<Key, Uid>,
    /// The pods that are accounted to each slot.
    on_node: Vec<Vec<Uid>>,
    /// The number of accounted pods with each priority.
    priorities: BTreeMap<i32, u32>,
    failed_preemptions: preempting::FailedPreemptions,
    /// The instance counter of all profiles, as last seen.
    instances: u64,
    seed: u64,
    in_flight: usize,
    /// The pod of the last cycle.
    attempted: Option<Uid>,
    actions: Vec<Action>,
    decisions: Decisions,
    usage: usage::Usage,
    /// One for each profile that has a plugin with the `rebalance` hook.
    rebalancers: Vec<rebalancing::Rebalancer>,
    batch: Batch,
    planning: planning::Planning,
}

impl Engine {
    /// Creates an engine without nodes or pods. `seed` breaks ties between equally good nodes.
    #[must_use]
    pub fn new(profiles: Vec<Profile>, backoff: Backoff, seed: u64) -> Self {
        let mut this = Self {
            table: NodeTable::new(),
            profiles,
            queue: Queue::new(backoff),
            hints: Hints::default(),
            placing: Placing::default(),
            nominated: Nominated::default(),
            budgets: Budgets::default(),
            budget_changes: 0,
            surroundings: Surroundings::default(),
            devices: Devices::default(),
            siblings: Siblings::default(),
            unread: UnreadFields::default(),
            pods: HashMap::new(),
            by_key: HashMap::new(),
            on_node: Vec::new(),
            priorities: BTreeMap::new(),
            failed_preemptions: HashMap::new(),
            instances: 0,
            seed,
            in_flight: 0,
            attempted: None,
            actions: Vec::new(),
            decisions: Decisions::default(),
            usage: usage::Usage::default(),
            rebalancers: Vec::new(),
            batch: Batch::default(),
            planning: planning::Planning::default(),
        };
        this.update_table_inputs();
        this.update_rebalancers();
        this
    }

    /// The node table.
    #[must_use]
    pub const fn table(&self) -> &NodeTable {
        &self.table
    }

    /// The queue.
    #[must_use]
    pub const fn queue(&self) -> &Queue {
        &self.queue
    }

    /// The number of bindings and plugin writes whose result is outstanding.
    #[must_use]
    pub const fn in_flight(&self) -> usize {
        self.in_flight
    }

    /// The number of pods that have a node and are waiting for a plugin.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.placing.waiting()
    }

    /// Returns the actions that were requested since the last call.
    pub fn take_actions(&mut self) -> Vec<Action> {
        self.report_isolated();
        std::mem::take(&mut self.actions)
    }

    /// Sets the namespaces whose pods are scheduled only while no other pod is ready, in the order of their turns.
    pub fn throttle(&mut self, namespaces: Vec<Arc<str>>) {
        self.queue.throttle(namespaces);
    }

    /// Returns the pod that the last cycle tried to schedule. If that was slow, events requeue such pods
    /// without evaluating them, so that the time is spent in their own cycles.
    pub fn finish_attempt(&mut self, was_slow: bool) -> Option<Step> {
        let uid = self.attempted.take()?;
        let pod = self.pods.get(&uid)?;
        if let Some((_, def)) = pod.class.as_ref().filter(|_| was_slow) {
            def.known.is_slow.store(true, Ordering::Relaxed);
        }
        Some(Step { namespace: pod.key.0.clone(), pod: Some(uid) })
    }

    /// Replaces the profiles. Open classes are dropped, but no pod is lost or moved. Pods that wait for a plugin return
    /// to the queue, and bindings in progress continue.
    pub fn set_profiles(&mut self, profiles: Vec<Profile>, backoff: Backoff, now: Instant) {
        self.requeue_orphans(|_, _| false, now);
        self.profiles = profiles;
        self.move_records(&Moves::default());
        self.requeue_unplaced(backoff, now);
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
        let find = |name: &str, all: &[Profile]| all.iter().position(|p| p.name() == name);
        for plan in &plans {
            let old = find(&plan.name, &self.profiles).and_then(|at| self.profiles.get(at));
            let keeps = plan.plugins.iter().any(|p| matches!(p, Planned::Kept { .. }));
            if keeps && old.is_none_or(|old| !old.has_all_of(plan)) {
                return Err(PlanError { profile: plan.name.clone() });
            }
        }
        let mut stays: HashSet<(usize, usize)> = HashSet::new();
        for plan in &plans {
            let Some(at) = find(&plan.name, &self.profiles) else { continue };
            let Some(old) = self.profiles.get(at) else { continue };
            stays.extend(old.kept_by(plan).into_iter().map(|plugin| (at, plugin)));
        }
        self.requeue_orphans(|profile, plugin| stays.contains(&(profile, plugin)), now);
        let mut before: Vec<Option<Profile>> =
            std::mem::take(&mut self.profiles).into_iter().map(Some).collect();
        let mut moves = Moves::default();
        for plan in plans {
            let is_it = |p: &Option<Profile>| p.as_ref().is_some_and(|p| p.name() == plan.name);
            let at = before.iter().position(is_it);
            let old = at.and_then(|at| before.get_mut(at)).and_then(Option::take);
            let (profile, places) = Profile::following(plan, old);
            if let Some(at) = at {
                moves.profiles.insert(at, self.profiles.len());
                let moved = places.iter().enumerate().filter_map(|(old, new)| Some(((at, old), (*new)?)));
                moves.plugins.extend(moved);
            }
            self.profiles.push(profile);
        }
        self.move_records(&moves);
        self.requeue_unplaced(backoff, now);
        Ok(())
    }

    /// Reclassifies and retries all unplaced pods after the profiles were replaced.
    fn requeue_unplaced(&mut self, backoff: Backoff, now: Instant) {
        // Force a check for instances that lost their reservations.
        self.instances = u64::MAX;
        self.hints.clear();
        self.planning.surroundings_changed();
        self.batch.is_changed = true;
        self.failed_preemptions.clear();
        self.queue.set_backoff(backoff);
        self.update_table_inputs();
        self.update_rebalancers();
        self.fill_new_rebalancers(now);
        let mut unplaced: Vec<Uid> = self
            .pods
            .iter()
            .filter(|(_, p)| matches!(p.state, State::Foreign | State::Waiting))
            .map(|(uid, _)| uid.clone())
            .collect();
        // Sort so that a replay uses the same order.
        unplaced.sort_unstable();
        for uid in unplaced {
            self.reclassify(&uid, now);
            self.queue.wake_one(&uid, now);
        }
        // An assumed pod whose binding fails needs a class of the new profiles.
        for pod in self.pods.values_mut().filter(|p| matches!(p.state, State::Assumed(_))) {
            pod.class = None;
        }
    }

    /// Records that a node was added, updated or deleted.
    pub fn node(&mut self, name: &str, object: Option<&Object>) {
        match object {
            Some(object) => {
                let events = self.table.set_node(name, &NodeFacts::from_value(&object.to_unmanaged_value()));
                self.hints.note(events);
                self.node_changed(events);
            }
            None => {
                self.table.remove_node(name);
                self.rebalancers.iter_mut().for_each(|rebalancer| rebalancer.node_deleted(name));
                self.hints.note(EventSet::NODE_DELETE);
                self.node_changed(EventSet::NODE_DELETE);
            }
        }
        self.compact_table();
    }

    /// Frees the names, labels and images of past nodes and pods, once enough have accumulated.
    fn compact_table(&mut self) {
        if !self.table.needs_compaction() {
            return;
        }
        // The cached footprints of deleted pods would keep their entries.
        self.siblings.forget();
        if self.table.compact() {
            // Classes cache results by entry number, and so may plugins.
            self.profiles.iter_mut().for_each(Profile::close_classes);
        }
    }

    /// Records that a PodDisruptionBudget was added, updated or deleted.
    pub fn budget(&mut self, namespace: &str, name: &str, object: Option<&Object>) {
        self.budgets.set(&(namespace.into(), name.into()), object);
        self.budget_changes += 1;
    }

    /// Returns when there may next be work even if no change arrives.
    #[must_use]
    pub fn next_wakeup(&self) -> Option<Instant> {
        let rebalancing = self.rebalancers.iter().filter_map(rebalancing::Rebalancer::next_wakeup);
        let others = [self.queue.next_wakeup(), self.placing.next_deadline(), self.batch_wakeup()];
        others.into_iter().flatten().chain(rebalancing).min()
    }

    /// Passes the plugins' placed-pod fields, watches and need for measurements to the table.
    fn update_table_inputs(&mut self) {
        self.update_watches();
        self.update_usage_tracking();
        self.siblings = Siblings::of(&self.profiles);
        self.unread = UnreadFields::new(|field| reads(&self.profiles, field));
        self.surroundings.read(
            reads(&self.profiles, "computed.namespaceLabels"),
            reads(&self.profiles, "computed.defaultSelector"),
        );
        let fields = self.profiles.iter().flat_map(Profile::placed_pod_fields).map(str::to_owned).collect();
        if self.table.placed_mut().read(fields) {
            self.reaccount(|_| true);
        }
    }

    /// Notes that a pod is accounted to a slot.
    fn track_on_node(&mut self, uid: &Uid, slot: Slot, priority: i32) {
        if self.on_node.len() <= slot as usize {
            self.on_node.resize_with(slot as usize + 1, Vec::new);
        }
        if let Some(pods) = self.on_node.get_mut(slot as usize) {
            pods.push(uid.clone());
        }
        *self.priorities.entry(priority).or_insert(0) += 1;
    }

    /// Undoes [`Engine::track_on_node`].
    fn untrack_on_node(&mut self, uid: &Uid, slot: Slot, priority: i32) {
        if let Some(pods) = self.on_node.get_mut(slot as usize)
            && let Some(at) = pods.iter().position(|pod| pod == uid)
        {
            pods.swap_remove(at);
        }
        if let Some(count) = self.priorities.get_mut(&priority) {
            *count -= 1;
            if *count == 0 {
                self.priorities.remove(&priority);
            }
        }
    }

    /// Removes a pod from a slot's accounting without forgetting the pod.
    fn release(&mut self, uid: &Uid, slot: Slot) {
        let Some(pod) = self.pods.get(uid) else { return };
        let priority = pod.priority;
        self.table.remove_pod(slot, &pod.footprint);
        self.untrack_on_node(uid, slot, priority);
        self.usage.remove(uid, &mut self.table);
    }
}

fn reads(profiles: &[Profile], field: &str) -> bool {
    profiles.iter().any(|p| p.reads(field))
}

/// Returns a tie-breaker that depends only on the seed and the pod, so that a replay chooses the same nodes.
fn draw(seed: u64, uid: &str) -> u64 {
    let hash = uid
        .bytes()
        .fold(0xCBF2_9CE4_8422_2325_u64 ^ seed, |h, b| (h ^ u64::from(b)).wrapping_mul(0x100_0000_01B3));
    let x = (hash ^ (hash >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    let x = (x ^ (x >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    x ^ (x >> 31)
}

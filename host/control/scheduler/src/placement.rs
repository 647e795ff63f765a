//! What all parts of the scheduler place pods with. It owns the profiles, the node table and the pods.
//!
//! - Evaluate: [`Placer::open`] a pod's class, and ask its [`Evaluator`].
//! - Assume and forget: [`Binder::assume`] and [`Binder::undo`].
//! - Try and undo: [`Placer::shift`] for the whole table, and [`Evaluator::overlay`] for single nodes.
//!
//! Other modules can read the table and the pods, but cannot change them directly, and never see a profile.
//!
//! Invariants: a pod is accounted to at most one slot. It is accounted before its binding is sent, and stays accounted
//! until the binding is rejected or the pod terminates or is deleted. The API server's `spec.nodeName` overrides any
//! assumption.

mod binder;
mod clock;
mod diagnosis;
mod dry_run;
mod evaluator;
mod events;
mod explaining;
mod inspection;
mod nominated;
mod objects;
mod plugins;
mod pod_changes;
mod pods;
mod profiles;
mod secondary;
mod siblings;
mod status;
mod unread;
mod usage;

pub(crate) use binder::{Assignment, Binder, Cause, Progress, Returned};
pub(crate) use evaluator::{Evaluator, OpenClass, PodClass};
pub(crate) use events::Events;
pub use inspection::Evaluation;
pub(crate) use nominated::Nominated;
pub use plugins::{Plugins, SlowPlugin, Step};
pub(crate) use pod_changes::WaitingPod;
pub(crate) use pods::{GATED, Pod, Pods, State};
pub(crate) use profiles::Moves;
pub use profiles::PlanError;
pub(crate) use siblings::ParsedPod;
pub use usage::WARM_UP;

use crate::action::Action;
use crate::decisions::Decisions;
use crate::devices::{DeviceRequests, Devices};
use crate::disruption::Budgets;
use crate::framework::EventSet;
use crate::objects::PlacementChange;
use crate::pod::Uid;
use crate::profile::Profile;
use crate::surroundings::Surroundings;
use crate::table::{NodeTable, Slot};
use orlop_apimachinery::Object;
use secondary::Secondary;
use siblings::Siblings;
use std::sync::Arc;
use unread::UnreadFields;
use usage::Usage;

/// Changes whenever a search for pods to evict could have another result.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Revision {
    events: u64,
    budgets: u64,
}

/// See the module.
#[derive(Default)]
pub(crate) struct Placer {
    table: NodeTable,
    profiles: Vec<Profile>,
    pods: Pods,
    events: Events,
    usage: Usage,
    budgets: Budgets,
    /// Counts changes of `budgets`.
    budget_changes: u64,
    surroundings: Surroundings,
    devices: Devices,
    siblings: Siblings,
    unread: UnreadFields,
    /// The objects of [`NodeTable::reference_pods`].
    references: Vec<Arc<Object>>,
    /// Without one, ties between nodes go to the first.
    seed: Option<u64>,
    actions: Vec<Action>,
    decisions: Decisions,
    secondary: Option<Secondary>,
}

impl Placer {
    /// `seed` breaks ties between equally good nodes.
    pub(crate) fn new(profiles: Vec<Profile>, seed: u64) -> Self {
        let mut this = Self { seed: Some(seed), ..Self::default() };
        this.set_profiles(profiles);
        this
    }

    pub(crate) const fn break_ties_in_order(&mut self) {
        self.seed = None;
    }

    pub(crate) const fn table(&self) -> &NodeTable {
        &self.table
    }

    pub(crate) const fn pods(&self) -> &Pods {
        &self.pods
    }

    pub(crate) const fn budgets(&self) -> &Budgets {
        &self.budgets
    }

    pub(crate) const fn surroundings(&self) -> &Surroundings {
        &self.surroundings
    }

    pub(crate) const fn events(&self) -> &Events {
        &self.events
    }

    pub(crate) const fn events_mut(&mut self) -> &mut Events {
        &mut self.events
    }

    pub(crate) const fn devices(&self) -> &Devices {
        &self.devices
    }

    pub(crate) const fn devices_mut(&mut self) -> &mut Devices {
        &mut self.devices
    }

    /// See [`Devices::requests`].
    pub(crate) fn count_devices(&mut self, uid: &Uid, is_known: impl Fn(&str) -> bool) -> DeviceRequests {
        let Some(pod) = self.pods.get(uid) else { return DeviceRequests::default() };
        self.devices.requests(&pod.object, pod.slot().is_some(), &self.table, is_known)
    }

    pub(crate) const fn revision(&self) -> Revision {
        Revision { events: self.events.mark(), budgets: self.budget_changes }
    }

    /// Hypothetically adds (1) or removes (-1) a pod. The caller must undo that before it returns to the engine. The slot
    /// of a deleted node is left alone, because it would be freed.
    pub(crate) fn shift(&mut self, uid: &Uid, slot: Slot, sign: i64) {
        if let Some(pod) = self.pods.get(uid).filter(|_| self.table.is_live(slot)) {
            self.table.shift(slot, &pod.footprint, sign, self.reads_usage());
            shift_watched(&mut self.table, pod, slot, sign);
        }
    }

    /// Returns the event that a placement or its end is for the plugins that watch pods.
    pub(crate) fn watch_event(&self) -> EventSet {
        if self.table.objects().has_pod_watch() { EventSet::OBJECTS } else { EventSet::NONE }
    }

    /// Records the events of an assumed pod.
    fn note_assumed(&mut self) {
        self.events.note(EventSet::POD_ADD);
        self.events.note_deferred(self.watch_event());
    }

    /// Requests an API operation.
    pub(crate) fn request(&mut self, action: Action) {
        self.actions.push(action);
    }

    /// Returns the actions that were requested since the last call.
    pub(crate) fn take_actions(&mut self) -> Vec<Action> {
        let mut actions = std::mem::take(&mut self.actions);
        self.plugins().report_isolated(&mut actions);
        self.drop_foreign_reports(&mut actions);
        actions
    }
}

/// The part of [`Placer::shift`] for the plugins that watch pods.
fn shift_watched(table: &mut NodeTable, pod: &Pod, slot: Slot, sign: i64) {
    if table.objects().has_pod_watch()
        && let Some(node) = table.name(slot).cloned()
    {
        table.objects_mut().place(&pod.object, PlacementChange::Shifted(&node, sign));
    }
}

fn reads(profiles: &[Profile], field: &str) -> bool {
    profiles.iter().any(|p| p.plugins.reads(field))
}

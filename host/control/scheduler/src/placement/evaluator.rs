//! Evaluates a class of pods on the nodes, as they are or with hypothetical pods added or removed.

use super::{Placer, Pods};
use crate::class::{Class, Unfit};
use crate::disruption::Budgets;
use crate::error::Failed;
use crate::framework::{EventSet, PluginError, PodDependency, Proposal, Reason, SchedulerPlugin};
use crate::pod::Uid;
use crate::pod::relations::Relations;
use crate::profile::{CallError, ClassDef, FilterResult, PodCalls, Profile, Row};
use crate::table::{NodeTable, PodChange, Slot};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

/// Up to this many moved pods, reasons are computed for the hypothetical rows instead of the actual ones.
const MAX_MOVES: usize = 1024;

/// The pods that one profile's plugins cannot tell apart. It is valid until the profiles are replaced.
#[derive(Clone, Debug)]
pub(crate) struct PodClass {
    pub(super) profile: usize,
    pub(super) def: Arc<ClassDef>,
}

impl PodClass {
    /// Identifies the class for as long as a clone of it exists.
    pub(crate) fn key(&self) -> usize {
        Arc::as_ptr(&self.def).addr()
    }

    /// The fields that the plugins read.
    pub(crate) fn pod(&self) -> &serde_json::Value {
        self.def.pod()
    }

    pub(crate) fn relations(&self) -> &Relations {
        self.def.relations()
    }

    /// Whether a plugin allocates devices for such pods.
    pub(crate) fn claims_devices(&self) -> bool {
        self.def.pod()["computed"].get("claimant").is_some()
    }

    /// Makes events requeue such pods without evaluating them.
    pub(crate) fn mark_slow(&self) {
        self.def.known.is_slow.store(true, Ordering::Relaxed);
    }
}

/// A class for which results are kept. It must not outlive the engine's current call.
pub(crate) struct OpenClass {
    pub(super) class: PodClass,
    pub(super) id: u32,
}

impl OpenClass {
    pub(crate) const fn class(&self) -> &PodClass {
        &self.class
    }
}

/// Calls the plugins about one class, and reads their results.
pub(crate) struct Evaluator<'a> {
    pub(super) profile: &'a mut Profile,
    pub(super) table: &'a mut NodeTable,
    pods: &'a Pods,
    budgets: &'a Budgets,
    def: &'a ClassDef,
    pub(super) id: u32,
    seed: Option<u64>,
    pub(super) now: Instant,
}

impl Placer {
    /// Returns `None` if the class's profile does not exist.
    pub(crate) fn open(&mut self, class: PodClass) -> Option<OpenClass> {
        let id = self.profiles.get_mut(class.profile)?.open(&class.def);
        Some(OpenClass { class, id })
    }

    pub(crate) fn evaluator<'a>(&'a mut self, open: &'a OpenClass, now: Instant) -> Evaluator<'a> {
        Evaluator {
            profile: &mut self.profiles[open.class.profile],
            table: &mut self.table,
            pods: &self.pods,
            budgets: &self.budgets,
            def: &open.class.def,
            id: open.id,
            seed: self.seed,
            now,
        }
    }
}

impl<'a> Evaluator<'a> {
    pub(crate) const fn table(&self) -> &NodeTable {
        self.table
    }

    pub(crate) const fn pods(&self) -> &'a Pods {
        self.pods
    }

    pub(crate) const fn budgets(&self) -> &'a Budgets {
        self.budgets
    }

    /// Brings the filter and score results up to date for all nodes.
    pub(crate) fn evaluate(&mut self) -> Result<(), Failed> {
        self.profile.evaluate(self.id, self.table, self.now)
    }

    /// Like [`Self::evaluate`], but may stop at the nodes that `percentageOfNodesToScore` requires.
    pub(crate) fn evaluate_sample(&mut self) -> Result<(), Failed> {
        self.profile.evaluate_sample(self.id, self.table, self.now)
    }

    /// Whether the last evaluation has stopped early.
    pub(crate) fn is_sampled(&self) -> bool {
        self.results().is_some_and(|class| class.sample.is_some())
    }

    /// The results of the last evaluation.
    pub(crate) fn results(&self) -> Option<&Class> {
        self.profile.classes.get(self.id)
    }

    /// The nodes that passed the last evaluation, as a bit set.
    pub(crate) fn feasible(&self) -> &[u64] {
        self.results().map_or(&[], Class::feasible)
    }

    /// Returns a tie-breaker that depends only on the seed and the pod, so that a replay chooses the same nodes.
    pub(crate) fn draw(&self, uid: &str) -> u64 {
        let Some(seed) = self.seed else { return 0 };
        let hash = uid
            .bytes()
            .fold(0xCBF2_9CE4_8422_2325_u64 ^ seed, |h, b| (h ^ u64::from(b)).wrapping_mul(0x100_0000_01B3));
        let x = (hash ^ (hash >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let x = (x ^ (x >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        x ^ (x >> 31)
    }

    /// Tells the plugins which node a pod got.
    pub(crate) fn report_choice(&mut self, uid: &Uid, slot: Option<Slot>) {
        if let Some(pod) = self.pods.get(uid) {
            self.profile.report_choice(self.id, (&pod.key.0, &pod.key.1), slot, self.table);
        }
    }

    /// Returns why the nodes were rejected.
    pub(crate) fn explain(&mut self) -> Result<Arc<Unfit>, Failed> {
        self.profile.explainer(self.id, self.table, self.now).unfit()
    }

    /// Returns whether the class fits each row's node after the row's changes.
    pub(crate) fn overlay(&mut self, rows: &[Row<'_>]) -> Result<Vec<bool>, Failed> {
        Ok(self.judge(rows)?.into_iter().map(|result| result == FilterResult::Fits).collect())
    }

    /// Like [`Self::overlay`], but also returns which plugin rejects a row.
    pub(crate) fn judge(&mut self, rows: &[Row<'_>]) -> Result<Vec<FilterResult>, Failed> {
        self.profile.overlay(self.id, self.table, rows, self.now)
    }

    /// Returns the rows that are rejected after their changes, each with its plugin.
    pub(crate) fn rejected<'r>(&mut self, rows: Vec<Row<'r>>) -> Result<Vec<(Row<'r>, usize)>, Failed> {
        let results = self.judge(&rows)?;
        let rejected = |(row, result)| match result {
            FilterResult::Rejected(plugin) => Some((row, plugin)),
            FilterResult::Fits | FilterResult::Out => None,
        };
        Ok(rows.into_iter().zip(results).filter_map(rejected).collect())
    }

    /// Returns the nodes that have nominated pods for which this pod must leave room, with those pods added.
    pub(crate) fn nominated_rows(&self, uid: &Uid, fits: impl Fn(Slot) -> bool) -> Vec<Row<'a>> {
        let pods = self.pods;
        let nominated = pods.nominated();
        let priority = pods.priority(uid);

        let row = |node: &Arc<str>| {
            let slot = self.table.slot(node).filter(|slot| fits(*slot))?;
            let others = nominated.at_least(node, priority, uid).filter_map(|other| pods.get(other));
            let others: Vec<_> = others.map(|other| PodChange::Add(&other.footprint)).collect();
            (!others.is_empty()).then_some((slot, others))
        };

        let mut rows: Vec<Row<'a>> = nominated.nodes().filter_map(row).collect();
        rows.sort_unstable_by_key(|(slot, _)| *slot);
        rows
    }

    /// Returns why each row's plugin rejects it after the row's changes.
    ///
    /// Plugins can only explain the actual table, so the pods are moved temporarily. Beyond [`MAX_MOVES`], that is done only
    /// for rows that the plugin currently passes.
    pub(crate) fn reasons_under(&mut self, rows: &[(Row<'_>, usize)]) -> Result<Vec<Vec<Reason>>, Failed> {
        let Self { ref mut profile, ref mut table, id: class, now, .. } = *self;
        let asked: Vec<(Slot, usize)> = rows.iter().map(|((slot, _), by)| (*slot, *by)).collect();
        let mut reasons = profile.explainer(class, table, now).reasons_of(&asked)?;
        let few = rows.iter().map(|((_, pods), _)| pods.len()).sum::<usize>() <= MAX_MOVES;
        let moved: Vec<&Row<'_>> = rows
            .iter()
            .zip(&reasons)
            .filter(|(_, known)| few || known.is_empty())
            .map(|((row, _), _)| row)
            .collect();
        if !moved.is_empty() {
            moved.iter().for_each(|(slot, pods)| pods.iter().for_each(|pod| shift(table, *slot, *pod)));

            let reported = profile
                .evaluate(class, table, now)
                .and_then(|()| profile.explainer(class, table, now).reasons_of(&asked));
            moved
                .iter()
                .for_each(|(slot, pods)| pods.iter().for_each(|pod| shift(table, *slot, undone(*pod))));
            profile.evaluate(class, table, now)?;

            for (known, reported) in reasons.iter_mut().zip(reported?) {
                if !reported.is_empty() {
                    *known = reported;
                }
            }
        }

        for (known, (_, by)) in reasons.iter_mut().zip(rows) {
            if known.is_empty() {
                known.push(Reason { text: profile.plugins.name(*by).to_owned(), unresolvable: false });
            }
        }
        Ok(reasons)
    }

    const fn calls(&mut self) -> PodCalls<'_> {
        PodCalls::new(&mut self.profile.plugins, self.def, self.table, self.now)
    }

    /// Calls one plugin about the class, without updating its copy of the table.
    pub(crate) fn call<R>(
        &mut self,
        plugin: usize,
        ask: impl FnOnce(&mut dyn SchedulerPlugin) -> Result<R, PluginError>,
    ) -> Result<R, CallError> {
        self.calls().call(plugin, false, ask)
    }

    /// Returns the pod fields that a plugin has declared.
    pub(crate) fn fields(&self, plugin: usize) -> Arc<[u8]> {
        self.def.fields_for(&self.profile.plugins, plugin)
    }

    pub(crate) fn plugin_name(&self, plugin: usize) -> &str {
        self.profile.plugins.name(plugin)
    }

    /// Returns the events that may help a pod that a plugin has rejected.
    pub(crate) fn plugin_events(&self, plugin: usize) -> EventSet {
        self.profile.plugins.events(plugin)
    }

    /// Returns a plugin that had no result in the last evaluation.
    pub(crate) fn missing_plugin(&self) -> Option<&str> {
        self.profile.results(self.id).missing_plugin()
    }

    pub(crate) fn rejecting_plugins(&self, slot: Slot) -> Vec<String> {
        self.profile.results(self.id).rejecting_plugins(slot)
    }

    /// Returns the class's filters that may accept a node because another pod was placed.
    pub(crate) fn filters_waiting_for_pods(&self) -> Vec<PodDependency> {
        self.profile.results(self.id).filters_waiting_for_pods()
    }

    /// Whether the results can depend on measured usage.
    pub(crate) fn reads_usage(&self) -> bool {
        self.profile.plugins.reads_usage()
    }

    /// Asks the rebalancing plugins about a move.
    pub(crate) fn approve_move(&mut self, proposal: &Proposal) -> Result<(), CallError> {
        self.calls().agrees(true, |plugin, pod| plugin.approve_move(pod, proposal))
    }
}

fn shift(table: &mut NodeTable, slot: Slot, change: PodChange<'_>) {
    match change {
        PodChange::Add(pod) => table.add_pod_at(slot, pod),
        PodChange::Remove(pod) => table.remove_pod(slot, pod),
    }
}

const fn undone(change: PodChange<'_>) -> PodChange<'_> {
    match change {
        PodChange::Add(pod) => PodChange::Remove(pod),
        PodChange::Remove(pod) => PodChange::Add(pod),
    }
}

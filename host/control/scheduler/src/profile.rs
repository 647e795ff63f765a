//! A profile: the enabled plugins of one scheduler name, and what they have answered.
//!
//! Three parts own its state:
//!
//! - [`PluginChain`] has the plugins in their order, each with its mirror of the cluster and its health.
//! - [`Definitions`] sorts pods into classes that the plugins cannot tell apart.
//! - [`ClassCache`] keeps the plugins' results for the classes that were used last.
//!
//! Each job borrows the parts that it needs. `Evaluation` finds the nodes that fit a class, `PluginResults` reads the
//! outcome, [`Explainer`] asks for the reasons, and `PodCalls` calls the hooks that are about a pod and not about all
//! nodes. [`Profile`] itself has only the steps that change several parts.
//!
//! Failure policy: a pod for which a required filter plugin fails stays Pending; an optional filter that fails
//! passes every node; a score that fails counts zero. A failure on one pod affects only the pods of its class.
//! A placed pod or watched object that causes a failure is isolated. A plugin that fails on ordinary input is not
//! called for any pod during a back-off of 1 s to 60 s, so that a slow failure is not paid for by every pod.
//! The pods of `kube-system` do not wait for a custom plugin that fails.

mod chain;
mod choice;
mod classes;
mod definitions;
mod dry_run;
mod evaluate;
mod exchange;
mod explain;
mod gates;
mod left_out;
mod loaded;
mod overlay;
mod pod_name;
mod quarantine;
mod recovery;
mod rejections;
mod results;
mod sample;
mod search;
mod stale_rows;
mod verdicts;

pub use crate::error::Failed;
pub use chain::PluginChain;
pub use classes::ClassCache;
pub use definitions::{ClassDef, Definitions};
pub use dry_run::PodOutcome;
pub use exchange::{Plan, Planned};
pub use explain::Explainer;
pub(crate) use gates::{Blocked, CallError, PodCalls};
pub(crate) use left_out::SYSTEM_NAMESPACE;
pub use overlay::{FilterResult, Row};
pub use pod_name::POD_NAME;
pub(crate) use rejections::{Fits, Prospect, Rejections};
pub(crate) use results::PluginResults;

use crate::framework::{Hooks, SchedulerPlugin};
use crate::table::{NodeTable, Slot};
use evaluate::Evaluation;
use loaded::Loaded;
use sample::Sampler;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

/// A plugin and how the profile uses it.
pub struct Enabled {
    /// The plugin, configured.
    pub plugin: Box<dyn SchedulerPlugin>,
    /// The hooks that the profile enables. Those that the plugin does not implement are ignored.
    pub hooks: Hooks,
    /// The score weight, at least 1.
    pub weight: i64,
    /// Whether pods wait while it fails.
    pub required: bool,
    /// The user for the plugin's watches, or empty for the scheduler's own.
    pub user: Arc<str>,
}

impl Enabled {
    /// A plugin with all its hooks, a weight of 1 and the scheduler's own user.
    #[must_use]
    pub fn new(plugin: Box<dyn SchedulerPlugin>) -> Self {
        let required = plugin.required();
        Self { plugin, hooks: Hooks(u32::MAX), weight: 1, required, user: "".into() }
    }
}

/// See the module.
pub struct Profile {
    /// `spec.schedulerName` of its pods.
    pub name: String,
    /// Its plugins.
    pub plugins: PluginChain,
    /// The classes of its pods.
    pub definitions: Definitions,
    /// The classes that are open.
    pub classes: ClassCache,
    sampler: Option<Sampler>,
}

impl Profile {
    /// Creates a profile whose plugins are called in the given order.
    #[must_use]
    pub fn new(name: String, plugins: Vec<Enabled>) -> Self {
        let plugins = PluginChain::new(plugins.into_iter().map(Loaded::new).collect(), &[]);
        Self::of(name, plugins, ClassCache::new())
    }

    fn of(name: String, plugins: PluginChain, classes: ClassCache) -> Self {
        Self { name, definitions: Definitions::new(&plugins.loaded), plugins, classes, sampler: None }
    }

    /// Sets `percentageOfNodesToScore`. With `None`, every node competes for every pod.
    #[must_use]
    pub fn with_sampling(self, percentage: Option<u32>) -> Self {
        Self { sampler: percentage.map(Sampler::new), ..self }
    }

    /// Returns the class for a definition, opening it if necessary.
    pub fn open(&mut self, def: &ClassDef) -> u32 {
        self.classes.open(def, &mut self.plugins.loaded)
    }

    /// Closes all classes, so that the plugins prepare them again when they are next opened.
    pub fn close_classes(&mut self) {
        let all = 0..self.plugins.loaded.len();
        self.classes.close_all(&mut self.plugins.loaded, all);
    }

    /// If a plugin has begun to read another field, closes all classes. The caller must then define its pods again.
    pub(crate) fn drop_outdated_definitions(&mut self) {
        if self.definitions.is_outdated() {
            self.close_classes();
            self.definitions.clear();
        }
    }

    /// Sets the time in milliseconds since 1970, and drops the results of the plugins that have read an earlier minute.
    /// Returns whether there are any.
    pub(crate) fn set_time(&mut self, unix_millis: u64) -> bool {
        let mut has_expired = false;
        for (at, loaded) in self.plugins.loaded.iter_mut().enumerate() {
            if !loaded.enabled.plugin.set_time(unix_millis) {
                continue;
            }

            self.classes.expire(at, loaded);
            if loaded.hooks.intersects(Hooks::PRE_ENQUEUE.or(Hooks::QUEUE_SORT)) {
                self.definitions.forget_results();
            }
            has_expired = true;
        }
        has_expired
    }

    /// Updates a class to the current state of the table.
    ///
    /// # Errors
    /// [`Failed`] if a required filter plugin failed. The class must not be read then.
    pub fn evaluate(&mut self, id: u32, table: &NodeTable, now: Instant) -> Result<(), Failed> {
        Evaluation { sampler: None, ..self.evaluation(id, table, now) }.run()
    }

    /// Like [`Self::evaluate`], but with `percentageOfNodesToScore`, only the nodes of the next sample are feasible.
    ///
    /// # Errors
    /// The same.
    pub fn evaluate_sample(&mut self, id: u32, table: &NodeTable, now: Instant) -> Result<(), Failed> {
        self.evaluation(id, table, now).run()
    }

    fn evaluation<'a>(&'a mut self, id: u32, table: &'a NodeTable, now: Instant) -> Evaluation<'a> {
        Evaluation {
            plugins: &mut self.plugins.loaded,
            definitions: &mut self.definitions,
            class: self.classes.get_mut(id),
            sampler: self.sampler.as_mut().filter(|it| it.size(table.nodes()) < table.nodes()),
            table,
            now,
        }
    }

    /// Evaluates a class, and returns whether it would pass all filters on each row after the row's pod changes. Rows are
    /// independent, and a slot may appear several times.
    ///
    /// # Errors
    /// [`Failed`] if a required filter plugin failed.
    pub fn overlay(
        &mut self,
        id: u32,
        table: &NodeTable,
        rows: &[Row<'_>],
        now: Instant,
    ) -> Result<Vec<FilterResult>, Failed> {
        self.evaluate(id, table, now)?;
        let Some(class) = self.classes.get(id) else { return Ok(vec![FilterResult::Out; rows.len()]) };
        overlay::filter_changed_rows(&mut self.plugins.loaded, class, table, rows, now)
    }

    /// Evaluates a class if it is open, and returns whether its pods fit any node.
    pub(crate) fn fits_now(
        &mut self,
        def: &ClassDef,
        table: &NodeTable,
        now: Instant,
    ) -> Result<Fits, Failed> {
        if def.known.is_slow.load(Ordering::Relaxed) {
            return Ok(Fits::Unknown);
        }
        let Some(id) = self.classes.find(def) else { return Ok(Fits::Unknown) };

        self.evaluate(id, table, now)?;
        Ok(self.classes.get(id).map_or(Fits::Unknown, |class| Fits::of(&self.plugins, class, table)))
    }

    /// Must be called after node selection for a pod of an evaluated class, even if no node was found.
    pub(crate) fn report_choice(
        &mut self,
        id: u32,
        pod: (&str, &str),
        slot: Option<Slot>,
        table: &NodeTable,
    ) {
        if let Some(class) = self.classes.get(id) {
            choice::report(&mut self.plugins.loaded, class, pod, slot, table);
        }
    }

    /// Returns the plugins' results for an evaluated class.
    pub(crate) fn results(&self, id: u32) -> PluginResults<'_> {
        PluginResults {
            plugins: &self.plugins,
            answers: self.classes.get(id).map_or(&[], |class| &class.answers),
        }
    }

    /// Returns the means to ask why an evaluated class was rejected.
    pub fn explainer<'a>(&'a mut self, id: u32, table: &'a NodeTable, now: Instant) -> Explainer<'a> {
        Explainer { plugins: &mut self.plugins, class: self.classes.get_mut(id), table, now }
    }
}

//! The declarations of per-node scheduling rules.

mod accessors;
mod clock;
pub(crate) mod evaluation;
pub(crate) mod reads;
pub(crate) mod serve;
#[cfg(test)]
mod tests;
mod views;

pub use accessors::Accessors;
pub use views::{Node, Pod, SchedulerContext};

use crate::export::{Kind, ServeScheduler};
use crate::plugin::deref_to_plugin;
use crate::{Plugin, Resource, Result, bail, config};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::panic::Location;

const COLUMNS: [&str; 4] = ["node.name", "node.labels", "node.taints", "node.unschedulable"];
const DEFAULT_POD_FIELDS: [&str; 3] = ["metadata.annotations", "metadata.labels", "metadata.namespace"];
/// In the order of their columns.
const STANDARD_RESOURCES: [&str; 4] = ["cpu", "memory", "ephemeral-storage", "pods"];

type Handler<C, T> = fn(&Pod, &Node, &SchedulerContext<C>) -> Result<T>;

/// Scheduling rules whose configuration has the type `C`.
///
/// The host reuses the results of a handler, so they must depend only on its arguments. Do not keep what it has read in a
/// static: the host calls it again only after a change to what it has read in that call.
pub struct Scheduler<C = ()> {
    plugin: Plugin,
    inputs: Inputs,
    filters: Vec<Rule<Handler<C, ()>>>,
    scorer: Option<Rule<ScoreHandler<C>>>,
    normalization: Option<Normalization>,
}
deref_to_plugin!(Scheduler);

/// How the host scales scores to the range 0 to 100.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum Normalization {
    /// The highest score is best.
    #[serde(rename = "default")]
    PreferHighest,
    /// The lowest score is best.
    #[serde(rename = "reverse")]
    PreferLowest,
}

/// The optional data about pods and nodes.
#[derive(Default)]
struct Inputs {
    has_resources: bool,
    added_pod_fields: BTreeSet<&'static str>,
    placed_pod_fields: BTreeSet<&'static str>,
}

impl Inputs {
    /// Whether preemption can change the result of a filter.
    fn has_placed_pods(&self) -> bool {
        self.has_resources || !self.placed_pod_fields.is_empty()
    }

    fn pod_fields(&self) -> BTreeSet<&'static str> {
        let mut fields = self.added_pod_fields.clone();
        fields.extend(DEFAULT_POD_FIELDS);
        fields.extend(self.has_resources.then_some("computed.requests"));
        fields
    }

    fn columns(&self) -> Vec<String> {
        let mut columns = Vec::from(COLUMNS.map(str::to_owned));
        if self.has_resources {
            columns.extend(STANDARD_RESOURCES.map(|name| format!("allocatable.{name}")));
            columns.extend(STANDARD_RESOURCES.map(|name| format!("requested.{name}")));
            columns.push("extended".to_owned());
        }
        if !self.placed_pod_fields.is_empty() {
            columns.push("node.pods".to_owned());
        }
        columns
    }
}

struct Rule<H> {
    handler: H,
    when: fn(&Pod) -> bool,
    declaration: &'static Location<'static>,
}

impl<H> Rule<H> {
    #[track_caller]
    const fn new(handler: H) -> Self {
        Self { handler, when: |_| true, declaration: Location::caller() }
    }
}

/// Each has its own methods, because a generic result would keep a closure's `parse()?` from being inferred.
enum ScoreHandler<C> {
    Integer(Handler<C, i64>),
    Fraction(Handler<C, f64>),
}

impl<C> Scheduler<C> {
    /// Calls `handler` for a pod and each node. An error rejects the node, and is the reason that the user sees.
    ///
    /// Reading something undeclared is a failure, to which the plugin's failure policy applies.
    #[track_caller]
    pub fn filter(&mut self, handler: Handler<C, ()>) -> NodeRule<'_> {
        let rule = self.filters.push_mut(Rule::new(handler));
        NodeRule { plugin: &mut self.plugin, inputs: &mut self.inputs, when: &mut rule.when }
    }

    /// Like [`Self::filter`], but `handler` returns 0 to 100, where 100 is best. An error is a failure, and gives the
    /// node the worst score.
    #[track_caller]
    pub fn score(&mut self, handler: Handler<C, i64>) -> NodeRule<'_> {
        self.declare_score(None, ScoreHandler::Integer(handler))
    }

    /// Like [`Self::score`], with fractions.
    #[track_caller]
    pub fn score_f64(&mut self, handler: Handler<C, f64>) -> NodeRule<'_> {
        self.declare_score(None, ScoreHandler::Fraction(handler))
    }

    /// Like [`Self::score`], but `handler` returns any non-negative number.
    #[track_caller]
    pub fn score_normalized(
        &mut self,
        normalization: Normalization,
        handler: Handler<C, i64>,
    ) -> NodeRule<'_> {
        self.declare_score(Some(normalization), ScoreHandler::Integer(handler))
    }

    /// Like [`Self::score_normalized`], with fractions.
    #[track_caller]
    pub fn score_normalized_f64(
        &mut self,
        normalization: Normalization,
        handler: Handler<C, f64>,
    ) -> NodeRule<'_> {
        self.declare_score(Some(normalization), ScoreHandler::Fraction(handler))
    }

    #[track_caller]
    fn declare_score(
        &mut self,
        normalization: Option<Normalization>,
        handler: ScoreHandler<C>,
    ) -> NodeRule<'_> {
        if self.scorer.is_some() {
            self.plugin.errors.push("the plugin already has a score handler".to_owned());
        }

        self.normalization = normalization;
        let rule = self.scorer.insert(Rule::new(handler));
        NodeRule { plugin: &mut self.plugin, inputs: &mut self.inputs, when: &mut rule.when }
    }
}

impl<C: DeserializeOwned + 'static> Kind for Scheduler<C> {
    type Instance = ServeScheduler;

    fn empty() -> Self {
        Self {
            plugin: Plugin::default(),
            inputs: Inputs::default(),
            filters: Vec::new(),
            scorer: None,
            normalization: None,
        }
    }

    fn manifest(&self) -> Result<Value> {
        let has_filters = !self.filters.is_empty();
        if !has_filters && self.scorer.is_none() {
            bail!("the plugin has no handlers");
        }
        if !self.access.endpoints.is_empty() {
            bail!("scheduling rules cannot use endpoints: let a controller copy the data to a ConfigMap");
        }

        let hooks = [
            has_filters.then_some("filter"),
            self.scorer.is_some().then_some("score"),
            (has_filters && self.inputs.has_placed_pods()).then_some("overlay"),
        ];

        self.access.reject_named()?;
        let section = json!({
            "hooks": Vec::from_iter(hooks.into_iter().flatten()),
            "columns": self.inputs.columns(),
            "podFields": self.inputs.pod_fields(),
            "placedPodFields": self.inputs.placed_pod_fields,
            "watches": self.access.merged_reads()?,
            "normalize": self.normalization,
        });
        self.describe::<C>("scheduler", "orlop:scheduler/scheduler-full@2.0.0", section)
    }

    fn start(self, config: &[u8]) -> Result<ServeScheduler> {
        Ok(Box::new(serve::Configured::new(self, config::parse(config)?)))
    }
}

/// Declares when a scheduling rule runs, and what it reads.
pub struct NodeRule<'a> {
    plugin: &'a mut Plugin,
    inputs: &'a mut Inputs,
    when: &'a mut fn(&Pod) -> bool,
}

impl NodeRule<'_> {
    /// Skips the handler for other pods, which saves a call for each node.
    pub fn when(self, selects: fn(&Pod) -> bool) -> Self {
        *self.when = selects;
        self
    }

    /// Adds fields to the [`Pod`]. Pods that are equal in its fields share their results.
    pub fn pod_fields(self, paths: &'static [&'static str]) -> Self {
        self.inputs.added_pod_fields.extend(paths);
        self
    }

    /// Allows [`Node::pods`], whose pods have their namespace and these fields.
    pub fn placed_pod_fields(self, paths: &[&'static str]) -> Self {
        self.inputs.placed_pod_fields.insert("metadata.namespace");
        self.inputs.placed_pod_fields.extend(paths);
        self
    }

    /// Allows [`Pod::requests`], [`Node::allocatable`] and [`Node::requested`].
    pub fn resources(self) -> Self {
        self.inputs.has_resources = true;
        self
    }

    /// Watches resources for [`SchedulerContext`].
    pub fn reads(self, resources: &[Resource]) -> Self {
        self.plugin.access.reads.extend(resources);
        for resource in resources {
            self.plugin.access.permit(resource, &["list", "watch"]);
        }
        self
    }
}

//! Makes and measures the calls of a benchmark.

use super::{BenchError, synthetic};
use crate::golden::{ControllerInput, Golden, SchedulerTest, open_profiles};
use crate::workbench::{CallMode, Guest, Workbench};
use orlop_plugin::{Compiled, Kind};
use orlop_plugin_set::record::{Call, Delta, Outcome};
use orlop_plugin_set::tap::{Sink, Tap};
use orlop_scheduler::engine::Evaluation;
use orlop_scheduler::framework::{Cost, Hooks, Normalize, PluginError, Rows, SchedulerPlugin};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A call is repeated for at least this long.
const MIN_DURATION: Duration = Duration::from_millis(40);
/// A call is repeated at least this many times.
pub(super) const MIN_CALLS: usize = 5;
/// The maximum number of pods measured per input.
const MAX_PODS: usize = 8;

/// Receives a hook, its number of units and the cost per unit.
type Take<'a> = &'a mut dyn FnMut(&str, u64, f64);

#[expect(clippy::cast_precision_loss, reason = "the result is only displayed")]
pub(super) fn per(cost: u128, units: u64) -> f64 {
    cost as f64 / units.max(1) as f64
}

/// Returns the time of the fastest of many calls, in nanoseconds.
fn shortest<T>(mut call: impl FnMut() -> Result<T, PluginError>) -> Result<u128, PluginError> {
    let begin = Instant::now();
    let mut best = u128::MAX;
    let mut calls = 0;
    while calls < MIN_CALLS || begin.elapsed() < MIN_DURATION {
        let start = Instant::now();
        std::hint::black_box(call()?);
        best = best.min(start.elapsed().as_nanos());
        calls += 1;
    }
    Ok(best)
}

/// Captures the full sync.
#[derive(Clone, Default)]
struct FullSync(Arc<Mutex<Option<Delta>>>);

impl Sink for FullSync {
    fn put(&mut self, call: Call, _outcome: Outcome) -> bool {
        match call {
            Call::Sync { delta } if delta.full => {
                *self.0.lock() = Some(delta);
                false
            }
            _ => true,
        }
    }
}

pub(super) fn failed(hook: &str, error: impl ToString) -> BenchError {
    BenchError::Failed { hook: hook.to_owned(), message: error.to_string() }
}

/// A class of pods, and the hooks that `prepare` chose to skip for it.
struct Class {
    nodes: Evaluation,
    pod: String,
    skips_filter: bool,
    skips_score: bool,
}

/// The scheduler with the objects of one input.
struct Set {
    stage: SchedulerTest,
    full: FullSync,
}

impl Set {
    fn new(
        workbench: &Workbench,
        plugin: &Compiled,
        test: &Golden,
        nodes: u32,
        mode: CallMode,
    ) -> Result<Self, BenchError> {
        let input = synthetic::multiply(test.prepared(workbench, plugin.manifest())?, nodes);
        let full = FullSync::default();
        let profiles = open_profiles(&input, || {
            let opened = workbench.open_scheduler(plugin, &test.config(), mode)?;
            Ok(Box::new(Tap::new(opened, Box::new(full.clone()))))
        });

        let profiles = profiles.map_err(|f| failed("init", f))?;
        let stage = SchedulerTest::new(profiles, plugin.manifest(), &input).map_err(|e| test.invalid(e))?;
        Ok(Self { stage, full })
    }

    /// Opens the classes of the input's pods. Omits classes for which the plugin fails.
    fn classes(&mut self, test: &Golden) -> Result<Vec<Class>, BenchError> {
        let mut out: Vec<Class> = Vec::new();
        for pod in self.stage.pods().iter().take(MAX_PODS) {
            self.stage.enqueue(pod);
            if let Ok(evaluated) = self.stage.evaluate(pod).map_err(|e| test.invalid(e))?
                && evaluated.failures.is_empty()
                && !out.iter().any(|known| known.nodes.class == evaluated.nodes.class)
            {
                let is_rejected = !evaluated.prepared.rejected.is_null();
                out.push(Class {
                    pod: self.stage.fields(pod).map_err(|e| test.invalid(e))?,
                    skips_filter: is_rejected || evaluated.prepared.skip_filter,
                    skips_score: is_rejected || evaluated.prepared.skip_score,
                    nodes: evaluated.nodes,
                });
            }
            self.stage.end_turn(pod);
        }
        Ok(out)
    }

    /// Syncs the plugin, then calls it directly.
    fn ask<T>(
        &mut self,
        hook: &str,
        hook_call: impl FnOnce(&mut dyn SchedulerPlugin) -> Result<T, PluginError>,
    ) -> Result<T, BenchError> {
        self.stage.ask(hook_call).map_err(|e| failed(hook, e))
    }

    /// Returns the calls that the host makes for a class, each with its hook and its number of units.
    fn hook_calls(&self, of: &Class) -> Vec<(&'static str, u64, HookCall)> {
        let class = of.nodes.class;
        let descriptor = &self.stage.descriptor;
        let slots = u64::from(self.stage.engine.table().slots());
        let has = |hook| descriptor.hooks.has(hook);
        let pod: Arc<[u8]> = of.pod.as_bytes().into();
        let mut out: Vec<(&'static str, u64, HookCall)> = Vec::new();
        {
            let pod = pod.clone();
            out.push(("prepare", 1, Box::new(move |p| p.prepare(class, &pod).map(drop))));
        }
        if has(Hooks::FILTER) && !of.skips_filter {
            out.push(("filter", slots, Box::new(move |p| p.filter(class, Rows::All).map(drop))));
        }
        if has(Hooks::SCORE) && !of.skips_score {
            match descriptor.normalize {
                Normalize::None => {
                    out.push(("score", slots, Box::new(move |p| p.score(class, Rows::All).map(drop))));
                }
                how => {
                    if how.has_raw() {
                        let hook_call: HookCall = Box::new(move |p| p.score_raw(class, Rows::All).map(drop));
                        out.push(("score-raw", slots, hook_call));
                    }
                    if how.is_own() {
                        let feasible = of.nodes.feasible.clone();
                        let raws = if how.has_raw() { self.stage.engine.table().slots() as usize } else { 0 };
                        let raw = vec![50; raws];
                        let hook_call: HookCall =
                            Box::new(move |p| p.normalize(class, &feasible, &raw).map(drop));
                        out.push(("normalize", slots, hook_call));
                    }
                }
            }
        }
        let rejected = of.nodes.rejected.clone();
        if has(Hooks::FILTER) && !of.skips_filter && !rejected.is_empty() {
            let units = rejected.len() as u64;
            out.push(("explain", units, Box::new(move |p| p.explain(class, &rejected).map(drop))));
        }
        if has(Hooks::PRE_ENQUEUE) {
            let pod = pod.clone();
            out.push(("pre-enqueue", 1, Box::new(move |p| p.pre_enqueue(&pod).map(drop))));
        }
        if has(Hooks::QUEUE_SORT) {
            out.push(("sort-key", 1, Box::new(move |p| p.sort_key(&pod).map(drop))));
        }
        out
    }

    /// Returns the sync calls: one for all rows and one for a single row.
    fn syncs(&self) -> Vec<(&'static str, u64, HookCall)> {
        let Some(full) = self.full.0.lock().clone() else { return Vec::new() };
        let one = first_row(&full);
        let units = full.rows.len() as u64;
        let (full, one) = ((&full).into(), (&one).into());
        vec![
            ("sync-all", units, Box::new(move |p: &mut dyn SchedulerPlugin| p.sync(&full).map(drop))),
            ("sync-one", 1, Box::new(move |p: &mut dyn SchedulerPlugin| p.sync(&one).map(drop))),
        ]
    }
}

type HookCall = Box<dyn FnMut(&mut dyn SchedulerPlugin) -> Result<(), PluginError>>;

/// Returns a delta that contains only the first row.
fn first_row(full: &Delta) -> Delta {
    let mut one = full.clone();
    one.full = false;
    one.dictionaries.clear();
    one.rows.truncate(1);
    one.live = orlop_plugin_set::record::bits(&[1]);
    one.s64_columns.iter_mut().for_each(|c| c.values.truncate(1));
    one.u32_columns.iter_mut().for_each(|c| c.values.truncate(1));
    for column in &mut one.list_columns {
        column.offsets.truncate(2);
        column.values.truncate(column.offsets.last().map_or(0, |end| *end as usize));
    }
    one
}

/// Measures the time of a scheduler plugin's hooks.
pub(super) fn scheduler(
    workbench: &Workbench,
    plugin: &Compiled,
    test: &Golden,
    nodes: u32,
    take: Take<'_>,
) -> Result<(), BenchError> {
    let mut set = Set::new(workbench, plugin, test, nodes, CallMode::Uncached)?;
    for class in set.classes(test)? {
        for (hook, units, mut hook_call) in set.hook_calls(&class) {
            let best = set.ask(hook, |plugin| shortest(|| hook_call(plugin)))?;
            take(hook, units, per(best, units));
        }
    }
    for (hook, units, mut hook_call) in set.syncs() {
        let best = set.ask(hook, |plugin| shortest(|| hook_call(plugin)))?;
        take(hook, units, per(best, units));
    }
    Ok(())
}

/// Returns the work for each pod of a test, with the host's cache.
pub(super) fn first_pods(
    workbench: &Workbench,
    plugin: &Compiled,
    test: &Golden,
    nodes: u32,
) -> Result<Vec<Cost>, BenchError> {
    let mut set = Set::new(workbench, plugin, test, nodes, CallMode::Cached)?;

    let mut costs = Vec::new();
    let mut before = 0;
    for pod in set.stage.pods().iter().take(MAX_PODS) {
        set.stage.enqueue(pod);
        if set.stage.evaluate(pod).map_err(|e| test.invalid(e))?.is_ok()
            && let Some(total) = set.ask("prepare", |plugin| Ok(plugin.cost().cloned()))?
        {
            let evaluations = total.evaluations - std::mem::replace(&mut before, total.evaluations);
            costs.push(Cost { pods: 1, evaluations, ..total });
        }
        set.stage.end_turn(pod);
    }
    Ok(costs)
}

/// Returns the cost of the pod with the most evaluations. Its time is computed from the hooks, which are less noisy.
pub(super) fn most_expensive(
    pods: Vec<Cost>,
    hooks: &BTreeMap<String, super::Cost>,
    nodes: u32,
) -> Option<Cost> {
    let reads = pods.iter().filter_map(|pod| pod.reads.clone()).reduce(|all, reads| &all | &reads);
    let mut cost = Cost { reads, ..pods.into_iter().max_by_key(|pod| pod.evaluations)? };

    let time = |hook: &str| hooks.get(hook).map(|cost| Duration::from_secs_f64(cost.nanoseconds / 1e9));
    let per_node: Vec<_> = ["filter", "score", "score-raw"].into_iter().filter_map(time).collect();
    if cost.reads_placements() {
        // The synthetic nodes repeat those of the tests, but pods make real ones differ.
        cost.evaluations = u64::from(nodes) * per_node.len() as u64;
    }

    let mean = per_node.iter().sum::<Duration>() / u32::try_from(per_node.len().max(1)).ok()?;
    cost.time = time("prepare")? + mean * u32::try_from(cost.evaluations).ok()?;
    Some(cost)
}

/// Measures the fuel of a scheduler plugin's hooks.
pub(super) fn scheduler_fuel(
    workbench: &Workbench,
    plugin: &Compiled,
    test: &Golden,
    nodes: u32,
    take: Take<'_>,
) -> Result<(), BenchError> {
    let mut set = Set::new(workbench, plugin, test, nodes, CallMode::Uncached)?;
    let mut hook_calls = Vec::new();
    for class in set.classes(test)? {
        hook_calls.extend(set.hook_calls(&class));
    }
    hook_calls.extend(set.syncs());
    for (hook, units, mut hook_call) in hook_calls {
        let fuel = set.ask(hook, |plugin| {
            workbench.take_fuel();
            hook_call(plugin)?;
            Ok(workbench.take_fuel())
        })?;
        take(hook, units, per(u128::from(fuel), units));
    }
    Ok(())
}

/// Measures the time and fuel of an admission or controller plugin's requests.
pub(super) fn requests(
    timed: &Workbench,
    fast: &Compiled,
    metered: &Workbench,
    exact: &Compiled,
    test: &Golden,
    take: &mut dyn FnMut(&str, f64, f64),
) -> Result<(), BenchError> {
    let mut guest = timed.open(fast, &test.config()).map_err(|f| failed("init", f))?;
    let mut counted = metered.open(exact, &test.config()).map_err(|f| failed("init", f))?;
    let decisions = if fast.manifest().kind == Kind::Controller && fast.manifest().queries.is_none() {
        calls(timed, fast, test)?.into_iter().map(|call| vec![call]).collect()
    } else {
        test.decisions(timed, fast)?
    };

    for rounds in decisions {
        let Some(hook) = rounds.first().map(Call::hook) else { continue };
        let rounds: Vec<Wire> = rounds.iter().map(Wire::of).collect();
        let decide = |guest: &mut Guest| rounds.iter().try_for_each(|round| round.ask(guest));

        let best = shortest(|| decide(&mut guest)).map_err(|e| failed(hook, e))?;
        metered.take_fuel();
        decide(&mut counted).map_err(|e| failed(hook, e))?;
        take(hook, per(best, 1), per(u128::from(metered.take_fuel()), 1));
    }
    Ok(())
}

fn calls(workbench: &Workbench, plugin: &Compiled, test: &Golden) -> Result<Vec<Call>, BenchError> {
    let input: ControllerInput = test.prepared(workbench, plugin.manifest())?;
    Ok(input
        .requests
        .iter()
        .map(|request| Call::Reconcile { request: request.to_batch(input.now) })
        .collect())
}

/// A call already converted to the runtime's types, so that the conversion is not measured.
enum Wire {
    Mutate(Vec<orlop_plugin::admission::Request>),
    Validate(Vec<orlop_plugin::admission::Request>),
    Reconcile(Vec<u8>),
    Other,
}

impl Wire {
    fn of(call: &Call) -> Self {
        match call {
            Call::Mutate { requests } => Self::Mutate(requests.iter().map(Into::into).collect()),
            Call::Validate { requests } => Self::Validate(requests.iter().map(Into::into).collect()),
            Call::Reconcile { request } => Self::Reconcile(request.clone().into_bytes()),
            _ => Self::Other,
        }
    }

    fn ask(&self, guest: &mut Guest) -> Result<(), PluginError> {
        let failed = |e: orlop_plugin::PluginError| PluginError::Refused { message: e.to_string() };
        match (self, guest) {
            (Self::Mutate(requests), Guest::Admission(slot)) => {
                slot.mutate(requests).map(drop).map_err(failed)
            }
            (Self::Validate(requests), Guest::Admission(slot)) => {
                slot.validate(requests).map(drop).map_err(failed)
            }
            (Self::Reconcile(request), Guest::Controller(slot)) => {
                slot.reconcile(request).map(drop).map_err(failed)
            }
            _ => Ok(()),
        }
    }
}

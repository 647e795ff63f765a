//! `orlop_plugin_*` in Prometheus' text format.

use super::PluginManager;
use orlop_plugin::Kind;
use orlop_plugin_api::{ConditionReason, Stage};
use orlop_plugin_set::comparison::Candidate;
use orlop_plugin_set::custom_metrics::CustomMetrics;
use orlop_plugin_set::{ActivePlugin, PluginProvider, PluginSet};
use orlop_telemetry::metrics::Exposition;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Upper bounds of the buckets of durations, in microseconds.
const BUCKETS: [u64; 12] = [64, 128, 256, 512, 1024, 2048, 4096, 8192, 16_384, 65_536, 262_144, 1_048_576];

/// Event counters since the process started.
#[derive(Default)]
pub(super) struct Counts(Mutex<Totals>);

#[derive(Default)]
struct Totals {
    /// By plugin and reason.
    rollbacks: BTreeMap<(String, ConditionReason), u64>,
    refusals: BTreeMap<(String, ConditionReason), u64>,
    /// How often each stage was passed, and the total time spent in it.
    stages: BTreeMap<Stage, (u64, Duration)>,
    /// By plugin.
    custom: BTreeMap<String, Arc<CustomMetrics>>,
}

impl Counts {
    /// Returns the metrics that a plugin reports itself.
    pub(super) fn custom(&self, plugin: &str) -> Arc<CustomMetrics> {
        self.0.lock().custom.entry(plugin.to_owned()).or_default().clone()
    }

    /// Counts a rollback or an abandoned candidate.
    pub(super) fn rolled_back(&self, plugin: &str, reason: ConditionReason) {
        *self.0.lock().rollbacks.entry((plugin.to_owned(), reason)).or_default() += 1;
    }

    pub(super) fn refused(&self, plugin: &str, reason: ConditionReason) {
        *self.0.lock().refusals.entry((plugin.to_owned(), reason)).or_default() += 1;
    }

    /// Records the stages that a finished staging passed.
    pub(super) fn passed(&self, stages: &[(Stage, Duration)]) {
        let mut totals = self.0.lock();
        for (stage, took) in stages {
            let (count, sum) = totals.stages.entry(stage.clone()).or_default();
            *count += 1;
            *sum += *took;
        }
    }

    /// Drops the counters of a deleted plugin.
    pub(super) fn forget(&self, plugin: &str) {
        let mut totals = self.0.lock();
        totals.custom.remove(plugin);
        totals.rollbacks.retain(|(name, _), _| name != plugin);
        totals.refusals.retain(|(name, _), _| name != plugin);
    }

    fn expose(&self, out: &mut Exposition) {
        let totals = self.0.lock();
        for (name, help, counts) in [
            (
                "orlop_plugin_rollbacks_total",
                "Revisions that were rolled back or abandoned.",
                &totals.rollbacks,
            ),
            ("orlop_plugin_refusals_total", "Revisions that were refused.", &totals.refusals),
        ] {
            for ((plugin, reason), count) in counts {
                out.counter(name, help, &[("plugin", plugin), ("reason", reason.as_str())], *count);
            }
        }
        for (stage, (count, sum)) in &totals.stages {
            out.summary(
                "orlop_plugin_stage_duration_seconds",
                "Time that revisions spent in each stage that they passed.",
                &[("stage", stage.as_str())],
                *count,
                sum.as_secs_f64(),
            );
        }
    }
}

impl PluginManager {
    /// Returns all plugin metrics. They are collected on demand, so they cost nothing between scrapes.
    pub(crate) fn metrics(&self) -> String {
        let set = self.sets.borrow().clone();
        let mut out = Exposition::default();
        for plugin in set.plugins.values() {
            expose_revision(&mut out, plugin, None);
        }
        for candidate in set.candidates.values() {
            expose_revision(&mut out, &candidate.plugin, Some(candidate));
        }
        let cx = self.context(None);
        for (name, life) in self.plugins.lock().iter() {
            let standing = self.status(name, life, &cx);
            out.gauge(
                "orlop_plugin_stage",
                "The stage and state of a plugin's newest revision. The value is always 1.",
                &[
                    ("plugin", name),
                    ("stage", standing.stages.current.as_str()),
                    ("state", standing.state.as_str()),
                ],
                1,
            );
        }
        self.counts.expose(&mut out);
        if let Some(gateway) = self.stager.endpoints.gateway() {
            gateway.expose(&mut out);
        }
        self.expose_custom(&set, &mut out);
        out.text()
    }

    /// Adds the denials of the running plugins, and the metrics that they report themselves.
    fn expose_custom(&self, set: &PluginSet, out: &mut Exposition) {
        let all = self.counts.0.lock().custom.clone();
        for (name, metrics) in all {
            let candidate = set.candidates.get(&name).map(|candidate| &candidate.plugin);
            let running: Vec<_> = candidate.into_iter().chain(set.plugins.get(&name)).collect();

            let is_controller = running.iter().any(|plugin| plugin.manifest().kind == Kind::Controller);
            if is_controller && !self.leads_for(Kind::Controller) {
                metrics.remove_gauges();
            }

            // A counter that starts at 0 shows its first increase. Most built-in plugins never deny anything.
            let is_policy = running.iter().any(|it| it.manifest().kind == Kind::Admission && !it.builtin);
            if is_policy || !metrics.denials.is_empty() {
                metrics.denials.expose(&name, out);
            }

            let declared: Vec<_> = running.iter().flat_map(|plugin| &plugin.manifest().metrics).collect();
            metrics.expose(&name, &declared, Instant::now(), out);
        }
    }
}

/// Adds the metrics of one running revision. `candidate` is set if the revision is being rolled out.
fn expose_revision(out: &mut Exposition, plugin: &ActivePlugin, candidate: Option<&Candidate>) {
    let (health, revision) = (&plugin.health, plugin.number().to_string());
    let labels = [
        ("plugin", plugin.object.as_str()),
        ("kind", plugin.manifest().kind.as_str()),
        ("revision", &revision),
    ];
    out.counter(
        "orlop_plugin_calls_total",
        "Completed plugin calls, including failed ones.",
        &labels,
        health.calls(),
    );
    for (reason, count) in health.reasons() {
        let labels = [&labels[..], &[("reason", reason)]].concat();
        out.counter("orlop_plugin_failures_total", "Failed plugin calls, by reason.", &labels, count);
    }
    let latency = &health.latency;
    if latency.count() > 0 {
        let buckets =
            BUCKETS.map(Duration::from_micros).map(|bound| (bound.as_secs_f64(), latency.within(bound)));
        out.histogram(
            "orlop_plugin_call_duration_seconds",
            "Duration of plugin calls.",
            &labels,
            buckets,
            latency.count(),
            latency.seconds(),
        );
    }
    out.gauge(
        "orlop_plugin_memory_bytes",
        "Linear memory of a plugin's instances.",
        &labels,
        health.memory_bytes(),
    );
    if let Some(candidate) = candidate {
        let numbers = candidate.comparison.numbers();
        let same = numbers.compared.saturating_sub(numbers.different);
        for (result, count) in
            [("same", same), ("different", numbers.different), ("dropped", numbers.dropped)]
        {
            out.counter(
                "orlop_plugin_shadow_comparisons_total",
                "Inputs of a shadow candidate, by comparison result.",
                &[&labels[..], &[("result", result)]].concat(),
                count,
            );
        }
    }
    let (role, digest) =
        (if candidate.is_some() { "candidate" } else { "active" }, plugin.digest().to_string());
    out.gauge(
        "orlop_plugin_revision_info",
        "The revisions that receive calls. The value is always 1.",
        &[&labels[..], &[("role", role), ("digest", &digest)]].concat(),
        1,
    );
}

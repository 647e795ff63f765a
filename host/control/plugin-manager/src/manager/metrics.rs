//! `orlop_plugin_*` in Prometheus' text format.

use super::PluginManager;
use super::stage::Stage;
use crate::comparison::Candidate;
use crate::set::ActivePlugin;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::Arc;
use std::time::Duration;

/// Upper bounds of the buckets of durations, in microseconds.
const BUCKETS: [u64; 12] = [64, 128, 256, 512, 1024, 2048, 4096, 8192, 16_384, 65_536, 262_144, 1_048_576];

/// What happened since the process began.
#[derive(Default)]
pub(super) struct Counts(Mutex<Happened>);

#[derive(Default)]
struct Happened {
    /// By plugin and reason.
    rollbacks: BTreeMap<(String, &'static str), u64>,
    refusals: BTreeMap<(String, &'static str), u64>,
    /// How often a stage was passed, and the time that this took in all.
    stages: BTreeMap<Stage, (u64, Duration)>,
}

impl Counts {
    /// An active revision was rolled back, or a candidate given up.
    pub(super) fn rolled_back(&self, plugin: &str, reason: &'static str) {
        *self.0.lock().rollbacks.entry((plugin.to_owned(), reason)).or_default() += 1;
    }

    pub(super) fn refused(&self, plugin: &str, reason: &'static str) {
        *self.0.lock().refusals.entry((plugin.to_owned(), reason)).or_default() += 1;
    }

    /// A staging ended; these stages it passed.
    pub(super) fn passed(&self, stages: &[(Stage, Duration)]) {
        let mut happened = self.0.lock();
        for (stage, took) in stages {
            let (count, sum) = happened.stages.entry(*stage).or_default();
            *count += 1;
            *sum += *took;
        }
    }

    /// Its object is gone.
    pub(super) fn forget(&self, plugin: &str) {
        let mut happened = self.0.lock();
        happened.rollbacks.retain(|(name, _), _| name != plugin);
        happened.refusals.retain(|(name, _), _| name != plugin);
    }

    fn print(&self, out: &mut String) {
        let happened = self.0.lock();
        for (name, help, counts) in [
            ("rollbacks_total", "Revisions that were rolled back or given up.", &happened.rollbacks),
            ("refusals_total", "Revisions that were refused.", &happened.refusals),
        ] {
            head(out, name, "counter", help);
            for ((plugin, reason), count) in counts {
                let labels = format!("plugin=\"{plugin}\",reason=\"{reason}\"");
                let _ = writeln!(out, "orlop_plugin_{name}{{{labels}}} {count}");
            }
        }
        head(
            out,
            "stage_duration_seconds",
            "summary",
            "How long revisions took in a stage that they passed.",
        );
        for (stage, (count, sum)) in &happened.stages {
            let labels = format!("stage=\"{}\"", stage.as_str());
            let _ = writeln!(
                out,
                "orlop_plugin_stage_duration_seconds_sum{{{labels}}} {}\norlop_plugin_stage_duration_seconds_count{{{labels}}} {count}",
                sum.as_secs_f64()
            );
        }
    }
}

/// One revision that is asked.
struct Asked {
    labels: String,
    role: &'static str,
    plugin: Arc<ActivePlugin>,
    candidate: Option<Arc<Candidate>>,
}

impl PluginManager {
    /// All metrics of plugins. Costs nothing between two calls.
    pub(crate) fn metrics(&self) -> String {
        let set = self.sets.borrow().clone();
        let of = |plugin: &Arc<ActivePlugin>, role, candidate: Option<&Arc<Candidate>>| Asked {
            labels: format!(
                "plugin=\"{}\",kind=\"{}\",revision=\"{}\"",
                plugin.object,
                plugin.manifest().kind,
                plugin.number()
            ),
            role,
            plugin: plugin.clone(),
            candidate: candidate.cloned(),
        };
        let active = set.plugins.values().map(|p| of(p, "active", None));
        let candidates = set.candidates.values().map(|c| of(&c.plugin, "candidate", Some(c)));
        let asked: Vec<Asked> = active.chain(candidates).collect();
        let mut out = String::new();
        head(&mut out, "calls_total", "counter", "Calls of a plugin that ended, well or not.");
        for a in &asked {
            let _ = writeln!(out, "orlop_plugin_calls_total{{{}}} {}", a.labels, a.plugin.health.calls());
        }
        head(&mut out, "failures_total", "counter", "Calls of a plugin that failed, by reason.");
        for a in &asked {
            for (reason, count) in a.plugin.health.reasons() {
                let _ =
                    writeln!(out, "orlop_plugin_failures_total{{{},reason=\"{reason}\"}} {count}", a.labels);
            }
        }
        head(&mut out, "call_duration_seconds", "histogram", "How long calls of a plugin took.");
        for a in asked.iter().filter(|a| a.plugin.health.latency.count() > 0) {
            let (labels, latency) = (&a.labels, &a.plugin.health.latency);
            for micros in BUCKETS {
                let limit = Duration::from_micros(micros);
                let _ = writeln!(
                    out,
                    "orlop_plugin_call_duration_seconds_bucket{{{labels},le=\"{}\"}} {}",
                    limit.as_secs_f64(),
                    latency.within(limit)
                );
            }
            let count = latency.count();
            let _ =
                writeln!(out, "orlop_plugin_call_duration_seconds_bucket{{{labels},le=\"+Inf\"}} {count}");
            let _ = writeln!(out, "orlop_plugin_call_duration_seconds_sum{{{labels}}} {}", latency.seconds());
            let _ = writeln!(out, "orlop_plugin_call_duration_seconds_count{{{labels}}} {count}");
        }
        head(&mut out, "memory_bytes", "gauge", "Linear memory of a plugin's instances.");
        for a in &asked {
            let _ =
                writeln!(out, "orlop_plugin_memory_bytes{{{}}} {}", a.labels, a.plugin.health.memory_bytes());
        }
        head(&mut out, "stage", "gauge", "Where the newest revision of a plugin is; 1 for its stage.");
        for (name, entry) in self.entries.lock().iter() {
            let standing = self.standing(name, entry);
            let _ = writeln!(
                out,
                "orlop_plugin_stage{{plugin=\"{name}\",stage=\"{}\",state=\"{}\"}} 1",
                standing.stage.as_str(),
                standing.state.as_str()
            );
        }
        self.counts.print(&mut out);
        head(&mut out, "shadow_comparisons_total", "counter", "Inputs of a candidate in shadow, by result.");
        for a in &asked {
            let Some(candidate) = &a.candidate else { continue };
            let n = candidate.comparison.numbers();
            for (result, count) in [
                ("same", n.compared.saturating_sub(n.different)),
                ("different", n.different),
                ("dropped", n.dropped),
            ] {
                let _ = writeln!(
                    out,
                    "orlop_plugin_shadow_comparisons_total{{{},result=\"{result}\"}} {count}",
                    a.labels
                );
            }
        }
        head(&mut out, "revision_info", "gauge", "The revisions that are asked; 1 each.");
        for a in &asked {
            let _ = writeln!(
                out,
                "orlop_plugin_revision_info{{{},role=\"{}\",digest=\"{}\"}} 1",
                a.labels,
                a.role,
                a.plugin.digest()
            );
        }
        out
    }
}

fn head(out: &mut String, name: &str, kind: &str, help: &str) {
    let _ = writeln!(out, "# HELP orlop_plugin_{name} {help}\n# TYPE orlop_plugin_{name} {kind}");
}

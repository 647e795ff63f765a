//! The rows that compare the variants. Each value is the mean over a variant's runs.
#![expect(clippy::cast_precision_loss, reason = "results are shown with a few digits")]

use super::Report;
use crate::meter::{NamespaceOutcome, Outcome, ResourceOutcome, SizeOutcome, Waits};
use crate::span::{Span, from_seconds};
use orlop_responses::simulation::{Metric, Unit};
use std::collections::BTreeSet;

/// The number of namespaces in the table. JSON has all of them.
const MAX_NAMESPACES: usize = 8;
const ALLOCATED: &str = "Allocated at the end";
const FRAGMENTATION: &str = "Fragmentation";

#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "counts are small and positive")]
pub(super) fn format(unit: Unit, value: f64) -> String {
    match unit {
        Unit::Count if value < 10.0 && value.fract() != 0.0 => format!("{value:.1}"),
        Unit::Count => grouped(value.round() as u64),
        Unit::Number => format!("{value:.2}"),
        Unit::Seconds => {
            from_seconds(value).map_or_else(|| "over 50 years".to_owned(), |time| Span(time).to_string())
        }
        Unit::Share => format!("{:.2} %", value * 100.0),
    }
}

/// Separates thousands with commas.
pub(super) fn grouped(count: u64) -> String {
    if count < 1000 { count.to_string() } else { format!("{},{:03}", grouped(count / 1000), count % 1000) }
}

struct Rows<'a> {
    report: &'a Report,
    section: String,
    rows: Vec<Metric>,
}

impl Rows<'_> {
    /// Adds a row, unless no variant has a value.
    fn add(&mut self, name: &str, unit: Unit, value: impl Fn(&Outcome) -> Option<f64>) {
        let mean = |runs: &[Outcome]| {
            let values: Vec<f64> = runs.iter().filter_map(&value).collect();
            (!values.is_empty()).then(|| values.iter().sum::<f64>() / values.len() as f64)
        };
        let values: Vec<Option<f64>> =
            self.report.variants.iter().map(|variant| mean(&variant.runs)).collect();
        if values.iter().any(Option::is_some) {
            let texts = values
                .iter()
                .map(|value| value.map_or_else(|| "-".to_owned(), |value| format(unit, value)))
                .collect();
            self.rows.push(Metric {
                section: self.section.clone(),
                name: name.to_owned(),
                unit,
                values,
                texts,
            });
        }
    }

    /// Adds a row, unless it is 0 for every variant.
    fn add_nonzero(&mut self, name: &str, unit: Unit, value: impl Fn(&Outcome) -> Option<f64>) {
        if self
            .report
            .variants
            .iter()
            .flat_map(|variant| &variant.runs)
            .any(|run| value(run).is_some_and(|v| v > 0.0))
        {
            self.add(name, unit, value);
        }
    }
}

/// Returns the scarce resource, by which namespaces are compared: GPUs if they are requested, and otherwise the first.
pub(super) fn main_resource(run: &Outcome) -> Option<&ResourceOutcome> {
    run.resources.iter().find(|resource| resource.name == "gpu").or(run.resources.first())
}

pub(super) fn of(report: &Report) -> Vec<Metric> {
    let Some(first) = report.variants.first().and_then(|variant| variant.runs.first()) else {
        return Vec::new();
    };
    let mut rows = Rows { report, section: "Jobs".to_owned(), rows: Vec::new() };
    rows.add("started", Unit::Count, |run| Some(run.jobs.started as f64));
    rows.add("never started", Unit::Count, |run| Some(run.jobs.never_started as f64));
    rows.add_nonzero("left without a node", Unit::Count, |run| Some(run.jobs.left_without_node as f64));
    rows.add_nonzero("stranded if their PVC is local", Unit::Count, |run| {
        Some(run.jobs.moved_with_volume as f64)
    });
    rows.add_nonzero("killed at their time limit", Unit::Count, |run| Some(run.jobs.killed as f64));
    rows.add("on the recorded node", Unit::Share, |run| {
        (run.jobs.recorded > 0).then(|| run.jobs.on_recorded_node as f64 / run.jobs.recorded as f64)
    });
    rows.add("mean bounded slowdown", Unit::Number, |run| run.bounded_slowdown);
    rows.add("simulated time", Unit::Seconds, |run| Some(run.duration_seconds));
    rows.add("averaged over", Unit::Seconds, |run| Some(run.averaged_seconds));

    rows.section = "Wait time".to_owned();
    let mut wait = |name, of: fn(Waits) -> f64| rows.add(name, Unit::Seconds, |run| run.wait_seconds.map(of));
    wait("mean", |waits| waits.mean);
    wait("median", |waits| waits.p50);
    wait("90th percentile", |waits| waits.p90);
    wait("99th percentile", |waits| waits.p99);
    wait("longest", |waits| waits.max);
    add_sizes(&mut rows);

    let mut per_resource = |section: &str, of: fn(&ResourceOutcome) -> f64, is_optional: bool| {
        section.clone_into(&mut rows.section);
        for ResourceOutcome { name, .. } in &first.resources {
            let value = |run: &Outcome| run.resources.iter().find(|resource| resource.name == *name).map(of);
            if is_optional {
                rows.add_nonzero(name, Unit::Share, value)
            } else {
                rows.add(name, Unit::Share, value)
            }
        }
    };
    per_resource("Utilisation", |resource| resource.utilisation, false);
    per_resource(ALLOCATED, |resource| resource.allocated_at_end, true);
    per_resource(FRAGMENTATION, |resource| resource.fragmentation, false);

    rows.section = "Nodes".to_owned();
    rows.add("with pods, on average", Unit::Count, |run| Some(run.nodes_in_use));
    rows.add("time above 90 % CPU use", Unit::Share, |run| run.overloaded);

    rows.section = "Disruptions".to_owned();
    rows.add("preemptions", Unit::Count, |run| Some(run.preemptions as f64));
    rows.add_nonzero("pods moved", Unit::Count, |run| Some(run.moves as f64));
    rows.add_nonzero("pods lost with nodes", Unit::Count, |run| Some(run.lost_pods as f64));
    rows.add_nonzero("pod hours repeated", Unit::Count, |run| Some(run.lost_pod_hours));

    if let Some(resource) = main_resource(first).filter(|_| first.namespaces.len() > 1) {
        add_namespaces(&mut rows, first, &resource.name);
    }
    if report.is_fill {
        rows.rows.retain(|row| {
            row.unit != Unit::Seconds && matches!(&*row.section, "Jobs" | ALLOCATED | FRAGMENTATION)
        });
    }
    rows.rows
}

/// Adds the job sizes that occur in any run.
fn add_sizes(rows: &mut Rows<'_>) {
    let runs = rows.report.variants.iter().flat_map(|variant| &variant.runs);
    let sizes: BTreeSet<_> = runs.flat_map(|run| &run.sizes).map(|it| it.size).collect();

    let mut section = |title: &str, unit: Unit, of: fn(&SizeOutcome) -> Option<f64>| {
        rows.section = format!("{title} by job size");
        for size in &sizes {
            let value = |run: &Outcome| run.sizes.iter().find(|it| it.size == *size).and_then(of);
            match unit {
                Unit::Count => rows.add_nonzero(&size.name(), unit, value),
                _ => rows.add(&size.name(), unit, value),
            }
        }
    };
    section("Mean wait", Unit::Seconds, |size| Some(size.wait_seconds?.mean));
    section("Longest wait", Unit::Seconds, |size| Some(size.wait_seconds?.max));
    section("Never started", Unit::Count, |size| Some(size.never_started as f64));
}

/// Adds the namespaces with the largest shares in the first run.
fn add_namespaces(rows: &mut Rows<'_>, first: &Outcome, resource: &str) {
    let share = |namespace: &NamespaceOutcome| namespace.shares.get(resource).copied().unwrap_or(0.0);
    let mut largest: Vec<&NamespaceOutcome> = first.namespaces.iter().collect();
    largest.sort_by(|a, b| share(b).total_cmp(&share(a)));
    let names: Vec<&str> =
        largest.iter().take(MAX_NAMESPACES).map(|namespace| namespace.name.as_str()).collect();
    rows.section = format!("Share of {resource} by namespace");
    for name in &names {
        rows.add(name, Unit::Share, |run| run.namespaces.iter().find(|it| it.name == *name).map(share));
    }
    if largest.len() > names.len() {
        rows.add(&format!("{} others", largest.len() - names.len()), Unit::Share, |run| {
            Some(run.namespaces.iter().filter(|it| !names.contains(&it.name.as_str())).map(share).sum())
        });
    }
    rows.section = "Mean wait by namespace".to_owned();
    for name in &names {
        rows.add(name, Unit::Seconds, |run| {
            Some(run.namespaces.iter().find(|it| it.name == *name)?.wait_seconds?.mean)
        });
    }
}

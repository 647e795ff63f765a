//! The comparison of the variants, as a table, JSON, HTML and CSV.

mod chart;
mod html;
mod metrics;
mod table;
#[cfg(test)]
mod tests;

use crate::meter::Outcome;
use orlop_responses::simulation::{SimulationReport, VariantRuns};
use std::io;

pub(crate) type VariantResult = VariantRuns<Outcome>;

/// The results of an experiment.
#[derive(Debug)]
pub struct Report {
    pub(crate) input: String,
    /// The size of the workload with the first seed.
    pub(crate) jobs: usize,
    pub(crate) pods: u64,
    pub(crate) nodes: usize,
    /// Whether it is a fill experiment, in which times mean nothing.
    pub(crate) is_fill: bool,
    pub(crate) notes: Vec<String>,
    pub(crate) variants: Vec<VariantResult>,
}

impl Report {
    /// Returns the report as JSON: the rows of the table in `metrics`, and every run in `variants`.
    #[must_use]
    pub fn json(&self) -> String {
        let variants = self.variants.iter().map(|variant| VariantRuns {
            name: variant.name.clone(),
            notes: variant.notes.clone(),
            runs: variant.runs.iter().collect(),
        });

        let json = SimulationReport {
            summary: self.summary(),
            metrics: metrics::of(self),
            remarks: self.remarks(),
            input: self.input.clone(),
            jobs: self.jobs,
            pods: self.pods,
            nodes: self.nodes,
            notes: self.notes.clone(),
            variants: variants.collect(),
        };
        serde_json::to_string_pretty(&json).unwrap_or_default() + "\n"
    }

    /// Returns one line for each variant, on how much real time its planning passes took in the first run.
    #[must_use]
    pub fn timing(&self) -> String {
        let line = |variant: &VariantResult| {
            let durations = variant.runs.first().map_or(&[][..], |run| &run.pass_durations);
            let mut sorted = durations.to_vec();
            sorted.sort_unstable();
            let at = |percent: usize| sorted.get(sorted.len() * percent / 100);
            match (durations.first(), at(50), at(99), sorted.last()) {
                (Some(first), Some(median), Some(p99), Some(longest)) => format!(
                    "{}: {} planning passes; first {first:.1?}, median {median:.1?}, 99th percentile {p99:.1?}, longest \
                     {longest:.1?}\n",
                    variant.name,
                    metrics::grouped(sorted.len() as u64)
                ),
                _ => format!("{}: no planning passes\n", variant.name),
            }
        };
        self.variants.iter().map(line).collect()
    }

    /// Writes every binding as CSV.
    ///
    /// # Errors
    /// If writing fails.
    pub fn placements_csv(&self, output: impl io::Write) -> io::Result<()> {
        let mut csv = csv::Writer::from_writer(output);
        csv.write_record([
            "variant",
            "seed",
            "namespace",
            "pod",
            "arrival",
            "bound",
            "node",
            "gpu_device",
            "recorded_node",
        ])?;
        for (variant, run) in
            self.variants.iter().flat_map(|variant| variant.runs.iter().map(move |run| (variant, run)))
        {
            for placement in &run.placements {
                csv.write_record([
                    cell(&variant.name),
                    run.seed.to_string(),
                    cell(&placement.namespace),
                    cell(&placement.pod),
                    placement.arrival_seconds.to_string(),
                    placement.bound_seconds.to_string(),
                    cell(&placement.node),
                    placement.gpu_device.map(|device| device.to_string()).unwrap_or_default(),
                    cell(placement.recorded_node.as_deref().unwrap_or_default()),
                ])?;
            }
        }
        csv.flush()
    }

    /// Describes the workload and the runs in one sentence.
    fn summary(&self) -> String {
        let runs = self.variants.first().map_or(&[][..], |variant| &variant.runs);
        let seeds = match runs {
            [first, .., last] => format!("mean of seeds {} to {}", first.seed, last.seed),
            _ => format!("seed {}", runs.first().map_or(0, |run| run.seed)),
        };
        let count = |count: u64, noun: &str| {
            format!("{} {noun}{}", metrics::grouped(count), if count == 1 { "" } else { "s" })
        };
        let pods = if self.pods == self.jobs as u64 {
            String::new()
        } else {
            format!(" with {}", count(self.pods, "pod"))
        };
        format!(
            "{}: {}{pods} on {}, {seeds}",
            self.input,
            count(self.jobs as u64, "job"),
            count(self.nodes as u64, "node")
        )
    }

    /// Returns the notes, and for each variant why jobs never started in its first run.
    fn remarks(&self) -> Vec<String> {
        let mut remarks = self.notes.clone();
        let of_variant = |variant: &VariantResult| {
            let reason = variant.runs.first().and_then(|run| run.never_started_reasons.first());
            let reason =
                reason.map(|(reason, _)| format!("The most common reason for not starting: {reason}"));
            variant.notes.iter().cloned().chain(reason).collect::<Vec<_>>()
        };
        // Each text once, with the variants that it applies to.
        let mut texts: Vec<(String, Vec<&str>)> = Vec::new();
        for variant in &self.variants {
            for text in of_variant(variant) {
                match texts.iter_mut().find(|(known, _)| *known == text) {
                    Some((_, names)) => names.push(&variant.name),
                    None => texts.push((text, vec![&variant.name])),
                }
            }
        }
        remarks.extend(texts.into_iter().map(|(text, names)| match names.len() == self.variants.len() {
            true => text,
            false => format!("[{}] {text}", names.join("; ")),
        }));
        remarks
    }
}

/// Keeps a spreadsheet from taking a text for a formula.
#[must_use]
pub fn cell(text: &str) -> String {
    if text.starts_with(['=', '+', '-', '@', '\t', '\r']) { format!("'{text}") } else { text.to_owned() }
}

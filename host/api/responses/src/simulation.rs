//! The comparison of a simulation's variants.

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The response of `api/simulate`, and the output of `orlop simulate -o json`. `Run` has the simulator's measurements
/// for one seed, which `metrics` summarizes.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct SimulationReport<Run> {
    /// The workload and the runs in one sentence.
    pub summary: String,
    pub metrics: Vec<Metric>,
    /// The notes of the input and of all variants, and why jobs never started.
    pub remarks: Vec<String>,
    pub input: String,
    /// The size of the workload with the first seed.
    pub jobs: usize,
    pub pods: u64,
    pub nodes: usize,
    pub notes: Vec<String>,
    pub variants: Vec<VariantRuns<Run>>,
}

/// The results of one variant, one run for each seed.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct VariantRuns<Run> {
    pub name: String,
    pub notes: BTreeSet<String>,
    pub runs: Vec<Run>,
}

/// One row of the comparison.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Metric {
    pub section: String,
    pub name: String,
    pub unit: Unit,
    /// One for each variant; `None` if it has no such value.
    pub values: Vec<Option<f64>>,
    /// The values as the table shows them.
    pub texts: Vec<String>,
}

/// The unit of a metric's values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "lowercase")]
pub enum Unit {
    Count,
    Number,
    Seconds,
    /// From 0 to 1.
    Share,
}

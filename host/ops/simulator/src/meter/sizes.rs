//! Groups the wait times by the size of the job.

use super::outcome::{SizeOutcome, Waits};
use crate::span::Millis;
use crate::workload::{Job, Workload, gpus};
use std::collections::BTreeMap;

/// The ratio between the upper bounds of neighbouring ranges.
const STEP: i64 = 4;

/// A range of sizes. A job is measured in GPUs if it requests any, and otherwise in CPUs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Size {
    unit: &'static str,
    max: i64,
}

impl Size {
    fn of(job: &Job, workload: &Workload) -> Option<Self> {
        let template = workload.templates.get(job.template)?;
        let milli_gpu =
            gpus(&template.requests).saturating_mul(1000).saturating_add(template.gpu_fraction.into());
        let milli_cpu = template.requests.get("cpu").copied().unwrap_or(0);
        let per_pod = if milli_gpu > 0 { milli_gpu } else { milli_cpu };

        let mut max = 1_i64;
        while max.saturating_mul(1000) < per_pod.saturating_mul(job.pods.into()) {
            max *= STEP;
        }
        Some(Self { unit: if milli_gpu > 0 { "GPU" } else { "CPU" }, max })
    }

    pub(crate) fn name(self) -> String {
        match self.max {
            1 => format!("up to 1 {}", self.unit),
            max => format!("{} to {max} {}s", max / STEP + 1, self.unit),
        }
    }
}

#[derive(Default)]
struct Tally {
    jobs: u64,
    waits: Vec<Millis>,
}

/// See the module.
#[derive(Default)]
pub(super) struct Sizes(BTreeMap<Size, Tally>);

impl Sizes {
    pub(super) fn arrived(&mut self, job: &Job, workload: &Workload) {
        if let Some(size) = Size::of(job, workload) {
            self.0.entry(size).or_default().jobs += 1;
        }
    }

    pub(super) fn started(&mut self, job: &Job, workload: &Workload, now: Millis) {
        if let Some(size) = Size::of(job, workload) {
            self.0.entry(size).or_default().waits.push(now - job.arrival);
        }
    }

    pub(super) fn finish(self) -> Vec<SizeOutcome> {
        let outcome = |(size, tally): (Size, Tally)| SizeOutcome {
            size,
            name: size.name(),
            jobs: tally.jobs,
            never_started: tally.jobs.saturating_sub(tally.waits.len() as u64),
            wait_seconds: Waits::of(tally.waits),
        };
        self.0.into_iter().map(outcome).collect()
    }
}

//! The fill experiment, which measures how much of a cluster a policy can allocate.
//!
//! The method is that of Weng et al., "Beware of Fragmentation" (USENIX ATC 2023): the workload's jobs arrive in random
//! order and never end, further ones are drawn at random until the load is reached, and those that do not fit are dropped.

use super::{InputError, check_size, nodes};
use crate::span::SECOND;
use crate::workload::{End, Job, Workload, gpus};
use orlop_scheduler::resources::Amounts;
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};

/// `load` is a multiple of the cluster's GPUs, or of its CPUs if no job requests a GPU.
#[expect(clippy::cast_precision_loss, reason = "the load is approximate")]
pub(super) fn resample(mut workload: Workload, load: f64, seed: u64) -> Result<Workload, InputError> {
    let counts_gpus = workload.templates.iter().any(|t| t.gpu_fraction > 0 || gpus(&t.requests) > 0);
    let size = |amounts: &Amounts| match counts_gpus {
        true => gpus(amounts) as f64 * 1000.0,
        false => amounts.get("cpu").copied().unwrap_or(0) as f64,
    };
    let target = load * nodes::allocatable(&workload.nodes).map(|node| size(&node)).sum::<f64>();
    let sizes: Vec<f64> =
        workload.templates.iter().map(|t| size(&t.requests) + f64::from(t.gpu_fraction)).collect();
    let size_of = |job: &Job| sizes.get(job.template).copied().unwrap_or(0.0) * f64::from(job.pods);
    let resource = if counts_gpus { "GPUs" } else { "CPUs" };
    if target <= 0.0 || workload.jobs.iter().all(|job| size_of(job) <= 0.0) {
        return Err(InputError::new(format!(
            "--fill needs nodes that have {resource} and jobs that request them"
        )));
    }

    let mut random = StdRng::seed_from_u64(seed);
    let mut population = std::mem::take(&mut workload.jobs);
    population.shuffle(&mut random);
    let drawn = std::iter::from_fn(|| population.choose(&mut random));
    let (mut requested, mut pods) = (0.0, 0);
    for (job, number) in population.iter().chain(drawn).zip(0..) {
        requested += size_of(job);
        if requested > target {
            break;
        }
        pods += u64::from(job.pods);
        check_size(pods)?;
        workload.jobs.push(Job { arrival: number * SECOND, end: End::Never, ..job.clone() });
    }
    workload.drops_unschedulable = true;
    workload.duration = None;
    workload.notes.push(format!(
        "Jobs never end, and arrive until they request {:.0} % of the {resource}. Those that do not fit are dropped.",
        load * 100.0
    ));
    Ok(workload)
}

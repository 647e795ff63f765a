//! Measures the passes of a planner, without the time that the host needs for its answers.

use super::BenchError;
use super::measure::{MIN_CALLS, failed, per};
use crate::golden::{Golden, PlannerInput, Scene, WaitingJob};
use crate::workbench::Workbench;
use orlop_plugin::Compiled;
use std::time::Instant;

/// The pass that receives the full state, and the pass after one more job has arrived.
const PASSES: [&str; 2] = ["first-pass", "next-pass"];

/// Measures the time and fuel per waiting job. A test without waiting jobs is skipped.
pub(super) fn passes(
    (timed, fast): (&Workbench, &Compiled),
    (metered, exact): (&Workbench, &Compiled),
    test: &Golden,
    jobs: u32,
    take: &mut dyn FnMut(&str, f64, f64),
) -> Result<(), BenchError> {
    let invalid = |error| test.invalid(error);
    let open = |workbench: &Workbench, plugin| {
        workbench.open_planner(plugin, &test.config()).map_err(|failure| failed("init", failure))
    };
    let mut input: PlannerInput = test.prepared(metered, exact.manifest())?;
    let mut waiting: Vec<WaitingJob> =
        input.waiting.iter().cycle().take(jobs as usize + 1).cloned().collect();
    for (i, job) in waiting.iter_mut().enumerate() {
        job.name = format!("{}-{i}", job.name);
    }
    let Some(latest) = waiting.pop() else { return Ok(()) };
    input.waiting = waiting;

    let mut scene = Scene::new(&input, metered, open(metered, exact)?).map_err(invalid)?;
    let mut recorded = Vec::new();
    for name in PASSES {
        if !recorded.is_empty() {
            scene.submit(latest.clone()).map_err(invalid)?;
        }
        metered.take_fuel();
        let pass = scene.pass().map_err(invalid)?.map_err(|failure| failed(name, failure))?;
        recorded.push((name, pass.requests, metered.take_fuel(), u128::MAX));
    }
    // A pass changes the planner's state, so each repetition needs a new instance.
    for _ in 0..MIN_CALLS {
        let mut instance = open(timed, fast)?.instantiate().map_err(|error| failed("init", error))?;
        for (name, requests, _, best) in &mut recorded {
            let start = Instant::now();
            for request in requests.iter() {
                instance.exchange(request).map_err(|error| failed(name, error))?;
            }
            *best = start.elapsed().as_nanos().min(*best);
        }
    }
    for (name, _, fuel, best) in recorded {
        take(name, per(best, jobs.into()), per(fuel.into(), jobs.into()));
    }
    Ok(())
}

//! Measures the cost of reloading a scheduler plugin repeatedly while pods are created and deleted.

use anyhow::{Context, Result};
use orlop_tests::reloads::{Exchange, ResourceUsage, fleet, run, warm};

/// Number of reloads if `ORLOP_RELOADS` is not set.
const RELOADS: usize = 2000;
/// Number of reloads per new build.
const NEW_EVERY: usize = 10;

fn mib(usage: ResourceUsage) -> f64 {
    #[expect(clippy::cast_precision_loss, reason = "a memory size in KiB is exact in a float")]
    let kib = usage.resident as f64;
    kib / 1024.0
}

pub(crate) fn reloads() -> Result<()> {
    let count = match std::env::var("ORLOP_RELOADS") {
        Ok(count) => count.parse().context("ORLOP_RELOADS is not a number")?,
        Err(_) => RELOADS,
    };
    let fleet = fleet()?;
    for (exchange, what, count) in [
        (Exchange::Back, "to the standby revision", count),
        (Exchange::New, "to a new build", count / NEW_EVERY),
    ] {
        let done = run(&fleet, exchange, count)?;
        #[expect(clippy::cast_precision_loss, reason = "the reload count is exact in a float")]
        let per_second = count as f64 / done.took.as_secs_f64();
        println!(
            "{count} reloads {what}, {} pods bound meanwhile: {per_second:.0} per second; \
             resident {:.0} MiB before, {:.0} after {} reloads, {:.0} after all; threads {} before, {} after",
            done.pods,
            mib(done.before),
            mib(done.warm),
            warm(count),
            mib(done.after),
            done.before.threads,
            done.after.threads,
        );
    }
    fleet.placed_once()
}

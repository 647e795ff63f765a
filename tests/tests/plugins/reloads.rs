//! Repeated reloads leak no memory and lose no decision.

use anyhow::{Context, Result, ensure};
use orlop_tests::eventually;
use orlop_tests::reloads::{Exchange, fleet, run, settle, weights};

/// The number of reloads, unless `ORLOP_RELOADS` is set.
const RELOADS: usize = 200;
/// One in this many reloads uses a new build.
const NEW_EVERY: usize = 10;
/// The allowed growth of the warmed-up server, in KiB. The store's memtables and the watch history fill up to their
/// limits, and pod Events are kept for an hour.
const GROWTH: u64 = 48 << 10;

#[test]
fn reloads_lose_neither_pods_nor_memory() -> Result<()> {
    let reloads = match std::env::var("ORLOP_RELOADS") {
        Ok(count) => count.parse().context("ORLOP_RELOADS is not a number")?,
        Err(_) => RELOADS,
    };
    let fleet = fleet()?;
    let c = &fleet.cluster;
    let pid = c.pid();
    let before = weights(c)?;
    ensure!(before.len() > 10 && before.get("guard") == Some(&131_072), "{before:?}");

    for (exchange, count) in [(Exchange::Back, reloads), (Exchange::New, reloads / NEW_EVERY)] {
        let outcome = run(&fleet, exchange, count)?;
        println!("{exchange:?}, {count} times: {outcome:?}");
        ensure!(outcome.pods > count / 4, "there was hardly any load: {outcome:?}");
        let last = settle(&fleet, &outcome, GROWTH)?;
        ensure!(last.threads < outcome.warm.threads + 8, "threads: {last:?} of {outcome:?}");
        fleet.placed_once()?;
    }
    ensure!(c.pid() == pid && c.try_kubectl(&["get", "--raw", "/readyz"])?.success, "the same process");

    // No instance of an earlier revision remains.
    eventually("the instances of other revisions to be gone", || Ok((weights(c)? == before).then_some(())))
        .with_context(|| format!("before {before:?}, now {:?}", weights(c)))?;
    let news =
        c.kubectl(&["get", "events", "--field-selector", "involvedObject.name=guard", "-o", "name"])?;
    ensure!(news.lines().count() < 25, "a handful of events about all that: {news}");
    Ok(())
}

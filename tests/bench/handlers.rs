//! Measures what Python controllers cost a master: the memory of a plugin and of a waiting handler, and the time to
//! start an instance.

use anyhow::{Context, Result};
use orlop_plugin::controller::ControllerWorld;
use orlop_plugin::{PluginOptions, Runtime, RuntimeOptions};
use orlop_tests::author::plugin_cache;
use orlop_tests::handler_memory::{HANDLERS, WaitingHandlers};
use std::time::{Duration, Instant};

const FURTHER_PLUGINS: u32 = 5;
const STARTS: usize = 51;
/// The allocator returns the memory of an upload within this time.
const SETTLING: Duration = Duration::from_secs(15);

pub(crate) fn handlers() -> Result<()> {
    let stage = WaitingHandlers::start()?;
    let with_one = settled(&stage)?;
    println!("master with one Python controller: {with_one:.0} MiB proportional");

    let added = stage.cost_of_waiting()?;
    println!("each of {HANDLERS} waiting handlers: {:.1} MiB", added / HANDLERS as f64);

    // The instances of those handlers would expire during the next measurement.
    drop(stage);
    let stage = WaitingHandlers::start()?;
    let before = settled(&stage)?;
    for number in 0..FURTHER_PLUGINS {
        stage.install(&format!("further-{number}"))?;
    }
    let added = settled(&stage)? - before;
    println!("each of {FURTHER_PLUGINS} further plugins: {:.1} MiB", added / f64::from(FURTHER_PLUGINS));

    let module = stage.install("timed")?;
    drop(stage);
    println!("start of an instance, median of {STARTS}: {:.1?}", median_start(&module)?);
    Ok(())
}

fn settled(stage: &WaitingHandlers) -> Result<f64> {
    std::thread::sleep(SETTLING);
    stage.mebibytes()
}

fn median_start(module: &[u8]) -> Result<Duration> {
    let runtime =
        Runtime::new(&RuntimeOptions { cache: Some(plugin_cache()?), ..RuntimeOptions::default() })?;
    let compiled = runtime.compile(module)?;
    let plugin =
        runtime.link::<ControllerWorld>(&compiled, PluginOptions::from_manifest(compiled.manifest()))?;

    let mut times = Vec::new();
    for _ in 0..STARTS {
        let begin = Instant::now();
        let _instance = plugin.instantiate()?;
        times.push(begin.elapsed());
    }

    times.sort();
    times.get(STARTS / 2).copied().context("no instance started")
}

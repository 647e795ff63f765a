//! Fuzzes one target for a given time.

use anyhow::{Context, Result};
use clap::Parser;
use orlop_fuzz::{Until, run, targets};
use std::time::Duration;

/// Fuzzes a parser or the plugin loader until it fails or the time limit is reached.
#[derive(Parser)]
struct Options {
    /// manifest, schema, inspect, load, answer, document, yaml, patch, text, configuration, watch, members or dns
    target: String,
    /// How long to run, in seconds.
    #[arg(long, default_value_t = 60)]
    seconds: u64,
    /// Random seed that determines the inputs.
    #[arg(long, default_value_t = 0)]
    seed: u64,
}

fn main() -> Result<()> {
    let options = Options::parse();
    let names = targets::ALL.map(|t| t.name).join(", ");
    let target = targets::ALL.iter().find(|t| t.name == options.target);
    let target =
        target.with_context(|| format!("unknown target {}; valid targets: {names}", options.target))?;
    let journal = std::env::temp_dir().join(format!("orlop-fuzz-{}-{}", target.name, std::process::id()));
    println!("if the process aborts, the current input is in {}", journal.display());
    let until = Until::Elapsed(Duration::from_secs(options.seconds));
    let cases = run(target, options.seed, until, Some(&journal))?;
    std::fs::remove_file(&journal).context("the journal")?;
    println!("{}: {cases} cases, none failed", target.name);
    Ok(())
}

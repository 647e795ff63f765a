//! Fuzzes one target for a given time.

use anyhow::{Context, Result};
use clap::Parser;
use orlop_fuzz::{Until, run, targets};
use std::path::PathBuf;
use std::time::Duration;

/// Fuzzes a parser or the plugin loader until it fails or the time limit is reached.
#[derive(Parser)]
struct Options {
    /// The target. Without it, the valid names are printed.
    target: Option<String>,
    /// Only write the seeds and dictionaries of all targets to this directory, for libFuzzer.
    #[arg(long, exclusive = true)]
    export: Option<PathBuf>,
    /// How long to run, in seconds.
    #[arg(long, default_value_t = 60)]
    seconds: u64,
    /// Random seed that determines the inputs.
    #[arg(long, default_value_t = 0)]
    seed: u64,
}

fn main() -> Result<()> {
    let options = Options::parse();
    if let Some(directory) = &options.export {
        return orlop_fuzz::guided::export(directory);
    }

    let names = targets::ALL.map(|t| t.name).join(", ");
    let target = targets::ALL.iter().find(|t| Some(t.name) == options.target.as_deref());
    let target = target.with_context(|| format!("choose one of these targets: {names}"))?;
    let journal = std::env::temp_dir().join(format!("orlop-fuzz-{}-{}", target.name, std::process::id()));
    println!("if the process aborts, the current input is in {}", journal.display());
    let until = Until::Elapsed(Duration::from_secs(options.seconds));
    let cases = run(target, options.seed, until, Some(&journal))?;
    std::fs::remove_file(&journal).context("the journal")?;
    println!("{}: {cases} cases, none failed", target.name);
    Ok(())
}

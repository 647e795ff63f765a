//! Fuzzes parsers and the plugin loader.
//!
//! A *target* ([`targets`]) takes bytes and must not panic, hang or violate the invariants that it checks. Inputs are
//! derived from valid *seeds* ([`seeds`]) by a mutator that understands bytes, JSON and WebAssembly sections
//! ([`mutate`]). One random seed determines all inputs, so failures are reproducible.
//!
//! The tests run a bounded number of cases of each target, and every file below `corpus/`, which holds inputs that once
//! failed. For a long run: `cargo run --release -p orlop-fuzz -- TARGET --seconds 3600`. The acceptance tier runs
//! the same targets with coverage guidance ([`guided`]).

pub mod cdi;
pub mod devices;
pub mod dns;
pub mod expressions;
pub mod guided;
mod images;
pub mod members;
pub mod mutate;
pub mod plans;
mod policies;
pub mod random;
mod requests;
mod reviews;
mod scripts;
pub mod seeds;
mod signatures;
mod sources;
pub mod targets;
pub mod traces;
pub mod watch;

use anyhow::{Context, Result, bail};
use mutate::Mutator;
use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use targets::Target;

/// Time limit for one case. It is far above every deadline, because test hosts are busy.
pub const TIMEOUT: Duration = Duration::from_secs(30);

/// When to stop.
#[derive(Clone, Copy, Debug)]
pub enum Until {
    /// After this many cases.
    Cases(u64),
    /// After this much time.
    Elapsed(Duration),
}

/// The directory of inputs that once failed.
#[must_use]
pub fn corpus(target: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus").join(target)
}

/// Returns a target's seeds and its corpus.
fn inputs(target: &Target) -> Result<Vec<Vec<u8>>> {
    let mut inputs = (target.seeds)().with_context(|| format!("seeds of {}", target.name))?;
    for file in fs::read_dir(corpus(target.name)).into_iter().flatten() {
        inputs.push(fs::read(file?.path())?);
    }
    Ok(inputs)
}

/// Runs a target on its seeds, its corpus, and then on mutations of them. Returns the number of cases.
/// `journal` is a file that holds the current input, for failures that abort the process.
///
/// # Errors
/// At the first failure. The failing input is added to the corpus.
pub fn run(target: &Target, seed: u64, until: Until, journal: Option<&Path>) -> Result<u64> {
    let begun = Instant::now();
    let inputs = inputs(target)?;
    for input in &inputs {
        case(target, input)?;
    }
    let mut mutator = Mutator::new(seed, inputs);
    let mut cases = 0;
    loop {
        match until {
            Until::Cases(most) if cases >= most => return Ok(cases),
            Until::Elapsed(most) if begun.elapsed() >= most => return Ok(cases),
            _ => cases += 1,
        }
        let input = mutator.make();
        if let Some(journal) = journal {
            fs::write(journal, &input)?;
        }
        case(target, &input).with_context(|| format!("case {cases} of seed {seed}"))?;
    }
}

fn case(target: &Target, input: &[u8]) -> Result<()> {
    let begun = Instant::now();
    let outcome = catch_unwind(AssertUnwindSafe(|| (target.run)(input)));
    let taken = begun.elapsed();
    let fault = match outcome {
        Err(_) => "it panicked".to_owned(),
        Ok(Err(error)) => format!("{error:#}"),
        Ok(Ok(())) if taken > TIMEOUT => format!("the case took {taken:?}"),
        Ok(Ok(())) => return Ok(()),
    };
    let directory = corpus(target.name);
    fs::create_dir_all(&directory)?;
    let file = directory.join(orlop_plugin::Digest::of(input).hex());
    fs::write(&file, input)?;
    bail!("{}: {fault}; the input is {}", target.name, file.display())
}

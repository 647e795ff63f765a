//! A real cluster for a test: the real binary, in a network namespace of its own.
//!
//! Run the tests by `cargo xtask test`, which builds what they need and says where it is.
#![forbid(unsafe_code)]

pub mod api;
pub mod cluster;
pub mod containerd;
pub mod fixture;
pub mod fleet;
pub mod lan;
pub mod machines;
pub mod netns;
pub mod profile;
pub mod reloads;
mod watched;

pub use cluster::{Cluster, Driver, Options, Output, binary, capture, repository};
pub use fleet::Fleet;
pub use lan::Lan;
pub use machines::Machines;
pub use netns::NetNs;

use anyhow::{Result, bail};
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// How long [`eventually`] waits: long enough for the slowest machine, for it only passes in vain
/// where a test fails anyhow.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// For every node. By default one takes no pods where less than a tenth of its disk is free, and the disk of a machine that
/// builds often has less than that, with many gigabytes left.
pub const ANY_DISK: &str = "--eviction-hard=nodefs.available<64Mi";

/// Whether the command line asks for the bench of this name, or for all.
#[must_use]
pub fn is_wanted(bench: &str) -> bool {
    let wanted: Vec<String> = std::env::args().skip(1).filter(|a| !a.starts_with('-')).collect();
    wanted.is_empty() || wanted.iter().any(|name| name == bench)
}

/// A process that ends with this value.
pub struct Running(pub std::process::Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Runs a command that must succeed, and returns its standard output.
///
/// # Errors
/// Where it fails; with what it said.
pub fn succeed(command: &mut std::process::Command) -> Result<String> {
    let out = capture(command)?;
    if !out.success {
        bail!("{command:?} failed:\n{}{}", out.stdout, out.stderr);
    }
    Ok(out.stdout)
}

/// Waits until `probe` gives `Some`, at most [`TIMEOUT`].
///
/// # Errors
/// Where it never did; or at once, with the error of `probe`.
pub fn eventually<T>(what: &str, probe: impl FnMut() -> Result<Option<T>>) -> Result<T> {
    within(TIMEOUT, what, probe)
}

/// Waits until `probe` gives `Some`, at most `limit`.
///
/// # Errors
/// Where it never did; or at once, with the error of `probe`.
pub fn within<T>(limit: Duration, what: &str, mut probe: impl FnMut() -> Result<Option<T>>) -> Result<T> {
    let start = Instant::now();
    loop {
        let asked = Instant::now();
        if let Some(found) = probe()? {
            return Ok(found);
        }
        if start.elapsed() > limit {
            bail!("waited {} s for {what}, in vain", limit.as_secs());
        }
        // A probe that starts programs leaves the processors to what it waits for.
        std::thread::sleep(asked.elapsed().clamp(Duration::from_millis(10), Duration::from_millis(300)));
    }
}

/// A file that `cargo xtask test` made: named by an environment variable, else where it puts it.
///
/// # Errors
/// Where it is missing.
pub fn artifact(variable: &str, default: &str) -> Result<PathBuf> {
    let path = std::env::var_os(variable).map_or_else(
        || PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../target").join(default),
        PathBuf::from,
    );
    if !path.exists() {
        bail!("{} is missing: run the tests by `cargo xtask test`, which builds it", path.display());
    }
    Ok(path)
}

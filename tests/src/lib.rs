//! Real clusters for tests: the real binary, in its own network namespace.
//!
//! Run the tests with `cargo xtask test`, which builds their artifacts and passes the paths.
#![forbid(unsafe_code)]

pub mod api;
pub mod attach;
pub mod author;
pub mod cluster;
pub mod containerd;
pub mod dra_driver;
pub mod fixture;
pub mod fleet;
pub mod guides;
pub mod handler_memory;
mod host_dir;
pub mod install;
mod kubectl;
pub mod kubernetes;
pub mod lan;
pub mod machines;
pub mod markdown;
pub mod netns;
pub mod profile;
pub mod reloads;
mod watched;

pub use cluster::{Cluster, Driver, Options, Output, binary, capture, plugin_cache, repository};
pub use dra_driver::DraDriver;
pub use fleet::Fleet;
pub use lan::Lan;
pub use machines::Machines;
pub use netns::NetNs;

use anyhow::{Context, Result, bail};
use std::ops::Range;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// How long [`eventually`] waits. It is long enough for the slowest host, because only a failing test waits for all of
/// it.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// A flag for every node. By default, a node accepts no pods if less than 10 % of its disk is free, which is common on
/// build hosts that still have many gigabytes left.
pub const ANY_DISK: &str = "--eviction-hard=nodefs.available<64Mi";

/// Whether the command line selects this benchmark, or all of them.
#[must_use]
pub fn is_wanted(bench: &str) -> bool {
    let wanted: Vec<String> = std::env::args().skip(1).filter(|a| !a.starts_with('-')).collect();
    wanted.is_empty() || wanted.iter().any(|name| name == bench)
}

/// Returns the seeds that an environment variable selects as `FROM..TO`.
///
/// # Errors
/// Fails if it is set to something else.
pub fn seeds(variable: &str, default: Range<u64>) -> Result<Range<u64>> {
    let Ok(range) = std::env::var(variable) else { return Ok(default) };
    let parsed = range.split_once("..").and_then(|(from, to)| Some(from.parse().ok()?..to.parse().ok()?));
    parsed
        .filter(|range| !range.is_empty())
        .with_context(|| format!("{variable} must be a range, such as 0..40"))
}

/// A process that is killed when this value is dropped.
pub struct Running(pub std::process::Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Runs a command, and returns its standard output.
///
/// # Errors
/// Fails, with its output, if it does not succeed.
pub fn succeed(command: &mut std::process::Command) -> Result<String> {
    let out = capture(command)?;
    if !out.success {
        bail!("{command:?} failed:\n{}{}", out.stdout, out.stderr);
    }
    Ok(out.stdout)
}

/// Waits until `probe` returns `Some`, for at most [`TIMEOUT`].
///
/// # Errors
/// Fails on a timeout, or immediately if `probe` fails.
pub fn eventually<T>(what: &str, probe: impl FnMut() -> Result<Option<T>>) -> Result<T> {
    within(TIMEOUT, what, probe)
}

/// Waits until `probe` returns `Some`, for at most `limit`.
///
/// # Errors
/// Fails on a timeout, or immediately if `probe` fails.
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
        std::thread::sleep(poll_interval(asked.elapsed(), start.elapsed()));
    }
}

/// Waits until all CRDs are established. As on Kubernetes, `kubectl wait` fails on one that has no conditions yet.
///
/// # Errors
/// Fails on a timeout, with kubectl's error.
pub fn wait_for_crds(kubectl: impl Fn(&[&str]) -> Result<String>) -> Result<()> {
    let wait = || kubectl(&["wait", "crd", "--all", "--for=condition=Established"]).map(drop);
    eventually("the CRDs to be established", || Ok(wait().ok())).or_else(|_| wait())
}

/// A probe that starts processes must leave CPU time for whatever it is waiting for, and more of it in a long wait.
fn poll_interval(probe_time: Duration, waited: Duration) -> Duration {
    let interval = probe_time.clamp(Duration::from_millis(10), Duration::from_millis(300));
    // Benchmarks measure how long they wait.
    if std::env::args_os().any(|argument| argument == "--bench") {
        return interval;
    }

    let backoff = (waited / 4).min(probe_time * 8).min(Duration::from_secs(1));
    interval.max(backoff)
}

/// The path of an artifact that `cargo xtask test` built: from an environment variable, or else its default location.
///
/// # Errors
/// Fails if it is missing.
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

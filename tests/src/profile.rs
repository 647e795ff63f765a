//! Edits the scheduler's profile file.

use crate::{Cluster, eventually, repository};
use anyhow::{Context, Result};
use std::fs;

/// `policies/scheduler.yaml` with `plugins` in its profile.
///
/// # Errors
/// If the file cannot be read.
pub fn with_plugins(plugins: &str) -> Result<String> {
    let name = "  - schedulerName: default-scheduler\n";
    let file = fs::read_to_string(repository().join("policies/scheduler.yaml"))?;
    let (before, after) = file.split_once(name).context("the profile has a name")?;
    let after = after.replace("type: LeastAllocated", "type: MostAllocated");
    Ok(format!("{before}{name}    plugins: {plugins}\n{after}"))
}

/// Replaces the cluster's `scheduler.yaml` atomically, as editors do.
///
/// # Errors
/// Fails if it cannot be written.
pub fn write(c: &Cluster, text: &str) -> Result<()> {
    let directory = c.dir().join("policies");
    fs::write(directory.join("scheduler.new"), text)?;
    fs::rename(directory.join("scheduler.new"), directory.join("scheduler.yaml"))?;
    Ok(())
}

fn log_lines(c: &Cluster, text: &str) -> Result<usize> {
    Ok(fs::read_to_string(c.dir().join("orlop.log"))?.lines().filter(|l| l.contains(text)).count())
}

/// Runs `act`, and waits for a new log line that contains `text`.
///
/// # Errors
/// Times out, with the end of the log.
pub fn until_logged(c: &Cluster, text: &str, act: impl FnOnce() -> Result<()>) -> Result<()> {
    let before = log_lines(c, text)?;
    act()?;
    eventually(&format!("`{text}` in the log"), || Ok((log_lines(c, text)? > before).then_some(())))
        .with_context(|| c.log_tail())
}

//! Waiting by predicate: tests name a state, not a time.

use anyhow::{Result, bail};
use std::time::{Duration, Instant};

/// How long a test waits for a state before it fails; generous, because test machines are busy.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// Waits until `holds` is true.
///
/// # Errors
/// An error that names `what` if the condition is not met within [`TIMEOUT`].
pub async fn eventually(what: &str, mut holds: impl FnMut() -> bool) -> Result<()> {
    let began = Instant::now();
    while !holds() {
        if began.elapsed() > TIMEOUT {
            bail!("timed out waiting until {what}");
        }
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    Ok(())
}

/// Waits until the future returned by `holds` yields true.
///
/// # Errors
/// An error that names `what` if the condition is not met within [`TIMEOUT`].
pub async fn eventually_async<F: Future<Output = bool>>(
    what: &str,
    mut holds: impl FnMut() -> F,
) -> Result<()> {
    let began = Instant::now();
    while !holds().await {
        if began.elapsed() > TIMEOUT {
            bail!("timed out waiting until {what}");
        }
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    Ok(())
}

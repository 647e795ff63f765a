//! Waiting with a timeout.

use anyhow::{Context, Result, anyhow};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// Long enough for the slowest step on a slow host.
const TIMEOUT: Duration = Duration::from_secs(600);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Short, because it limits the precision of the start-up times.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// Fails if `work` takes too long. `what` completes "waiting for".
pub(crate) async fn within<T>(what: &str, work: impl Future<Output = Result<T>>) -> Result<T> {
    timeout(TIMEOUT, work).await.map_err(|_| anyhow!("timed out after {TIMEOUT:?} waiting for {what}"))?
}

/// Polls until `probe` returns true. Its first error ends the wait.
pub(crate) async fn until(what: &str, probe: impl AsyncFn() -> Result<bool>) -> Result<()> {
    within(what, async {
        while !probe().await? {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    })
    .await
}

/// Repeats `attempt` until it succeeds, for a server that is still starting.
pub(crate) async fn retry<T>(what: &str, attempt: impl AsyncFn() -> Result<T>) -> Result<T> {
    let mut last_error = anyhow!("no response");
    let mut reported = Instant::now();
    let attempts = async {
        loop {
            match attempt().await {
                Ok(value) => return Ok(value),
                Err(error) => last_error = error,
            }

            if reported.elapsed() > PROGRESS_INTERVAL {
                eprintln!("    still waiting for {what}: {last_error:#}");
                reported = Instant::now();
            }
            sleep(RETRY_INTERVAL).await;
        }
    };

    within(what, attempts).await.or_else(|timeout| Err(last_error).context(timeout))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_timeout_reports_the_last_error() {
        let error = retry::<()>("the API", async || Err(anyhow!("refused"))).await.unwrap_err();
        assert_eq!(format!("{error:#}"), "timed out after 600s waiting for the API: refused");
    }
}

//! A running control plane, and the measurement of one step on it.

use crate::client::Client;
use crate::host::Host;
use crate::wait;
use anyhow::Result;
use nix::time::ClockId;
use std::time::{Duration, Instant};

/// Simulated nodes send no heartbeats, so both systems get a grace period that outlasts the run.
pub(crate) const NODE_GRACE_SECONDS: u32 = 7200;

/// A control plane has settled when it uses less than [`QUIET_CPU_TIME`] within this time.
const QUIET_PERIOD: Duration = Duration::from_secs(1);
const QUIET_CPU_TIME: Duration = Duration::from_millis(100);

pub(crate) struct Cluster {
    pub(crate) host: Host,
    pub(crate) client: Client,
}

/// The cost of one step.
pub(crate) struct Cost {
    /// From the first request until the work is complete.
    pub(crate) elapsed: Duration,
    /// Counted until the control plane has settled again, so that deferred work such as Events is included.
    pub(crate) server_cpu: Duration,
    pub(crate) generator_cpu: Duration,
}

impl Cluster {
    pub(crate) async fn settle(&self) -> Result<()> {
        wait::within("the control plane to become idle", async {
            loop {
                let before = self.host.cpu_time()?;
                tokio::time::sleep(QUIET_PERIOD).await;
                if self.host.cpu_time()? < before + QUIET_CPU_TIME {
                    return Ok(());
                }
            }
        })
        .await
    }

    /// Measures `step`, with the control plane settled before and after it.
    pub(crate) async fn measure<T>(&self, step: impl Future<Output = Result<T>>) -> Result<Cost> {
        self.settle().await?;
        let server_before = self.host.cpu_time()?;
        let generator_before = generator_cpu_time()?;
        let start = Instant::now();

        step.await?;
        let elapsed = start.elapsed();
        let generator_cpu = generator_cpu_time()? - generator_before;

        self.settle().await?;
        Ok(Cost { elapsed, server_cpu: self.host.cpu_time()? - server_before, generator_cpu })
    }
}

fn generator_cpu_time() -> Result<Duration> {
    Ok(ClockId::CLOCK_PROCESS_CPUTIME_ID.now()?.into())
}

//! Deletes this node's ResourceSlices of drivers that are no longer running, so that no pod is scheduled for them.

use super::drivers::Drivers;
use crate::events::{Recorder, Severity, Subject};
use orlop_apimachinery::ErrorChain;
use orlop_client::{Api, ApiClient, ApiError, DeleteOptions, ListOptions};
use orlop_types::kind;
use orlop_types::meta::v1::ObjectMeta;
use orlop_types::prelude::*;
use orlop_types::resources::RESOURCE_SLICES;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Long enough for a driver's pod to be replaced.
const WIPING_DELAY: Duration = Duration::from_secs(30);
const INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct SliceWiper {
    pub(crate) node_name: String,
    pub(crate) client: Arc<dyn ApiClient>,
    pub(crate) drivers: Arc<Drivers>,
    pub(crate) recorder: Recorder,
}

/// A ResourceSlice without its devices.
#[derive(Deserialize)]
struct SliceOwner {
    metadata: ObjectMeta,
    spec: SliceOwnerSpec,
}

kind!(SliceOwner, RESOURCE_SLICES, metadata);

#[derive(Deserialize)]
struct SliceOwnerSpec {
    driver: String,
}

impl SliceWiper {
    /// Runs until it is dropped. Drivers that have slices at startup also get the delay to register, so a restart of
    /// the agent does not interrupt scheduling.
    pub(crate) async fn run(self) {
        let mut last_seen: BTreeMap<String, Instant> = loop {
            match self.slices().await {
                Ok(slices) => {
                    break slices.into_iter().map(|slice| (slice.spec.driver, Instant::now())).collect();
                }
                Err(_) => sleep(5 * INTERVAL).await,
            }
        };
        loop {
            sleep(if last_seen.is_empty() { 5 * INTERVAL } else { INTERVAL }).await;
            for driver in self.drivers.registered() {
                last_seen.entry(driver).or_insert_with(Instant::now);
            }
            last_seen.extend(self.drivers.connected().into_iter().map(|driver| (driver, Instant::now())));
            let Some(driver) =
                last_seen.iter().find(|(_, at)| at.elapsed() >= WIPING_DELAY).map(|(name, _)| name.clone())
            else {
                continue;
            };
            last_seen.remove(&driver);
            if let Err(error) = self.wipe(&driver).await {
                tracing::warn!(driver, error = %ErrorChain(&error), "cannot delete the ResourceSlices of a stopped DRA driver, retrying");
                last_seen.insert(driver, Instant::now());
            }
        }
    }

    async fn slices(&self) -> Result<Vec<SliceOwner>, ApiError> {
        let own = ListOptions::fields(format!("spec.nodeName={}", self.node_name));
        let slices = Api::<SliceOwner>::all(&*self.client).list_each(&own).await?;
        let readable = slices.flat_map(|slice| {
            slice.inspect_err(|error| tracing::warn!(error = %ErrorChain(error), "ignoring a ResourceSlice"))
        });
        Ok(readable.collect())
    }

    async fn wipe(&self, driver: &str) -> Result<(), ApiError> {
        let mut slices = self.slices().await?;
        slices.retain(|slice| slice.spec.driver == driver);
        if slices.is_empty() || self.drivers.connected().contains(driver) {
            return Ok(());
        }
        for slice in slices {
            let options = DeleteOptions::if_uid(slice.uid());
            match Api::<SliceOwner>::all(&*self.client).delete_with(slice.name(), &options).await {
                Err(error) if !error.is_conflict() => return Err(error),
                _ => {}
            }
        }
        let message = format!(
            "DRA driver {driver} has not been running for {WIPING_DELAY:?}, so its ResourceSlices were deleted: check its pod on this node"
        );
        self.recorder.record(
            Subject::node(&self.node_name),
            Severity::Warning,
            "DRADriverUnavailable",
            message,
        );
        Ok(())
    }
}

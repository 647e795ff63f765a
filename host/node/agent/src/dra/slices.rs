//! Deletes this node's ResourceSlices of drivers that are no longer running, so that no pod is scheduled for them.

use super::drivers::Drivers;
use crate::events::{Recorder, Severity, Subject};
use orlop_apimachinery::{ErrorChain, Gvr, Object, json};
use orlop_client::{ApiClient, ApiError, DeleteOptions, ListOptions, ResourceRef};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

static RESOURCE_SLICES: Gvr = Gvr::new("resource.k8s.io", "v1", "resourceslices");
/// Long enough for a driver's pod to be replaced.
const WIPING_DELAY: Duration = Duration::from_secs(30);
const INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct SliceWiper {
    pub(crate) node_name: String,
    pub(crate) client: Arc<dyn ApiClient>,
    pub(crate) drivers: Arc<Drivers>,
    pub(crate) recorder: Recorder,
}

fn driver_of(slice: &Object) -> String {
    json::key::text(&slice.to_value()["spec"], "driver").to_owned()
}

impl SliceWiper {
    /// Runs until it is dropped. Drivers that have slices at startup also get the delay to register, so a restart of
    /// the agent does not interrupt scheduling.
    pub(crate) async fn run(self) {
        let mut last_seen: BTreeMap<String, Instant> = loop {
            match self.slices().await {
                Ok(slices) => break slices.iter().map(|slice| (driver_of(slice), Instant::now())).collect(),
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

    async fn slices(&self) -> Result<Vec<Arc<Object>>, ApiError> {
        let options = ListOptions {
            field_selector: format!("spec.nodeName={}", self.node_name),
            ..ListOptions::default()
        };
        Ok(self.client.list(&RESOURCE_SLICES, &options).await?.items)
    }

    async fn wipe(&self, driver: &str) -> Result<(), ApiError> {
        let mut slices = self.slices().await?;
        slices.retain(|slice| driver_of(slice) == driver);
        if slices.is_empty() || self.drivers.connected().contains(driver) {
            return Ok(());
        }
        for slice in slices {
            let options = DeleteOptions { uid: slice.uid().to_owned(), ..DeleteOptions::default() };
            match self.client.delete(ResourceRef::new(&RESOURCE_SLICES, "", slice.name()), &options).await {
                Err(error) if !error.is_not_found() && !error.is_conflict() => return Err(error),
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

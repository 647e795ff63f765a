//! The registered DRA drivers, and the calls to them. During a rolling update, a driver has several endpoints.

use super::checkpoint::{Claim, PreparedDevice};
use super::error::DraError;
use super::health::{Health, HealthReports};
use super::wire;
use crate::registry::Registry;
use futures::TryStreamExt;
use orlop_grpc::{Client, Code, Status};
use parking_lot::Mutex;
use prost::Message;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

/// The supported gRPC services, the preferred one first.
pub(crate) const SERVICES: [&str; 2] = ["v1.DRAPlugin", "v1beta1.DRAPlugin"];
const CALL_TIMEOUT: Duration = Duration::from_secs(45);
/// How often the connection and the age of health reports are checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const HEALTH_RETRY_DELAY: Duration = Duration::from_secs(5);
/// The delay for a driver without the health service. Another version may later listen on the same socket.
const UNIMPLEMENTED_RETRY_DELAY: Duration = Duration::from_secs(300);

/// One instance of a driver.
pub(super) struct Endpoint {
    driver: String,
    service: &'static str,
    client: Client,
    is_connected: AtomicBool,
    health: Mutex<HealthReports>,
}

pub(crate) struct Drivers {
    /// The oldest first.
    endpoints: Mutex<Vec<Arc<Endpoint>>>,
    /// Pods are notified when a driver or the health of a device changes.
    registry: Arc<Registry>,
}

/// Keeps an endpoint registered until it is dropped.
pub(crate) struct Registration {
    drivers: Arc<Drivers>,
    endpoint: Arc<Endpoint>,
    _monitor: AbortOnDropHandle<()>,
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.drivers.endpoints.lock().retain(|other| !Arc::ptr_eq(other, &self.endpoint));
        self.drivers.registry.devices_changed();
    }
}

impl Drivers {
    pub(crate) fn new(registry: Arc<Registry>) -> Arc<Self> {
        Arc::new(Self { endpoints: Mutex::default(), registry })
    }

    pub(crate) fn register(
        self: &Arc<Self>,
        driver: String,
        service: &'static str,
        client: Client,
    ) -> Registration {
        let endpoint = Arc::new(Endpoint {
            driver,
            service,
            client,
            is_connected: false.into(),
            health: Mutex::default(),
        });
        self.endpoints.lock().push(endpoint.clone());
        let (watched, registry) = (endpoint.clone(), self.registry.clone());
        let monitor = tokio::spawn(async move {
            tokio::join!(watched.monitor(&registry), watched.follow_health(&registry));
        });
        Registration { drivers: self.clone(), endpoint, _monitor: AbortOnDropHandle::new(monitor) }
    }

    /// Returns the newest connected endpoint of a driver, or else its newest one.
    pub(super) fn get(&self, driver: &str) -> Result<Arc<Endpoint>, DraError> {
        let endpoints = self.endpoints.lock();
        let best = endpoints.iter().filter(|e| e.driver == driver).max_by_key(|e| e.is_connected());
        best.cloned().ok_or_else(|| DraError::NotRegistered { driver: driver.to_owned() })
    }

    pub(super) fn registered(&self) -> BTreeSet<String> {
        self.endpoints.lock().iter().map(|e| e.driver.clone()).collect()
    }

    pub(super) fn connected(&self) -> BTreeSet<String> {
        self.endpoints.lock().iter().filter(|e| e.is_connected()).map(|e| e.driver.clone()).collect()
    }

    /// Returns the health of a device, and the driver's message.
    pub(crate) fn health(&self, device: &PreparedDevice) -> (Health, Option<String>) {
        let endpoints = self.endpoints.lock();
        let mut own = endpoints.iter().rev().filter(|e| e.driver == device.driver);
        own.find_map(|e| e.health.lock().get(&device.pool, &device.device)).unwrap_or((Health::Unknown, None))
    }
}

impl Endpoint {
    fn is_connected(&self) -> bool {
        self.is_connected.load(Ordering::Relaxed)
    }

    /// A killed driver leaves its sockets behind, so only the connection shows whether it is running.
    async fn monitor(&self, registry: &Registry) {
        loop {
            let is_connected = matches!(timeout(CALL_TIMEOUT, self.client.connect()).await, Ok(Ok(())));
            let was_connected = self.is_connected.swap(is_connected, Ordering::Relaxed);
            if self.health.lock().expire(Instant::now()) || is_connected != was_connected {
                registry.devices_changed();
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    async fn follow_health(&self, registry: &Registry) {
        loop {
            let ended = self.watch_health(registry).await;
            if self.health.lock().clear() {
                registry.devices_changed();
            }
            let is_unimplemented = ended.is_err_and(|status| status.code() == Code::Unimplemented);
            sleep(if is_unimplemented { UNIMPLEMENTED_RETRY_DELAY } else { HEALTH_RETRY_DELAY }).await;
        }
    }

    async fn watch_health(&self, registry: &Registry) -> Result<(), Status> {
        let mut responses = self.client.watch("/v1alpha1.DRAResourceHealth/NodeWatchResources", &()).await?;
        while let Some(wire::HealthResponse { devices }) = responses.try_next().await? {
            if self.health.lock().update(devices, Instant::now()) {
                registry.devices_changed();
            }
        }
        Ok(())
    }

    async fn call<A: Message + Default>(&self, method: &'static str, claim: &Claim) -> Result<A, DraError> {
        let claim = wire::Claim {
            namespace: claim.namespace.clone(),
            uid: claim.uid.clone(),
            name: claim.name.clone(),
        };
        let path = format!("/k8s.io.kubelet.pkg.apis.dra.{}/{method}", self.service);
        let response = self.client.call(&path, &wire::Request { claims: vec![claim] }, CALL_TIMEOUT).await;
        response.map_err(|status| DraError::Call {
            driver: self.driver.clone(),
            method,
            source: status.into(),
        })
    }

    /// `error` is `None` if the response has no entry for the claim.
    fn check(&self, method: &'static str, claim: &Claim, error: Option<&str>) -> Result<(), DraError> {
        let message = error.unwrap_or("the response has no result for it").to_owned();
        if message.is_empty() {
            return Ok(());
        }
        Err(DraError::Failed { driver: self.driver.clone(), method, claim: claim.name.clone(), message })
    }

    pub(super) async fn prepare(&self, claim: &Claim) -> Result<Vec<PreparedDevice>, DraError> {
        const METHOD: &str = "NodePrepareResources";
        let wire::PrepareResponse { claims } = self.call(METHOD, claim).await?;
        let result = claims.into_iter().find(|e| e.uid == claim.uid).map(|e| e.result.unwrap_or_default());
        self.check(METHOD, claim, result.as_ref().map(|result| &*result.error))?;
        let prepared = |device: wire::Device| PreparedDevice {
            driver: self.driver.clone(),
            pool: device.pool_name,
            device: device.device_name,
            share_id: device.share_id,
            requests: device.request_names,
            cdi_devices: device.cdi_device_ids,
        };
        Ok(result.unwrap_or_default().devices.into_iter().map(prepared).collect())
    }

    pub(super) async fn unprepare(&self, claim: &Claim) -> Result<(), DraError> {
        const METHOD: &str = "NodeUnprepareResources";
        let wire::UnprepareResponse { claims } = self.call(METHOD, claim).await?;
        let result = claims.into_iter().find(|e| e.uid == claim.uid).map(|e| e.result.unwrap_or_default());
        self.check(METHOD, claim, result.as_ref().map(|result| &*result.error))
    }
}

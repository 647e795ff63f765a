//! Dynamic Resource Allocation (DRA): has the drivers prepare the ResourceClaims of pods, and unprepare them.
//!
//! A claim is checkpointed before its drivers are called, and forgotten only after they have unprepared it. Calls about
//! one claim are serialized, and calls about different claims never wait for each other.

pub(crate) mod checkpoint;
pub(crate) mod drivers;
pub(crate) mod error;
pub(crate) mod health;
pub(crate) mod references;
pub(crate) mod slices;
pub(crate) mod wire;

use crate::objects::FIRST_READ_TIMEOUT;
use checkpoint::{AllocatedDevice, Checkpoint, Claim};
use drivers::Drivers;
use error::DraError;
use orlop_client::{Api, ApiClient};
use orlop_types::core::v1::{Container, Pod};
use orlop_types::meta::v1::ObjectMeta;
use orlop_types::prelude::*;
use orlop_types::resource::v1::ResourceClaimConsumerReference;
use orlop_types::resources::RESOURCE_CLAIMS;
use orlop_types::{kind, nullable};
use parking_lot::Mutex;
use references::{ClaimReference, ClaimUse};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard};

/// A ResourceClaim without the status of its devices, which drivers write and the node does not need.
#[derive(Default, Deserialize)]
#[serde(default)]
struct ReservedClaim {
    metadata: ObjectMeta,
    #[serde(deserialize_with = "nullable")]
    status: Reservation,
}

kind!(ReservedClaim, RESOURCE_CLAIMS, metadata);

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Reservation {
    allocation: Option<Allocation>,
    #[serde(deserialize_with = "nullable")]
    reserved_for: Vec<ResourceClaimConsumerReference>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Allocation {
    #[serde(deserialize_with = "nullable")]
    devices: AllocatedDevices,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct AllocatedDevices {
    #[serde(deserialize_with = "nullable")]
    results: Vec<AllocatedDevice>,
}

/// Prepares the claims of this node's pods.
pub(crate) struct Dra {
    client: Arc<dyn ApiClient>,
    pub(crate) drivers: Arc<Drivers>,
    pub(crate) checkpoint: Checkpoint,
    boot_id: String,
    /// By namespace and name.
    locks: Mutex<BTreeMap<[String; 2], Arc<AsyncMutex<()>>>>,
}

fn namespace_of(pod: &Pod) -> &str {
    pod.metadata.namespace.as_deref().unwrap_or_default()
}

impl Dra {
    pub(crate) fn load(
        root: &Path,
        boot_id: String,
        client: Arc<dyn ApiClient>,
        drivers: Arc<Drivers>,
    ) -> Self {
        Self { client, drivers, checkpoint: Checkpoint::load(root), boot_id, locks: Mutex::default() }
    }

    async fn lock(&self, namespace: &str, name: &str) -> OwnedMutexGuard<()> {
        let lock = {
            let mut locks = self.locks.lock();
            locks.retain(|_, lock| Arc::strong_count(lock) > 1);
            locks.entry([namespace, name].map(str::to_owned)).or_default().clone()
        };
        lock.lock_owned().await
    }

    /// Returns a claim that was prepared for the pod since the last boot.
    fn prepared(&self, pod: &Pod, uid: &str, name: &str) -> Option<Arc<Claim>> {
        let claim = self.checkpoint.get(namespace_of(pod), name)?;
        (claim.prepared_in.as_ref() == Some(&self.boot_id) && claim.pods.contains_key(uid)).then_some(claim)
    }

    /// Prepares all claims of a pod. If they are already prepared, it needs neither the API server nor a driver.
    pub(crate) async fn prepare(&self, pod: &Pod, uid: &str) -> Result<(), DraError> {
        // Check all claims first, so that a pod that cannot run has nothing to unprepare.
        let mut claims = Vec::new();
        for reference in references::of_pod(pod)? {
            if self.prepared(pod, uid, reference.name).is_none() {
                let api = Api::namespaced(&*self.client, namespace_of(pod)).with_timeout(FIRST_READ_TIMEOUT);
                let fetched = api.get(reference.name).await;
                let object =
                    fetched.map_err(|source| DraError::Fetch { claim: reference.name.to_owned(), source })?;
                let claim = admit(pod, uid, reference, object)?;
                claim.drivers().into_iter().try_for_each(|name| self.drivers.get(name).map(drop))?;
                claims.push(claim);
            }
        }
        for claim in claims {
            self.prepare_claim(claim).await?;
        }
        Ok(())
    }

    async fn prepare_claim(&self, claim: Claim) -> Result<(), DraError> {
        let _lock = self.lock(&claim.namespace, &claim.name).await;
        let mut claim = self.checkpoint.add(claim).await?;
        if claim.prepared_in.as_ref() == Some(&self.boot_id) {
            return Ok(());
        }
        let mut devices = Vec::new();
        for driver in claim.drivers() {
            devices.extend(self.drivers.get(driver)?.prepare(&claim).await?);
        }
        (claim.devices, claim.prepared_in) = (devices, Some(self.boot_id.clone()));
        self.checkpoint.save(&claim).await
    }

    /// Releases the claims of a pod whose containers have stopped, and unprepares those that no other pod uses.
    pub(crate) async fn unprepare(&self, uid: &str) -> Result<(), DraError> {
        let claims = self.checkpoint.of_pod(uid);
        let released = claims.iter().map(|claim| self.release(&claim.namespace, &claim.name, uid));
        futures::future::join_all(released).await.into_iter().collect()
    }

    async fn release(&self, namespace: &str, name: &str, uid: &str) -> Result<(), DraError> {
        let _lock = self.lock(namespace, name).await;
        let Some(mut claim) = self.checkpoint.get(namespace, name).map(Arc::unwrap_or_clone) else {
            return Ok(());
        };
        if claim.pods.keys().any(|other| other != uid) {
            claim.pods.remove(uid);
            return self.checkpoint.save(&claim).await;
        }
        // If a call fails halfway, the next pod must have the claim prepared again.
        claim.prepared_in = None;
        self.checkpoint.save(&claim).await?;
        for driver in claim.drivers() {
            self.drivers.get(driver)?.unprepare(&claim).await?;
        }
        self.checkpoint.remove(&claim).await
    }

    /// Returns the prepared claims that a container uses.
    pub(crate) fn of_container<'a>(
        &self,
        pod: &'a Pod,
        uid: &str,
        container: &'a Container,
    ) -> Result<Vec<(ClaimUse<'a>, Arc<Claim>)>, DraError> {
        let with_claim = |used: ClaimUse<'a>| match self.prepared(pod, uid, used.claim) {
            Some(claim) => Ok((used, claim)),
            None => Err(DraError::NotPrepared { claim: used.claim.to_owned() }),
        };
        references::of_container(pod, container)?.into_iter().map(with_claim).collect()
    }

    /// Returns the CDI devices of a container.
    pub(crate) fn cdi_devices(
        &self,
        pod: &Pod,
        uid: &str,
        container: &Container,
    ) -> Result<Vec<String>, DraError> {
        let mut names = Vec::new();
        for (used, claim) in self.of_container(pod, uid, container)? {
            if let Some(request) = used.request.filter(|request| !claim.has_request(request)) {
                return Err(DraError::UnknownRequest {
                    claim: claim.name.clone(),
                    request: request.to_owned(),
                });
            }
            for name in claim.devices_of(used.request).flat_map(|device| &device.cdi_devices) {
                if !names.contains(name) {
                    names.push(name.clone());
                }
            }
        }
        Ok(names)
    }
}

/// Checks that the pod may use a ResourceClaim, and returns the claim's record.
fn admit(
    pod: &Pod,
    uid: &str,
    reference: ClaimReference<'_>,
    object: ReservedClaim,
) -> Result<Claim, DraError> {
    let claim = reference.name.to_owned();
    let claim_uid = object.uid().to_owned();
    let pod_name = pod.name().to_owned();

    let is_owner =
        object.owner_references().iter().any(|owner| owner.uid == uid && owner.controller == Some(true));
    if reference.is_generated && !is_owner {
        return Err(DraError::NotOwner { namespace: namespace_of(pod).to_owned(), claim, pod: pod_name });
    }

    let is_reserved = object.status.reserved_for.iter().any(|user| user.uid == uid);
    let Some(allocation) = object.status.allocation.filter(|_| is_reserved) else {
        return Err(DraError::NotReserved { pod: pod_name, pod_uid: uid.to_owned(), claim, claim_uid });
    };

    Ok(Claim {
        namespace: namespace_of(pod).to_owned(),
        name: claim,
        uid: claim_uid,
        allocation: allocation.devices.results,
        pods: [(uid.to_owned(), pod_name)].into(),
        prepared_in: None,
        devices: Vec::new(),
    })
}

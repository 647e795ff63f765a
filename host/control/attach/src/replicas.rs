//! The Lease with which each replica announces itself, and the cleanup after replicas that are gone.

use jiff::{SignedDuration, Timestamp};
use orlop_apimachinery::{ErrorChain, Object};
use orlop_client::lease::apiserver::{ADDRESS, NODE_NAME};
use orlop_client::{Api, ApiClient, ApiError, DeleteOptions, DynamicApi, ListOptions};
use orlop_plugin::Digest;
use orlop_plugin_api::{Plugin, labels};
use orlop_plugin_set::object::is_unmodified_builtin;
use orlop_types::DecodeError;
use orlop_types::coordination::v1::Lease;
use orlop_types::meta::v1::MicroTime;
use orlop_types::prelude::*;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

pub const SCHEDULER_LEASE: &str = "orlop-scheduler";
pub const CONTROLLERS_LEASE: &str = "orlop-controllers";
/// The label of the replicas' Leases, and the annotation that holds the [`Replica`] as JSON.
pub const LABEL: &str = "orlop.dev/replica";
/// The label that is `true` if the replica has the scheduler enabled.
const HAS_SCHEDULER: &str = "orlop.dev/scheduler";

const RENEW_INTERVAL: Duration = Duration::from_secs(3);
const LEASE_DURATION: Duration = Duration::from_secs(12);
/// A Lease is deleted if it has not changed while this replica renewed its own so many times in a row.
const MAX_MISSED_RENEWALS: u32 = 7;
/// The age beyond which [`list`] omits a Lease. It allows for clock skew.
const MAX_AGE: SignedDuration = SignedDuration::from_secs(60);

/// A process of `orlop attach run`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replica {
    /// Its identity in elections and in `status.masters`.
    pub name: String,
    /// Its pod in the installation's namespace.
    pub pod: Option<String>,
    /// The port of its HTTPS listener.
    pub port: u16,
    /// The address of that listener, if it has no pod.
    pub url: Option<String>,
    /// Whether it holds the scheduler's Lease.
    #[serde(skip)]
    pub schedules: bool,
}

/// Returns the replicas that have recently renewed their Leases, ordered by name.
///
/// # Errors
/// Fails if the Leases cannot be listed.
pub async fn list(client: &dyn ApiClient, namespace: &str) -> Result<Vec<Replica>, ApiError> {
    // Other programs can have Leases in the namespace.
    let warn = |error: &DecodeError| tracing::warn!(error = %ErrorChain(error), "ignoring a Lease");
    let leases = Api::<Lease>::namespaced(client, namespace).list_each(&ListOptions::default()).await?;
    let leases: Vec<_> = leases.filter_map(|lease| lease.inspect_err(warn).ok()).collect();

    let scheduler = leases.iter().find(|lease| lease.name() == SCHEDULER_LEASE);
    let scheduler = scheduler.and_then(|lease| lease.spec().holder_identity.as_ref());

    let parse = |lease: &Lease| {
        let mut replica: Replica = serde_json::from_str(lease.annotation(LABEL)?).ok()?;
        replica.schedules = scheduler == Some(&replica.name);

        let renewed = lease.spec().renew_time.as_ref()?.0;
        (Timestamp::now().duration_since(renewed) < MAX_AGE).then_some(replica)
    };
    let mut replicas: Vec<_> = leases.iter().filter_map(parse).collect();
    replicas.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(replicas)
}

/// This replica's Lease.
pub struct Membership {
    pub client: Arc<dyn ApiClient>,
    pub namespace: String,
    pub replica: Replica,
    /// The address on which it listens.
    pub address: IpAddr,
    pub has_scheduler: bool,
}

/// What consecutive successful renewals have seen. It uses no clock, so an outage of the API server expires nobody.
#[derive(Default)]
struct Observations {
    /// How often each version of a Lease was seen again.
    missed: HashMap<u64, u32>,
    are_builtins_removed: bool,
}

impl Observations {
    /// Records a round, and returns the expired Leases.
    fn record<'a>(&mut self, leases: &'a [Arc<Object>]) -> Vec<&'a Arc<Object>> {
        let before = std::mem::take(&mut self.missed);
        let mut expired = Vec::new();

        for lease in leases {
            let version = lease.meta().resource_version;
            let missed = before.get(&version).map_or(0, |missed| missed + 1);
            self.missed.insert(version, missed);
            if missed >= MAX_MISSED_RENEWALS {
                expired.push(lease);
            }
        }
        expired
    }
}

impl Membership {
    /// Creates or renews the Lease. Call it before loading plugins, so that the other replicas know this one.
    ///
    /// # Errors
    /// Fails if the write fails.
    pub async fn renew(&self) -> Result<(), ApiError> {
        let name = self.lease_name();
        let lease = json!({
            "apiVersion": "coordination.k8s.io/v1",
            "kind": "Lease",
            "metadata": {
                "name": name,
                "labels": { LABEL: "true", HAS_SCHEDULER: self.has_scheduler.to_string() },
                "annotations": {
                    LABEL: json!(self.replica).to_string(), NODE_NAME: self.replica.name, ADDRESS: self.address,
                },
            },
            "spec": {
                "holderIdentity": self.replica.name,
                "leaseDurationSeconds": LEASE_DURATION.as_secs(),
                "renewTime": MicroTime(Timestamp::now()),
            },
        });

        self.leases().with_field_manager(crate::installation::NAME).apply(&name, &lease).await.map(drop)
    }

    fn leases(&self) -> DynamicApi<'_> {
        Api::<Lease>::namespaced(&*self.client, &self.namespace).undecoded()
    }

    /// Renews the Lease until `cancel` fires, and then deletes it.
    pub async fn run(self, cancel: CancellationToken) {
        cancel.run_until_cancelled(self.maintain()).await;

        let name = self.lease_name();
        if !matches!(self.leases().with_timeout(RENEW_INTERVAL).delete(&name).await, Ok(true)) {
            tracing::warn!(name, "cannot delete the replica's Lease; it will expire");
        }
    }

    fn lease_name(&self) -> String {
        format!("orlop-replica-{:.16}", Digest::of(self.replica.name.as_bytes()).hex())
    }

    async fn maintain(&self) {
        let mut observations = Observations::default();
        let mut is_failing = false;

        loop {
            tokio::time::sleep(RENEW_INTERVAL).await;
            let result = tokio::time::timeout(LEASE_DURATION / 2, self.reconcile(&mut observations)).await;
            let result = result.unwrap_or_else(|late| Err(ApiError::Transport { message: late.to_string() }));

            if let Err(error) = &result {
                observations.missed.clear();
                if !is_failing {
                    tracing::warn!(%error, "cannot maintain the Leases of the replicas, retrying");
                }
            }
            is_failing = result.is_err();
        }
    }

    async fn reconcile(&self, observations: &mut Observations) -> Result<(), ApiError> {
        self.renew().await?;

        let leases = self.leases().list_matching(&ListOptions::labels(LABEL)).await?;
        for lease in observations.record(&leases) {
            tracing::info!(name = lease.annotation(NODE_NAME), "removing a replica whose Lease has expired");
            Self::delete(self.leases(), lease).await?;
        }

        // During a rolling update, a replica with the scheduler would create the objects again.
        let has_scheduler = leases.iter().any(|lease| lease.label(HAS_SCHEDULER) != Some("false"));
        if !has_scheduler && !observations.are_builtins_removed {
            self.remove_builtins().await?;
        }
        observations.are_builtins_removed = !has_scheduler;
        Ok(())
    }

    /// Deletes the objects of the built-in scheduler plugins, except those that hold a user's settings.
    async fn remove_builtins(&self) -> Result<(), ApiError> {
        let plugins = Api::<Plugin>::all(&*self.client).undecoded();
        for plugin in plugins.list_matching(&ListOptions::labels(labels::BUILTIN)).await? {
            if is_unmodified_builtin(&plugin) {
                Self::delete(plugins, &plugin).await?;
            }
        }
        Ok(())
    }

    /// Deletes an object, unless it has changed since it was read.
    async fn delete(objects: DynamicApi<'_>, object: &Object) -> Result<(), ApiError> {
        let resource_version = Some(object.meta().resource_version);
        match objects
            .delete_with(object.name(), &DeleteOptions { resource_version, ..DeleteOptions::default() })
            .await
        {
            Err(error) if error.is_conflict() => Ok(()),
            result => result.map(drop),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lease_that_stops_changing_expires() {
        let lease = |name: &str, version: u32| {
            let lease = json!({ "metadata": { "name": name, "resourceVersion": version.to_string() } });
            Arc::new(Object::from_value(&lease).unwrap())
        };

        let mut observations = Observations::default();
        for round in 0..=MAX_MISSED_RENEWALS {
            let leases = [lease("dead", 1), lease("slow", 2 + round / 3)];
            let expired: String = observations.record(&leases).iter().map(|lease| lease.name()).collect();
            assert_eq!(expired, if round == MAX_MISSED_RENEWALS { "dead" } else { "" });
        }
    }
}

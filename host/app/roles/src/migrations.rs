//! Numbered migrations, which bring the objects of an earlier release up to date.
//!
//! Some keep existing workloads running when a default changes. They read the cluster and return ordinary settings, which
//! the operator can see and remove, and which `orlop upgrade` prints beforehand. The others repair what an earlier
//! release has stored.
//!
//! The number of the last migration is recorded on the namespace `kube-system`, which cannot be deleted. So a removed
//! setting does not return, and a restored backup gets the migrations that it lacks. A new cluster is created with the
//! latest number.

mod canonical_base64;
mod cloud_credentials;
mod dns_target_port;
mod ingress_hosts;
mod metrics_objects;
pub mod pod_security;
mod pod_templates;
pub mod priority_classes;
mod shared_children;
#[cfg(test)]
mod tests;

use super::Tasks;
use orlop_apimachinery::{Gvr, UserInfo};
use orlop_apiserver::ApiServer;
use orlop_client::{Api, ApiClient, ApiError, Patch};
use orlop_polling::Backoff;
use orlop_types::core::v1::Namespace;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const KUBE_SYSTEM: &str = "kube-system";
const LAST_MIGRATION: &str = "orlop.dev/migrations";
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The migrations, in the order in which they run. A number never changes once a release has it. A migration may be
/// interrupted, or run on several masters at once, so it must be idempotent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Migration {
    PodSecurity = 1,
    IngressHosts = 2,
    CloudCredentials = 3,
    PriorityClasses = 4,
    PodTemplates = 5,
    CanonicalBase64 = 6,
    MetricsObjects = 7,
    DnsTargetPort = 8,
    SharedChildren = 9,
}

impl Migration {
    const ALL: [Self; 9] = [
        Self::PodSecurity,
        Self::IngressHosts,
        Self::CloudCredentials,
        Self::PriorityClasses,
        Self::PodTemplates,
        Self::CanonicalBase64,
        Self::MetricsObjects,
        Self::DnsTargetPort,
        Self::SharedChildren,
    ];

    /// Whether controllers would do harm before it has run.
    const fn precedes_controllers(self) -> bool {
        matches!(self, Self::PodTemplates | Self::SharedChildren)
    }

    async fn settings(self, client: &dyn ApiClient) -> Result<Vec<Setting>, ApiError> {
        match self {
            Self::PodSecurity => pod_security::settings(client).await,
            Self::IngressHosts => ingress_hosts::settings(client).await,
            Self::CloudCredentials => cloud_credentials::settings(client).await,
            Self::PriorityClasses => priority_classes::settings(client).await,
            Self::SharedChildren => shared_children::settings(client).await,
            Self::PodTemplates | Self::CanonicalBase64 | Self::MetricsObjects | Self::DnsTargetPort => {
                Ok(Vec::new())
            }
        }
    }

    async fn run(self, api: &ApiServer) -> Result<(), ApiError> {
        let client = &*client(api);
        match self {
            Self::PodSecurity
            | Self::IngressHosts
            | Self::CloudCredentials
            | Self::PriorityClasses
            | Self::SharedChildren => write_all(client, &self.settings(client).await?).await,
            Self::PodTemplates => pod_templates::normalize(api).await,
            Self::CanonicalBase64 => canonical_base64::rewrite(api).await,
            Self::MetricsObjects => metrics_objects::remove(client).await,
            Self::DnsTargetPort => dns_target_port::correct(client).await,
        }
    }

    /// Returns the annotations that record this migration as the last one.
    fn record(self) -> BTreeMap<String, String> {
        [(LAST_MIGRATION.to_owned(), (self as u32).to_string())].into()
    }
}

/// A change that a migration makes to one object.
#[derive(Debug)]
pub struct Setting {
    resource: &'static Gvr,
    namespace: String,
    name: String,
    /// A JSON merge patch.
    patch: Value,
    /// Names the object and the setting, and says why it is needed.
    pub description: String,
}

/// Returns the migrations that follow the recorded one.
fn after(record: Option<&str>) -> Vec<Migration> {
    // Migrations relax defaults, so a damaged record must not make them run again.
    let last = record.map_or(0, |text| text.parse().unwrap_or(u32::MAX));
    Migration::ALL.into_iter().filter(|migration| *migration as u32 > last).collect()
}

async fn pending(client: &dyn ApiClient) -> Result<Vec<Migration>, ApiError> {
    let namespace = Api::<Namespace>::all(client).undecoded().get(KUBE_SYSTEM).await?;
    Ok(after(namespace.annotation(LAST_MIGRATION).as_deref()))
}

/// Returns the settings that the pending migrations would write.
///
/// # Errors
/// If the cluster cannot be read.
pub async fn preview(client: &dyn ApiClient) -> Result<Vec<Setting>, ApiError> {
    let mut settings = Vec::new();
    for migration in pending(client).await? {
        settings.extend(migration.settings(client).await?);
    }
    Ok(settings)
}

fn client(api: &ApiServer) -> Arc<dyn ApiClient> {
    api.loopback(UserInfo::master("system:apiserver"))
}

/// Returns the annotations of `kube-system` in a cluster that needs no migration.
pub(super) fn of_new_cluster() -> BTreeMap<String, String> {
    let [.., latest] = Migration::ALL;
    latest.record()
}

/// Runs the pending migrations that must precede the controllers. [`start`] repeats and records them.
pub(super) async fn run_before_controllers(api: &ApiServer) {
    let run = async {
        for migration in pending(&*client(api)).await? {
            if migration.precedes_controllers() {
                migration.run(api).await?;
            }
        }
        Ok::<_, ApiError>(())
    };

    // A master whose disk is full must still start.
    if let Err(error) = run.await {
        tracing::warn!(%error, "cannot migrate the cluster's objects before the start, retrying later");
    }
}

/// Runs the pending migrations in the background. The admission plugins must be installed.
pub(super) fn start(api: &Arc<ApiServer>, tasks: &Tasks) {
    tasks.spawn(run_until_done(api.clone()));
}

async fn run_until_done(api: Arc<ApiServer>) {
    let mut backoff = Backoff::new(RETRY_INTERVAL, 30 * RETRY_INTERVAL);
    while let Err(error) = run(&api).await {
        tracing::warn!(%error, "cannot migrate the cluster's objects, retrying");
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

async fn run(api: &ApiServer) -> Result<(), ApiError> {
    let client = client(api);

    // A migration that fails does not keep the later ones waiting, but the record cannot pass it.
    let mut result = Ok(());
    let mut last = None;
    for migration in pending(&*client).await? {
        result = result.and(migration.run(api).await);
        if result.is_ok() {
            last = Some(migration);
        }
    }

    if let Some(last) = last {
        let patch = Patch::merge(json!({"metadata": {"annotations": last.record()}}));
        Api::<Namespace>::all(&*client).patch(KUBE_SYSTEM, patch).await?;
    }
    result
}

/// An object that cannot be written yet does not keep the others waiting.
async fn write_all(client: &dyn ApiClient, settings: &[Setting]) -> Result<(), ApiError> {
    let mut result = Ok(());
    for Setting { resource, namespace, name, patch, description } in settings {
        let written =
            Api::dynamic(client, resource, namespace).patch(name, Patch::merge(patch.clone())).await;
        result = result.and(report(written.map(drop), description));
    }
    result
}

/// Logs the result of a write. Fails only if another attempt may succeed.
fn report(written: Result<(), ApiError>, description: &str) -> Result<(), ApiError> {
    match written {
        Ok(()) => tracing::info!(description, "a migration has changed an object"),
        Err(error) if is_refusal(&error) => {
            tracing::error!(%error, description, "a migration was refused; make its change by hand")
        }
        Err(error) => return Err(error),
    }
    Ok(())
}

/// Whether the API server has decided against a request, as opposed to failing.
fn is_refusal(error: &ApiError) -> bool {
    matches!(error, ApiError::Status(status) if matches!(status.code, 400 | 403 | 404 | 422))
}

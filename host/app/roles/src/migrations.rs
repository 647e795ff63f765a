//! Numbered migrations, which keep existing workloads running when a default changes.
//!
//! A migration reads the cluster and returns ordinary settings, which the operator can see and remove. `orlop upgrade`
//! prints them beforehand, and the first master of the new release writes them. The number of the last migration is
//! recorded on the namespace `kube-system`, which cannot be deleted, so a removed setting does not return.

mod cloud_credentials;
mod ingress_hosts;
pub mod pod_security;
pub mod priority_classes;

use super::master::Master;
use orlop_apimachinery::{Gvr, UserInfo};
use orlop_client::{ApiClient, ApiError, PatchType, ResourceRef, WriteOptions};
use orlop_polling::Backoff;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

static NAMESPACES: Gvr = Gvr::new("", "v1", "namespaces");
const LAST_MIGRATION: &str = "orlop.dev/migrations";
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The migrations, in the order in which they run. A released one keeps its number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Migration {
    PodSecurity = 1,
    IngressHosts = 2,
    CloudCredentials = 3,
    PriorityClasses = 4,
}

impl Migration {
    const ALL: [Self; 4] =
        [Self::PodSecurity, Self::IngressHosts, Self::CloudCredentials, Self::PriorityClasses];

    async fn settings(self, client: &dyn ApiClient) -> Result<Vec<Setting>, ApiError> {
        match self {
            Self::PodSecurity => pod_security::settings(client).await,
            Self::IngressHosts => ingress_hosts::settings(client).await,
            Self::CloudCredentials => cloud_credentials::settings(client).await,
            Self::PriorityClasses => priority_classes::settings(client).await,
        }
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

async fn merge(client: &dyn ApiClient, at: ResourceRef<'_>, patch: &Value) -> Result<(), ApiError> {
    client.patch(at, PatchType::Merge, patch.to_string().into(), &WriteOptions::default()).await.map(drop)
}

fn kube_system() -> ResourceRef<'static> {
    ResourceRef::new(&NAMESPACES, "", "kube-system")
}

/// Returns the migrations that follow the recorded one.
fn after(record: Option<&str>) -> Vec<Migration> {
    // Migrations relax defaults, so a damaged record must not make them run again.
    let last = record.map_or(0, |text| text.parse().unwrap_or(u32::MAX));
    Migration::ALL.into_iter().filter(|migration| *migration as u32 > last).collect()
}

async fn pending(client: &dyn ApiClient) -> Result<Vec<Migration>, ApiError> {
    Ok(after(client.get(kube_system()).await?.annotation(LAST_MIGRATION).as_deref()))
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

pub(super) fn start(master: &Master<'_>) {
    let client = master.api.loopback(UserInfo::master("system:apiserver"));
    master.tasks.spawn(run_until_done(client));
}

async fn run_until_done(client: Arc<dyn ApiClient>) {
    let mut backoff = Backoff::new(RETRY_INTERVAL, 30 * RETRY_INTERVAL);
    while let Err(error) = run(&*client).await {
        tracing::warn!(%error, "cannot migrate the cluster's objects, retrying");
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

async fn run(client: &dyn ApiClient) -> Result<(), ApiError> {
    let pending = pending(client).await?;
    let Some(last) = pending.last() else { return Ok(()) };

    // An object that cannot be written yet does not keep the others waiting.
    let mut result = Ok(());
    for migration in &pending {
        match migration.settings(client).await {
            Ok(settings) => {
                for setting in settings {
                    result = result.and(write(client, &setting).await);
                }
            }
            Err(error) => result = Err(error),
        }
    }
    result?;

    let record = json!({"metadata": {"annotations": {LAST_MIGRATION: (*last as u32).to_string()}}});
    merge(client, kube_system(), &record).await
}

/// Fails only if another attempt may succeed.
async fn write(client: &dyn ApiClient, setting: &Setting) -> Result<(), ApiError> {
    let Setting { resource, namespace, name, patch, description } = setting;
    match merge(client, ResourceRef::new(resource, namespace, name), patch).await {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_migration_runs_once() {
        assert_eq!(after(None), Migration::ALL);
        assert_eq!(after(Some("1")), Migration::ALL[1..]);
        for record in [&Migration::ALL.len().to_string(), "99", "", "two"] {
            assert_eq!(after(Some(record)), [], "{record}");
        }
    }
}

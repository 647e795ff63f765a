//! Writes and deletes the reports of one plugin.

use super::report::{self, CLUSTER_SCOPED, NAMESPACED, Owner, Report};
use super::write_options;
use crate::table::{Table, TableFactory};
use orlop_client::{ApiClient, ApiError, DeleteOptions, ListOptions, ResourceRef};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// The pause after each write, and the additional one for each KiB.
const WRITE_PAUSE: Duration = Duration::from_millis(20);
const KIB_PAUSE: Duration = Duration::from_millis(8);

pub(super) struct Publisher {
    client: Arc<dyn ApiClient>,
    owner: Owner,
    /// The stored reports, including those of earlier revisions and leaders.
    stored: [Table; 2],
}

impl Publisher {
    /// `tables` must not be confined, because an earlier revision may have had other namespaces.
    pub(super) fn new(client: Arc<dyn ApiClient>, tables: &TableFactory, owner: Owner) -> Self {
        let stored =
            [&NAMESPACED, &CLUSTER_SCOPED].map(|gvr| tables.for_resource(gvr, &selector(&owner.name)));
        Self { client, owner, stored }
    }

    /// Returns the namespaces whose reports were found, changed or deleted since the previous call.
    pub(super) fn take_changed_namespaces(&self) -> BTreeSet<String> {
        self.stored.iter().flat_map(|table| table.lock().take_changed_namespaces()).collect()
    }

    /// Makes the stored report of a namespace equal to `report`.
    pub(super) async fn publish(&self, namespace: &str, report: Option<&Report<'_>>) -> Result<(), ApiError> {
        let name = report::name(&self.owner.name);
        let at = ResourceRef::new(report::resource(namespace), namespace, &name);
        let stored = found(self.client.get(at).await)?.map(|stored| stored.to_value());

        let Some(report) = report else {
            return if stored.is_some() { delete(&*self.client, at).await } else { Ok(()) };
        };
        let now = jiff::Timestamp::now().as_second();
        let Some(body) = report.render(&self.owner, namespace, stored.as_ref(), now) else { return Ok(()) };

        let body = body.to_string();
        let pause = WRITE_PAUSE + KIB_PAUSE * u32::try_from(body.len() >> 10).unwrap_or_default();
        let written = match stored {
            Some(_) => self.client.update(at, body.into(), &write_options()).await,
            None => self.client.create(at, body.into(), &write_options()).await,
        };
        tokio::time::sleep(pause).await;

        match written {
            Err(error) if !is_terminating(&error) => Err(error),
            _ => Ok(()),
        }
    }
}

/// Deletes all reports of a plugin.
pub(super) async fn delete_all(client: &dyn ApiClient, plugin: &str) -> Result<(), ApiError> {
    let options = ListOptions { field_selector: selector(plugin), ..ListOptions::default() };

    for gvr in [&NAMESPACED, &CLUSTER_SCOPED] {
        let Some(reports) = found(client.list(gvr, &options).await)? else { continue };
        for report in reports.items {
            delete(client, ResourceRef::new(gvr, report.namespace(), report.name())).await?;
        }
    }
    Ok(())
}

async fn delete(client: &dyn ApiClient, at: ResourceRef<'_>) -> Result<(), ApiError> {
    found(client.delete(at, &DeleteOptions::default()).await).map(drop)
}

fn selector(plugin: &str) -> String {
    format!("metadata.name={}", report::name(plugin))
}

fn found<T>(result: Result<T, ApiError>) -> Result<Option<T>, ApiError> {
    match result {
        Err(error) if error.is_not_found() => Ok(None),
        result => result.map(Some),
    }
}

/// Whether a write was denied because its namespace is being deleted.
fn is_terminating(error: &ApiError) -> bool {
    let ApiError::Status(status) = error else { return false };
    status
        .details
        .iter()
        .flat_map(|details| &details.causes)
        .any(|cause| cause.reason == "NamespaceTerminating")
}

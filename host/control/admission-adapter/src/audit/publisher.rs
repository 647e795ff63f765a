//! Writes and deletes the reports of one plugin.

use super::FIELD_MANAGER;
use super::report::{self, Owner, Report};
use crate::table::{Table, TableFactory};
use orlop_client::{ApiClient, ApiError, DynamicApi, ListOptions};
use orlop_types::resources::{CLUSTER_POLICY_REPORTS, POLICY_REPORTS};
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
        let stored = [&POLICY_REPORTS, &CLUSTER_POLICY_REPORTS]
            .map(|gvr| tables.for_resource(gvr, &selector(&owner.name)));
        Self { client, owner, stored }
    }

    /// Returns the namespaces whose reports were found, changed or deleted since the previous call.
    pub(super) fn take_changed_namespaces(&self) -> BTreeSet<String> {
        self.stored.iter().flat_map(|table| table.lock().take_changed_namespaces()).collect()
    }

    /// Makes the stored report of a namespace equal to `report`.
    pub(super) async fn publish(&self, namespace: &str, report: Option<&Report<'_>>) -> Result<(), ApiError> {
        let name = report::name(&self.owner.name);
        let reports = DynamicApi::dynamic(&*self.client, report::resource(namespace), namespace)
            .with_field_manager(FIELD_MANAGER);
        let stored = reports.get_opt(&name).await?.map(|stored| stored.to_value());

        let Some(report) = report else {
            return if stored.is_some() { reports.delete(&name).await.map(drop) } else { Ok(()) };
        };
        let now = jiff::Timestamp::now().as_second();
        let Some(body) = report.render(&self.owner, namespace, stored.as_ref(), now) else { return Ok(()) };

        let pause = WRITE_PAUSE + KIB_PAUSE * u32::try_from(body.to_string().len() >> 10).unwrap_or_default();
        let written = match stored {
            Some(_) => reports.replace(&name, &body).await,
            None => reports.create(&body).await,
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
    let options = ListOptions::fields(selector(plugin));

    for gvr in [&POLICY_REPORTS, &CLUSTER_POLICY_REPORTS] {
        let api = DynamicApi::dynamic(client, gvr, "");
        let reports = match api.list_matching(&options).await {
            // The CRD is not installed.
            Err(error) if error.is_not_found() => continue,
            listed => listed?,
        };

        for report in &reports {
            api.within(report.namespace()).delete(report.name()).await?;
        }
    }
    Ok(())
}

fn selector(plugin: &str) -> String {
    format!("metadata.name={}", report::name(plugin))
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

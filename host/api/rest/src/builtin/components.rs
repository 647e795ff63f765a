//! `componentstatuses`: the health of the scheduler, the controllers and the store, computed on request.
//!
//! Upstream probes the ports of its components. Here the scheduler and the controllers have no ports. Instead, the
//! master that runs them renews a Lease.

use crate::list_options::ListQuery;
use crate::read::{ComputedResource, Page, Reader};
use async_trait::async_trait;
use orlop_admission::target::Target;
use orlop_apimachinery::selector::FieldSelector;
use orlop_apimachinery::{Object, Status};
use orlop_cacher::cache::WatchCache;
use orlop_cacher::selectors;
use orlop_registry::{Resource, at, find};
use orlop_store::Store;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

/// The store must confirm a read within this time.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The names of the components, each with the Lease that shows that it is running.
const COMPONENTS: [(&str, Option<&str>); 3] = [
    ("controller-manager", Some("kube-controller-manager")),
    ("etcd-0", None),
    ("scheduler", Some("kube-scheduler")),
];

/// Returns why the holder of a Lease is considered unhealthy, or `None` if it is healthy.
fn unhealthy_reason(lease: Option<&Value>, now: jiff::Timestamp) -> Option<String> {
    let Some(lease) = lease else { return Some("not running on any master".to_owned()) };
    let spec = |key: &str| at(lease, &["spec", key]);
    let holder = spec("holderIdentity").and_then(Value::as_str).unwrap_or_default();
    if holder.is_empty() {
        return Some("not running on any master".to_owned());
    }
    let renewed = spec("renewTime").and_then(Value::as_str).unwrap_or_default();
    let seconds = spec("leaseDurationSeconds").and_then(Value::as_i64).unwrap_or_default();
    let is_current =
        renewed.parse::<jiff::Timestamp>().is_ok_and(|at| at.as_second() + seconds >= now.as_second());
    (!is_current).then(|| format!("{holder} has not renewed its lease since {renewed}"))
}

/// Computes ComponentStatuses.
pub(crate) struct Components {
    pub cache: Arc<WatchCache>,
    pub store: Arc<dyn Store>,
}

#[async_trait]
impl ComputedResource for Components {
    /// Returns one component.
    async fn get(&self, _: &Reader, target: &Target<'_>) -> Result<Arc<Object>, Status> {
        let known = COMPONENTS.iter().find(|(name, _)| *name == target.name);
        let (name, lease) = known.ok_or_else(|| target.not_found())?;
        self.component(target.row, name, *lease).await
    }

    /// Returns all components.
    async fn list(&self, _: &Reader, target: &Target<'_>, query: &ListQuery) -> Result<Page, Status> {
        let labels = selectors::labels(&query.label_selector)?;
        let fields =
            FieldSelector::parse(&query.field_selector).map_err(|e| Status::bad_request(e.to_string()))?;
        if let Some(field) = fields.unknown_field(&["metadata.name", "metadata.namespace"]) {
            return Err(Status::bad_request(format!("field label not supported: {field}")));
        }
        let mut items = Vec::new();
        for (name, lease) in COMPONENTS {
            let is_selected = fields.matches_with(|field| if field == "metadata.name" { name } else { "" });
            // Components have no labels.
            if is_selected && labels.matches(&[]) {
                items.push(self.component(target.row, name, lease).await?);
            }
        }
        Ok(Page { items, revision: self.cache.revision(), continue_token: String::new(), remaining: None })
    }
}

impl Components {
    async fn component(
        &self,
        row: &Resource,
        name: &str,
        lease: Option<&str>,
    ) -> Result<Arc<Object>, Status> {
        let error = match lease {
            Some(lease) => {
                let leases = find("coordination.k8s.io", "v1", "leases");
                let cacher = leases.and_then(|leases| self.cache.cacher(leases));
                let found = cacher.and_then(|cacher| cacher.get(&format!("kube-system/{lease}")));
                unhealthy_reason(
                    found.map(|lease| lease.object().to_value()).as_ref(),
                    jiff::Timestamp::now(),
                )
            }
            None => match tokio::time::timeout(TIMEOUT, self.store.read_index()).await {
                Ok(Ok(_)) => None,
                Ok(Err(error)) => Some(error.to_string()),
                Err(_) => Some("the store did not confirm a read".to_owned()),
            },
        };
        let condition = match error {
            None => json!({"type": "Healthy", "status": "True", "message": "ok"}),
            Some(error) => json!({"type": "Healthy", "status": "False", "error": error}),
        };
        let component = json!({
            "apiVersion": row.gvr.api_version(),
            "kind": row.kind,
            "metadata": {"name": name, "creationTimestamp": null},
            "conditions": [condition],
        });
        Object::from_value(&component).map(Arc::new).map_err(|e| Status::internal(e.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_that_is_not_renewed_is_unhealthy() {
        let now = "2026-01-01T00:01:00Z".parse().unwrap();
        let lease = |holder: &str, renewed: &str| json!({"spec": {"holderIdentity": holder, "renewTime": renewed, "leaseDurationSeconds": 15}});
        assert_eq!(unhealthy_reason(Some(&lease("node-1", "2026-01-01T00:00:50.000000Z")), now), None);
        let stale = "2026-01-01T00:00:40.000000Z";
        assert_eq!(
            unhealthy_reason(Some(&lease("node-1", stale)), now),
            Some(format!("node-1 has not renewed its lease since {stale}"))
        );
        assert_eq!(
            unhealthy_reason(Some(&lease("", stale)), now).as_deref(),
            Some("not running on any master")
        );
        assert_eq!(unhealthy_reason(None, now).as_deref(), Some("not running on any master"));
    }
}

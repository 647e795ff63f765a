//! `componentstatuses`: how scheduler, controllers and store do, seen when somebody asks.
//!
//! Upstream asks the ports of its components. Here scheduler and controllers have none of their own: whichever master runs
//! them renews a Lease.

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

/// The store must confirm a read in this time.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Names of the components, with the Lease by which they are known to run.
const COMPONENTS: [(&str, Option<&str>); 3] = [
    ("controller-manager", Some("kube-controller-manager")),
    ("etcd-0", None),
    ("scheduler", Some("kube-scheduler")),
];

/// Why the holder of a Lease cannot be counted on; `None` where it can.
fn absence(lease: Option<&Value>, now: jiff::Timestamp) -> Option<String> {
    let Some(lease) = lease else { return Some("no master runs it".to_owned()) };
    let spec = |key: &str| at(lease, &["spec", key]);
    let holder = spec("holderIdentity").and_then(Value::as_str).unwrap_or_default();
    if holder.is_empty() {
        return Some("no master runs it".to_owned());
    }
    let renewed = spec("renewTime").and_then(Value::as_str).unwrap_or_default();
    let seconds = spec("leaseDurationSeconds").and_then(Value::as_i64).unwrap_or_default();
    let is_current =
        renewed.parse::<jiff::Timestamp>().is_ok_and(|at| at.as_second() + seconds >= now.as_second());
    (!is_current).then(|| format!("{holder} has not been heard of since {renewed}"))
}

/// Computes ComponentStatuses.
pub(crate) struct Components {
    pub cache: Arc<WatchCache>,
    pub store: Arc<dyn Store>,
}

#[async_trait]
impl ComputedResource for Components {
    /// GET of one component.
    async fn get(&self, _: &Reader, target: &Target<'_>) -> Result<Arc<Object>, Status> {
        let known = COMPONENTS.iter().find(|(name, _)| *name == target.name);
        let (name, lease) = known.ok_or_else(|| target.not_found())?;
        self.component(target.row, name, *lease).await
    }

    /// GET of all components.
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
            // None has labels.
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
                absence(found.map(|lease| lease.object().to_value()).as_ref(), jiff::Timestamp::now())
            }
            None => match tokio::time::timeout(TIMEOUT, self.store.read_index()).await {
                Ok(Ok(_)) => None,
                Ok(Err(error)) => Some(error.to_string()),
                Err(_) => Some("the store does not confirm reads".to_owned()),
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
    fn a_lease_that_nobody_renews_is_nobodys() {
        let now = "2026-01-01T00:01:00Z".parse().unwrap();
        let lease = |holder: &str, renewed: &str| json!({"spec": {"holderIdentity": holder, "renewTime": renewed, "leaseDurationSeconds": 15}});
        assert_eq!(absence(Some(&lease("node-1", "2026-01-01T00:00:50.000000Z")), now), None);
        let stale = "2026-01-01T00:00:40.000000Z";
        assert_eq!(
            absence(Some(&lease("node-1", stale)), now),
            Some(format!("node-1 has not been heard of since {stale}"))
        );
        assert_eq!(absence(Some(&lease("", stale)), now).as_deref(), Some("no master runs it"));
        assert_eq!(absence(None, now).as_deref(), Some("no master runs it"));
    }
}

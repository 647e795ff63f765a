//! Removes two objects of the first release, whose names belong to the charts of metrics-server and kube-prometheus.

use super::{find, report};
use orlop_apimachinery::json::list;
use orlop_apimachinery::{Gvr, Object};
use orlop_client::{ApiClient, ApiError, DeleteOptions, ListOptions, ResourceRef};

static API_SERVICES: Gvr = Gvr::new("apiregistration.k8s.io", "v1", "apiservices");
static CLUSTER_ROLES: Gvr = Gvr::new(RBAC, "v1", "clusterroles");
static BINDINGS: [Gvr; 2] =
    [Gvr::new(RBAC, "v1", "clusterrolebindings"), Gvr::new(RBAC, "v1", "rolebindings")];

const RBAC: &str = "rbac.authorization.k8s.io";
const API_SERVICE: &str = "v1beta1.metrics.k8s.io";
const READER: &str = "system:aggregated-metrics-reader";

pub(super) async fn remove(client: &dyn ApiClient) -> Result<(), ApiError> {
    if let Some(service) = find(client, ResourceRef::new(&API_SERVICES, "", API_SERVICE)).await?
        && is_own_service(&service)
    {
        delete(client, &API_SERVICES, &service).await?;
    }

    if let Some(role) = find(client, ResourceRef::new(&CLUSTER_ROLES, "", READER)).await?
        && is_own_role(&role)
        && !is_reader_bound(client).await?
    {
        delete(client, &CLUSTER_ROLES, &role).await?;
    }
    Ok(())
}

/// Whether the API server created it, and no user has taken it over.
fn is_own_service(service: &Object) -> bool {
    let managers = service.value_at("metadata.managedFields");
    service.value_at("spec.service").is_null()
        && list(&managers)
            .iter()
            .any(|entry| entry["manager"] == "kube-aggregator" && entry["subresource"].is_null())
}

/// Whether the API server created it, and no user has changed it.
fn is_own_role(role: &Object) -> bool {
    let managers = role.value_at("metadata.managedFields");
    role.label("kubernetes.io/bootstrapping").is_some()
        && list(&managers).iter().all(|entry| entry["manager"] == "kube-apiserver")
}

async fn is_reader_bound(client: &dyn ApiClient) -> Result<bool, ApiError> {
    for resource in &BINDINGS {
        let bindings = client.list(resource, &ListOptions::default()).await?.items;
        if bindings.iter().any(|binding| binding.value_at("roleRef.name") == READER) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Fails if a user has changed the object since it was read.
async fn delete(client: &dyn ApiClient, resource: &Gvr, object: &Object) -> Result<(), ApiError> {
    let options =
        DeleteOptions { resource_version: Some(object.meta().resource_version), ..DeleteOptions::default() };

    match client.delete(ResourceRef::new(resource, "", object.name()), &options).await {
        Err(error) if error.is_not_found() => Ok(()),
        deleted => report(deleted.map(drop), &format!("{} {} is deleted", resource.resource, object.name())),
    }
}

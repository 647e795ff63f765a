//! Removes two objects of the first release, whose names belong to the charts of metrics-server and kube-prometheus.

use super::report;
use orlop_apimachinery::{Gvr, Object};
use orlop_client::{Api, ApiClient, ApiError, DeleteOptions};
use orlop_types::apiregistration::v1::APIService;
use orlop_types::meta::v1::ManagedFieldsEntry;
use orlop_types::prelude::*;
use orlop_types::rbac::v1::{ClusterRoleBinding, RoleBinding};
use orlop_types::resources::{API_SERVICES, CLUSTER_ROLES};
use orlop_types::{DecodeError, nullable};
use serde::Deserialize;

const API_SERVICE: &str = "v1beta1.metrics.k8s.io";
const READER: &str = "system:aggregated-metrics-reader";

pub(super) async fn remove(client: &dyn ApiClient) -> Result<(), ApiError> {
    if let Some(service) = Api::dynamic(client, &API_SERVICES, "").get_opt(API_SERVICE).await?
        && is_own_service(&service)?
    {
        delete(client, &API_SERVICES, &service).await?;
    }

    if let Some(role) = Api::dynamic(client, &CLUSTER_ROLES, "").get_opt(READER).await?
        && is_own_role(&role)?
        && !is_reader_bound(client).await?
    {
        delete(client, &CLUSTER_ROLES, &role).await?;
    }
    Ok(())
}

/// Returns `metadata.managedFields`, which decoded objects lack.
fn managed_fields(resource: &Gvr, object: &Object) -> Result<Vec<ManagedFieldsEntry>, DecodeError> {
    #[derive(Deserialize)]
    struct Managed {
        metadata: Managers,
    }
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Managers {
        #[serde(default, deserialize_with = "nullable")]
        managed_fields: Vec<ManagedFieldsEntry>,
    }

    let managed = serde_json::from_slice::<Managed>(&object.bytes());
    Ok(managed.map_err(|source| DecodeError::new(resource, object, source))?.metadata.managed_fields)
}

/// Whether the API server created it, and no user has taken it over.
fn is_own_service(service: &Object) -> Result<bool, DecodeError> {
    let is_own = |entry: &ManagedFieldsEntry| {
        entry.manager.as_deref() == Some("kube-aggregator") && entry.subresource.is_none()
    };
    Ok(APIService::decode(service)?.spec().service.is_none()
        && managed_fields(&API_SERVICES, service)?.iter().any(is_own))
}

/// Whether the API server created it, and no user has changed it.
fn is_own_role(role: &Object) -> Result<bool, DecodeError> {
    let is_own = |entry: &ManagedFieldsEntry| entry.manager.as_deref() == Some("kube-apiserver");
    Ok(role.label("kubernetes.io/bootstrapping").is_some()
        && managed_fields(&CLUSTER_ROLES, role)?.iter().all(is_own))
}

async fn is_reader_bound(client: &dyn ApiClient) -> Result<bool, ApiError> {
    Ok(Api::<ClusterRoleBinding>::all(client)
        .list()
        .await?
        .iter()
        .any(|binding| binding.role_ref.name == READER)
        || Api::<RoleBinding>::all(client)
            .list()
            .await?
            .iter()
            .any(|binding| binding.role_ref.name == READER))
}

/// Fails if a user has changed the object since it was read.
async fn delete(client: &dyn ApiClient, resource: &Gvr, object: &Object) -> Result<(), ApiError> {
    let options =
        DeleteOptions { resource_version: Some(object.meta().resource_version), ..DeleteOptions::default() };

    match Api::dynamic(client, resource, "").delete_with(object.name(), &options).await {
        Ok(false) => Ok(()),
        deleted => report(deleted.map(drop), &format!("{} {} is deleted", resource.resource, object.name())),
    }
}

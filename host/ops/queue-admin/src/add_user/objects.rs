//! Writes a user's Namespace and the objects that belong to it. Deleting the Namespace deletes them all.

use super::user::User;
use anyhow::{Context, Result};
use orlop_apimachinery::{Gvr, Object};
use orlop_batch::QUEUE_LABEL;
use orlop_client::{ApiClient, PatchType, ResourceRef, WriteOptions};
use serde_json::{Value, json};
use std::sync::Arc;

pub(super) static NAMESPACES: Gvr = Gvr::new("", "v1", "namespaces");
static LIMIT_RANGES: Gvr = Gvr::new("", "v1", "limitranges");
static ROLE_BINDINGS: Gvr = Gvr::new("rbac.authorization.k8s.io", "v1", "rolebindings");

/// The name of the LimitRange and of the RoleBinding.
const NAME: &str = "orlop-user";

/// Fails if somebody else has created or replaced the Namespace since it was read.
pub(super) async fn write_namespace(client: &dyn ApiClient, user: &User) -> Result<Arc<Object>> {
    let at = ResourceRef::new(&NAMESPACES, "", &user.namespace);
    let mut metadata = json!({
        "name": user.namespace,
        "annotations": user.annotations(),
        "labels": {
            QUEUE_LABEL: user.queue,
            "pod-security.kubernetes.io/enforce": "restricted",
            // Warnings are about pod templates, which do not have the plugin's defaults yet.
            "pod-security.kubernetes.io/warn": "baseline",
        },
    });

    let Some(existing) = &user.existing else {
        return create(client, at, &json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata}))
            .await;
    };
    metadata["resourceVersion"] = existing.value_at("metadata.resourceVersion");
    merge(client, at, &json!({"metadata": metadata})).await
}

/// The memory limit keeps a job from exhausting its node. The minimum keeps a pod from avoiding the queue's accounting with requests of zero.
pub(super) async fn create_default_requests(client: &dyn ApiClient, user: &User) -> Result<()> {
    let range = json!({
        "apiVersion": "v1", "kind": "LimitRange",
        "metadata": {"name": NAME},
        "spec": {"limits": [{
            "type": "Container",
            "default": {"memory": "1Gi"},
            "defaultRequest": {"cpu": "1", "memory": "1Gi"},
            "min": {"cpu": "10m", "memory": "4Mi"},
        }]},
    });
    get_or_create(client, ResourceRef::new(&LIMIT_RANGES, &user.namespace, NAME), &range).await.map(drop)
}

pub(super) async fn grant_edit(client: &dyn ApiClient, user: &User) -> Result<()> {
    let group = &ROLE_BINDINGS.group;
    let binding = json!({
        "apiVersion": ROLE_BINDINGS.api_version(), "kind": "RoleBinding",
        "metadata": {"name": NAME},
        "roleRef": {"apiGroup": group, "kind": "ClusterRole", "name": "edit"},
        "subjects": [{"apiGroup": group, "kind": "User", "name": user.subject.as_ref().unwrap_or(&user.name)}],
    });

    let at = ResourceRef::new(&ROLE_BINDINGS, &user.namespace, NAME);
    get_or_create(client, at, &binding).await?;
    merge(client, at, &binding).await.map(drop)
}

pub(super) async fn create(
    client: &dyn ApiClient,
    at: ResourceRef<'_>,
    object: &Value,
) -> Result<Arc<Object>> {
    let collection = ResourceRef { name: "", ..at };
    let created = client.create(collection, object.to_string().into(), &WriteOptions::default()).await;
    created.with_context(|| format!("cannot create {} {}", at.gvr.resource, at.name))
}

pub(super) async fn merge(client: &dyn ApiClient, at: ResourceRef<'_>, patch: &Value) -> Result<Arc<Object>> {
    let patched =
        client.patch(at, PatchType::Merge, patch.to_string().into(), &WriteOptions::default()).await;
    patched.with_context(|| format!("cannot update {} {}", at.gvr.resource, at.name))
}

/// Leaves an existing object as it is, with the administrator's changes.
pub(super) async fn get_or_create(
    client: &dyn ApiClient,
    at: ResourceRef<'_>,
    object: &Value,
) -> Result<Arc<Object>> {
    match create(client, at, object).await {
        Ok(created) => Ok(created),
        // With a full quota, the error for an existing object is not AlreadyExists.
        Err(error) => client.get(at).await.map_err(|_| error),
    }
}

//! Writes a user's Namespace and the objects that belong to it. Deleting the Namespace deletes them all.

use super::user::User;
use anyhow::{Context, Result};
use orlop_apimachinery::Object;
use orlop_batch::QUEUE_LABEL;
use orlop_client::{Api, ApiClient, Patch};
use orlop_types::core::v1::{LimitRange, Namespace};
use orlop_types::rbac::v1::RoleBinding;
use orlop_types::resources::ROLE_BINDINGS;
use orlop_types::{Decode, Kind};
use serde_json::{Value, json};
use std::sync::Arc;

/// The name of the LimitRange and of the RoleBinding.
const NAME: &str = "orlop-user";

/// Fails if somebody else has created or replaced the Namespace since it was read.
pub(super) async fn write_namespace(client: &dyn ApiClient, user: &User) -> Result<Arc<Object>> {
    let namespaces = Api::<Namespace>::all(client);
    let metadata = json!({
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
        return create(
            namespaces,
            &user.namespace,
            &json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata}),
        )
        .await;
    };
    let patch = Patch::merge(json!({"metadata": metadata})).if_unchanged(existing.meta().resource_version);
    update(namespaces, &user.namespace, patch).await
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
    get_or_create(Api::<LimitRange>::namespaced(client, &user.namespace), NAME, &range).await.map(drop)
}

pub(super) async fn grant_edit(client: &dyn ApiClient, user: &User) -> Result<()> {
    let group = &ROLE_BINDINGS.group;
    let binding = json!({
        "apiVersion": ROLE_BINDINGS.api_version(), "kind": "RoleBinding",
        "metadata": {"name": NAME},
        "roleRef": {"apiGroup": group, "kind": "ClusterRole", "name": "edit"},
        "subjects": [{"apiGroup": group, "kind": "User", "name": user.subject.as_ref().unwrap_or(&user.name)}],
    });

    let bindings = Api::<RoleBinding>::namespaced(client, &user.namespace);
    get_or_create(bindings, NAME, &binding).await?;
    update(bindings, NAME, Patch::merge(binding)).await.map(drop)
}

/// Creates an object, and names it in the error.
pub(super) async fn create<K: Kind>(api: Api<'_, K>, name: &str, object: &Value) -> Result<Arc<Object>> {
    api.create(object).await.with_context(|| format!("cannot create {} {name}", K::RESOURCE.resource))
}

/// Patches an object, and names it in the error.
pub(super) async fn update<K: Kind>(api: Api<'_, K>, name: &str, patch: Patch) -> Result<Arc<Object>> {
    api.patch(name, patch).await.with_context(|| format!("cannot update {} {name}", K::RESOURCE.resource))
}

/// Leaves an existing object as it is, with the administrator's changes.
pub(super) async fn get_or_create<K: Kind>(api: Api<'_, K>, name: &str, object: &Value) -> Result<K> {
    let stored = match create(api, name, object).await {
        Ok(created) => created,
        // With a full quota, the error for an existing object is not AlreadyExists.
        Err(error) => api.undecoded().get(name).await.map_err(|_| error)?,
    };
    Ok(K::decode(&stored)?)
}

//! Writes the PersistentVolumes and PVCs of a user's home and project directories.

use super::objects::{get_or_create, update};
use super::user::User;
use anyhow::{Context, Result, ensure};
use orlop_apimachinery::Object;
use orlop_client::{Api, ApiClient, Patch};
use orlop_submit::project_claim;
use orlop_types::Kind;
use orlop_types::core::v1::{PersistentVolume, PersistentVolumeClaim};
use orlop_types::prelude::*;
use serde_json::json;
use std::path::Path;

/// The PVC that the plugin UserIdentity mounts.
const HOME_CLAIM: &str = "orlop-home";

pub(super) async fn create_all(client: &dyn ApiClient, user: &User, namespace: &Object) -> Result<()> {
    create(client, namespace, HOME_CLAIM, &user.home).await?;
    for path in &user.projects {
        create(client, namespace, &project_claim(Path::new(path)), path).await?;
    }
    Ok(())
}

async fn create(client: &dyn ApiClient, namespace: &Object, claim: &str, path: &str) -> Result<()> {
    // The API requires a size, which has no effect on a hostPath volume.
    let size = json!({"storage": "1"});
    let name = format!("{claim}-{}", namespace.uid());
    let owner =
        json!({"apiVersion": "v1", "kind": "Namespace", "name": namespace.name(), "uid": namespace.uid()});

    // A node neither creates a hostPath of the type Directory, nor applies an fsGroup to it.
    let volume = json!({
        "apiVersion": "v1", "kind": "PersistentVolume",
        "metadata": {"name": name, "ownerReferences": [owner]},
        "spec": {
            "hostPath": {"path": path, "type": "Directory"},
            "claimRef": {"namespace": namespace.name(), "name": claim},
            "persistentVolumeReclaimPolicy": "Retain",
            "accessModes": ["ReadWriteMany"],
            "capacity": size,
        },
    });
    let volumes = Api::<PersistentVolume>::all(client);
    let volume = get_or_create(volumes, &name, &volume).await?;

    let wanted = json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": {"name": claim},
        "spec": {
            "volumeName": name,
            "storageClassName": "",
            "accessModes": ["ReadWriteMany"],
            "resources": {"requests": size},
        },
    });
    let claims = Api::<PersistentVolumeClaim>::namespaced(client, namespace.name());
    let stored = get_or_create(claims, claim, &wanted).await?;
    ensure!(
        stored.spec().volume_name.as_ref() == Some(&name)
            && !stored.is_being_deleted()
            && !volume.is_being_deleted(),
        "the PVC {}/{claim} is not for {path}, or is being deleted; delete it, the pods that use it and the \
         PersistentVolume {name}, and try again",
        namespace.name()
    );

    // The user may have deleted an earlier PVC.
    let bound_to = volume.spec().claim_ref.as_ref().and_then(|claim| claim.uid.as_deref());
    if bound_to.is_some_and(|uid| uid != stored.uid()) {
        update(volumes, &name, Patch::merge(json!({"spec": {"claimRef": {"uid": stored.uid()}}}))).await?;
    }
    Ok(())
}

/// The directories are kept, and running pods keep their mounts. Finished pods would hold a PVC for days.
pub(super) async fn delete_other_projects(
    client: &dyn ApiClient,
    user: &User,
    namespace: &Object,
) -> Result<()> {
    let kept: Vec<String> = user.projects.iter().map(|path| project_claim(Path::new(path))).collect();
    let volumes = Api::<PersistentVolume>::all(client);
    let suffix = format!("-{}", namespace.uid());

    for volume in volumes.undecoded().list().await.context("cannot list PersistentVolumes")? {
        let claim = volume.name().strip_suffix(&suffix).filter(|claim| claim.starts_with("orlop-project-"));
        let Some(claim) = claim.filter(|claim| !kept.iter().any(|it| it == claim)) else { continue };

        delete_now(Api::<PersistentVolumeClaim>::namespaced(client, namespace.name()), claim).await?;
        delete_now(volumes, volume.name()).await?;
    }
    Ok(())
}

/// Deletes an object, and removes its finalizers.
async fn delete_now<K: Kind>(api: Api<'_, K>, name: &str) -> Result<()> {
    let failed = || format!("cannot delete {} {name}", K::RESOURCE.resource);
    if !api.delete(name).await.with_context(failed)? {
        return Ok(());
    }

    match api.patch(name, Patch::merge(json!({"metadata": {"finalizers": null}}))).await {
        Err(error) if !error.is_not_found() => Err(error).with_context(failed),
        _ => Ok(()),
    }
}

//! Writes the PersistentVolumes and PVCs of a user's home and project directories.

use super::objects::{get_or_create, merge};
use super::user::User;
use anyhow::{Context, Result, ensure};
use orlop_apimachinery::{Gvr, Object};
use orlop_client::{ApiClient, DeleteOptions, ListOptions, PatchType, ResourceRef, WriteOptions};
use orlop_submit::project_claim;
use serde_json::json;
use std::path::Path;

static VOLUMES: Gvr = Gvr::new("", "v1", "persistentvolumes");
static CLAIMS: Gvr = Gvr::new("", "v1", "persistentvolumeclaims");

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
    let at = ResourceRef::new(&VOLUMES, "", &name);
    let volume = get_or_create(client, at, &volume).await?;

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
    let stored = get_or_create(client, ResourceRef::new(&CLAIMS, namespace.name(), claim), &wanted).await?;
    ensure!(
        stored.value_at("spec.volumeName") == name
            && !stored.is_being_deleted()
            && !volume.is_being_deleted(),
        "the PVC {}/{claim} is not for {path}, or is being deleted; delete it, the pods that use it and the \
         PersistentVolume {name}, and try again",
        namespace.name()
    );

    // The user may have deleted an earlier PVC.
    if volume.value_at("spec.claimRef.uid").as_str().is_some_and(|uid| uid != stored.uid()) {
        merge(client, at, &json!({"spec": {"claimRef": {"uid": stored.uid()}}})).await?;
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
    let volumes =
        client.list(&VOLUMES, &ListOptions::default()).await.context("cannot list PersistentVolumes")?;
    let suffix = format!("-{}", namespace.uid());

    for volume in &volumes.items {
        let claim = volume.name().strip_suffix(&suffix).filter(|claim| claim.starts_with("orlop-project-"));
        let Some(claim) = claim.filter(|claim| !kept.iter().any(|it| it == claim)) else { continue };

        for at in [
            ResourceRef::new(&CLAIMS, namespace.name(), claim),
            ResourceRef::new(&VOLUMES, "", volume.name()),
        ] {
            let patch = json!({"metadata": {"finalizers": null}}).to_string();
            let deleting = async {
                client.delete(at, &DeleteOptions::default()).await?;
                client.patch(at, PatchType::Merge, patch.into(), &WriteOptions::default()).await.map(drop)
            };
            match deleting.await {
                Err(error) if error.is_not_found() => {}
                result => result.with_context(|| format!("cannot delete {} {}", at.gvr.resource, at.name))?,
            }
        }
    }
    Ok(())
}

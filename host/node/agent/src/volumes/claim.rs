//! `persistentVolumeClaim` and `ephemeral`: the PersistentVolume that a claim is bound to.
//!
//! Where it is, is noted in the folder of the pod once it is set up, so that the pod keeps it while no master answers, and after
//! its claim was deleted.

use super::kind::{self, Access, Context, Identity, Kind, Place, Prepared};
use crate::api::{CLAIMS, NODES, VOLUMES};
use crate::notes;
use crate::pod::ephemeral::all_containers;
use crate::pod::model::spec_of;
use async_trait::async_trait;
use k8s_openapi::api::core::v1::{
    EphemeralVolumeSource, PersistentVolumeClaimVolumeSource, PersistentVolumeSpec,
};
use orlop_apimachinery::{NodeSelector, Object};
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::sync::Arc;

/// Extension of the note that has the name of a `local` PersistentVolume.
const LOCAL: &str = "local";

/// The PersistentVolume of a claim.
#[derive(Serialize, Deserialize)]
pub(super) struct Bound {
    pub(super) claim: String,
    pub(super) name: String,
    pub(super) spec: PersistentVolumeSpec,
    /// The whole object, if it was just read from the API.
    #[serde(skip)]
    pub(super) object: Option<Arc<Object>>,
}

#[async_trait]
impl Kind for PersistentVolumeClaimVolumeSource {
    async fn prepare(&self, cx: &Context<'_>) -> Prepared {
        let access = if self.read_only == Some(true) { Access::ReadOnly } else { Access::Writable };
        prepare(cx, &self.claim_name, false, access).await
    }
}

#[async_trait]
impl Kind for EphemeralVolumeSource {
    async fn prepare(&self, cx: &Context<'_>) -> Prepared {
        let claim = format!("{}-{}", cx.pod.metadata.name.as_deref().unwrap_or_default(), cx.name);
        prepare(cx, &claim, true, Access::Writable).await
    }
}

/// Whether a container wants the volume as a block device.
pub(super) fn is_device(cx: &Context<'_>) -> bool {
    all_containers(spec_of(cx.pod))
        .any(|c| c.volume_devices.iter().flatten().any(|device| device.name == cx.name))
}

fn is_mounted(cx: &Context<'_>) -> bool {
    all_containers(spec_of(cx.pod))
        .any(|c| c.volume_mounts.iter().flatten().any(|mount| mount.name == cx.name))
}

async fn prepare(cx: &Context<'_>, claim: &str, is_own: bool, access: Access) -> Prepared {
    // A link is there whole or not at all, and nothing is removed through it.
    let note = cx.path("claim");
    if let Ok(path) = tokio::fs::read_link(&note).await {
        if let Err(error) = tokio::fs::metadata(&path).await {
            return Err(format!("path {path:?} of the volume cannot be used any more: {error}"));
        }
        return Ok((Place { path, access }, Box::new(|| Ok(()))));
    }
    // What the node mounts is mounted again after the machine's restart, from the same description.
    let (namespace, description) = (cx.namespace(), note.with_extension("json"));
    let bound = match notes::read(&description) {
        Some(bound) => bound,
        None => bound(cx, namespace, claim, is_own)
            .await
            .map_err(|why| format!("error processing PVC {namespace}/{claim}: {why}"))?,
    };
    let volume = &bound.spec;
    let is_remote = volume.csi.is_some() || volume.nfs.is_some();
    let kind = kind::of_persistent(volume)?;
    match volume.volume_mode.as_deref() == Some("Block") {
        true if is_mounted(cx) => {
            return Err("it has volumeMode Block, but is specified in volumeMounts".to_owned());
        }
        false if is_device(cx) => {
            return Err("it has volumeMode Filesystem, but is specified in volumeDevices".to_owned());
        }
        _ if !is_remote && volume.mount_options.iter().flatten().next().is_some() => {
            return Err(
                "mountOptions are not supported for this type: give them to the disk on the node".to_owned()
            );
        }
        _ => {}
    }
    let (Place { path, access: own }, step) = kind.prepare(&Context { bound: Some(&bound), ..*cx }).await?;
    let access = if own == Access::Writable { access } else { own };
    let place = Place { path: path.clone(), access };
    let step = move || {
        step()?;
        if bound.spec.local.is_some() {
            notes::write(&note.with_extension(LOCAL), &bound.name)?;
        }
        if is_remote {
            return notes::write(&description, &bound);
        }
        note.parent().map_or(Ok(()), std::fs::create_dir_all)?;
        std::os::unix::fs::symlink(path, note)
    };
    Ok((place, Box::new(step)))
}

/// What the claim with this note was set up as, at `path`. Blocks.
pub(super) fn identity(note: &Path, path: &Path, local_path_dir: &Path) -> Identity {
    if let Some(bound) = notes::read::<Bound>(&note.with_extension("json")) {
        return Identity { plugin: if bound.spec.nfs.is_some() { "nfs" } else { "csi" }, name: bound.name };
    }
    // Release 0.1 did not note the name, but the directory of a `local-path` volume has it.
    let directory = path.file_name().filter(|_| path.parent() == Some(local_path_dir));
    match notes::read(&note.with_extension(LOCAL)).or_else(|| Some(directory?.to_str()?.to_owned())) {
        Some(name) => Identity { plugin: "local-volume", name },
        None => Identity { plugin: "host-path", name: String::new() },
    }
}

/// The volume of a claim, where the two name each other and it is for this node.
async fn bound(cx: &Context<'_>, namespace: &str, name: &str, is_own: bool) -> Result<Bound, String> {
    let claim_name = name.to_owned();
    let claim = cx.get(&CLAIMS, namespace, name).await?;
    if claim.is_being_deleted() {
        return Err("PVC is being deleted".to_owned());
    }
    if is_own && claim.controller_ref().is_none_or(|owner| *owner.uid != *cx.uid) {
        return Err("it was not created for this pod (pod is not owner)".to_owned());
    }
    let claim = claim.to_value();
    let name = claim["spec"]["volumeName"].as_str().filter(|_| claim["status"]["phase"] == "Bound");
    let name = name.ok_or("PVC is not bound; `kubectl describe pvc` says what it waits for")?;
    let volume = cx.get(&VOLUMES, "", name).await?;
    let spec = volume.to_value()["spec"].take();
    if spec["claimRef"]["uid"] != claim["metadata"]["uid"] {
        return Err(format!("volume {name} belongs to another claim"));
    }
    if let Some(required) = spec["nodeAffinity"].get("required") {
        let node = cx.get(&NODES, "", &cx.set.config.node_name).await?;
        if !NodeSelector::from_value(required)
            .is_ok_and(|wanted| wanted.matches(node.name(), |key| node.label(key)))
        {
            return Err(format!("the node affinity of volume {name} does not match this node"));
        }
    }
    let spec = PersistentVolumeSpec::deserialize(spec).map_err(|error| error.to_string())?;
    Ok(Bound { claim: claim_name, name: name.to_owned(), spec, object: Some(volume) })
}

#[cfg(test)]
mod tests {
    #[test]
    fn format_1_is_read() {
        let text = r#"{"claim":"data","name":"pv","spec":{"nfs":{"path":"/srv","server":"192.0.2.1"}}}"#;
        assert!(crate::notes::tests::parse::<super::Bound>(text).unwrap().spec.nfs.is_some());
    }
}

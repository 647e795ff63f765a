//! The PersistentVolume that receives restored data, and the changes that put it on a node.

use super::inventory::{Claim, list_volumes};
use super::{VolumeError, decode_volume, volume_api};
use orlop_apimachinery::Object;
use orlop_apimachinery::local_path::{
    CREATE_ON, EXPECTS_DATA, FOLDER, LIMIT_ON, PROVISIONER, PersistentVolume, Phase, REMOVE_ON, RESTORING_ON,
    SELECTED_NODE,
};
use orlop_client::{Api, HttpsClient};
use orlop_types::prelude::*;
use serde::Deserialize;
use serde_json::{Value, json};
use std::sync::Arc;

const HOSTNAME: &str = "kubernetes.io/hostname";
/// With this annotation, a volume would not stay reserved for its PVC.
const BOUND_BY_CONTROLLER: &str = "pv.kubernetes.io/bound-by-controller";

/// What the cluster has under the name of a PVC, or of a PersistentVolume without one.
pub struct Destination {
    /// `NAMESPACE/NAME` for a PVC.
    pub(super) name: String,
    claim: Option<Arc<Object>>,
    /// The volume that is bound to the PVC, or reserved for it.
    pub(super) volume: Option<PersistentVolume>,
}

pub(super) async fn get_volume(
    client: &HttpsClient,
    name: &str,
) -> Result<Option<PersistentVolume>, VolumeError> {
    let object = volume_api(client).get_opt(name).await?;
    Ok(object.as_deref().map(decode_volume).transpose()?)
}

impl Destination {
    /// Looks up a PVC, given as `NAMESPACE/NAME`, or a PersistentVolume.
    ///
    /// # Errors
    /// If the API server fails, or the PVC cannot receive data.
    pub async fn find(client: &HttpsClient, name: &str) -> Result<Self, VolumeError> {
        let Some((namespace, claim_name)) = name.split_once('/') else {
            let volume = get_volume(client, name).await?;
            if volume.as_ref().is_some_and(PersistentVolume::is_being_reclaimed) {
                return Err(VolumeError::Terminating);
            }
            return Ok(Self { name: name.to_owned(), claim: None, volume });
        };

        let claim = Api::<Claim>::namespaced(client, namespace).undecoded().get_opt(claim_name).await?;
        if claim.as_deref().is_some_and(Object::is_being_deleted) {
            return Err(VolumeError::Terminating);
        }
        let mut found = Self { name: name.to_owned(), claim, volume: None };

        found.volume = match found.named_volume()? {
            Some(named) => get_volume(client, &named).await?,
            None => list_volumes(client).await?.into_iter().find(|volume| found.owns(volume)),
        };
        // Anyone can name a volume in a PVC.
        match &found.volume {
            Some(volume) if !found.owns(volume) => Err(VolumeError::Taken(volume.name().to_owned())),
            _ => Ok(found),
        }
    }

    /// Returns whether a PersistentVolume must be created for it.
    #[must_use]
    pub const fn is_missing(&self) -> bool {
        self.volume.is_none()
    }

    fn spec(&self) -> Result<Option<Claim>, VolumeError> {
        Ok(self.claim.as_deref().map(Claim::decode).transpose()?)
    }

    fn named_volume(&self) -> Result<Option<String>, VolumeError> {
        Ok(self.spec()?.map(|claim| claim.spec.volume_name).filter(|name| !name.is_empty()))
    }

    pub(super) fn owns(&self, volume: &PersistentVolume) -> bool {
        volume.claim().is_some_and(|reference| {
            let has_uid = self.claim.as_ref().is_some_and(|claim| claim.uid() == reference.uid);
            reference.to_string() == self.name && (reference.uid.is_empty() || has_uid)
        })
    }

    /// Returns the `claimRef` that reserves a volume for the PVC, or `None` if there is no PVC.
    pub(super) fn reference(&self) -> Option<Value> {
        let (namespace, name) = self.name.split_once('/')?;
        let uid = self.claim.as_ref().map(|claim| claim.uid());

        Some(json!({
            "apiVersion": "v1", "kind": "PersistentVolumeClaim", "namespace": namespace, "name": name, "uid": uid,
            "resourceVersion": null,
        }))
    }

    /// Returns the volume that the PVC had before it was deleted, if that is a directory which can be given to it again.
    pub(super) async fn released(
        &self,
        client: &HttpsClient,
        template: &PersistentVolume,
    ) -> Result<Option<PersistentVolume>, VolumeError> {
        // A new `local-path` volume gets a directory of its own.
        if template.provisioned_on().is_some() {
            return Ok(None);
        }
        let Some(volume) = get_volume(client, template.name()).await? else { return Ok(None) };

        let was_ours = volume.claim().is_none_or(|claim| claim.to_string() == self.name);
        if was_ours && volume.phase() != Phase::Bound {
            Ok(Some(volume))
        } else {
            Err(VolumeError::Taken(volume.name().to_owned()))
        }
    }

    /// Returns the name that a new volume must have, if any.
    pub(super) fn required_name(&self) -> Result<Option<String>, VolumeError> {
        if self.name.contains('/') { self.named_volume() } else { Ok(Some(self.name.clone())) }
    }

    /// Returns the manifest of a volume like `template` that is waiting for its data on `node`.
    pub(super) fn manifest(&self, template: &Value, new: &NewVolume<'_>) -> Result<Value, VolumeError> {
        let Template { metadata: TemplateMeta { labels, annotations }, spec } =
            Template::deserialize(template)?;
        let metadata = json!({"name": new.name, "labels": labels, "annotations": annotations});
        let mut manifest =
            json!({"apiVersion": "v1", "kind": "PersistentVolume", "spec": spec, "metadata": metadata});

        let view = PersistentVolume::from_value(template)?;
        merge(&mut manifest, &relocation(&view, new.name, new.node, new.directory)?);
        let metadata = json!({
            "labels": {REMOVE_ON: null},
            "annotations": {RESTORING_ON: new.node.name(), BOUND_BY_CONTROLLER: null},
            "finalizers": view.provisioned_on().map(|_| [PROVISIONER]),
        });
        merge(&mut manifest, &json!({"metadata": metadata}));

        match self.reference() {
            Some(reference) => merge(&mut manifest, &json!({"spec": {"claimRef": reference}})),
            // It has no PVC, so the policy `Delete` would remove it at once.
            None => merge(&mut manifest, &json!({"spec": {"persistentVolumeReclaimPolicy": "Retain"}})),
        }
        if let Some(claim) = self.spec()? {
            merge(&mut manifest, &json!({"spec": {"accessModes": claim.spec.access_modes}}));
        }
        Ok(manifest)
    }
}

/// What a new PersistentVolume copies from an earlier one. It stays JSON, so that no field is lost.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Template {
    metadata: TemplateMeta,
    spec: Value,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct TemplateMeta {
    labels: Value,
    annotations: Value,
}

/// Where a new PersistentVolume is.
pub(super) struct NewVolume<'a> {
    pub(super) name: &'a str,
    pub(super) node: &'a Object,
    /// The parent of a `local-path` volume's directory, if it is not the node's usual one.
    pub(super) directory: Option<&'a str>,
}

fn merge(target: &mut Value, patch: &Value) {
    json_patch::merge(target, patch);
    // A field of the template may be null too.
    if let Some(metadata) = target["metadata"].as_object_mut() {
        metadata.retain(|_, value| !value.is_null());
    }
}

/// Returns the merge patch that puts a volume on `node`. A volume that Orlop has not provisioned keeps its path.
pub(super) fn relocation(
    volume: &PersistentVolume,
    name: &str,
    node: &Object,
    directory: Option<&str>,
) -> Result<Value, VolumeError> {
    let hostname = node.label(HOSTNAME).unwrap_or(node.name());
    let here = json!({"key": HOSTNAME, "operator": "In", "values": [hostname]});
    let affinity = json!({"required": {"nodeSelectorTerms": [{"matchExpressions": [here]}]}});
    let mut patch =
        json!({"metadata": {"annotations": {EXPECTS_DATA: node.name()}}, "spec": {"nodeAffinity": affinity}});

    if volume.provisioned_on().is_some() {
        let usual =
            node.annotation(FOLDER).ok_or_else(|| VolumeError::NoDirectory(node.name().to_owned()))?;
        let labels = json!({CREATE_ON: "", LIMIT_ON: volume.label(LIMIT_ON).map(|_| node.name())});
        let metadata = json!({"labels": labels, "annotations": {SELECTED_NODE: node.name()}});

        let path = format!("{}/{name}", directory.unwrap_or(&usual));
        patch = json!({"metadata": metadata, "spec": {"nodeAffinity": affinity, "local": {"path": path}}});
    }
    Ok(patch)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_volume_is_reserved_for_its_claim_and_never_starts_empty() {
        let template = json!({
            "metadata": {
                "name": "old", "uid": "1", "labels": {CREATE_ON: "lost", LIMIT_ON: "lost", REMOVE_ON: "lost"},
                "annotations": {"pv.kubernetes.io/provisioned-by": PROVISIONER, SELECTED_NODE: "lost"},
            },
            "spec": {"local": {"path": "/old/old"}, "claimRef": {"namespace": "a", "name": "b", "uid": "deleted"}},
        });
        let node =
            Object::from_value(&json!({"metadata": {"name": "n", "annotations": {FOLDER: "/volumes"}}}))
                .unwrap();
        let destination = Destination { name: "a/b".to_owned(), claim: None, volume: None };

        let manifest = destination
            .manifest(&template, &NewVolume { name: "new", node: &node, directory: None })
            .unwrap();
        let volume = PersistentVolume::from_value(&manifest).unwrap();

        assert!(destination.owns(&volume) && volume.uid().is_empty());
        assert_eq!((volume.directory(), volume.provisioned_on()), (Some("/volumes/new"), Some("n")));
        assert_eq!(manifest["metadata"]["labels"], json!({CREATE_ON: "", LIMIT_ON: "n"}));
        assert_eq!(volume.annotation(RESTORING_ON), Some("n"));
    }
}

//! Provisions and attaches volumes, like the controller side of a CSI driver. Nodes do the rest.

use super::nodes::{CLOUD_LABEL, Node};
use super::{Loops, Requeue};
use crate::api::{ATTACHMENTS, CLAIMS, CLASSES, NODES, VOLUMES, has_finalizer};
use crate::provider::{Attached, Disk, Incomplete};
use orlop_apimachinery::json::{list, text};
use orlop_apimachinery::quantity::{Format, Quantity};
use orlop_apimachinery::{Gvr, Object};
use orlop_client::ResourceRef;
use serde_json::{Value, json};
use std::sync::Arc;

static CLAIM: (&Gvr, &str) = (&CLAIMS, "PersistentVolumeClaim");
const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
const FS_TYPE: &str = "csi.storage.k8s.io/fstype";
/// The VolumeAttachment annotation that records the instance, for use after its Node is deleted.
const INSTANCE: &str = "csi.alpha.kubernetes.io/node-id";

fn annotation(object: &Object, key: &str) -> String {
    object.annotation(key).unwrap_or_default()
}

/// Whether a claim waits for a volume of this provisioner.
pub(super) fn waits_for(claim: &Object, provisioner: &str) -> bool {
    !claim.is_being_deleted()
        && text(&claim.value_at("spec")["volumeName"]).is_empty()
        && annotation(claim, "volume.kubernetes.io/storage-provisioner") == provisioner
}

/// Returns why a disk cannot satisfy a claim.
fn refusal(spec: &Value) -> Option<&'static str> {
    if list(&spec["accessModes"]).iter().any(|mode| text(mode).ends_with("Many")) {
        return Some(
            "a disk can be attached to only one node at a time: request ReadWriteOnce, or use another StorageClass",
        );
    }
    let more = ["selector", "dataSourceRef", "dataSource", "volumeAttributesClassName"];
    more.iter().any(|field| !spec[field].is_null()).then_some(
        "a new disk has no labels, data or attributes: omit selector, dataSource and volumeAttributesClassName",
    )
}

impl Loops {
    /// Returns the instance ID of a node.
    async fn instance_of(&self, name: &str) -> Result<String, Incomplete> {
        match self.api.get(&NODES, "", name).await?.map(|node| Node::of(&node)) {
            Some(node) if node.cloud == self.name() && !node.id.is_empty() => Ok(node.id),
            _ => Err(Incomplete::Failed(format!(
                "the node {name} is not an instance of the cloud {}",
                self.name()
            ))),
        }
    }

    /// Reconciles a claim. Its finalizer is held from before the disk is created until a PersistentVolume represents
    /// the disk.
    pub(super) async fn claim(&self, namespace: &str, name: &str) -> Requeue {
        let Some(mut claim) = self.api.get(&CLAIMS, namespace, name).await? else { return Ok(None) };
        let name = format!("pvc-{}", claim.uid());
        if self.api.get(&VOLUMES, "", &name).await?.is_none() {
            if waits_for(&claim, &self.domain) {
                let made = self.make(&mut claim, &name).await;
                self.report_failure(CLAIM, &claim, "ProvisioningFailed", made)?;
            } else if has_finalizer(&claim, &self.mark) && claim.value_at("spec")["volumeName"] != name {
                let deleted =
                    self.provider.call::<()>("deleteVolume", json!({ "name": name, "id": "" })).await;
                self.report_failure(CLAIM, &claim, "VolumeFailedDelete", deleted)?;
            }
        }
        self.api.set_finalizer(&CLAIMS, &claim, &self.mark, false).await?;
        Ok(None)
    }

    async fn make(&self, claim: &mut Arc<Object>, name: &str) -> Result<(), Incomplete> {
        let spec = claim.value_at("spec");
        if let Some(why) = refusal(&spec) {
            return Err(Incomplete::Failed(why.to_owned()));
        }
        let class = self.api.get(&CLASSES, "", text(&spec["storageClassName"])).await?;
        let class = class
            .ok_or_else(|| Incomplete::Failed("the claim's StorageClass does not exist".to_owned()))?
            .to_value();
        let instance = match annotation(claim, SELECTED_NODE).as_str() {
            "" if class["volumeBindingMode"] == "WaitForFirstConsumer" => {
                return Err(Incomplete::Wait("waiting for the scheduler to select a node".to_owned()));
            }
            "" => String::new(),
            node if self.api.get(&NODES, "", node).await?.is_none() => {
                // The scheduler then chooses again.
                self.api
                    .patch(&CLAIMS, claim, json!({ "metadata": { "annotations": { SELECTED_NODE: null } } }))
                    .await?;
                return Err(Incomplete::Failed(format!("the node {node} no longer exists")));
            }
            node => self.instance_of(node).await?,
        };
        let mut parameters = class["parameters"].as_object().cloned().unwrap_or_default();
        let fs_type = parameters.remove(FS_TYPE).unwrap_or_else(|| "ext4".into());
        let bytes =
            Quantity::parse(text(&spec["resources"]["requests"]["storage"])).map_or(0, Quantity::value);
        *claim = self.api.set_finalizer(&CLAIMS, claim, &self.mark, true).await?;
        let fields = json!({ "name": name, "bytes": bytes, "instance": instance, "parameters": parameters });
        let mut disk: Disk = self.provider.call("createVolume", fields).await?;
        if disk.bytes < bytes {
            return Err(Incomplete::Failed(format!(
                "the volume {} has {} bytes, less than requested",
                disk.id, disk.bytes
            )));
        }
        disk.topology.insert(CLOUD_LABEL.to_owned(), self.name().to_owned());
        let within = |(key, value)| json!({ "key": key, "operator": "In", "values": [value] });
        let terms = json!([{ "matchExpressions": disk.topology.iter().map(within).collect::<Vec<_>>() }]);
        let volume = json!({
            "apiVersion": "v1", "kind": "PersistentVolume",
            "metadata": { "name": name, "finalizers": [self.mark],
                "annotations": { "pv.kubernetes.io/provisioned-by": self.domain } },
            "spec": {
                "accessModes": spec["accessModes"], "volumeMode": spec["volumeMode"],
                "capacity": { "storage": Quantity::new(disk.bytes, Format::BinarySi).to_string() },
                "claimRef": { "apiVersion": "v1", "kind": CLAIM.1, "namespace": claim.namespace(),
                    "name": claim.name(), "uid": claim.uid() },
                "csi": { "driver": self.domain, "volumeHandle": disk.id, "fsType": fs_type },
                "nodeAffinity": { "required": { "nodeSelectorTerms": terms } },
                "persistentVolumeReclaimPolicy": class["reclaimPolicy"], "mountOptions": class["mountOptions"],
                "storageClassName": spec["storageClassName"],
            },
        });
        self.api.create(ResourceRef::new(&VOLUMES, "", ""), &volume).await?;
        self.record(
            CLAIM,
            claim,
            "Normal",
            "ProvisioningSucceeded",
            format!("Successfully provisioned volume {name}"),
        );
        Ok(())
    }

    /// Reconciles a PersistentVolume. Its finalizer is held until the disk is detached, and deleted if the reclaim
    /// policy requires that.
    pub(super) async fn volume(&self, name: &str) -> Requeue {
        let volume = self.api.get(&VOLUMES, "", name).await?;
        let Some(volume) = volume.filter(|it| has_finalizer(it, &self.mark)) else { return Ok(None) };
        let (spec, status) = (volume.value_at("spec"), volume.value_at("status"));
        let is_spent = status["phase"] == "Released" && spec["persistentVolumeReclaimPolicy"] == "Delete";
        if !is_spent && (!volume.is_being_deleted() || status["phase"] == "Bound") {
            return Ok(None);
        }
        let attachments = self.api.0.list(&ATTACHMENTS, &orlop_client::ListOptions::default()).await?.items;
        if attachments.iter().any(|one| one.value_at("spec")["source"]["persistentVolumeName"] == name) {
            return Err(Incomplete::Wait("the volume is still attached".to_owned()));
        }
        if is_spent {
            let fields = json!({ "name": name, "id": spec["csi"]["volumeHandle"] });
            let deleted = self.provider.call::<()>("deleteVolume", fields).await;
            self.report_failure((&VOLUMES, "PersistentVolume"), &volume, "VolumeFailedDelete", deleted)?;
            if !volume.is_being_deleted() {
                self.api.delete(&VOLUMES, &volume).await?;
            }
        }
        if let Some(now) = self.api.get(&VOLUMES, "", name).await?.filter(|now| now.uid() == volume.uid()) {
            self.api.set_finalizer(&VOLUMES, &now, &self.mark, false).await?;
        }
        Ok(None)
    }

    pub(super) async fn attachment(&self, name: &str) -> Requeue {
        let Some(attachment) = self.api.get(&ATTACHMENTS, "", name).await? else { return Ok(None) };
        let (field, result) = if attachment.is_being_deleted() {
            ("detachError", self.detach(&attachment).await)
        } else {
            ("attachError", self.attach(&attachment).await)
        };
        if let Err(Incomplete::Failed(why)) = &result {
            self.api.set_status(&ATTACHMENTS, &attachment, json!({ field: { "message": why } })).await?;
        }
        result.map(|()| None)
    }

    /// Returns the provider's ID of an attachment's volume.
    async fn disk_of(&self, attachment: &Object) -> Result<Option<Value>, Incomplete> {
        let spec = attachment.value_at("spec");
        let volume = self.api.get(&VOLUMES, "", text(&spec["source"]["persistentVolumeName"])).await?;
        let csi = volume.map(|volume| volume.value_at("spec")["csi"].take());
        Ok(csi.filter(|csi| csi["driver"] == self.domain).map(|mut csi| csi["volumeHandle"].take()))
    }

    async fn attach(&self, attachment: &Arc<Object>) -> Result<(), Incomplete> {
        if attachment.value_at("status")["attached"] == true {
            return Ok(());
        }
        let id = self.disk_of(attachment).await?;
        let id = id.ok_or_else(|| {
            Incomplete::Failed("the attachment's PersistentVolume does not exist".to_owned())
        })?;
        let instance = self.instance_of(text(&attachment.value_at("spec")["nodeName"])).await?;
        let mut noted = attachment.clone();
        if annotation(&noted, INSTANCE) != instance {
            let patch = json!({ "metadata": { "annotations": { INSTANCE: instance } } });
            noted = self.api.patch(&ATTACHMENTS, &noted, patch).await?;
        }
        self.api.set_finalizer(&ATTACHMENTS, &noted, &self.mark, true).await?;
        let Attached { device } =
            self.provider.call("attachVolume", json!({ "id": id, "instance": instance })).await?;
        let status =
            json!({ "attached": true, "attachError": null, "attachmentMetadata": { "devicePath": device } });
        self.api.set_status(&ATTACHMENTS, attachment, status).await?;
        Ok(())
    }

    async fn detach(&self, attachment: &Arc<Object>) -> Result<(), Incomplete> {
        if has_finalizer(attachment, &self.mark)
            && let Some(id) = self.disk_of(attachment).await?
        {
            let fields = json!({ "id": id, "instance": annotation(attachment, INSTANCE) });
            self.provider.call::<()>("detachVolume", fields).await?;
        }
        self.api.set_finalizer(&ATTACHMENTS, attachment, &self.mark, false).await?;
        Ok(())
    }
}

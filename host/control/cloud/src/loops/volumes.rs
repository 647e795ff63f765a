//! Provisions and deletes volumes, like the controller side of a CSI driver.

use super::nodes::{CLOUD_LABEL, Node};
use super::{Loops, Requeue, reference};
use crate::provider::{Disk, Incomplete};
use orlop_apimachinery::quantity::{Format, Quantity};
use orlop_client::{DeleteOptions, ListOptions, Patch};
use orlop_types::core::v1::{PersistentVolume, PersistentVolumeClaim, PersistentVolumeClaimSpec};
use orlop_types::prelude::*;
use orlop_types::rules;
use orlop_types::storage::v1::{StorageClass, VolumeAttachment};
use serde_json::{Value, json};

const CLAIM: &str = "PersistentVolumeClaim";
const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
const FS_TYPE: &str = "csi.storage.k8s.io/fstype";

/// Whether a claim waits for a volume of this provisioner.
pub(super) fn waits_for(claim: &PersistentVolumeClaim, provisioner: &str) -> bool {
    !claim.is_being_deleted()
        && claim.spec().volume_name.as_deref().unwrap_or_default().is_empty()
        && claim.annotation("volume.kubernetes.io/storage-provisioner") == Some(provisioner)
}

/// Returns why a disk cannot satisfy a claim.
fn refusal(spec: &PersistentVolumeClaimSpec) -> Option<&'static str> {
    if spec.access_modes.iter().flatten().any(|mode| mode.ends_with("Many")) {
        return Some(
            "a disk can be attached to only one node at a time: request ReadWriteOnce, or use another StorageClass",
        );
    }

    let asks_for_more = spec.selector.is_some()
        || spec.data_source_ref.is_some()
        || spec.data_source.is_some()
        || spec.volume_attributes_class_name.is_some();
    asks_for_more.then_some(
        "a new disk has no labels, data or attributes: omit selector, dataSource and volumeAttributesClassName",
    )
}

fn requested_bytes(spec: &PersistentVolumeClaimSpec) -> i64 {
    let requests = spec.resources.as_ref().and_then(|resources| resources.requests.as_ref());
    requests.and_then(|requests| rules::quantity(requests.get("storage")?)).map_or(0, Quantity::value)
}

impl Loops {
    /// Reconciles a claim. Its finalizer is held from before the disk is created until a PersistentVolume represents
    /// the disk.
    pub(super) async fn claim(&self, namespace: &str, name: &str) -> Requeue {
        let Some(mut claim) = self.api::<PersistentVolumeClaim>().within(namespace).get_opt(name).await?
        else {
            return Ok(None);
        };

        let name = format!("pvc-{}", claim.uid());
        if self.api::<PersistentVolume>().undecoded().get_opt(&name).await?.is_none() {
            if waits_for(&claim, &self.domain) {
                let made = self.make(&mut claim, &name).await;
                self.report_failure(reference(CLAIM, &claim), "ProvisioningFailed", made)?;
            } else if self.holds(&claim) && claim.spec().volume_name.as_ref() != Some(&name) {
                let deleted =
                    self.provider.call::<()>("deleteVolume", json!({ "name": name, "id": "" })).await;
                self.report_failure(reference(CLAIM, &claim), "VolumeFailedDelete", deleted)?;
            }
        }

        self.release(&claim).await?;
        Ok(None)
    }

    async fn make(&self, claim: &mut PersistentVolumeClaim, name: &str) -> Result<(), Incomplete> {
        if let Some(why) = refusal(claim.spec()) {
            return Err(Incomplete::Failed(why.to_owned()));
        }
        let class_name = claim.spec().storage_class_name.as_deref().unwrap_or_default();
        let Some(class) = self.api::<StorageClass>().get_opt(class_name).await? else {
            return Err(Incomplete::Failed("the claim's StorageClass does not exist".to_owned()));
        };

        let instance = self.selected_instance(claim, &class).await?;
        let bytes = requested_bytes(claim.spec());
        let mut parameters = class.parameters.clone().unwrap_or_default();
        parameters.remove(FS_TYPE);

        self.hold(claim).await?;
        let fields = json!({ "name": name, "bytes": bytes, "instance": instance, "parameters": parameters });
        let disk: Disk = self.provider.call("createVolume", fields).await?;
        if disk.bytes < bytes {
            return Err(Incomplete::Failed(format!(
                "the volume {} has {} bytes, less than requested",
                disk.id, disk.bytes
            )));
        }

        self.api::<PersistentVolume>().create(&self.represent(disk, name, claim, &class)).await?;
        let message = format!("Successfully provisioned volume {name}");
        self.record(reference(CLAIM, claim), "Normal", "ProvisioningSucceeded", &message);
        Ok(())
    }

    /// Returns the instance that will use a claim's disk, or an empty string if the class does not wait for one.
    async fn selected_instance(
        &self,
        claim: &PersistentVolumeClaim,
        class: &StorageClass,
    ) -> Result<String, Incomplete> {
        let Some(node) = claim.annotation(SELECTED_NODE).filter(|node| !node.is_empty()) else {
            if class.volume_binding_mode.as_deref() == Some("WaitForFirstConsumer") {
                return Err(Incomplete::Wait("waiting for the scheduler to select a node".to_owned()));
            }
            return Ok(String::new());
        };
        if self.api::<Node>().undecoded().get_opt(node).await?.is_some() {
            return self.instance_of(node).await;
        }

        // The scheduler then chooses again.
        let patch = Patch::merge(json!({ "metadata": { "annotations": { SELECTED_NODE: null } } }));
        let claims = self.api::<PersistentVolumeClaim>().within(claim.namespace());
        claims.patch(claim.name(), patch.if_unchanged(claim.resource_version())).await?;
        Err(Incomplete::Failed(format!("the node {node} no longer exists")))
    }

    /// Returns the PersistentVolume of a new disk.
    fn represent(
        &self,
        mut disk: Disk,
        name: &str,
        claim: &PersistentVolumeClaim,
        class: &StorageClass,
    ) -> Value {
        disk.topology.insert(CLOUD_LABEL.to_owned(), self.name().to_owned());
        let within = |(key, value)| json!({ "key": key, "operator": "In", "values": [value] });
        let terms = json!([{ "matchExpressions": disk.topology.iter().map(within).collect::<Vec<_>>() }]);

        let fs_type =
            class.parameters.as_ref().and_then(|all| all.get(FS_TYPE)).map_or("ext4", String::as_str);
        let spec = claim.spec();
        json!({
            "apiVersion": "v1", "kind": "PersistentVolume",
            "metadata": { "name": name, "finalizers": [self.mark],
                "annotations": { "pv.kubernetes.io/provisioned-by": self.domain } },
            "spec": {
                "accessModes": spec.access_modes, "volumeMode": spec.volume_mode,
                "capacity": { "storage": Quantity::new(disk.bytes, Format::BinarySi).to_string() },
                "claimRef": { "apiVersion": "v1", "kind": CLAIM, "namespace": claim.namespace(),
                    "name": claim.name(), "uid": claim.uid() },
                "csi": { "driver": self.domain, "volumeHandle": disk.id, "fsType": fs_type },
                "nodeAffinity": { "required": { "nodeSelectorTerms": terms } },
                "persistentVolumeReclaimPolicy": class.reclaim_policy, "mountOptions": class.mount_options,
                "storageClassName": spec.storage_class_name,
            },
        })
    }

    /// Reconciles a PersistentVolume. Its finalizer is held until the disk is detached, and deleted if the reclaim
    /// policy requires that.
    pub(super) async fn volume(&self, name: &str) -> Requeue {
        let volumes = self.api::<PersistentVolume>();
        let Some(volume) = volumes.get_opt(name).await?.filter(|it| self.holds(it)) else { return Ok(None) };

        let phase = volume.status().phase.as_deref();
        let policy = volume.spec().persistent_volume_reclaim_policy.as_deref();
        let is_spent = phase == Some("Released") && policy == Some("Delete");
        if !is_spent && (!volume.is_being_deleted() || phase == Some("Bound")) {
            return Ok(None);
        }

        for attachment in self.api::<VolumeAttachment>().list_each(&ListOptions::default()).await? {
            if attachment?.spec.source.persistent_volume_name.as_deref() == Some(name) {
                return Err(Incomplete::Wait("the volume is still attached".to_owned()));
            }
        }

        if is_spent {
            let id = volume.spec().csi.as_ref().map(|csi| &csi.volume_handle);
            let deleted = self.provider.call::<()>("deleteVolume", json!({ "name": name, "id": id })).await;
            self.report_failure(reference("PersistentVolume", &volume), "VolumeFailedDelete", deleted)?;

            if !volume.is_being_deleted() {
                volumes.delete_with(name, &DeleteOptions::if_uid(volume.uid())).await?;
            }
        }

        if let Some(current) = volumes.get_opt(name).await?.filter(|current| current.uid() == volume.uid()) {
            self.release(&current).await?;
        }
        Ok(None)
    }
}

//! Attaches volumes to instances, like the controller side of a CSI driver. Nodes do the rest.

use super::nodes::Node;
use super::{Loops, Requeue};
use crate::provider::{Attached, Incomplete};
use orlop_client::Patch;
use orlop_types::core::v1::PersistentVolume;
use orlop_types::prelude::*;
use orlop_types::storage::v1::VolumeAttachment;
use serde_json::{Value, json};

/// The VolumeAttachment annotation that records the instance, for use after its Node is deleted.
const INSTANCE: &str = "csi.alpha.kubernetes.io/node-id";

impl Loops {
    /// Returns the instance ID of a node.
    pub(super) async fn instance_of(&self, name: &str) -> Result<String, Incomplete> {
        let node = self.api::<Node>().get_opt(name).await?.filter(|node| node.cloud() == self.name());
        let id = node.as_ref().map(Node::provider_id).filter(|id| !id.is_empty());

        id.map(str::to_owned).ok_or_else(|| {
            Incomplete::Failed(format!("the node {name} is not an instance of the cloud {}", self.name()))
        })
    }

    pub(super) async fn attachment(&self, name: &str) -> Requeue {
        let Some(mut attachment) = self.api::<VolumeAttachment>().get_opt(name).await? else {
            return Ok(None);
        };

        let (field, result) = if attachment.is_being_deleted() {
            ("detachError", self.detach(&attachment).await)
        } else {
            ("attachError", self.attach(&mut attachment).await)
        };
        if let Err(Incomplete::Failed(why)) = &result {
            self.set_attachment_status(&attachment, json!({ field: { "message": why } })).await?;
        }
        result.map(|()| None)
    }

    async fn set_attachment_status(
        &self,
        attachment: &VolumeAttachment,
        status: Value,
    ) -> Result<(), Incomplete> {
        let patch = Patch::merge(json!({ "status": status })).if_uid(attachment.uid());
        self.api::<VolumeAttachment>().patch_status(attachment.name(), patch).await?;
        Ok(())
    }

    /// Returns the provider's ID of an attachment's volume.
    async fn disk_of(&self, attachment: &VolumeAttachment) -> Result<Option<String>, Incomplete> {
        let name = attachment.spec.source.persistent_volume_name.as_deref().unwrap_or_default();
        let csi = self.api::<PersistentVolume>().get_opt(name).await?.and_then(|volume| volume.spec?.csi);
        Ok(csi.filter(|csi| csi.driver == self.domain).map(|csi| csi.volume_handle))
    }

    async fn attach(&self, attachment: &mut VolumeAttachment) -> Result<(), Incomplete> {
        if attachment.status().attached {
            return Ok(());
        }
        let Some(id) = self.disk_of(attachment).await? else {
            return Err(Incomplete::Failed("the attachment's PersistentVolume does not exist".to_owned()));
        };

        let instance = self.instance_of(&attachment.spec.node_name).await?;
        if attachment.annotation(INSTANCE) != Some(&instance) {
            let patch = Patch::merge(json!({ "metadata": { "annotations": { INSTANCE: instance } } }));
            let patch = patch.if_unchanged(attachment.resource_version());
            let stored = self.api::<VolumeAttachment>().patch(attachment.name(), patch).await?;
            *attachment = VolumeAttachment::decode(&stored)?;
        }
        self.hold(attachment).await?;

        let Attached { device } =
            self.provider.call("attachVolume", json!({ "id": id, "instance": instance })).await?;
        let status =
            json!({ "attached": true, "attachError": null, "attachmentMetadata": { "devicePath": device } });
        self.set_attachment_status(attachment, status).await
    }

    async fn detach(&self, attachment: &VolumeAttachment) -> Result<(), Incomplete> {
        if self.holds(attachment)
            && let Some(id) = self.disk_of(attachment).await?
        {
            let fields = json!({ "id": id, "instance": attachment.annotation(INSTANCE).unwrap_or_default() });
            self.provider.call::<()>("detachVolume", fields).await?;
        }

        self.release(attachment).await?;
        Ok(())
    }
}

//! Reads and updates the volume fields of a node's status.

use orlop_sdk::apimachinery::json::items;
use orlop_sdk::controller::{Meta, Write};
use orlop_sdk::serde_json::{Value, json};
use orlop_storage::Csi;
use serde::Deserialize;

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Node {
    pub(crate) metadata: Meta,
    spec: Value,
    status: Value,
}

fn unique_name(csi: &Csi) -> String {
    format!("kubernetes.io/csi/{}^{}", csi.driver, csi.volume_handle)
}

impl Node {
    /// Whether the node delegates attachment to this controller.
    pub(crate) fn is_managed(&self) -> bool {
        self.metadata.annotation("volumes.kubernetes.io/controller-managed-attach-detach").is_some()
    }

    /// Whether the volume must stay, because the node may still write to it.
    pub(crate) fn holds(&self, csi: &Csi, is_late: bool) -> bool {
        let name = unique_name(csi);
        let is_ready =
            items(&self.status["conditions"]).any(|c| c["type"] == "Ready" && c["status"] == "True");
        items(&self.status["volumesInUse"]).any(|used| *used == name)
            && (is_ready || !is_late)
            && !items(&self.spec["taints"]).any(|taint| taint["key"] == "node.kubernetes.io/out-of-service")
    }

    /// Records in the node's status whether the volume is attached, unless it is already correct.
    pub(crate) fn report(&self, csi: &Csi, is_attached: bool) -> Option<Write> {
        let own = json!({"name": unique_name(csi), "devicePath": ""});
        let (told, mut all): (Vec<&Value>, _) =
            items(&self.status["volumesAttached"]).partition(|v| v["name"] == own["name"]);
        if told.is_empty() != is_attached {
            return None;
        }
        all.extend(is_attached.then_some(&own));
        let write = Write::patch("v1", "nodes", &self.metadata, json!({"status": {"volumesAttached": all}}));
        Some(write.subresource("status").at_revision(&self.metadata))
    }
}

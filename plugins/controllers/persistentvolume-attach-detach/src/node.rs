//! What a node says of its volumes, and is told.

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

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn unique_name(csi: &Csi) -> String {
    format!("kubernetes.io/csi/{}^{}", csi.driver, csi.volume_handle)
}

impl Node {
    /// Whether it leaves attaching to this controller.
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

    /// Says in its status whether the volume is attached, unless it stands there.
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

//! Publishes the key and the state of the WireGuard device on this node's Node.

use super::WireGuardStatus;
use crate::route_controller::{NODES, RETRY};
use orlop_apimachinery::Object;
use orlop_apimachinery::json::items;
use orlop_apimachinery::node_network::{WIREGUARD_KEY, WIREGUARD_READY};
use orlop_client::{ApiClient, ApiError, Informer, ListOptions, PatchType, ResourceRef, WriteOptions};
use serde_json::json;
use std::sync::Arc;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

/// Keeps the Node up to date until `cancel`, also if it is registered again or someone else changes it.
pub(crate) async fn run(
    client: Arc<dyn ApiClient>,
    name: Arc<str>,
    mut status: watch::Receiver<WireGuardStatus>,
    cancel: CancellationToken,
) {
    let changed = Arc::new(Notify::new());
    let notify = changed.clone();
    let own = ListOptions { field_selector: format!("metadata.name={name}"), ..ListOptions::default() };
    let informer =
        Informer::new(client.clone(), NODES, own).with_handler(Box::new(move |_| notify.notify_one()));
    let (nodes, watch) = informer.start(cancel.clone());
    let work = async {
        loop {
            tokio::select! {
                () = changed.notified() => {}
                Ok(()) = status.changed() => {}
            }
            let (Some(node), current) = (nodes.get("", &name), status.borrow().clone()) else { continue };
            if let Err(error) = publish(&*client, &node, current).await {
                tracing::warn!(%error, "cannot publish this node's WireGuard key and state; retrying");
                tokio::time::sleep(RETRY).await;
                changed.notify_one();
            }
        }
    };
    tokio::join!(watch, cancel.run_until_cancelled(work));
}

async fn publish(client: &dyn ApiClient, node: &Object, current: WireGuardStatus) -> Result<(), ApiError> {
    let nodes = NODES;
    let (at, options) = (ResourceRef::new(&nodes, "", node.name()), WriteOptions::default());
    let key = current.public_key.as_ref().map(super::PublicKey::as_str);
    if key != node.annotation(WIREGUARD_KEY).as_deref() {
        let patch = json!({"metadata": {"annotations": {WIREGUARD_KEY: key}}});
        client.patch(at, PatchType::Merge, patch.to_string().into(), &options).await?;
    }
    let (status, reason, message) = match &current.problem {
        Some((reason, message)) => ("False", *reason, message.as_str()),
        None if key.is_some() => ("True", "DeviceReady", "pod traffic to other nodes is encrypted"),
        None => return Ok(()),
    };
    let stored = node.to_value();
    let old = items(&stored["status"]["conditions"])
        .find(|it| it["type"] == WIREGUARD_READY && it["status"] == status);
    if old.is_some_and(|old| old["message"] == message) {
        return Ok(());
    }
    let now = json!(format!("{:.0}", jiff::Timestamp::now()));
    let patch = json!({"status": {"conditions": [{
        "type": WIREGUARD_READY, "status": status, "reason": reason, "message": message,
        "lastHeartbeatTime": now, "lastTransitionTime": old.map_or(&now, |old| &old["lastTransitionTime"]),
    }]}});
    client
        .patch(at.subresource("status"), PatchType::StrategicMerge, patch.to_string().into(), &options)
        .await
        .map(drop)
}

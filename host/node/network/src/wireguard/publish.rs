//! Publishes the key and the state of the WireGuard device on this node's Node.

use super::WireGuardStatus;
use crate::route_controller::RETRY;
use orlop_apimachinery::Object;
use orlop_apimachinery::node_network::{WIREGUARD_KEY, WIREGUARD_READY};
use orlop_client::{Api, ApiClient, ApiError, Informer, ListOptions, Patch};
use orlop_types::core::v1::Node;
use orlop_types::prelude::*;
use orlop_types::resources::NODES;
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
    let informer = Informer::new(client.clone(), NODES.clone(), own)
        .with_handler(Box::new(move |_| notify.notify_one()));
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
    let nodes = Api::<Node>::all(client);
    let key = current.public_key.as_ref().map(super::PublicKey::as_str);
    if key != node.annotation(WIREGUARD_KEY).as_deref() {
        let patch = json!({"metadata": {"annotations": {WIREGUARD_KEY: key}}});
        nodes.patch(node.name(), Patch::merge(patch)).await?;
    }

    let (status, reason, message) = match &current.problem {
        Some((reason, message)) => ("False", *reason, message.as_str()),
        None if key.is_some() => ("True", "DeviceReady", "pod traffic to other nodes is encrypted"),
        None => return Ok(()),
    };
    let stored = Node::decode(node)?;
    let old = stored.condition(WIREGUARD_READY).filter(|old| old.status == status);
    if old.as_ref().is_some_and(|old| old.message == message) {
        return Ok(());
    }

    let now = jiff::Timestamp::now();
    let since = old.map_or(Some(now), |old| old.last_transition_time);
    let in_seconds = |time: jiff::Timestamp| format!("{time:.0}");
    let patch = json!({"status": {"conditions": [{
        "type": WIREGUARD_READY, "status": status, "reason": reason, "message": message,
        "lastHeartbeatTime": in_seconds(now), "lastTransitionTime": since.map(in_seconds),
    }]}});
    nodes.patch_status(node.name(), Patch::strategic(patch)).await.map(drop)
}

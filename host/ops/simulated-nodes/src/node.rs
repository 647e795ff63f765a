//! Keeps the status and the Lease of each simulated Node current.

pub(crate) mod draft;
pub(crate) mod status;
pub(crate) mod template;

use crate::controller::{BY_ADDRESS, Context, Synced};
use crate::{addresses, annotations, events};
use draft::NodeDraft;
use jiff::Timestamp;
use orlop_apimachinery::{ErrorChain, Object};
use orlop_client::Patch;
use orlop_types::coordination::v1::Lease;
use orlop_types::core::v1::NodeAddress;
use orlop_types::prelude::*;
use orlop_types::resources::NODES;
use orlop_types::{kind, nullable};
use serde::Deserialize;
use serde_json::json;
use std::net::Ipv4Addr;
use std::time::Duration;

/// Twice a kubelet's interval, because these are the only writes of an idle cluster.
const LEASE_INTERVAL: Duration = Duration::from_secs(20);
const LEASE_NAMESPACE: &str = "kube-node-lease";

/// The addresses of a Node, which each sync of a pod needs.
#[derive(Default, Deserialize)]
#[serde(default)]
struct NodeAddresses {
    status: AddressStatus,
}

kind!(NodeAddresses, NODES);

#[derive(Default, Deserialize)]
#[serde(default)]
struct AddressStatus {
    #[serde(deserialize_with = "nullable")]
    addresses: Vec<NodeAddress>,
}

pub(crate) fn address(node: &Object) -> Option<Ipv4Addr> {
    match NodeAddresses::decode(node) {
        Ok(view) => view.status.addresses.iter().find_map(|entry| addresses::NODES.read(&entry.address)),
        Err(error) => {
            tracing::warn!(error = %ErrorChain(&error), "cannot simulate a node");
            None
        }
    }
}

/// Returns the address of a node that has started and has not failed.
pub(crate) fn working_address(node: &Object) -> Option<Ipv4Addr> {
    address(node).filter(|_| node.annotation(annotations::READY).as_deref() != Some("false"))
}

pub(crate) fn allocate_address(context: &Context) -> Ipv4Addr {
    context.node_addresses.allocate(|address| !context.nodes.by_index(BY_ADDRESS, address).is_empty())
}

pub(crate) async fn sync(context: &Context, object: &Object) -> Synced {
    let old = NodeDraft::decode(object)?;
    if let Err(error) = annotations::check_node(&old.metadata.annotations) {
        let event = events::warning("InvalidAnnotation", error.to_string());
        context.events.record(events::about("Node", object, event));
    }

    // A Node that was created from a copy of another one arrives with that node's address.
    let is_first_user = |address: &Ipv4Addr| {
        let users = context.nodes.by_index(BY_ADDRESS, &address.to_string());
        users.iter().all(|it| {
            it.name() == object.name() || it.meta().resource_version > object.meta().resource_version
        })
    };
    let address = address(object).filter(is_first_user).unwrap_or_else(|| allocate_address(context));

    let mut node = old.clone();
    status::report(&mut node, address, Timestamp::now().as_second());
    if node != old {
        // A Node's status subresource also accepts labels and annotations.
        context.api::<NodeDraft>("").subresource("status").replace(object.name(), &node).await?;
    }
    Ok(None)
}

pub(crate) async fn renew_lease(context: &Context, node: &Object) -> Synced {
    if working_address(node).is_none() {
        return Ok(None);
    }

    let owner = json!({"apiVersion": "v1", "kind": "Node", "name": node.name(), "uid": node.uid()});
    let lease = json!({
        "metadata": {"name": node.name(), "ownerReferences": [owner]},
        "spec": {
            "holderIdentity": node.name(),
            "leaseDurationSeconds": 40,
            "renewTime": format!("{:.6}", Timestamp::now()),
        },
    });

    let api = context.api::<Lease>(LEASE_NAMESPACE);
    match api.patch(node.name(), Patch::merge(lease.clone())).await {
        Err(error) if error.is_not_found() => api.create(&lease).await?,
        renewed => renewed?,
    };
    Ok(Some(LEASE_INTERVAL))
}

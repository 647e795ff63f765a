//! Creates the RuntimeClass `nvidia`, which many manifests name, once a node reports that handler.

use super::master::Master;
use orlop_apimachinery::{ErrorChain, Object, Reason, UserInfo};
use orlop_client::{Api, ApiClient, Informer, ListOptions};
use orlop_container::nvidia::HANDLER;
use orlop_types::core::v1::Node;
use orlop_types::node::v1::RuntimeClass;
use orlop_types::prelude::*;
use orlop_types::resources::NODES;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const RETRY_INTERVAL: Duration = Duration::from_secs(10);

pub(super) fn start(master: &Master<'_>) {
    let client = master.api.loopback(UserInfo::master("system:apiserver"));
    master.tasks.spawn(create(client));
}

fn has_handler(node: &Object) -> bool {
    // This runs for each change of a Node, so most are not parsed.
    if !str::from_utf8(&node.bytes()).is_ok_and(|text| text.contains("\"nvidia\"")) {
        return false;
    }

    let node = Node::decode(node).inspect_err(
        |error| tracing::warn!(error = %ErrorChain(error), "ignoring a Node's runtime handlers"),
    );
    node.is_ok_and(|node| {
        node.status()
            .runtime_handlers
            .iter()
            .flatten()
            .any(|handler| handler.name.as_deref() == Some(HANDLER))
    })
}

/// An existing RuntimeClass is not changed.
async fn create(client: Arc<dyn ApiClient>) {
    let found = CancellationToken::new();
    let report = found.clone();
    let (_nodes, watch) = Informer::new(client.clone(), NODES.clone(), ListOptions::default())
        .with_handler(Box::new(move |delta| {
            if delta.latest().is_some_and(|node| has_handler(node)) {
                report.cancel();
            }
        }))
        .start(found.clone());
    tokio::join!(watch, found.cancelled());
    let class = json!({"apiVersion": "node.k8s.io/v1", "kind": "RuntimeClass", "metadata": {"name": HANDLER}, "handler": HANDLER});
    while let Err(error) = Api::<RuntimeClass>::all(&*client).create(&class).await
        && !error.is(Reason::AlreadyExists)
    {
        tracing::warn!(%error, name = HANDLER, "cannot create a RuntimeClass, retrying");
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

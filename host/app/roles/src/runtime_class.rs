//! Creates the RuntimeClass `nvidia`, which many manifests name, once a node reports that handler.

use super::master::Master;
use bytes::Bytes;
use orlop_apimachinery::{Gvr, Object, Reason, UserInfo, json::items};
use orlop_client::{ApiClient, Informer, ListOptions, ResourceRef, WriteOptions};
use orlop_container::nvidia::HANDLER;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

static RUNTIME_CLASSES: Gvr = Gvr::new("node.k8s.io", "v1", "runtimeclasses");
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

pub(super) fn start(master: &Master<'_>) {
    let client = master.api.loopback(UserInfo::master("system:apiserver"));
    master.tasks.spawn(create(client));
}

fn has_handler(node: &Object) -> bool {
    // This runs for each change of a Node, so most are not parsed.
    str::from_utf8(&node.bytes()).is_ok_and(|text| text.contains("\"nvidia\""))
        && items(&node.to_value()["status"]["runtimeHandlers"]).any(|handler| handler["name"] == HANDLER)
}

/// An existing RuntimeClass is not changed.
async fn create(client: Arc<dyn ApiClient>) {
    let found = CancellationToken::new();
    let report = found.clone();
    let (_nodes, watch) = Informer::new(client.clone(), Gvr::new("", "v1", "nodes"), ListOptions::default())
        .with_handler(Box::new(move |delta| {
            if delta.latest().is_some_and(|node| has_handler(node)) {
                report.cancel();
            }
        }))
        .start(found.clone());
    tokio::join!(watch, found.cancelled());
    let class = json!({"apiVersion": "node.k8s.io/v1", "kind": "RuntimeClass", "metadata": {"name": HANDLER}, "handler": HANDLER});
    let (at, body) = (ResourceRef::new(&RUNTIME_CLASSES, "", ""), Bytes::from(class.to_string()));
    while let Err(error) = client.create(at, body.clone(), &WriteOptions::default()).await
        && !error.is(Reason::AlreadyExists)
    {
        tracing::warn!(%error, name = HANDLER, "cannot create a RuntimeClass, retrying");
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

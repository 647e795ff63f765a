//! Keeps the role label on a master's Node. The node agent cannot set it: NodeRestriction forbids that.

use super::master::Master;
use bytes::Bytes;
use orlop_apimachinery::{Gvr, UserInfo};
use orlop_client::{ApiClient, Informer, ListOptions, PatchType, ResourceRef, WriteOptions};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

static NODES: Gvr = Gvr::new("", "v1", "nodes");
pub(super) const LABEL: &str = orlop_apimachinery::node_network::CONTROL_PLANE;
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

pub(super) fn start(master: &Master<'_>) {
    let client = master.api.loopback(UserInfo::master("system:apiserver"));
    master.tasks.track(keep(client, master.node.name.clone(), master.tasks.cancel.clone()));
}

/// Adds the label whenever the Node lacks it, such as after it registered again. A value that a user has set stays.
async fn keep(client: Arc<dyn ApiClient>, name: String, cancel: CancellationToken) {
    let changed = Arc::new(Notify::new());
    let notify = changed.clone();
    let options = ListOptions { field_selector: format!("metadata.name={name}"), ..ListOptions::default() };
    let (nodes, watch) = Informer::new(client.clone(), NODES.clone(), options)
        .with_handler(Box::new(move |_| notify.notify_one()))
        .start(cancel.clone());
    let label = async {
        let patch = Bytes::from(json!({"metadata": {"labels": {LABEL: ""}}}).to_string());
        let (at, options) = (ResourceRef::new(&NODES, "", &name), WriteOptions::default());
        loop {
            changed.notified().await;
            if nodes.get("", &name).is_some_and(|node| node.label(LABEL).is_none())
                && let Err(error) = client.patch(at, PatchType::Merge, patch.clone(), &options).await
            {
                tracing::warn!(node = name, label = LABEL, %error, "cannot label this master's Node, retrying");
                tokio::time::sleep(RETRY_INTERVAL).await;
                changed.notify_one();
            }
        }
    };
    tokio::join!(watch, cancel.run_until_cancelled(label));
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_testkit::{MemoryApi, eventually};

    #[tokio::test]
    async fn only_the_masters_node_gets_and_keeps_the_label() {
        let (api, cancel) = (MemoryApi::new(), CancellationToken::new());
        let task = tokio::spawn(keep(api.client(), "master".to_owned(), cancel.clone()));
        let is_labelled = |name: &str| api.peek(&NODES, "", name).unwrap().label(LABEL) == Some("");
        api.put(&NODES, json!({"metadata": {"name": "worker"}})).unwrap();
        api.put(&NODES, json!({"metadata": {"name": "master"}})).unwrap();
        eventually("the master has its role", || is_labelled("master")).await.unwrap();
        api.modify(&NODES, "", "master", |node| node["metadata"]["labels"] = json!({})).unwrap();
        eventually("the role is restored", || is_labelled("master")).await.unwrap();
        assert!(!is_labelled("worker"));
        cancel.cancel();
        task.await.unwrap();
    }
}

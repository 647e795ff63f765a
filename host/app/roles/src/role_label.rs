//! Keeps the role label on a master's Node. The node agent cannot set it: NodeRestriction forbids that.

use super::master::Master;
use orlop_apimachinery::UserInfo;
use orlop_client::{Api, ApiClient, Informer, ListOptions, Patch};
use orlop_types::core::v1::Node;
use orlop_types::resources::NODES;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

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
        let patch = Patch::merge(json!({"metadata": {"labels": {LABEL: ""}}}));
        loop {
            changed.notified().await;
            if nodes.get("", &name).is_some_and(|node| node.label(LABEL).is_none())
                && let Err(error) = Api::<Node>::all(&*client).patch(&name, patch.clone()).await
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

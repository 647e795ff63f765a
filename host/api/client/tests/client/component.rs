//! The example of a component in the developer guide.

use orlop_client::{Api, ApiError, Caches, Patch, WorkQueue};
use orlop_testkit::{MemoryApi, eventually};
use orlop_types::core::v1::Node;
use orlop_types::prelude::*;
use orlop_types::resources::NODES;
use serde_json::json;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Labels each node with its architecture, until this future is dropped.
async fn run(caches: &Caches) {
    let queue = WorkQueue::default();
    let nodes = caches.all(&NODES);
    let changed = queue.clone();
    let _subscription = nodes.subscribe(move |delta| {
        if let Some(node) = &delta.new {
            changed.add(node.name().to_owned());
        }
    });

    let reconcile = async |name: &str| -> Result<(), ApiError> {
        let Some(object) = nodes.get("", name) else { return Ok(()) };
        let node = Node::decode(&object)?;
        let wanted = node.status().node_info.as_ref().map(|info| info.architecture.as_str());
        if node.label("example.com/arch") != wanted {
            let patch = Patch::merge(json!({"metadata": {"labels": {"example.com/arch": wanted}}}));
            Api::<Node>::all(caches.client().as_ref()).patch(name, patch).await?;
        }
        Ok(())
    };

    while let Some(name) = queue.get().await {
        match reconcile(&name).await.inspect_err(|error| tracing::warn!(name, %error, "cannot label")) {
            Ok(()) => queue.forget(&name),
            Err(_) => _ = queue.add_rate_limited(name.clone()),
        }
        queue.done(&name);
    }
}

#[tokio::test]
async fn the_example_labels_a_node_beside_an_unreadable_one() {
    let server = MemoryApi::new();
    for (name, architecture) in [("bad", json!(7)), ("good", json!("arm64"))] {
        let node =
            json!({"metadata": {"name": name}, "status": {"nodeInfo": {"architecture": architecture}}});
        server.put(&NODES, node).unwrap();
    }

    let caches = Caches::new(server.client(), TaskTracker::new(), CancellationToken::new());
    let is_labelled = || server.peek(&NODES, "", "good").unwrap().label("example.com/arch") == Some("arm64");
    tokio::select! {
        () = run(&caches) => panic!("the component has stopped"),
        labelled = eventually("the label", is_labelled) => labelled.unwrap(),
    }
}

#[test]
fn the_developer_guide_quotes_the_example() {
    let guide = include_str!("../../../../../docs/internals/contributing.md");
    let (_, example) = guide.split_once("```rust\n").unwrap();
    let (example, _) = example.split_once("```").unwrap();
    assert!(include_str!("component.rs").contains(example));
}

//! Modules whose source is `PluginChunk` objects.

use super::*;
use crate::chunk_collector::tests::upload;
use orlop_client::DeleteOptions;
use orlop_types::resources::PLUGIN_CHUNKS;

fn spec(api: &MemoryApi, wasm: &[u8]) -> Value {
    json!({ "source": { "chunks": upload(api, wasm) } })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_master_loads_and_rolls_back_a_module_from_its_chunks() {
    let api = used_api();
    let first = modules::large("Mine", admission::ALLOW);
    let second = admission::plugin("Mine", admission::DENY);

    let cluster = Cluster::start(api.clone()).await;
    for (number, wasm) in [(1, &first), (2, &second)] {
        cluster.apply("mine", spec(&api, wasm));
        cluster.active_revision("mine", number).await;
    }
    assert!(cluster.revision("mine-2")["spec"].get("module").is_none());
    cluster.stop().await;

    let cluster = Cluster::start_as("new", api).await;
    cluster.manager.complete().wait_for(|it| *it).await.unwrap();
    assert_eq!(cluster.active("mine").unwrap().number(), 2);
    cluster.fail("mine");
    cluster.runs(&first).await;

    cluster.apply("mine", json!({ "source": { "chunks": ["0".repeat(64)] } }));
    cluster.await_message("mine", "does not exist; upload it").await;
    cluster.runs(&first).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plugin_that_cannot_be_loaded_keeps_its_name() {
    let api = used_api();
    let chunks = upload(&api, &admission::plugin("Mine", admission::DENY));

    let cluster = Cluster::start(api.clone()).await;
    cluster.apply("mine", json!({ "source": { "chunks": chunks } }));
    cluster.active_revision("mine", 1).await;
    cluster.stop().await;
    api.delete(ResourceRef::new(&PLUGIN_CHUNKS, "", &chunks[0]), &DeleteOptions::default()).await.unwrap();

    let cluster = Cluster::start(api).await;
    cluster.put("other", &admission::plugin("Mine", admission::ALLOW));
    cluster.await_message("other", "is taken by the plugin \"mine\"").await;

    cluster.delete("mine").await;
    cluster.until("other", "Active").await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_signature_rule_for_inline_modules_covers_chunks() {
    let cluster = Cluster::start(used_api()).await;
    let key = STANDARD.encode(ed25519_dalek::SigningKey::from_bytes(&[7; 32]).verifying_key().as_bytes());
    cluster.set_policy(&format!(
        "signatures: {{keys: [{{name: a, publicKey: {key:?}}}], rules: [{{sources: [inline], requireSignature: true}}]}}"
    ));

    cluster.apply("mine", spec(&cluster.api, &admission::plugin("Mine", admission::ALLOW)));
    cluster.await_message("mine", "to be signed").await;
    cluster.stop().await;
}

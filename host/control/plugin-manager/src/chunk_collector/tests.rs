//! Collecting chunks, against an in-memory API.

use super::*;
use orlop_apimachinery::Gvr;
use orlop_plugin_set::chunks::split;
use orlop_testkit::MemoryApi;

/// Stores the missing chunks of a module, and returns the names of all.
pub(crate) fn upload(api: &MemoryApi, module: &[u8]) -> Vec<String> {
    let chunks = split(module).unwrap();
    for chunk in chunks.iter().filter(|chunk| api.peek(&CHUNKS, "", &chunk.name).is_none()) {
        api.put(&CHUNKS, chunk.to_object()).unwrap();
    }
    chunks.into_iter().map(|chunk| chunk.name).collect()
}

fn refer(api: &MemoryApi, gvr: &Gvr, chunks: Value) {
    api.put(gvr, json!({ "metadata": { "name": "mine" }, "spec": { "source": { "chunks": chunks } } }))
        .unwrap();
}

#[tokio::test]
async fn only_chunks_that_stay_unused_are_deleted() {
    let api = MemoryApi::new();
    let [requested, recorded, uploading, unused] =
        [b"a", b"b", b"c", b"d"].map(|it| upload(&api, it).remove(0));
    refer(&api, &REVISIONS, json!([recorded]));

    let mut collector = Collector::default();
    let start = Instant::now();
    for _ in 0..3 {
        collector.collect(&api, start).await.unwrap();
    }
    assert_eq!(api.peek_all(&CHUNKS).len(), 4);

    refer(&api, &PLUGINS, json!([requested]));
    api.modify(&CHUNKS, "", &uploading, |chunk| chunk["metadata"]["labels"] = json!({})).unwrap();
    for _ in 0..3 {
        collector.collect(&api, start + GRACE_PERIOD).await.unwrap();
    }
    assert!(api.peek(&CHUNKS, "", &unused).is_none());
    assert_eq!(api.peek_all(&CHUNKS).len(), 3);
    assert_eq!(api.peek(&CHUNKS, "", &requested).unwrap().label(UNUSED), None);
}

#[tokio::test]
async fn nothing_is_deleted_while_a_reference_is_unreadable() {
    let api = MemoryApi::new();
    upload(&api, b"a");
    let mut collector = Collector::default();
    let start = Instant::now();
    for _ in 0..2 {
        collector.collect(&api, start).await.unwrap();
    }

    api.intercept(|call| match call.gvr == REVISIONS {
        true => Err(ApiError::Transport { message: "timeout".to_owned() }),
        false => Ok(()),
    });
    assert!(collector.collect(&api, start + GRACE_PERIOD).await.is_err());

    api.pass();
    refer(&api, &PLUGINS, json!("not a list"));
    assert!(collector.collect(&api, start + GRACE_PERIOD).await.is_err());
    assert_eq!(api.peek_all(&CHUNKS).len(), 1);
}

//! Reading and collecting chunks, against an in-memory API.

use super::collector::{Collector, GRACE_PERIOD};
use super::*;
use crate::manager::REVISIONS;
use crate::object::PLUGINS;
use orlop_apimachinery::ErrorChain;
use orlop_testkit::MemoryApi;
use std::time::Instant;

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
async fn an_edit_at_the_end_adds_one_chunk() {
    let api = MemoryApi::new();
    let interpreter = [vec![1; CHUNK_BYTES], vec![2; CHUNK_BYTES + 9]].concat();

    for (source, total) in [("first", 3), ("the second", 4)] {
        let module = [&interpreter, source.as_bytes()].concat();
        assert!(read(&api, &upload(&api, &module)).await.unwrap() == module);
        assert_eq!(api.peek_all(&CHUNKS).len(), total);
    }
}

#[tokio::test]
async fn invalid_chunks_are_errors() {
    let api = MemoryApi::new();
    let put = |name: String, data: Vec<u8>| {
        api.put(&CHUNKS, Chunk { name: name.clone(), data }.to_object()).unwrap();
        vec![name]
    };
    let valid = |data: Vec<u8>| put(Digest::of(&data).hex(), data);
    let full = split(&vec![0; CHUNK_BYTES]).unwrap().remove(0);

    for (names, expected) in [
        (Vec::new(), "must be 1 to 64 names"),
        (vec![full.name.clone(); 65], "must be 1 to 64 names"),
        (vec!["../plugins/mine".to_owned()], "hexadecimal digits"),
        (vec![full.name], "does not exist"),
        (valid(full.data.repeat(2)), "expands to more than"),
        (valid(full.data[..40].to_vec()), "is invalid"),
        (put("0".repeat(64), full.data), "is not the SHA-256"),
    ] {
        let error = ErrorChain(&read(&api, &names).await.unwrap_err()).to_string();
        assert!(error.contains(expected), "{error}");
    }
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

//! Collecting chunks, against an in-memory API.

use super::*;
use orlop_apimachinery::Gvr;
use orlop_plugin_set::chunks::split;
use orlop_plugin_set::interpreter::{EmbeddedInterpreter, Language};
use orlop_plugin_set::object::EmbeddedModule;
use orlop_testkit::MemoryApi;

/// Stores the missing chunks of a module, and returns the names of all.
pub(crate) fn upload(api: &MemoryApi, module: &[u8]) -> Vec<String> {
    let chunks = split(module).unwrap();
    for chunk in chunks.iter().filter(|chunk| api.peek(&PLUGIN_CHUNKS, "", &chunk.name).is_none()) {
        api.put(&PLUGIN_CHUNKS, chunk.to_object()).unwrap();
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
    refer(&api, &PLUGIN_REVISIONS, json!([recorded]));

    let mut collector = Collector::default();
    let start = Instant::now();
    for _ in 0..3 {
        collector.collect(&api, start).await.unwrap();
    }
    assert_eq!(api.peek_all(&PLUGIN_CHUNKS).len(), 4);

    refer(&api, &PLUGINS, json!([requested]));
    api.modify(&PLUGIN_CHUNKS, "", &uploading, |chunk| chunk["metadata"]["labels"] = json!({})).unwrap();
    for _ in 0..3 {
        collector.collect(&api, start + GRACE_PERIOD).await.unwrap();
    }
    assert!(api.peek(&PLUGIN_CHUNKS, "", &unused).is_none());
    assert_eq!(api.peek_all(&PLUGIN_CHUNKS).len(), 3);
    assert_eq!(api.peek(&PLUGIN_CHUNKS, "", &requested).unwrap().label(UNUSED), None);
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

    api.intercept(|call| match call.gvr == PLUGIN_REVISIONS {
        true => Err(ApiError::Transport { message: "timeout".to_owned() }),
        false => Ok(()),
    });
    assert!(collector.collect(&api, start + GRACE_PERIOD).await.is_err());

    api.pass();
    refer(&api, &PLUGINS, json!("not a list"));
    assert!(collector.collect(&api, start + GRACE_PERIOD).await.is_err());
    assert_eq!(api.peek_all(&PLUGIN_CHUNKS).len(), 1);
}

fn refer_to_program(api: &MemoryApi, gvr: &Gvr, name: &str, program: Value) {
    api.put(gvr, json!({ "metadata": { "name": name }, "spec": { "source": { "program": program } } }))
        .unwrap();
}

fn upload_interpreter(api: &MemoryApi, module: &[u8]) -> String {
    let packed = interpreter::pack(module).unwrap();
    for chunk in &packed.chunks {
        api.put(&PLUGIN_CHUNKS, chunk.to_object()).unwrap();
    }
    packed.digest
}

async fn collect_for_the_grace_period(collector: &mut Collector, api: &MemoryApi) {
    let start = Instant::now();
    for now in [start, start, start + GRACE_PERIOD] {
        collector.collect(api, now).await.unwrap();
    }
}

#[tokio::test]
async fn an_interpreter_and_dependencies_are_kept_while_a_revision_names_them() {
    let api = MemoryApi::new();
    let old = upload_interpreter(&api, b"old");
    upload_interpreter(&api, b"unused");
    let dependencies = upload(&api, b"packages");
    refer_to_program(
        &api,
        &PLUGIN_REVISIONS,
        "mine",
        json!({ "interpreter": old, "dependencies": dependencies }),
    );

    let missing = format!("sha256:{}", "0".repeat(64));
    let not_an_index = format!("sha256:{}", upload(&api, b"other")[0]);
    for (name, digest) in [("a", missing.as_str()), ("b", &not_an_index), ("c", "invalid")] {
        refer_to_program(&api, &PLUGINS, name, json!({ "interpreter": digest }));
    }

    let mut collector = Collector::default();
    collect_for_the_grace_period(&mut collector, &api).await;
    assert_eq!(interpreter::read(&api, &old).await.unwrap(), b"old");
    assert_eq!(api.peek_all(&PLUGIN_CHUNKS).len(), 4);

    api.delete(ResourceRef::new(&PLUGIN_REVISIONS, "", "mine"), &DeleteOptions::default()).await.unwrap();
    collect_for_the_grace_period(&mut collector, &api).await;
    assert_eq!(api.peek_all(&PLUGIN_CHUNKS).len(), 1);
}

#[tokio::test]
async fn the_deleted_chunks_of_an_embedded_interpreter_are_restored() {
    static EMBEDDED: [EmbeddedInterpreter; 1] =
        [EmbeddedInterpreter::new(Language::Rego, EmbeddedModule::Plain(b"rego"))];
    let api = MemoryApi::new();
    let digest = upload_interpreter(&api, b"rego");
    refer_to_program(&api, &PLUGINS, "mine", json!({ "interpreter": digest }));

    let mut collector = Collector { embedded: &EMBEDDED, ..Collector::default() };
    let names = interpreter::chunk_names(&api, &digest).await.unwrap();
    for deleted in [&names[..1], &names[1..], &names] {
        for name in deleted {
            api.delete(ResourceRef::new(&PLUGIN_CHUNKS, "", name), &DeleteOptions::default()).await.unwrap();
        }
        collector.collect(&api, Instant::now()).await.unwrap();
        assert_eq!(interpreter::read(&api, &digest).await.unwrap(), b"rego");
    }
}

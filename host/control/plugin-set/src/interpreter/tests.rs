//! Storing and reading interpreters, against an in-memory API.

use super::*;
use crate::chunks::CHUNK_BYTES;
use orlop_client::{DeleteOptions, ResourceRef};
use orlop_plugin_api::labels::UNUSED;
use orlop_testkit::MemoryApi;
use orlop_types::resources::PLUGIN_CHUNKS;
use serde_json::json;

/// Its first two chunks are identical.
static MODULE: [u8; 2 * CHUNK_BYTES + 9] = [7; _];

static EMBEDDED: [EmbeddedInterpreter; 2] = [
    EmbeddedInterpreter::new(Language::Rego, EmbeddedModule::Plain(b"another")),
    EmbeddedInterpreter::new(Language::Python, EmbeddedModule::Plain(&MODULE)),
];

#[tokio::test]
async fn a_master_stores_its_interpreter_and_restores_any_deleted_chunk() {
    let api = MemoryApi::new();
    let Packed { digest, chunks } = pack(&MODULE).unwrap();
    assert!(provide(&api, &digest, &EMBEDDED).await.unwrap() == MODULE);

    for chunk in &chunks {
        api.delete(ResourceRef::new(&PLUGIN_CHUNKS, "", &chunk.name), &DeleteOptions::default())
            .await
            .unwrap();
        let error = provide(&api, &digest, &[]).await.unwrap_err().to_string();
        assert!(error.contains(&format!("`orlop plugin interpreters upload {digest}`")), "{error}");

        assert!(provide(&api, &digest, &EMBEDDED).await.unwrap() == MODULE);
        assert_eq!(api.peek_all(&PLUGIN_CHUNKS).len(), 3);
    }

    let downloaded = download(&api, &digest).await.unwrap();
    assert_eq!(Packed::from_chunks(downloaded.chunks).unwrap().digest, digest);
}

#[tokio::test]
async fn an_interpreter_that_is_used_again_is_not_collected() {
    let api = MemoryApi::new();
    let packed = pack(b"module").unwrap();
    for chunk in &packed.chunks {
        let mut object = chunk.to_object();
        object["metadata"]["labels"] = json!({ UNUSED: "true" });
        api.put(&PLUGIN_CHUNKS, object).unwrap();
    }

    assert_eq!(provide(&api, &packed.digest, &[]).await.unwrap(), b"module");
    assert!(api.peek_all(&PLUGIN_CHUNKS).iter().all(|chunk| chunk.label(UNUSED).is_none()));
}

#[tokio::test]
async fn only_a_known_index_is_an_interpreter() {
    let api = MemoryApi::new();
    let put = |content: &str| {
        let chunk = Chunk::compress(content.as_bytes()).unwrap();
        api.put(&PLUGIN_CHUNKS, chunk.to_object()).unwrap();
        format!("sha256:{}", chunk.name)
    };
    let index =
        |version: u32, name: &str| json!({ "interpreterVersion": version, "chunks": [name] }).to_string();

    for (digest, expected) in [
        ("0".repeat(64), "expected sha256:"),
        (format!("sha256:{}", "0".repeat(64)), "lacks the interpreter"),
        (put("\0asm"), "not the index"),
        (put(&index(1, "../plugins/mine")), "not the index"),
        (put(&index(2, &"0".repeat(64))), "newer release"),
    ] {
        let error = provide(&api, &digest, &EMBEDDED).await.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

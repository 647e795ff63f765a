//! Reading chunks, against an in-memory API.

use super::*;
use orlop_apimachinery::ErrorChain;
use orlop_testkit::MemoryApi;

/// Stores the missing chunks of a module, and returns the names of all.
fn upload(api: &MemoryApi, module: &[u8]) -> Vec<String> {
    let chunks = split(module).unwrap();
    for chunk in chunks.iter().filter(|chunk| api.peek(&PLUGIN_CHUNKS, "", &chunk.name).is_none()) {
        api.put(&PLUGIN_CHUNKS, chunk.to_object()).unwrap();
    }
    chunks.into_iter().map(|chunk| chunk.name).collect()
}

#[tokio::test]
async fn an_edit_at_the_end_adds_one_chunk() {
    let api = MemoryApi::new();
    let interpreter = [vec![1; CHUNK_BYTES], vec![2; CHUNK_BYTES + 9]].concat();

    for (source, total) in [("first", 3), ("the second", 4)] {
        let module = [&interpreter, source.as_bytes()].concat();
        assert!(read(&api, &upload(&api, &module)).await.unwrap() == module);
        assert_eq!(api.peek_all(&PLUGIN_CHUNKS).len(), total);
    }
}

#[tokio::test]
async fn invalid_chunks_are_errors() {
    let api = MemoryApi::new();
    let put = |name: String, data: Vec<u8>| {
        api.put(&PLUGIN_CHUNKS, Chunk { name: name.clone(), data }.to_object()).unwrap();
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

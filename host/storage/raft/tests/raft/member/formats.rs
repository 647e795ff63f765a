//! Data directories written by earlier versions still open with all their data.
//!
//! `fixtures/format-1` was written by `writes_a_fixture` below, using the first version. Add a directory for each new
//! format and keep the older ones.

use super::running::{copy, open};
use bytes::Bytes;
use orlop_store::{EventKind, Op, Range, Store, StoreError, Txn};
use std::collections::BTreeMap;
use std::path::Path;

/// Where to write a new fixture; without it the writing test does nothing.
const FIXTURE: &str = "ORLOP_STORE_FIXTURE";

/// Small objects: enough log entries for a snapshot and a purge of what came before it.
const SMALL: u64 = 2300;
/// Objects that the journals compress.
const LARGE: u64 = 12;
const COMPACTED: u64 = 1200;

/// The transactions of a fixture, one revision each.
fn history() -> Vec<Vec<Op>> {
    let put = |key: String, value: String| Op::Put { key: key.into(), value: value.into() };
    let small = |n: u64| format!("/registry/leases/default/{:03}", n % 90);
    let mut all: Vec<Vec<Op>> =
        (0..SMALL).map(|n| vec![put(small(n), format!("{{\"renewed\":{n}}}"))]).collect();
    all.extend((0..LARGE).map(|n| {
        let value = format!("{{\"part\":{n}}}").repeat(500);
        vec![put(format!("/registry/configmaps/default/{n:02}"), value)]
    }));
    all.extend((0..20).map(|n| vec![Op::Delete { key: small(n * 2).into() }]));
    all.push(vec![
        put("/registry/a".to_owned(), "one".to_owned()),
        put("/registry/b".to_owned(), "two".to_owned()),
    ]);
    all
}

/// Flushes the engine's memtables, as it would by itself with more data.
fn write_tables(directory: &Path) {
    for engine in ["log", "state"] {
        let db = fjall::Database::builder(directory.join(engine)).open().unwrap();
        for name in db.list_keyspace_names() {
            let keyspace = db.keyspace(&name, fjall::KeyspaceCreateOptions::default).unwrap();
            keyspace.rotate_memtable_and_wait().unwrap();
        }
    }
}

/// Truncates the preallocated space at the end of the journals, as the engine does when it opens them.
fn trim_journals(directory: &Path) {
    for file in std::fs::read_dir(directory).unwrap().map(|f| f.unwrap().path()) {
        if file.is_dir() {
            trim_journals(&file);
        } else if file.extension().is_some_and(|e| e == "jnl") {
            let mut bytes = std::fs::read(&file).unwrap();
            bytes.truncate(bytes.iter().rposition(|b| *b != 0).map_or(0, |at| at + 1));
            std::fs::write(&file, bytes).unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_a_fixture() {
    let Some(directory) = std::env::var_os(FIXTURE) else { return };
    let directory = Path::new(&directory);
    let history = history();
    for (n, part) in history.chunks(history.len() / 3 + 1).enumerate() {
        let running = open(directory).await;
        for ops in part {
            running.store.txn(Txn { success: ops.clone(), ..Txn::default() }).await.unwrap();
        }
        if n == 1 {
            running.store.compact(COMPACTED).await.unwrap();
        }
        running.close().await;
        if n < 2 {
            write_tables(directory);
        }
    }
    trim_journals(directory);
    std::fs::remove_file(directory.join("lock")).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_format_opens_with_everything_in_it() {
    let temp = tempfile::tempdir().unwrap();
    let directory = temp.path().join("data");
    copy(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/format-1"), &directory);
    // By key: value, revision of the creation, revision of the last write, number of writes.
    let mut expected: BTreeMap<Bytes, (Bytes, u64, u64, u64)> = BTreeMap::new();
    let history = history();
    for (revision, ops) in (1..).zip(&history) {
        for op in ops {
            match op {
                Op::Put { key, value } => {
                    let entry = expected.entry(key.clone()).or_insert((Bytes::new(), revision, 0, 0));
                    *entry = (value.clone(), entry.1, revision, entry.3 + 1);
                }
                Op::Delete { key } => assert!(expected.remove(key).is_some()),
                _ => {}
            }
        }
    }
    let last = history.len() as u64;
    let everything = Range { start: "/".into(), end: "\0".into(), ..Range::default() };
    // Open twice: the files that this version writes into an old directory must open again.
    for _ in 0..2 {
        let running = open(&directory).await;
        assert_eq!(running.store.revision(), last);
        let found = running.store.range(everything.clone()).await.unwrap().kvs;
        let found: BTreeMap<_, _> = found
            .into_iter()
            .map(|kv| (kv.key, (kv.value, kv.create_revision, kv.mod_revision, kv.version)))
            .collect();
        assert!(found == expected, "{} keys instead of {}", found.len(), expected.len());
        running.close().await;
    }
    let running = open(&directory).await;
    // The history and its events are available back to the compacted revision.
    let past =
        |revision| Range { start: "/registry/leases/default/000".into(), revision, ..Range::default() };
    assert!(matches!(running.store.range(past(COMPACTED - 1)).await, Err(StoreError::Compacted { .. })));
    let then = running.store.range(past(COMPACTED)).await.unwrap().kvs.pop().unwrap();
    assert_eq!(then.value, "{\"renewed\":1170}");
    let mut watch =
        running.store.watch("/registry/leases/".into(), "/registry/leases0".into(), COMPACTED).await.unwrap();
    let (mut seen, mut deletions) = (0, 0);
    while seen < SMALL - COMPACTED + 20 {
        for event in watch.recv().await.unwrap().unwrap().events.iter() {
            seen += 1;
            deletions += u64::from(event.kind == EventKind::Delete);
        }
    }
    assert_eq!(deletions, 20);
    let write = Txn { success: vec![Op::Put { key: "/new".into(), value: "x".into() }], ..Txn::default() };
    assert_eq!(running.store.txn(write).await.unwrap().revision, last + 1);
    running.close().await;
}

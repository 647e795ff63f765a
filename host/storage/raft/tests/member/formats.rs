//! Data folders that earlier versions wrote open with everything in them.
//!
//! `fixtures/format-1` was written by `writes_a_fixture` below, from the first version on. A later
//! format gets a folder of its own beside it, and the older ones stay.

use bytes::Bytes;
use orlop_raft::{Options, RaftStore};
use orlop_store::{EventKind, Op, Range, Store, StoreError, Txn};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Where to write a new fixture; without it the writing test does nothing.
const FIXTURE: &str = "ORLOP_STORE_FIXTURE";

/// Small objects: enough log entries for a snapshot and a purge of what came before it.
const SMALL: u64 = 2300;
/// Objects that the journals compress.
const LARGE: u64 = 12;
const COMPACTED: u64 = 1200;

struct Running {
    store: Arc<RaftStore>,
    tracker: TaskTracker,
    cancel: CancellationToken,
}

async fn open(directory: &Path) -> Running {
    let (tracker, cancel) = (TaskTracker::new(), CancellationToken::new());
    let store =
        RaftStore::open(directory, Options::default(), tracker.clone(), cancel.clone()).await.unwrap();
    Running { store, tracker, cancel }
}

impl Running {
    async fn close(self) {
        self.cancel.cancel();
        self.tracker.close();
        self.tracker.wait().await;
    }
}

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

/// Lets the engine write out what it has in memory, as it does by itself with more of it.
fn write_tables(directory: &Path) {
    for engine in ["log", "state"] {
        let db = fjall::Database::builder(directory.join(engine)).open().unwrap();
        for name in db.list_keyspace_names() {
            let keyspace = db.keyspace(&name, fjall::KeyspaceCreateOptions::default).unwrap();
            keyspace.rotate_memtable_and_wait().unwrap();
        }
    }
}

/// Cuts what the engine has allocated beyond the end of its journals, as it does itself when it
/// opens them.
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

fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for file in std::fs::read_dir(from).unwrap().map(Result::unwrap) {
        let to = to.join(file.file_name());
        if file.file_type().unwrap().is_dir() {
            copy(&file.path(), &to);
        } else {
            std::fs::copy(file.path(), to).unwrap();
        }
    }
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
    // Twice: what this version writes when it opens an old folder must open again.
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
    // The past is there as far as it was not compacted, and so are its changes.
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

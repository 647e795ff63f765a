//! Torn writes, flipped bits and truncated files: a store either has every acknowledged write or reports the loss. Also
//! tests recovery from snapshots.

use super::running::{copy, try_open};
use orlop_raft::{OpenError, Options, RaftStore, SnapshotError, inspect, restore, save_directory};
use orlop_store::{KeyValue, Op, Span, Store, StoreError, Txn};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Opens a store, does something with it, and closes it.
async fn with<T>(directory: &Path, work: impl AsyncFnOnce(Arc<RaftStore>) -> T) -> Result<T, OpenError> {
    let running = try_open(directory, Options { min_free_bytes: 0, ..Options::default() }).await?;
    let result = work(running.store.clone()).await;
    running.close().await;
    Ok(result)
}

async fn all(store: Arc<RaftStore>) -> Result<Vec<KeyValue>, StoreError> {
    Ok(store.range(Span::all().into()).await?.kvs)
}

async fn put(store: &RaftStore, key: String, value: Vec<u8>) {
    store.txn(Txn::of([Op::Put { key: key.into(), value: value.into() }])).await.unwrap();
}

fn temporary() -> tempfile::TempDir {
    tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap()
}

/// Creates a data directory with both tables and journals, and returns its keys.
async fn written(directory: &Path) -> Vec<KeyValue> {
    let write = async |store: Arc<RaftStore>| {
        for n in 0..60 {
            put(&store, format!("k{}", n % 25), format!("value {n}").into()).await;
            if n == 40 {
                store.defragment().await.unwrap();
            }
        }
        store.grant(7, 900).await.unwrap();
        store.txn(Txn::of([Op::Amend { key: "k0".into(), value: None, lease: Some(7) }])).await.unwrap();
        all(store).await.unwrap()
    };
    with(directory, write).await.unwrap()
}

fn files(directory: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory).unwrap().map(|file| file.unwrap().path());
    paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

/// Reads a file, without the zeros that a journal is preallocated with.
fn content(file: &Path) -> Vec<u8> {
    let mut bytes = Vec::new();
    std::io::Read::read_to_end(&mut std::io::Read::take(fs::File::open(file).unwrap(), 1 << 18), &mut bytes)
        .unwrap();
    if file.extension().is_some_and(|it| it == "jnl") {
        bytes.truncate(bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1));
    }
    bytes
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damage_is_never_returned_as_data() {
    let temp = temporary();
    let (sound, directory) = (temp.path().join("sound"), temp.path().join("damaged"));
    let expected = written(&sound).await;
    let (mut cases, mut found) = (0, 0);
    for file in ["log", "state"].into_iter().flat_map(|part| files(&sound.join(part))) {
        let (bytes, name) = (content(&file), file.strip_prefix(&sound).unwrap());
        let places = if name.extension().is_some_and(|it| it == "jnl") { 20 } else { 3 };
        for at in (0..places).map(|n| bytes.len() * (2 * n + 1) / (2 * places)).filter(|_| !bytes.is_empty())
        {
            let mut flipped = bytes.clone();
            flipped[at] ^= 1 << (at % 8);
            for damaged in [&flipped, &bytes[..at]] {
                copy(&sound, &directory);
                fs::write(directory.join(name), damaged).unwrap();
                let said = match with(&directory, all).await {
                    Ok(Ok(kvs)) if kvs == expected => None,
                    Ok(Ok(_)) => Some("other data".to_owned()),
                    Ok(Err(error)) => Some(error.to_string()),
                    Err(error) => Some(format!("{error}: {error:?}")),
                };
                assert!(
                    said.as_ref().is_none_or(|said| said.contains("orlop backup restore")),
                    "{name:?} at {at}: {said:?}"
                );
                (cases, found) = (cases + 1, found + usize::from(said.is_some()));
            }
        }
    }
    println!("{found} of {cases} were reported, the others did no harm");
    assert!(found > 50);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn torn_write_is_dropped_and_lost_write_is_reported() {
    let temp = temporary();
    let (sound, directory, rescued) =
        (temp.path().join("sound"), temp.path().join("damaged"), temp.path().join("rescued"));
    let expected = written(&sound).await;
    let journal = content(&sound.join("log/0.jnl"));
    // The start and end of one more batch reached the disk, but not its middle.
    let last = journal[..journal.len() - 1].windows(4).rposition(|part| part == b"FJL\x03").unwrap() + 4;
    let mut torn = journal[last..].to_vec();
    torn[36..44].fill(0xee);
    copy(&sound, &directory);
    fs::write(directory.join("log/0.jnl"), [&journal[..], &torn].concat()).unwrap();
    assert_eq!(with(&directory, all).await.unwrap().unwrap(), expected);

    // No checksum covers a batch's sequence number.
    let mut disordered = journal.clone();
    disordered[last + 5..last + 13].fill(0);
    for (damaged, said) in [(&disordered[..], "out of order"), (&journal[..last], "lost its last 1 entries")]
    {
        copy(&sound, &directory);
        fs::write(directory.join("log/0.jnl"), damaged).unwrap();
        let error = with(&directory, all).await.unwrap_err();
        assert!(format!("{error:?}").contains(said), "{error:?}");
    }
    let mut snapshot = fs::File::create(temp.path().join("snapshot")).unwrap();
    assert!(save_directory(&directory, &mut snapshot).unwrap().is_some());
    restore(Some(&temp.path().join("snapshot")), &rescued, 0).unwrap();
    assert_eq!(with(&rescued, all).await.unwrap().unwrap(), expected, "the state had it");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_is_restored_whole_or_not_at_all() {
    let temp = temporary();
    let [source, file, restored] = ["source", "snapshot", "restored"].map(|name| temp.path().join(name));
    let expected = written(&source).await;
    // Only the log has these writes, as after a power loss.
    fs::remove_dir_all(source.join("state")).unwrap();
    assert_eq!(save_directory(&source, &mut fs::File::create(&file).unwrap()).unwrap(), None);
    let summary = inspect(&file).unwrap();
    assert_eq!((summary.revision, summary.keys, summary.leases), (61, 25, 1));
    restore(Some(&file), &restored, 1000).unwrap();
    let raise = |kv: KeyValue| KeyValue {
        create_revision: kv.create_revision + 1000,
        mod_revision: kv.mod_revision + 1000,
        ..kv
    };
    let expected: Vec<_> = expected.into_iter().map(raise).collect();
    let goes_on = async |store: Arc<RaftStore>| {
        assert_eq!((store.revision(), all(store.clone()).await.unwrap()), (1061, expected));
        assert!(matches!(store.watch("k".into(), "l".into(), 61).await, Err(StoreError::Compacted { .. })));
        store.revoke(7).await.unwrap();
    };
    with(&restored, goes_on).await.unwrap();
    assert_eq!(with(&restored, all).await.unwrap().unwrap().len(), 24);

    let bytes = fs::read(&file).unwrap();
    for at in (0..bytes.len() - 544).step_by(7) {
        let mut flipped = bytes.clone();
        flipped[at] ^= 1 << (at % 8);
        for damaged in [&flipped, &bytes[..at]] {
            fs::write(&file, damaged).unwrap();
            assert!(inspect(&file).is_err(), "at {at}");
        }
    }
    fs::write(&file, "a snapshot of etcd").unwrap();
    assert!(matches!(inspect(&file), Err(SnapshotError::Foreign)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compaction_reclaims_disk_space() {
    let temp = temporary();
    let tables = || {
        files(&temp.path().join("state/keyspaces"))
            .iter()
            .flat_map(fs::metadata)
            .map(|file| file.len())
            .sum::<u64>()
    };
    let fill = async |store: Arc<RaftStore>| {
        for n in 0..100 {
            put(
                &store,
                format!("k{}", n % 2),
                (0..1 << 15).flat_map(|_| rand::random::<[u8; 16]>()).collect(),
            )
            .await;
        }
        assert!(store.size() > 40 << 20, "{}", store.size());
        store.compact(store.revision()).await.unwrap();
        let started_at = Instant::now();
        while store.size() > 4 << 20 || tables() > 4 << 20 {
            assert!(
                started_at.elapsed() < Duration::from_secs(60),
                "{} bytes, {} in files",
                store.size(),
                tables()
            );
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    };
    with(temp.path(), fill).await.unwrap();
}

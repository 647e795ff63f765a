//! The data directory: ownership, full disks and restarts.

use super::running::{open, try_open};
use crate::cluster::members::until;
use bytes::Bytes;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use orlop_raft::{OpenError, Options};
use orlop_store::{Op, Range, Store, StoreError, Txn};
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

fn put(key: &str, value: Bytes) -> Txn {
    Txn { success: vec![Op::Put { key: Bytes::copy_from_slice(key.as_bytes()), value }], ..Txn::default() }
}

async fn refusal(directory: &Path) -> OpenError {
    match try_open(directory, Options::default()).await {
        Ok(_) => panic!("{} was opened", directory.display()),
        Err(error) => error,
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_closed_store_opens_again_where_it_was() {
    let temp = tempfile::tempdir().unwrap();
    let directory = temp.path().join("data");
    let mut revision = 0;
    for round in 1..=3u64 {
        let running = open(&directory).await;
        assert_eq!(running.store.revision(), revision);
        for n in 0..500 {
            revision = running
                .store
                .txn(put(&format!("k{n}"), Bytes::from(round.to_string())))
                .await
                .unwrap()
                .revision;
        }
        assert_eq!(revision, round * 500);
        if round == 2 {
            running.store.compact(700).await.unwrap();
        }
        let closed = running.close().await;
        assert!(matches!(closed.range(Range::default()).await, Err(StoreError::Unavailable)));
        assert!(matches!(closed.txn(put("k", Bytes::new())).await, Err(StoreError::Unavailable)));
    }
    let running = open(&directory).await;
    let past = |revision| Range { start: "k0".into(), revision, ..Range::default() };
    assert!(matches!(running.store.range(past(699)).await, Err(StoreError::Compacted { .. })));
    let then = running.store.range(past(700)).await.unwrap();
    assert_eq!(then.kvs.first().map(|kv| kv.value.clone()), Some(Bytes::from_static(b"2")));
    running.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn directories_that_cannot_be_used() {
    let temp = tempfile::tempdir().unwrap();
    let directory = temp.path().join("used");
    let running = open(&directory).await;
    let error = refusal(&directory).await;
    assert!(matches!(&error, OpenError::Locked { .. }), "{error}");
    assert!(error.to_string().contains(&format!("in use by process {}", std::process::id())), "{error}");
    running.close().await;
    std::fs::write(directory.join("format"), "orlop store format 99\n").unwrap();
    let error = refusal(&directory).await;
    assert!(
        error.to_string().contains("has format version 99, but this binary supports only version 1"),
        "{error}"
    );

    let foreign = temp.path().join("foreign");
    std::fs::create_dir(&foreign).unwrap();
    std::fs::write(foreign.join("holiday.jpg"), "x").unwrap();
    let error = refusal(&foreign).await;
    assert!(matches!(&error, OpenError::Foreign { .. }), "{error}");
    assert_eq!(std::fs::read_dir(&foreign).unwrap().count(), 1, "nothing was left in it");

    let file = temp.path().join("file");
    std::fs::write(&file, "x").unwrap();
    assert!(matches!(refusal(&file).await, OpenError::Io { .. }));
}

fn damage(directory: &Path) -> usize {
    let mut damaged = 0;
    for entry in std::fs::read_dir(directory).unwrap().map(Result::unwrap) {
        let path = entry.path();
        if path.is_dir() {
            damaged += damage(&path);
        } else if entry.file_name() != "lock" && entry.metadata().unwrap().len() > 0 {
            let len = entry.metadata().unwrap().len().min(1 << 16) as usize;
            std::fs::write(&path, vec![0x5a; len]).unwrap();
            damaged += 1;
        }
    }
    damaged
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corrupt_directories_are_refused() {
    for part in ["log", "state"] {
        let temp = tempfile::tempdir().unwrap();
        let directory = temp.path().join("data");
        let running = open(&directory).await;
        for n in 0..100 {
            running.store.txn(put(&format!("k{n}"), Bytes::from_static(b"v"))).await.unwrap();
        }
        running.close().await;
        assert!(damage(&directory.join(part)) > 2);
        let error = refusal(&directory).await;
        assert!(matches!(&error, OpenError::Corrupt { .. }), "{part}: {error:?}");
        assert!(error.to_string().contains("orlop backup restore"), "{error}");
    }
}

pub(crate) struct Tmpfs(PathBuf);

impl Tmpfs {
    /// Leaves only `left` bytes free, and returns the file that uses the rest.
    pub(crate) fn fill_to(&self, left: u64) -> PathBuf {
        let (path, space) = (self.0.join("filler"), nix::sys::statvfs::statvfs(&self.0).unwrap());
        let bytes = (space.blocks_available() * space.fragment_size() - left).cast_signed();
        nix::fcntl::posix_fallocate(std::fs::File::create(&path).unwrap(), 0, bytes).unwrap();
        path
    }

    pub(crate) fn new(path: &Path, size: &str) -> Self {
        std::fs::create_dir_all(path).unwrap();
        mount(Some("tmpfs"), path, Some("tmpfs"), MsFlags::empty(), Some(format!("size={size}").as_str()))
            .expect("this test mounts a tmpfs and must run as root");
        Self(path.to_owned())
    }
}

impl Drop for Tmpfs {
    fn drop(&mut self) {
        let _ = umount2(&self.0, MntFlags::MNT_DETACH);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_disk_refuses_writes_until_there_is_space() {
    let temp = tempfile::tempdir().unwrap();
    let disk = Tmpfs::new(&temp.path().join("disk"), "160m");
    let filler = disk.0.join("filler");
    std::fs::write(&filler, vec![0; 64 << 20]).unwrap();
    let directory = disk.0.join("data");
    let options = Options { min_free_bytes: 48 << 20, ..Options::default() };
    let running = try_open(&directory, options.clone()).await.unwrap();
    let value = noise(7, 256 << 10);
    let mut written = 0;
    let error = loop {
        match running.store.txn(put(&format!("big{written}"), value.clone())).await {
            Ok(_) => written += 1,
            Err(error) => break error,
        }
        assert!(written < 1000, "the disk is never full");
    };
    assert!(matches!(error, StoreError::NoSpace), "{error}");
    assert!(written > 4, "only {written} writes went through");
    // Reads, deletions and urgent writes continue.
    let one = Range { start: "big0".into(), ..Range::default() };
    assert_eq!(
        running.store.range(one).await.unwrap().kvs.first().map(|kv| kv.value.clone()),
        Some(value.clone())
    );
    let delete = Txn { success: vec![Op::Delete { key: "big1".into() }], ..Txn::default() };
    running.store.txn(delete).await.unwrap();
    running.store.urgent_txn(put("lease", Bytes::from_static(b"renewed"))).await.unwrap();
    std::fs::remove_file(&filler).unwrap();
    running.store.txn(put("small", Bytes::from_static(b"x"))).await.unwrap();
    running.close().await;
    let running = try_open(&directory, options).await.unwrap();
    let all =
        running.store.range(Range { start: "".into(), end: "\0".into(), ..Range::default() }).await.unwrap();
    assert_eq!(all.count, written + 1, "all but one of the big ones, the small one and the lease");
    running.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_works_and_starts_on_a_disk_that_something_else_has_filled() {
    let temp = tempfile::tempdir().unwrap();
    let disk = Tmpfs::new(&temp.path().join("disk"), "320m");
    let (directory, options) = (disk.0.join("data"), Options { reserves_space: true, ..Options::default() });
    let has_reserve = async || directory.join("reserve").metadata().is_ok_and(|it| it.len() >= 128 << 20);

    let running = try_open(&directory, options.clone()).await.unwrap();
    until("the reserve", has_reserve).await;
    let filler = disk.fill_to(0);
    running.store.txn(put("first", noise(1, 1 << 20))).await.unwrap();
    running.close().await;

    std::fs::rename(filler, disk.0.join("earlier")).unwrap();
    let filler = disk.fill_to(0);
    orlop_raft::make_room_to_start(&directory);
    let running = try_open(&directory, options).await.unwrap();
    running.store.txn(put("second", noise(2, 1 << 20))).await.unwrap();
    assert_eq!(running.store.revision(), 2);

    for file in [filler, disk.0.join("earlier")] {
        std::fs::remove_file(file).unwrap();
    }
    until("the reserve is refilled", has_reserve).await;
    running.close().await;
}

/// Returns incompressible bytes that depend on `seed`.
fn noise(seed: u64, length: usize) -> Bytes {
    let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let mut next = || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state.to_le_bytes()
    };
    let mut bytes = Vec::with_capacity(length);
    while bytes.len() < length {
        bytes.extend_from_slice(&next());
    }
    bytes.into()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_that_objects_have_filled_is_freed_by_deleting_them() {
    let temp = tempfile::tempdir().unwrap();
    let disk = Tmpfs::new(&temp.path().join("disk"), "320m");
    let directory = disk.0.join("data");
    let options = Options { min_free_bytes: 32 << 20, ..Options::default() };
    let running = try_open(&directory, options.clone()).await.unwrap();
    let mut objects = BTreeMap::new();
    let mut seed = 0;
    for round in 0..2 {
        let before = objects.len();
        let error = loop {
            seed += 1;
            let (key, value) = (format!("{seed:04}"), noise(seed, 200 << 10));
            match running.store.txn(put(&key, value.clone())).await {
                Ok(_) => objects.insert(key, value),
                Err(error) => break error,
            };
            assert!(objects.len() < 3000, "the disk is never full");
        };
        assert!(matches!(error, StoreError::NoSpace), "{error}");
        let written = objects.len() - before;
        println!("round {round}: {written} objects until the disk was full");
        // The space of deleted objects is reclaimed gradually, so the amount so far depends on the host's speed.
        assert!(
            round > 0 || written > 60,
            "round {round}: only {written} objects of 200 KiB fit on the disk"
        );
        let doomed: Vec<String> = objects.keys().take(objects.len() - 20).cloned().collect();
        for key in doomed {
            let success = vec![Op::Delete { key: key.clone().into() }];
            running.store.txn(Txn { success, ..Txn::default() }).await.unwrap();
            objects.remove(&key);
        }
        let until = Instant::now() + Duration::from_secs(60);
        while let Err(error) = running.store.txn(put("again", Bytes::new())).await {
            assert!(matches!(error, StoreError::NoSpace), "{error}");
            assert!(Instant::now() < until, "the room of deleted objects does not come back");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
    objects.insert("again".to_owned(), Bytes::new());
    running.close().await;
    let running = try_open(&directory, options).await.unwrap();
    let all = Range { start: "".into(), end: "\0".into(), ..Range::default() };
    let found = running.store.range(all).await.unwrap().kvs;
    assert_eq!(found.len(), objects.len(), "after a restart");
    assert!(found.iter().all(|kv| objects[std::str::from_utf8(&kv.key).unwrap()] == kv.value));
    running.close().await;
}

fn size_of(directory: &Path) -> u64 {
    let files = std::fs::read_dir(directory).unwrap().map(Result::unwrap);
    files
        .map(|file| match file.file_type().unwrap().is_dir() {
            true => size_of(&file.path()),
            // Count allocated blocks, because journals are sparse files.
            false => file.metadata().unwrap().blocks() * 512,
        })
        .sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_log_keeps_only_what_no_snapshot_has() {
    let temp = tempfile::tempdir().unwrap();
    // In memory, where a sync costs nothing.
    let disk = Tmpfs::new(&temp.path().join("disk"), "800m");
    let directory = disk.0.join("data");
    let running = open(&directory).await;
    let mut peak = 0;
    for n in 0..600 {
        let key = format!("k{}", n % 10);
        running.store.txn(put(&key, noise(n, 200 << 10))).await.unwrap();
        peak = peak.max(size_of(&directory.join("log")));
    }
    println!("the log took {} MiB at most for 117 MiB of writes", peak >> 20);
    assert!(peak < 100 << 20, "{peak} bytes");
    running.close().await;
    assert!(directory.join("log.next/version").exists());
    // Simulate a kill during a log rewrite: the new files are complete and the old ones are already renamed.
    std::fs::create_dir(directory.join("log.old")).unwrap();
    std::fs::rename(directory.join("log"), directory.join("log.new")).unwrap();
    let running = open(&directory).await;
    assert_eq!(running.store.revision(), 600);
    running.store.txn(put("more", Bytes::new())).await.unwrap();
    running.close().await;
    // Simulate a kill before the new files were complete.
    std::fs::create_dir(directory.join("log.new")).unwrap();
    std::fs::write(directory.join("log.new/version"), "half").unwrap();
    let running = open(&directory).await;
    assert_eq!(running.store.revision(), 601);
    let last = Range { start: "k9".into(), ..Range::default() };
    assert_eq!(running.store.range(last).await.unwrap().kvs[0].value, noise(599, 200 << 10));
    running.close().await;
    assert!(["log.new", "log.old", "log.next"].iter().all(|name| !directory.join(name).exists()));
}

/// Without a reserve, the engine itself hits the full disk in the middle of an operation.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_engine_that_ran_out_of_space_reads_on_and_loses_nothing() {
    let temp = tempfile::tempdir().unwrap();
    let disk = Tmpfs::new(&temp.path().join("disk"), "64m");
    let filler = disk.0.join("filler");
    std::fs::write(&filler, vec![0; 40 << 20]).unwrap();
    let directory = disk.0.join("data");
    let options = Options { min_free_bytes: 0, ..Options::default() };
    let running = try_open(&directory, options.clone()).await.unwrap();
    let value = noise(7, 256 << 10);
    let mut written = 0u64;
    let error = loop {
        match running.store.txn(put(&format!("big{written}"), value.clone())).await {
            Ok(_) => written += 1,
            Err(error) => break error,
        }
        assert!(written < 1000, "the disk is never full");
    };
    assert!(matches!(error, StoreError::NoSpace), "{error}");
    assert!(written > 4, "only {written} writes went through");
    assert!(matches!(running.store.txn(put("small", Bytes::new())).await, Err(StoreError::NoSpace)));
    let all = || Range { start: "".into(), end: "\0".into(), ..Range::default() };
    assert_eq!(running.store.range(all()).await.unwrap().count, written);
    std::fs::remove_file(&filler).unwrap();
    let error = running.store.txn(put("small", Bytes::new())).await.unwrap_err();
    assert!(error.to_string().contains("restart Orlop"), "{error}");
    running.close().await;
    let running = try_open(&directory, options).await.unwrap();
    let after = running.store.range(all()).await.unwrap();
    assert!(after.count == written || after.count == written + 1, "{} of {written}", after.count);
    assert!(after.kvs.iter().all(|kv| kv.value == value));
    running.store.txn(put("small", Bytes::new())).await.unwrap();
    running.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ten_thousand_keys_open_soon() {
    let temp = tempfile::tempdir().unwrap();
    let directory = temp.path().join("data");
    let started = Instant::now();
    let running = open(&directory).await;
    let empty = started.elapsed();
    let mut writes = tokio::task::JoinSet::new();
    for n in 0..10_000 {
        let store = running.store.clone();
        writes
            .spawn(async move { store.txn(put(&format!("/k/{n}"), vec![b'v'; 300].into())).await.unwrap() });
    }
    assert_eq!(writes.join_all().await.len(), 10_000);
    running.close().await;
    let started = Instant::now();
    let running = open(&directory).await;
    let full = started.elapsed();
    println!("empty {empty:?}, 10,000 keys {full:?}");
    assert_eq!(running.store.revision(), 10_000);
    // The target is 100 ms in a release build. This only catches gross regressions.
    assert!(empty + full < Duration::from_secs(20), "empty {empty:?}, full {full:?}");
    running.close().await;
}

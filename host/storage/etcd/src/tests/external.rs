//! Runs the store test suite against a three-member etcd, and against Orlop's store through this crate's server and
//! client.

use super::servers::{Etcd, Site, TIMEOUT, orlop};
use orlop_store::*;
use orlop_store_suite::history::Recorder;
use orlop_store_suite::{Opened, store_suite};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The suite expects an empty store at revision 0. etcd starts at 1, and storing the offset adds one more.
async fn from_zero(site: &Site, members: usize) -> Opened {
    site.store(members).await.shift(-2).await.unwrap();
    Arc::new(site.store(members).await)
}

mod on_etcd {
    use super::*;

    async fn open() -> (Opened, Etcd) {
        let etcd = Etcd::start(3).await;
        (from_zero(&etcd.site, 3).await, etcd)
    }

    store_suite!(open);
}

mod on_orlop {
    use super::*;

    async fn open() -> (Opened, impl Sized) {
        let site = orlop(Default::default()).await;
        (from_zero(&site, 1).await, site)
    }

    store_suite!(open);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_member_of_etcd_may_die() {
    let (mut etcd, started_at) = (Etcd::start(3).await, Instant::now());
    let store = Arc::new(etcd.site.store(3).await);
    let recorder = Arc::new(Recorder::new(store.revision(), move || started_at.elapsed()));
    let (watched, watcher) = (store.clone(), recorder.clone());
    let watch = tokio::spawn(async move { watcher.follow(&*watched, 0).await });
    for member in [0, 1, 2, 0] {
        etcd.members[member].kill().unwrap();
        etcd.members[member].wait().unwrap();
        let (wanted, killed) = (recorder.history().writes() + 20, Instant::now());
        while recorder.history().writes() < wanted {
            assert!(killed.elapsed() < TIMEOUT * 2, "writes do not go again");
            tokio::join!(recorder.act(&*store, rand::random()), recorder.act(&*store, rand::random()));
        }
        etcd.members[member] = etcd.spawn(member, 3);
    }
    while recorder.read(&*store).await.is_none() || !recorder.history().is_whole() {
        assert!(!watch.is_finished() && started_at.elapsed() < TIMEOUT * 8, "the watch does not go on");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert_eq!(recorder.history().check(Duration::ZERO), Ok(()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn more_keys_than_a_page_are_copied_and_read_back() {
    let (etcd, cancel) = (Etcd::start(1).await, tokio_util::sync::CancellationToken::new());
    let (own, theirs) = (MemoryStore::new(Default::default(), cancel), etcd.site.store(1).await);
    for block in 0..5 {
        let put = |n| Op::Put {
            key: format!("/{block}/{n}").into(),
            value: vec![7; if n < 3 { 600_000 } else { 1 }].into(),
        };
        own.txn(Txn::of((0..900).map(put).collect::<Vec<_>>())).await.unwrap();
    }
    assert_eq!(copy(&*own, &theirs).await, Ok(4500));
    let all = async |store: &dyn Store| {
        let kvs = store.range(Span::all().into()).await.unwrap().kvs;
        kvs.into_iter().map(|kv| (kv.key, kv.value)).collect::<Vec<_>>()
    };
    assert!(all(&*own).await == all(&theirs).await);
}

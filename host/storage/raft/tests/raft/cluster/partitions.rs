//! Network partitions.

use super::members::{Cluster, get, put, try_get, until};
use orlop_raft::RaftStore;
use orlop_store::{Range, Store, StoreError};
use std::time::{Duration, Instant};

/// Checks that requests that need a quorum fail without hanging, and that serializable reads continue.
async fn has_no_quorum(store: &RaftStore) {
    let started_at = Instant::now();
    assert!(matches!(store.txn(put("/a", "lost")).await, Err(StoreError::Unavailable)));
    assert!(matches!(try_get(store, "/a").await, Err(StoreError::Unavailable)));
    assert!(started_at.elapsed() < Duration::from_secs(10), "it took {:?}", started_at.elapsed());
    let cached = Range { start: "/a".into(), serializable: true, ..Range::default() };
    assert_eq!(store.range(cached).await.unwrap().kvs[0].value, "1");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_majority_goes_on_without_the_leader() {
    let cluster = Cluster::new(3).await;
    cluster.store(0).txn(put("/a", "1")).await.unwrap();
    let old = cluster.leader(0).await;
    let others: Vec<usize> = (0..3).filter(|n| *n != old).collect();
    for n in 0..3 {
        assert_eq!(get(&cluster.store(n), "/a").await.unwrap(), "1");
    }
    cluster.links.split(&[&[old], &others]);
    let started_at = Instant::now();
    until("the majority writes", || async { cluster.store(others[0]).txn(put("/b", "2")).await.is_ok() })
        .await;
    println!("writes went on after {:?}", started_at.elapsed());
    assert_eq!(get(&cluster.store(others[1]), "/b").await.unwrap(), "2");
    // The old leader must not serve its stale data as current.
    has_no_quorum(&cluster.store(old)).await;
    cluster.links.heal();
    until("the old leader is back", || async {
        matches!(try_get(&cluster.store(old), "/b").await, Ok(Some(value)) if value == "2")
    })
    .await;
    cluster.store(old).txn(put("/c", "3")).await.unwrap();
    let mut states = Vec::new();
    for n in 0..3 {
        let all = Range { start: "/".into(), end: "0".into(), ..Range::default() };
        states.push(format!("{:?}", cluster.store(n).range(all).await.unwrap()));
    }
    assert!(states.iter().all(|s| *s == states[0]), "{states:#?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_half_of_six_goes_on_alone() {
    let cluster = Cluster::new(6).await;
    cluster.store(0).txn(put("/a", "1")).await.unwrap();
    for n in 0..6 {
        assert_eq!(get(&cluster.store(n), "/a").await.unwrap(), "1");
    }
    cluster.links.split(&[&[0, 1, 2], &[3, 4, 5]]);
    let (one, other) = (cluster.store(1), cluster.store(4));
    // The half that has the leader may need a moment to see that it lost the others.
    tokio::join!(has_no_quorum(&one), has_no_quorum(&other));
    cluster.links.heal();
    until("writes work again", || async { one.txn(put("/a", "2")).await.is_ok() }).await;
    assert_eq!(get(&other, "/a").await.unwrap(), "2");
}

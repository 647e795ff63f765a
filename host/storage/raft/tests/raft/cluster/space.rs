//! Writes continue while a majority of the members has disk space.

use super::members::{Cluster, get, put, try_get, until};
use crate::member::directory::Tmpfs;
use orlop_store::{Op, Store, StoreError, Txn};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_stop_without_a_majority_that_has_space() {
    let mut cluster = Cluster::new(2).await;
    let leader = cluster.store(0);
    for key in ["a", "b", "c"] {
        leader
            .txn(put(key, (0..1 << 16).flat_map(|_| rand::random::<[u8; 16]>()).collect::<Vec<u8>>()))
            .await
            .unwrap();
    }
    let writes = async || leader.txn(put("small", "x")).await.map(drop);
    let full = async || leader.health().await.values().filter(|health| health.lacks_room).count();

    cluster.quota_bytes = 2 << 20;
    let first = cluster.grow().await;
    until("one alarm", async || full().await == 1).await;
    writes().await.unwrap();

    cluster.grow().await;
    until("half of the members are full", async || writes().await == Err(StoreError::NoSpace)).await;
    assert!(get(&cluster.store(first), "a").await.is_some());

    leader.txn(Txn::of(["a", "b"].map(|key| Op::Delete { key: key.into() }))).await.unwrap();
    until("the end of the alarm", async || writes().await.is_ok()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_with_a_full_disk_is_treated_as_absent() {
    let mut cluster = Cluster::new(2).await;
    let disk = Tmpfs::new(&cluster.path(2), "200m");
    let number = cluster.grow().await;
    let (healthy, full) = (cluster.store(0), cluster.store(number));
    healthy.move_leadership(full.member()).await.unwrap();

    let filler = disk.fill_to(4 << 20);
    until("the others accept writes", async || healthy.txn(put("key", "value")).await.is_ok()).await;
    until("the full member has no leader", async || full.status().borrow().leader.is_none()).await;
    assert_eq!(try_get(&full, "key").await, Err(StoreError::Unavailable));
    assert_eq!(full.txn(put("stale", "x")).await.map(drop), Err(StoreError::Unavailable));

    std::fs::remove_file(filler).unwrap();
    until("it has caught up", async || try_get(&full, "key").await == Ok(Some("value".into()))).await;
}

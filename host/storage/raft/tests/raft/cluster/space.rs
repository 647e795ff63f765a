//! One member's lack of disk space stops writes on all.

use super::members::{Cluster, get, put, until};
use orlop_store::{Op, Store, StoreError, Txn};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_without_space_stops_writes_until_space_is_freed() {
    let mut cluster = Cluster::new(2).await;
    let leader = cluster.store(0);
    for key in ["a", "b", "c"] {
        leader
            .txn(put(key, (0..1 << 16).flat_map(|_| rand::random::<[u8; 16]>()).collect::<Vec<u8>>()))
            .await
            .unwrap();
    }
    cluster.quota_bytes = 2 << 20;
    let follower = cluster.grow().await;
    let writes = async || leader.txn(put("small", "x")).await.map(drop);
    until("the alarm", async || writes().await == Err(StoreError::NoSpace)).await;
    let full: Vec<_> =
        leader.health().await.into_iter().filter(|(_, health)| health.lacks_room).map(|(id, _)| id).collect();
    assert_eq!(full, [cluster.store(follower).member()]);
    assert!(get(&cluster.store(follower), "a").await.is_some());
    leader.txn(Txn::of(["a", "b"].map(|key| Op::Delete { key: key.into() }))).await.unwrap();
    until("its end", async || writes().await.is_ok()).await;
}

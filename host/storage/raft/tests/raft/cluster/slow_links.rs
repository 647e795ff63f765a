//! Members whose round trip takes longer than a heartbeat interval.

use super::members::{Cluster, get, put, try_get, until};
use orlop_store::Store;
use std::time::Duration;

/// Writes through each member, and reads the value back through the next.
async fn serves(cluster: &Cluster, members: &[usize]) {
    for (writer, reader) in members.iter().zip(members.iter().cycle().skip(1)) {
        cluster.store(*writer).txn(put("/a", writer.to_string())).await.unwrap();
        assert_eq!(get(&cluster.store(*reader), "/a").await.unwrap(), writer.to_string());
    }
}

async fn works_at(round_trip: Duration) {
    let cluster = Cluster::with_round_trip(3, round_trip).await;
    serves(&cluster, &[0, 1, 2]).await;

    // These reads take longer than a leader keeps proposing without an answer to its heartbeats.
    for _ in 0..12 {
        get(&cluster.store(1), "/a").await.unwrap();
    }
    serves(&cluster, &[0, 1, 2]).await;

    let old = cluster.leader(0).await;
    let others: Vec<usize> = (0..3).filter(|n| *n != old).collect();
    cluster.links.split(&[&[old], &others]);
    assert!(try_get(&cluster.store(old), "/a").await.is_err());
    for member in &others {
        until("the majority writes", || async { cluster.store(*member).txn(put("/b", "1")).await.is_ok() })
            .await;
    }
    serves(&cluster, &others).await;

    // The old leader's last request timed out, and its next ones need more than the shorter timeout.
    cluster.links.heal();
    until("the old leader writes", || async { cluster.store(old).txn(put("/b", "2")).await.is_ok() }).await;
    assert_eq!(get(&cluster.store(old), "/b").await.unwrap(), "2");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_150_ms_apart_serve_and_fail_over() {
    works_at(Duration::from_millis(150)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_300_ms_apart_serve_and_fail_over() {
    works_at(Duration::from_millis(300)).await;
}

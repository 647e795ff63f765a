//! Runs the store test suite against a follower.

use super::members::Cluster;
use orlop_raft::Role;
use orlop_store_suite::{Opened, store_suite};

async fn open() -> (Opened, Cluster) {
    let cluster = Cluster::new(3).await;
    let follower = (cluster.leader(0).await + 1) % 3;
    let store = cluster.store(follower);
    assert_eq!(store.status().borrow().role, Role::Follower);
    (store, cluster)
}

store_suite!(open);

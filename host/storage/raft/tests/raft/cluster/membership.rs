//! Adding, removing, moving and restarting members.

use super::members::{Cluster, TIMEOUT, get, put, until};
use bytes::Bytes;
use orlop_raft::{MembershipError, OpenError, Role};
use orlop_store::{Store, StoreError};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_join_while_others_write() {
    let mut cluster = Cluster::new(1).await;
    let (stop, written) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
    let mut writers = tokio::task::JoinSet::new();
    for writer in 0..8 {
        let (store, stop, written) = (cluster.store(0), stop.clone(), written.clone());
        writers.spawn(async move {
            let mut n = 0;
            while !stop.load(Ordering::Relaxed) {
                n += 1;
                store.txn(put(&format!("/w/{writer}"), n.to_string())).await.unwrap();
                written.fetch_add(1, Ordering::Relaxed);
            }
            (writer, n)
        });
    }
    until("there is something to catch up with", || async { written.load(Ordering::Relaxed) > 500 }).await;
    for _ in 0..2 {
        let number = cluster.grow().await;
        assert_eq!(cluster.store(number).status().borrow().role, Role::Follower);
    }
    stop.store(true, Ordering::Relaxed);
    for (writer, n) in writers.join_all().await {
        for member in 0..3 {
            let found = get(&cluster.store(member), &format!("/w/{writer}")).await.unwrap();
            assert_eq!(found, n.to_string(), "writer {writer} on member {member}");
        }
    }
    let members = cluster.store(2).members().await;
    let names: Vec<&str> = members.iter().map(|m| m.name.as_str()).collect();
    assert_eq!(names, ["m0", "m1", "m2"]);
    assert!(members.iter().all(|m| m.voter && m.lag.is_some()), "{members:?}");
    assert_eq!(members.iter().filter(|m| m.leader).count(), 1);
    assert!(members.iter().all(|m| cluster.members.iter().flatten().any(|r| r.address == m.address)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_returns_after_many_changes() {
    let mut cluster = Cluster::new(3).await;
    cluster.store(0).move_leadership(cluster.store(0).member()).await.unwrap();
    let store = cluster.store(0);
    store.txn(put("/a", "1")).await.unwrap();
    // After a few writes, the member can catch up from the log.
    cluster.stop(2).await;
    store.txn(put("/a", "2")).await.unwrap();
    cluster.restart(2).await;
    until("the log is enough", || async { get(&cluster.store(2), "/a").await == Some(Bytes::from("2")) })
        .await;
    cluster.stop(2).await;
    // Write more than the log keeps.
    let large = Bytes::from(vec![b'x'; 1 << 20]);
    let mut writes = tokio::task::JoinSet::new();
    for n in 0..36 {
        let (store, large) = (store.clone(), large.clone());
        writes.spawn(async move { store.txn(put(&format!("/large/{}", n % 4), large)).await.is_ok() });
        if n % 4 == 3 {
            while writes.join_next().await.is_some() {}
        }
    }
    store.txn(put("/a", "3")).await.unwrap();
    cluster.restart(2).await;
    let back = cluster.store(2);
    tokio::time::timeout(TIMEOUT, back.ready()).await.unwrap().unwrap();
    assert_eq!(get(&back, "/a").await.unwrap(), "3");
    assert_eq!(get(&back, "/large/3").await.unwrap(), large);
    assert_eq!(back.revision(), store.revision());
    let mut watch = back.watch("/a".into(), Bytes::new(), back.revision()).await.unwrap();
    back.txn(put("/a", "4")).await.unwrap();
    let seen = tokio::time::timeout(TIMEOUT, watch.recv()).await.unwrap().unwrap().unwrap();
    assert_eq!(seen.events[0].kv.value, "4");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removed_members_stop_for_good() {
    let mut cluster = Cluster::new(3).await;
    let ids: Vec<u64> = (0..3).map(|n| cluster.store(n).member()).collect();
    let leader = cluster.leader(0).await;
    let (stays, goes) = ((leader + 1) % 3, (leader + 2) % 3);
    // Remove the leader itself, through another member.
    cluster.store(stays).remove_member(ids[leader]).await.unwrap();
    let removed = cluster.store(leader);
    let mut status = removed.status();
    tokio::time::timeout(TIMEOUT, status.wait_for(|s| s.role == Role::Removed)).await.unwrap().unwrap();
    let error = removed.txn(put("/a", "x")).await.unwrap_err();
    assert!(matches!(&error, StoreError::Poisoned { message } if message.contains("removed")), "{error}");
    cluster.stop(leader).await;
    let Err(error) = cluster.start(leader, None).await else { panic!("it came back") };
    assert!(matches!(error, OpenError::Removed { .. }), "{error}");
    cluster.store(goes).txn(put("/a", "1")).await.unwrap();
    // A dead member can be removed, but the last two need each other for a quorum.
    cluster.stop(goes).await;
    let store = cluster.store(stays);
    until("the dead member is known to be away", || async {
        store.remove_member(ids[stays]).await == Err(MembershipError::NoMajority { id: ids[stays] })
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_member_is_removed_and_learns_it_when_it_returns() {
    let mut cluster = Cluster::new(3).await;
    let id = cluster.store(2).member();
    cluster.stop(2).await;
    let store = cluster.store(0);
    store.remove_member(id).await.unwrap();
    assert_eq!(store.members().await.len(), 2);
    assert_eq!(store.remove_member(id).await, Err(MembershipError::Unknown { id }));
    cluster.restart(2).await;
    let mut status = cluster.store(2).status();
    tokio::time::timeout(TIMEOUT, status.wait_for(|s| s.role == Role::Removed)).await.unwrap().unwrap();
    store.txn(put("/a", "1")).await.unwrap();
    assert_eq!(get(&cluster.store(1), "/a").await.unwrap(), "1");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changes_that_cannot_be_made() {
    let mut cluster = Cluster::new(2).await;
    let store = cluster.store(1);
    let (invitation, address) =
        (store.invite().await.unwrap(), cluster.members[1].as_ref().unwrap().address.clone());
    let id = invitation.member;
    let taken = store.add_member(id, "m1", "127.0.0.1:1").await;
    assert_eq!(taken, Err(MembershipError::NameTaken { name: "m1".to_owned() }));
    let taken = store.add_member(id, "m2", &address).await;
    assert_eq!(taken, Err(MembershipError::AddressTaken { address }));
    assert_eq!(store.remove_member(99).await, Err(MembershipError::Unknown { id: 99 }));
    assert_eq!(store.move_leadership(99).await, Err(MembershipError::Unknown { id: 99 }));
    // The data directory of an existing member cannot be used to join.
    cluster.stop(1).await;
    let Err(error) = cluster.start(1, Some(invitation)).await else { panic!("it joined") };
    assert!(matches!(error, OpenError::Taken { .. }), "{error}");
    assert_eq!(cluster.store(0).members().await.len(), 2);
    cluster.restart(1).await;
    tokio::time::timeout(TIMEOUT, cluster.store(1).ready()).await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_moves_without_a_refused_write() {
    let cluster = Cluster::new(3).await;
    let stop = Arc::new(AtomicBool::new(false));
    let mut writers = tokio::task::JoinSet::new();
    for n in 0..3 {
        let (store, stop) = (cluster.store(n), stop.clone());
        writers.spawn(async move {
            while !stop.load(Ordering::Relaxed) {
                store.txn(put(&format!("/w/{n}"), "x")).await.unwrap();
            }
        });
    }
    for round in 0..6 {
        let to = cluster.store(round % 3).member();
        let started_at = std::time::Instant::now();
        cluster.store((round + 1) % 3).move_leadership(to).await.unwrap();
        println!("moved in {:?}", started_at.elapsed());
        let mut status = cluster.store(round % 3).status();
        tokio::time::timeout(TIMEOUT, status.wait_for(|s| s.role == Role::Leader)).await.unwrap().unwrap();
    }
    stop.store(true, Ordering::Relaxed);
    writers.join_all().await;
}

/// A data directory from the first release, whose member had no name or address.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_of_the_first_release_grows() {
    let mut cluster = Cluster::new(1).await;
    cluster.stop(0).await;
    let directory = cluster.path(0);
    std::fs::remove_dir_all(&directory).unwrap();
    let fixture = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/format-1");
    assert!(Command::new("cp").args(["-r", fixture]).arg(&directory).status().unwrap().success());
    cluster.restart(0).await;
    let revision = cluster.store(0).revision();
    assert!(revision > 2000, "{revision}");
    for _ in 0..2 {
        let number = cluster.grow().await;
        assert_eq!(cluster.store(number).revision(), revision);
        assert_eq!(get(&cluster.store(number), "/registry/b").await.unwrap(), "two");
    }
    until("the first one has a name", || async {
        cluster.store(1).members().await.iter().all(|m| !m.name.is_empty() && !m.address.is_empty())
    })
    .await;
    cluster.store(2).txn(put("/registry/b", "three")).await.unwrap();
    assert_eq!(get(&cluster.store(0), "/registry/b").await.unwrap(), "three");
}

//! Concurrent writes to a namespace with a quota, on a store that holds back their transactions.

use super::holding_store::{Held, Holding};
use super::quota::{limit, used};
use super::*;
use futures::future::join_all;
use orlop_apimachinery::UserInfo;
use orlop_client::{ResourceRef, WriteOptions};
use orlop_types::resources;
use tokio::sync::mpsc;

/// The quota's number of pods.
const LIMIT: usize = 5;

/// Creates a pod for each letter of `names` at once. Nothing is stored until [`LIMIT`] transactions are in progress, and
/// `interfere` has run. Returns the number of created pods and of transactions.
async fn create(names: &str, interfere: impl AsyncFnOnce(&Fixture, &mut Vec<Held>)) -> (usize, usize) {
    let f = start().await;
    limit(&f, "q", json!({"hard": {"pods": LIMIT.to_string()}})).await;
    let (sender, mut transactions) = mpsc::unbounded_channel();
    let server = f.second_with(Arc::new(Holding(f.store.clone(), sender, "/registry/resourcequotas/"))).await;
    let (client, gvr) = (server.loopback(UserInfo::master("admin")), resources::PODS.clone());
    let writes = join_all(names.chars().map(async |name| {
        let body = pod(&name.to_string()).to_string().into();
        client.create(ResourceRef::new(&gvr, "default", ""), body, &WriteOptions::default()).await
    }));
    let (mut held, mut count) = (Vec::new(), 0);
    let storing = async {
        while held.len() < LIMIT {
            held.push(transactions.recv().await.unwrap());
        }
        interfere(&f, &mut held).await;
        while !held.is_empty() {
            for (txn, reply) in held.drain(..) {
                count += 1;
                reply.send(f.store.txn(txn).await).unwrap();
            }
            held.extend(transactions.recv().await);
        }
    };
    let created = tokio::select! {
        results = writes => results.iter().flatten().count(),
        () = storing => panic!("the server stopped"),
    };
    assert_eq!(f.get(PODS).await.ok()["items"].as_array().unwrap().len(), LIMIT);
    assert_eq!(used(&f, "q").await, json!({"pods": LIMIT.to_string()}));
    (created, count)
}

#[test]
fn writes_do_not_wait_for_each_other_and_stop_at_the_limit() {
    run(async { assert_eq!(create("abcdefg", async |_, _| {}).await, (LIMIT, LIMIT)) });
}

#[test]
fn a_write_that_fails_leaves_its_share_to_another() {
    run(async {
        assert_eq!(create("aabcde", async |_, _| {}).await.0, LIMIT);
        assert_eq!(create("abcdef", async |_, held| drop(held.remove(1))).await.0, LIMIT);
    });
}

#[test]
fn usage_is_exact_if_the_store_reorders_writes() {
    run(async { assert_eq!(create("abcdef", async |_, held| held.reverse()).await.0, LIMIT) });
}

#[test]
fn a_write_on_another_master_counts_against_those_in_progress() {
    run(async {
        let (created, _) = create("abcde", async |f, _| drop(f.post(PODS, &pod("other")).await.ok())).await;
        assert_eq!(created, LIMIT - 1);
    });
}

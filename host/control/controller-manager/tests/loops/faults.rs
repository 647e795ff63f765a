//! Plans that are interrupted at any point and retried converge on the same state.

use crate::harness::Cluster;
use crate::workloads::{deployment, is_rolled_out, workloads};
use orlop_apimachinery::Status;
use orlop_client::ApiError;
use orlop_testkit::{Call, MemoryApi, Verb};
use orlop_types::resources::{DEPLOYMENTS, REPLICA_SETS};
use proptest::prelude::*;
use serde_json::json;
use std::sync::{Arc, Mutex};

/// What happens to one write.
#[derive(Clone, Copy, Debug)]
enum Fate {
    Works,
    /// The write was not applied.
    Refused,
    Conflict,
}

fn fate() -> impl Strategy<Value = Fate> {
    prop_oneof![3 => Just(Fate::Works), 1 => Just(Fate::Refused), 1 => Just(Fate::Conflict)]
}

fn inflict(api: &MemoryApi, fates: Vec<Fate>) {
    let mut fates = fates.into_iter();
    api.intercept(move |call: &Call| {
        let write = !matches!(call.verb, Verb::Get | Verb::List | Verb::Watch);
        if !write || call.gvr.resource == "leases" || call.gvr.resource == "events" {
            return Ok(());
        }
        match fates.next() {
            Some(Fate::Refused) => Err(ApiError::Transport { message: "connection reset".into() }),
            Some(Fate::Conflict) => Err(Status::conflict(&call.gvr, &call.name, "made up").into()),
            Some(Fate::Works) | None => Ok(()),
        }
    });
}

async fn converges(fates: Vec<Fate>, kill_at: Option<usize>) {
    let mut cluster = Cluster::start(workloads());
    inflict(&cluster.api, fates);
    cluster.api.put(&DEPLOYMENTS, deployment("web", 3, "a")).unwrap();
    if let Some(writes) = kill_at {
        let target = cluster.api.revision() + writes as u64;
        cluster
            .until("some writes happened", || {
                cluster.api.revision() >= target || is_rolled_out(&cluster, "web", 3)
            })
            .await;
        let api = cluster.kill().await;
        cluster = Cluster::over(api, workloads(), true);
    }
    cluster.until("3 pods are ready", || is_rolled_out(&cluster, "web", 3)).await;
    cluster.api.modify(&DEPLOYMENTS, "default", "web", |d| {
        d["spec"]["template"]["spec"]["containers"][0]["image"] = json!("b");
        d["spec"]["replicas"] = json!(4);
    });
    cluster
        .until("4 new pods are ready", || {
            is_rolled_out(&cluster, "web", 4)
                && cluster.pods().iter().all(|p| p["spec"]["containers"][0]["image"] == "b")
        })
        .await;
    assert_eq!(cluster.api.peek_all(&REPLICA_SETS).len(), 2);
    cluster.stop().await;
}

fn block_on(work: impl Future<Output = ()>) {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .unwrap()
        .block_on(work);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 12, ..ProptestConfig::default() })]

    #[test]
    fn failed_writes_are_repeated(fates in prop::collection::vec(fate(), 0..24)) {
        block_on(converges(fates, None));
    }

    #[test]
    fn a_killed_manager_is_replaced(fates in prop::collection::vec(fate(), 0..12), at in 1usize..14) {
        block_on(converges(fates, Some(at)));
    }
}

#[tokio::test]
async fn a_lost_response_is_not_mistaken_for_a_name_collision() {
    lose_the_response_to_a_creation(0).await;
}

#[tokio::test]
async fn an_existing_object_that_cannot_be_read_is_not_a_name_collision() {
    lose_the_response_to_a_creation(2).await;
}

/// Checks that a Deployment gets only one ReplicaSet, although the first `failed_reads` reads of that set fail.
async fn lose_the_response_to_a_creation(mut failed_reads: u32) {
    let cluster = Cluster::start(workloads());
    let reset = || ApiError::Transport { message: "connection reset".into() };
    let attempts = Arc::new(Mutex::new(Vec::new()));
    let noted = attempts.clone();
    cluster.api.intercept(move |call: &Call| {
        if call.gvr != REPLICA_SETS || call.verb != Verb::Create {
            return Ok(());
        }
        noted.lock().unwrap().push(call.body.clone());
        Err(reset())
    });
    cluster.api.put(&DEPLOYMENTS, deployment("web", 1, "a")).unwrap();
    cluster.until("three creations have failed", || attempts.lock().unwrap().len() >= 3).await;

    // One of them was applied after all. The cache lags until the controller has reacted to AlreadyExists.
    let (api, mut set) = (cluster.api.clone(), attempts.lock().unwrap()[0].clone());
    let is_stored = Arc::new(Mutex::new(false));
    let (stored, mut is_read) = (is_stored.clone(), false);
    api.intercept(move |call: &Call| match call.verb {
        _ if call.gvr != REPLICA_SETS || is_read => Ok(()),
        Verb::Get if failed_reads > 0 => {
            failed_reads -= 1;
            Err(reset())
        }
        Verb::Create | Verb::Get if *stored.lock().unwrap() => {
            is_read = call.verb == Verb::Get;
            Ok(())
        }
        _ => Err(reset()),
    });
    api.disconnect();
    tokio::spawn(crate::harness::run_pods(api.clone()));
    set["metadata"]["namespace"] = json!("default");
    api.put(&REPLICA_SETS, set).unwrap();
    *is_stored.lock().unwrap() = true;

    cluster.until("the pod is ready", || is_rolled_out(&cluster, "web", 1)).await;
    assert_eq!(api.peek_all(&REPLICA_SETS).len(), 1);
    cluster.stop().await;
}

#[tokio::test]
async fn a_broken_watch_is_resumed() {
    let cluster = Cluster::start(workloads());
    cluster.api.put(&DEPLOYMENTS, deployment("web", 2, "a")).unwrap();
    cluster.until("2 pods are ready", || is_rolled_out(&cluster, "web", 2)).await;
    cluster.api.disconnect();
    cluster.api.compact(cluster.api.revision());
    tokio::spawn(crate::harness::run_pods(cluster.api.clone()));
    cluster.api.modify(&DEPLOYMENTS, "default", "web", |d| d["spec"]["replicas"] = json!(3));
    cluster.until("3 pods are ready", || is_rolled_out(&cluster, "web", 3)).await;
    cluster.stop().await;
}

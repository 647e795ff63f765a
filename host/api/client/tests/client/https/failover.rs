//! Tests that failover between masters is transparent to callers.

use super::cluster::{CONFIG_MAPS, Cluster, config_map, settings};
use bytes::Bytes;
use orlop_client::{
    ApiClient, ApiError, HttpsClient, Informer, ListOptions, ResourceRef, ServerAddress, WatchOptions,
    WriteOptions,
};
use orlop_testkit::eventually;
use orlop_types::resources::ENDPOINT_SLICES;
use parking_lot::Mutex;
use serde_json::json;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

/// Counts how often each object was reported as new.
struct Following {
    cache: orlop_client::Cache,
    news: Arc<Mutex<HashMap<String, u32>>>,
    cancel: CancellationToken,
}

impl Drop for Following {
    fn drop(&mut self) {
        self.cancel.cancel();
    }
}

async fn follow(client: &HttpsClient) -> Following {
    let options = ListOptions { namespace: "default".into(), ..ListOptions::default() };
    let news: Arc<Mutex<HashMap<String, u32>>> = Arc::default();
    let on_change = news.clone();
    let informer = Informer::new(Arc::new(client.clone()), CONFIG_MAPS.clone(), options).with_handler(
        Box::new(move |delta| {
            if let Some(object) = &delta.new {
                *on_change.lock().entry(object.name().to_owned()).or_default() += 1;
            }
        }),
    );
    let cancel = CancellationToken::new();
    let (cache, run) = informer.start(cancel.clone());
    tokio::spawn(run);
    assert!(cache.synced().await);
    Following { cache, news, cancel }
}

async fn create(client: &HttpsClient, name: &str) -> Result<(), ApiError> {
    let at = ResourceRef::new(&CONFIG_MAPS, "default", name);
    client
        .create(at, Bytes::from(config_map(name, "1").to_string()), &WriteOptions::default())
        .await
        .map(drop)
}

#[tokio::test]
async fn a_master_dies_under_writes_and_a_watch() {
    let cluster = Cluster::start(3).await;
    let client = cluster.https();
    let following = follow(&client).await;
    let (mut acknowledged, mut unknown) = (Vec::new(), 0);
    for round in 0..3 {
        for n in 0..30 {
            let name = format!("m-{round}-{n}");
            if n == 10 && round < 2 {
                cluster.used().kill();
            }
            match create(&client, &name).await {
                Ok(()) => acknowledged.push(name),
                Err(ApiError::Transport { .. }) => unknown += 1,
                Err(error) => panic!("{name}: {error}"),
            }
        }
    }
    assert!(unknown <= 2, "only what was under way may be unknown, and {unknown} writes are");
    let news = || following.news.lock().clone();
    eventually("the watch caught up", || acknowledged.iter().all(|name| news().contains_key(name)))
        .await
        .unwrap();
    assert!(news().values().all(|times| *times == 1), "told twice: {:?}", news());
    assert!(following.cache.len() >= acknowledged.len());
}

#[tokio::test]
async fn an_unresponsive_master_is_abandoned_within_seconds() {
    let cluster = Cluster::start(2).await;
    let client = cluster.https();
    let following = follow(&client).await;
    create(&client, "before").await.unwrap();
    cluster.used().silence();
    let begun = Instant::now();
    let at = ResourceRef::new(&CONFIG_MAPS, "default", "before");
    client.get(at).await.unwrap();
    assert!(begun.elapsed() < Duration::from_secs(12), "{:?}", begun.elapsed());
    create(&client, "after").await.unwrap();
    eventually("the watch went on", || following.news.lock().contains_key("after")).await.unwrap();
}

#[tokio::test]
async fn masters_are_discovered_from_the_cluster() {
    let cluster = Cluster::start(2).await;
    // The client is configured with only one master.
    let client = HttpsClient::new(settings(&cluster.pki, &[cluster.gates[0].address])).unwrap();
    let slices = ENDPOINT_SLICES.clone();
    let port = cluster.gates[1].address.port();
    let slice = json!({"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
        "metadata": {"name": "more", "labels": {"kubernetes.io/service-name": "kubernetes"}},
        "ports": [{"name": "https", "port": port, "protocol": "TCP"}],
        "endpoints": [{"addresses": ["127.0.0.1"], "conditions": {"ready": true}}]});
    let at = ResourceRef::new(&slices, "default", "more");
    client.create(at, Bytes::from(slice.to_string()), &WriteOptions::default()).await.unwrap();

    let known: Arc<Mutex<Vec<ServerAddress>>> = Arc::default();
    let on_change = known.clone();
    let cancel = CancellationToken::new();
    let follow = client.follow_masters(move |masters| *on_change.lock() = masters.to_vec(), cancel.clone());
    let follow = tokio::spawn(follow);
    let second = ServerAddress::new(super::cluster::LOCAL, port);
    eventually("the second master is known", || known.lock().contains(&second)).await.unwrap();
    cluster.gates[0].kill();
    // The first write could have been in flight.
    client.get(at).await.unwrap();
    create(&client, "by-another").await.unwrap();
    cancel.cancel();
    follow.await.unwrap();
}

#[tokio::test]
async fn nothing_outlives_the_last_user_of_a_connection() {
    let cluster = Cluster::start(1).await;
    let config = settings(&cluster.pki, &[cluster.gates[0].address]);
    let tracker = config.tracker.clone();
    let client = HttpsClient::new(config).unwrap();
    let watch = client.watch(&CONFIG_MAPS, &WatchOptions::default()).await.unwrap();
    tracker.close();
    drop(client);
    assert!(!tracker.is_empty(), "the watch holds its connection");
    drop(watch);
    tokio::time::timeout(Duration::from_secs(30), tracker.wait()).await.unwrap();
}

#[tokio::test]
async fn new_certificates_apply_from_the_next_request() {
    let cluster = Cluster::start(1).await;
    let config = settings(&cluster.pki, &[cluster.gates[0].address]);
    let good = config.tls.clone();
    let directory = tempfile::tempdir().unwrap();
    let strange = settings(&super::cluster::pki(&directory), &[cluster.gates[0].address]).tls;
    let client = HttpsClient::new(config).unwrap();
    let following = follow(&client).await;
    create(&client, "one").await.unwrap();
    client.set_tls(&strange);
    let refused = create(&client, "two").await.unwrap_err().to_string();
    assert!(refused.contains("certificate"), "{refused}");
    client.set_tls(&good);
    create(&client, "three").await.unwrap();
    eventually("the watch saw both", || following.news.lock().len() == 2).await.unwrap();
}

//! Tests of the read barrier, shared informers, discovery and confinement, against an in-memory API with paused time.

use orlop_apimachinery::{Gvr, Reason, Status};
use orlop_client::{Caches, Confinement, Coverage, Discovery, Informer, ListOptions, RefreshError};
use orlop_testkit::{MemoryApi, Verb};
use orlop_types::resources::{CONFIG_MAPS, CUSTOM_RESOURCE_DEFINITIONS};
use serde_json::json;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

static WIDGETS: Gvr = Gvr::new("example.com", "v1", "widgets");

fn start() -> (MemoryApi, Caches, TaskTracker) {
    let server = MemoryApi::new();
    server.serve(vec![MemoryApi::describe(&CONFIG_MAPS, "ConfigMap", true)]);
    put(&server, "lab", "first");

    let tasks = TaskTracker::new();
    let caches = Caches::new(server.client(), tasks.clone(), CancellationToken::new());
    (server, caches, tasks)
}

fn put(server: &MemoryApi, namespace: &str, name: &str) {
    server.put(&CONFIG_MAPS, json!({"metadata": {"namespace": namespace, "name": name}})).unwrap();
}

fn refuse(server: &MemoryApi, gvr: &'static Gvr, reason: Reason) {
    server.intercept(
        move |call| if call.gvr == *gvr { Err(Status::failure(reason, "no").into()) } else { Ok(()) },
    );
}

#[tokio::test(start_paused = true)]
async fn concurrent_refreshes_share_one_read_and_see_all_earlier_writes() {
    let (server, caches, _) = start();
    let cache = caches.all(&CONFIG_MAPS);
    cache.watching().await;

    let calls = Arc::new(AtomicUsize::new(0));
    let counted = calls.clone();
    server.intercept(move |call| {
        assert_eq!(call.verb, Verb::Get);
        counted.fetch_add(1, Ordering::SeqCst);
        Ok(())
    });
    for number in 0..500 {
        put(&server, "lab", &number.to_string());
    }

    let since = Instant::now();
    futures::future::try_join_all((0..20).map(|_| cache.refresh(since))).await.unwrap();
    assert_eq!((cache.len(), calls.load(Ordering::SeqCst)), (501, 1));
}

#[tokio::test(start_paused = true)]
async fn a_refresh_fails_during_an_outage_and_does_not_wait_for_the_backoff_after_it() {
    let (server, caches, _) = start();
    let cache = caches.all(&CONFIG_MAPS);
    cache.refresh(Instant::now()).await.unwrap();

    refuse(&server, &CONFIG_MAPS, Reason::ServiceUnavailable);
    assert!(matches!(cache.refresh(Instant::now()).await, Err(RefreshError::Api(_))));
    server.disconnect();
    sleep(Duration::from_secs(120)).await;
    assert!(matches!(cache.refresh(Instant::now()).await, Err(RefreshError::Api(_))));

    put(&server, "lab", "missed");
    server.pass();
    sleep(Duration::from_secs(2)).await;
    timeout(Duration::from_secs(1), cache.refresh(Instant::now())).await.unwrap().unwrap();
    assert!(cache.get("lab", "missed").is_some());
}

#[tokio::test(start_paused = true)]
async fn an_informer_is_shared_by_equal_selections_and_stops_with_its_last_user() {
    let (_server, caches, tasks) = start();
    let users = [caches.all(&CONFIG_MAPS), caches.all(&CONFIG_MAPS)];
    let other = caches.matching(&CONFIG_MAPS, ListOptions::labels("team"));
    assert_eq!(tasks.len(), 2);

    let stopped = orlop_client::Cache::clone(&other);
    drop((users, other));
    tasks.close();
    timeout(Duration::from_secs(1), tasks.wait()).await.unwrap();
    assert!(matches!(stopped.refresh(Instant::now()).await, Err(RefreshError::Stopped)));
}

#[tokio::test(start_paused = true)]
async fn a_late_subscriber_gets_each_object_once_until_it_leaves() {
    let (server, caches, _) = start();
    let cache = caches.all(&CONFIG_MAPS);
    cache.synced().await;

    let deltas = Arc::new(AtomicUsize::new(0));
    let counted = deltas.clone();
    let mut subscription = Some(cache.subscribe(move |_| _ = counted.fetch_add(1, Ordering::SeqCst)));

    for name in ["seen", "unseen"] {
        put(&server, "lab", name);
        cache.refresh(Instant::now()).await.unwrap();
        assert_eq!(deltas.load(Ordering::SeqCst), 2);
        drop(subscription.take());
    }
}

#[tokio::test(start_paused = true)]
async fn a_confined_informer_holds_nothing_of_other_namespaces() {
    let (server, caches, _) = start();
    let informer = Informer::new(server.client(), CONFIG_MAPS.clone(), ListOptions::default());
    let cache = caches.spawn(informer.confined_to(Confinement::new(Some(&["shop".to_owned()].into()))));
    cache.synced().await;

    put(&server, "lab", "hidden");
    put(&server, "shop", "shown");
    cache.refresh(Instant::now()).await.unwrap();
    assert_eq!(cache.list().iter().map(|map| map.name()).collect::<Vec<_>>(), ["shown"]);
}

#[tokio::test(start_paused = true)]
async fn an_informer_starts_as_soon_as_its_resource_is_defined_and_served() {
    let (server, caches, _) = start();
    refuse(&server, &WIDGETS, Reason::NotFound);

    let discovery = Discovery::default();
    let informer = Informer::new(server.client(), WIDGETS.clone(), ListOptions::default())
        .with_discovery(discovery.clone())
        .with_not_served_retry(Duration::from_secs(3600));
    let cache = caches.spawn(informer);

    let defining = async {
        cache.not_served().await;
        let crd = json!({
            "metadata": {"name": "widgets.example.com"},
            "spec": {"versions": [{"name": "v1", "served": true}]},
            "status": {"conditions": [{"type": "Established", "status": "True"}]},
        });
        server.put(&CUSTOM_RESOURCE_DEFINITIONS, crd).unwrap();

        // The server takes a moment to serve it.
        sleep(Duration::from_secs(3)).await;
        server.pass();
        assert!(timeout(Duration::from_millis(100), cache.synced()).await.unwrap());
    };
    tokio::select! {
        () = discovery.follow(&caches, Coverage::CustomResources) => {}
        () = defining => {}
    }
}

#[tokio::test(start_paused = true)]
async fn a_resource_without_a_definition_is_found_when_somebody_lacks_it() {
    let (server, caches, _) = start();
    let discovery = Discovery::default();

    let serving = async {
        sleep(Duration::from_secs(100)).await;
        server.serve(vec![MemoryApi::describe(&WIDGETS, "Widget", true)]);
        sleep(Duration::from_secs(100)).await;
        assert!(!discovery.served().serves(&WIDGETS));

        discovery.look_again();
        sleep(Duration::from_secs(3)).await;
        let served = discovery.served();
        assert!(served.is_namespaced(&WIDGETS));
        assert_eq!(
            (served.kind_of(&CONFIG_MAPS), served.last_kind_of(&CONFIG_MAPS)),
            (None, Some("ConfigMap"))
        );
    };
    tokio::select! {
        () = discovery.follow(&caches, Coverage::CustomResources) => {}
        () = serving => {}
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_search_for_one_resource_does_not_slow_down_a_later_one() {
    let (server, caches, _) = start();
    let discovery = Discovery::default();
    let lack_widgets = async |seconds: u32| {
        for _ in 0..seconds {
            discovery.look_again();
            sleep(Duration::from_secs(1)).await;
        }
    };

    let serving = async {
        lack_widgets(200).await;
        sleep(Duration::from_secs(100)).await;

        lack_widgets(5).await;
        server.serve(vec![MemoryApi::describe(&WIDGETS, "Widget", true)]);
        lack_widgets(3).await;
        assert!(discovery.served().serves(&WIDGETS));
    };
    tokio::select! {
        () = discovery.follow(&caches, Coverage::CustomResources) => {}
        () = serving => {}
    }
}

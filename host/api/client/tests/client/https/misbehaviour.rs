//! Tests against servers that are slow, unhealthy or not API servers at all.

use super::cluster::{CONFIG_MAPS, LOCAL, config_map, pki, settings};
use super::mock::{Mock, Reply, ok};
use bytes::Bytes;
use futures::StreamExt;
use orlop_apimachinery::Reason;
use orlop_client::{
    ApiClient, ApiError, HttpsClient, HttpsConfig, Informer, ListOptions, ResourceRef, WatchOptions,
    WriteOptions,
};
use orlop_pki::Pki;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

static AT: ResourceRef<'static> = ResourceRef::new(&CONFIG_MAPS, "default", "a");

fn stored(name: &str, revision: u64) -> Value {
    let mut object = config_map(name, "1");
    object["metadata"]["resourceVersion"] = json!(revision.to_string());
    object["metadata"]["namespace"] = json!("default");
    object
}

fn client(pki: &Pki, servers: &[SocketAddr], adjust: impl FnOnce(&mut HttpsConfig)) -> HttpsClient {
    let mut config = settings(pki, servers);
    adjust(&mut config);
    HttpsClient::new(config).unwrap()
}

async fn create(client: &HttpsClient) -> Result<(), ApiError> {
    client.create(AT, Bytes::from(config_map("a", "1").to_string()), &WriteOptions::default()).await.map(drop)
}

fn message(error: &ApiError) -> &str {
    match error {
        ApiError::Transport { message } => message,
        other => panic!("an answer: {other}"),
    }
}

/// Returns an address on which nothing listens.
async fn nobody() -> SocketAddr {
    TcpListener::bind((LOCAL, 0)).await.unwrap().local_addr().unwrap()
}

#[tokio::test]
async fn a_write_is_retried_only_if_it_was_not_processed() {
    let directory = tempfile::tempdir().unwrap();
    let pki = pki(&directory);
    let sick = Mock::start(&pki, |what, before| match (what.starts_with("GET"), before) {
        (true, 2..) => ok(stored("a", 5)),
        _ => Reply::Reset,
    })
    .await;
    let one = client(&pki, &[sick.address], |_| {});
    assert!(matches!(create(&one).await, Err(ApiError::Transport { .. })));
    assert_eq!(sick.count("POST"), 1, "it may have happened");
    one.get(AT).await.unwrap();
    assert_eq!(sick.count("GET"), 2, "reading again does no harm");

    let record_success = Mock::start(&pki, |_, _| ok(stored("a", 5))).await;
    for _ in 0..4 {
        let two = client(&pki, &[nobody().await, record_success.address], |_| {});
        create(&two).await.unwrap();
    }
    let none = client(&pki, &[nobody().await], |c| c.retry_timeout = Duration::from_millis(200));
    assert!(message(&create(&none).await.unwrap_err()).contains("refused"));
}

#[tokio::test]
async fn retry_after_is_honored() {
    let directory = tempfile::tempdir().unwrap();
    let pki = pki(&directory);
    let busy = Mock::start(&pki, |_, before| match before {
        0 => Reply::Whole(429, &[("retry-after", "1")], String::new()),
        1 => Reply::Whole(503, &[("retry-after", "0")], "<html>".into()),
        2 => ok(stored("a", 5)),
        _ => Reply::Whole(503, &[], "no leader".into()),
    })
    .await;
    let client = client(&pki, &[busy.address], |_| {});
    let begun = Instant::now();
    create(&client).await.unwrap();
    assert!(begun.elapsed() >= Duration::from_secs(1));
    let refused = create(&client).await.unwrap_err();
    assert!(
        refused.is(Reason::ServiceUnavailable) && refused.to_string().ends_with("no leader"),
        "{refused}"
    );
    assert_eq!(busy.count("POST"), 4, "without a word about later it is not tried again");
}

#[tokio::test]
async fn an_unhealthy_server_is_abandoned() {
    let directory = tempfile::tempdir().unwrap();
    let pki = pki(&directory);
    // The server that receives the first request is the unhealthy one.
    let first = Arc::new(OnceLock::new());
    let mock = async |number: usize| {
        let first = first.clone();
        Mock::start(&pki, move |what, _| {
            match (*first.get_or_init(|| number) == number, what.contains("watch=")) {
                (_, true) => Reply::Held(String::new()),
                (true, false) => Reply::Whole(503, &[("retry-after", "1")], "not ready".into()),
                (false, false) => ok(stored("a", 5)),
            }
        })
        .await
    };
    let mocks = [mock(0).await, mock(1).await];
    let client = client(&pki, &[mocks[0].address, mocks[1].address], |_| {});
    let mut watch = client.watch(&CONFIG_MAPS, &WatchOptions::default()).await.unwrap();
    create(&client).await.unwrap();
    let record_success = &mocks[1 - first.get().unwrap()];
    assert_eq!(record_success.count("POST"), 1);
    assert!(watch.next().await.is_none(), "its watches end, so that they go on elsewhere");
}

#[tokio::test]
async fn a_slow_server_times_out() {
    let directory = tempfile::tempdir().unwrap();
    let pki = pki(&directory);
    let slow = Mock::start(&pki, |what, _| match what.contains("configmaps/a") {
        true => Reply::Never,
        false => Reply::Held("{\"metadata\":".into()),
    })
    .await;
    let client = client(&pki, &[slow.address], |config| {
        config.deadline = Duration::from_millis(100);
        config.retry_timeout = Duration::from_millis(500);
    });
    let begun = Instant::now();
    assert!(message(&client.get(AT).await.unwrap_err()).contains("no response within 0.1 s"));
    let list = client.list(&CONFIG_MAPS, &ListOptions::default()).await.unwrap_err();
    assert!(message(&list).contains("timed out reading the response"), "{list}");
    assert!(begun.elapsed() < Duration::from_secs(10));
}

#[tokio::test]
async fn an_unknown_certificate_is_not_trusted() {
    let (ours, others) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (ours, others) = (pki(&ours), pki(&others));
    let stranger = Mock::start(&others, |_, _| ok(stored("a", 5))).await;
    let begun = Instant::now();
    let error = client(&ours, &[stranger.address], |_| {}).get(AT).await.unwrap_err();
    assert!(message(&error).contains("certificate"), "{error}");
    assert!(begun.elapsed() < Duration::from_secs(10), "trying again would not help");
    assert_eq!(stranger.count(""), 0);
}

#[tokio::test]
async fn an_invalid_response_is_a_descriptive_error() {
    let directory = tempfile::tempdir().unwrap();
    let pki = pki(&directory);
    let answers = ["", "hello", "[1,", "{\"metadata\":7}", "{\"metadata\":{\"name\":\"a\""];
    let odd = Mock::start(&pki, move |_, before| ok(answers[before % answers.len()])).await;
    let client = client(&pki, &[odd.address], |_| {});
    for _ in answers {
        assert!(message(&client.get(AT).await.unwrap_err()).contains("is not an object"));
    }
    for _ in answers {
        assert!(
            message(&client.list(&CONFIG_MAPS, &ListOptions::default()).await.unwrap_err())
                .contains("not a list")
        );
    }
    assert_eq!(odd.count("GET"), 2 * answers.len(), "it would say the same again");
}

#[tokio::test]
async fn broken_watches_end_with_an_error() {
    let directory = tempfile::tempdir().unwrap();
    let pki = pki(&directory);
    let added = format!("{}\n", json!({"type": "ADDED", "object": stored("a", 5)}));
    let line = added.clone();
    let odd = Mock::start(&pki, move |_, before| match before {
        0 => ok(format!("{line}{{\"type\":\"ADD")),
        1 => Reply::Broken(line.clone()),
        2 => ok(format!("{line}hello\n{line}")),
        3 => ok(&line),
        _ => Reply::Endless(Bytes::from(vec![b'x'; 64 << 10])),
    })
    .await;
    let client = client(&pki, &[odd.address], |_| {});
    for words in ["middle of an event", "invalid watch stream", "expected `{`", "", "longer than"] {
        let events = client.watch(&CONFIG_MAPS, &WatchOptions::default()).await.unwrap();
        let events: Vec<_> = events.collect().await;
        let error = events.iter().find_map(|event| event.as_ref().err()).map(ToString::to_string);
        assert!(error.as_ref().map_or(words.is_empty(), |error| error.contains(words)), "{words}: {error:?}");
        assert_eq!(events.iter().filter(|e| e.is_ok()).count(), usize::from(words != "longer than"));
    }
}

#[tokio::test]
async fn servers_without_watch_lists_are_listed_and_watched() {
    let directory = tempfile::tempdir().unwrap();
    let pki = pki(&directory);
    let old = Mock::start(&pki, |what, before| {
        let event = |kind, name, revision| format!("{}\n", json!({"type": kind, "object": stored(name, revision)}));
        if what.contains("sendInitialEvents") {
            let status = json!({"kind": "Status", "status": "Failure", "reason": "Invalid", "code": 422});
            return Reply::Whole(422, &[], status.to_string());
        }
        if !what.contains("watch=") {
            // As upstream: items without a kind, members in their own order.
            let item = r#"{"metadata":{"name":"a","namespace":"default","uid":"u","resourceVersion":"5"}}"#;
            return ok(format!(
                r#"{{"kind":"ConfigMapList","apiVersion":"v1","metadata":{{"resourceVersion":"6"}},"items":[{item}]}}"#
            ));
        }
        match before {
            // This master has not seen revision 6 yet.
            2 => Reply::Whole(504, &[("retry-after", "1")], "Too large resource version: 6, current: 5".into()),
            3 => ok(event("ADDED", "b", 7)),
            4 => Reply::Broken(event("ADDED", "c", 8)),
            _ => Reply::Held(event("ADDED", "d", 9)),
        }
    })
    .await;
    let client = client(&pki, &[old.address], |_| {});
    let cancel = CancellationToken::new();
    let informer = Informer::new(Arc::new(client), CONFIG_MAPS.clone(), ListOptions::default());
    let (cache, run) = informer.start(cancel.clone());
    let run = tokio::spawn(run);
    assert!(tokio::time::timeout(Duration::from_secs(30), cache.reached(9)).await.unwrap());
    assert_eq!(cache.len(), 4);
    assert_eq!(cache.get("default", "a").unwrap().to_value()["kind"], "ConfigMap");
    cancel.cancel();
    run.await.unwrap();
    let asked = old.asked.lock();
    let versions: Vec<&str> =
        asked.iter().skip(2).map(|w| w.rsplit("resourceVersion=").next().unwrap()).collect();
    assert_eq!(versions, ["6", "6", "7", "8"], "it goes on where it was: {asked:?}");
}

#[tokio::test]
async fn a_delta_that_does_not_apply_is_fetched_again_as_a_whole_object() {
    let directory = tempfile::tempdir().unwrap();
    let pki = pki(&directory);
    let server = Mock::start(&pki, |_, before| {
        let event = |kind, object| format!("{}\n", json!({"type": kind, "object": object}));
        let end = json!({"metadata": {"resourceVersion": "5", "annotations": {"k8s.io/initial-events-end": "true"}}});
        let unusable = event("DELTA", json!({"uid": "unknown", "zstd": ""}));
        match before {
            0 => Reply::Held([event("ADDED", stored("a", 5)), event("BOOKMARK", end), unusable].concat()),
            1 => ok(event("MODIFIED", stored("a", 6))),
            _ => Reply::Held(event("ADDED", stored("b", 7))),
        }
    })
    .await;
    let client = Arc::new(client(&pki, &[server.address], |_| {}));
    let informer = Informer::new(client, CONFIG_MAPS.clone(), ListOptions::default()).with_deltas();
    let (cache, run) = informer.start(CancellationToken::new());
    tokio::spawn(run);
    assert!(tokio::time::timeout(Duration::from_secs(30), cache.reached(7)).await.unwrap());
    assert_eq!(cache.get("default", "a").unwrap().meta().resource_version, 6);
    let asked = server.asked.lock();
    let with_deltas: Vec<bool> = asked.iter().map(|what| what.contains("deltas=true")).collect();
    assert_eq!(with_deltas, [true, false, true], "{asked:?}");
    assert!(asked[1].ends_with("resourceVersion=5"), "it does not relist: {asked:?}");
}

#[tokio::test]
async fn servers_without_aggregated_discovery_are_understood() {
    let directory = tempfile::tempdir().unwrap();
    let pki = pki(&directory);
    let old = Mock::start(&pki, |what, _| {
        let resource = |name: &str, verbs: Value| json!({"name": name, "kind": "Job", "namespaced": true, "verbs": verbs});
        let version = |v: &str| json!({"groupVersion": format!("batch/{v}"), "version": v});
        match what {
            "GET /api" => ok(json!({"kind": "APIVersions", "versions": ["v1"]})),
            "GET /apis" => ok(json!({"kind": "APIGroupList", "groups": [
                {"name": "batch", "versions": [version("v2"), version("v1")], "preferredVersion": version("v1")}]})),
            "GET /api/v1" => ok(json!({"resources": []})),
            "GET /apis/batch/v1" | "GET /apis/batch/v2" => ok(json!({"resources": [
                resource("jobs", json!(["get", "list"])), resource("jobs/status", json!(["get"])),
                resource("questions", json!(["create"]))]})),
            other => Reply::Whole(404, &[], other.into()),
        }
    })
    .await;
    let found = client(&pki, &[old.address], |_| {}).resources().await.unwrap();
    let found: Vec<_> = found.iter().map(|r| (r.gvr.to_string(), r.preferred)).collect();
    assert_eq!(found, [("batch/v1/jobs".into(), true), ("batch/v2/jobs".into(), false)]);
}

//! Behaviour that the loopback client and the HTTPS client must share.

use super::cluster::{CONFIG_MAPS, Cluster, config_map};
use bytes::Bytes;
use futures::StreamExt;
use orlop_apimachinery::{Gvr, Reason};
use orlop_client::{
    ApiClient, ApiError, DeleteOptions, Delta, Informer, ListOptions, PatchType, Propagation, ResourceRef,
    WatchEvent, WatchOptions, WatchStream, WriteOptions,
};
use orlop_testkit::eventually;
use orlop_types::resources::{CLUSTER_ROLES, DEPLOYMENTS, PODS, SELF_SUBJECT_ACCESS_REVIEWS};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

fn body(value: &Value) -> Bytes {
    Bytes::from(value.to_string())
}

fn refused(error: ApiError) -> orlop_apimachinery::Status {
    match error {
        ApiError::Status(status) => status,
        other => panic!("no answer: {other}"),
    }
}

/// Kind of event and name; bookmarks as `(revision)`.
async fn next(events: &mut WatchStream) -> String {
    match events.next().await.unwrap().unwrap() {
        WatchEvent::Added(object) => format!("+{}", object.name()),
        WatchEvent::Modified(object) => format!("~{}", object.name()),
        WatchEvent::Deleted(object) => format!("-{}", object.name()),
        WatchEvent::Bookmark { initial_events_end, .. } => format!("({initial_events_end})"),
    }
}

async fn objects_are_written_read_and_deleted(client: &dyn ApiClient) {
    let plain = WriteOptions::default();
    let at = ResourceRef::new(&CONFIG_MAPS, "default", "a");
    let mine = WriteOptions { field_manager: "me & you".into(), ..WriteOptions::default() };
    let dry = WriteOptions { dry_run: true, ..WriteOptions::default() };
    client.create(at, body(&config_map("a", "0")), &dry).await.unwrap();
    assert!(client.get(at).await.unwrap_err().is_not_found(), "nothing was written");
    let made = client.create(at, body(&config_map("a", "1")), &mine).await.unwrap();
    assert_eq!(made.to_value()["metadata"]["managedFields"][0]["manager"], "me & you");
    let read = client.get(at).await.unwrap();
    assert_eq!(read.bytes(), made.bytes(), "the same text from everywhere");
    assert!(read.meta().resource_version > 0);

    let again = refused(client.create(at, body(&config_map("a", "1")), &plain).await.unwrap_err());
    assert!(again.is(Reason::AlreadyExists), "{again}");
    assert_eq!(again.details.unwrap().name, "a");
    let mut changed = read.to_value();
    changed["data"]["k"] = json!("2");
    let second = client.update(at, body(&changed), &plain).await.unwrap();
    assert!(client.update(at, body(&changed), &plain).await.unwrap_err().is_conflict(), "it is old now");
    // The caller addresses the object; the body need not name it.
    let unnamed = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {}, "data": {"k": "3"}});
    client.update(at, body(&unnamed), &plain).await.unwrap();

    let patches = [
        (PatchType::Merge, json!({"data": {"m": "1"}})),
        (PatchType::StrategicMerge, json!({"data": {"s": "1"}})),
        (PatchType::Json, json!([{"op": "add", "path": "/data/j", "value": "1"}])),
    ];
    for (kind, patch) in patches {
        client.patch(at, kind, body(&patch), &plain).await.unwrap();
    }
    let apply = config_map("a", "4");
    let conflict = refused(client.patch(at, PatchType::Apply, body(&apply), &mine).await.unwrap_err());
    assert_eq!(conflict.details.unwrap().causes[0].reason, "FieldManagerConflict");
    let force = WriteOptions { force: true, ..mine };
    let applied = client.patch(at, PatchType::Apply, body(&apply), &force).await.unwrap();
    assert_eq!(applied.to_value()["data"], json!({"k": "4", "m": "1", "s": "1", "j": "1"}));

    let old =
        DeleteOptions { resource_version: Some(second.meta().resource_version), ..DeleteOptions::default() };
    assert!(client.delete(at, &old).await.unwrap_err().is_conflict());
    let it = DeleteOptions {
        uid: made.uid().to_owned(),
        propagation: Some(Propagation::Background),
        grace_period_seconds: Some(0),
        ..DeleteOptions::default()
    };
    client.delete(at, &it).await.unwrap();
    assert!(client.delete(at, &it).await.unwrap_err().is_not_found());

    let wrong = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "A b"}});
    let invalid = refused(client.create(at, body(&wrong), &plain).await.unwrap_err());
    assert!(invalid.is(Reason::Invalid), "{invalid}");
    assert_eq!(invalid.details.unwrap().causes[0].field, "metadata.name");
    let nowhere = Gvr::new("example.com", "v1", "things");
    assert!(client.list(&nowhere, &ListOptions::default()).await.unwrap_err().is_not_found());
}

async fn subresources_are_written(client: &dyn ApiClient) {
    let plain = WriteOptions::default();
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"},
        "spec": {"containers": [{"name": "c", "image": "i"}]}});
    let at = ResourceRef::new(&PODS, "default", "p");
    let made = client.create(at, body(&pod), &plain).await.unwrap();
    assert!(client.bind(at, "another", "n1").await.is_err());
    client.bind(at, made.uid(), "n1").await.unwrap();
    let status = json!({"status": {"phase": "Running"}, "spec": {"nodeName": "n2"}});
    let written =
        client.patch(at.subresource("status"), PatchType::Merge, body(&status), &plain).await.unwrap();
    let written = written.to_value();
    assert_eq!(
        (&written["spec"]["nodeName"], &written["status"]["phase"]),
        (&json!("n1"), &json!("Running"))
    );
    let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "p"}});
    client.create(at.subresource("eviction"), body(&eviction), &plain).await.unwrap();

    let deployment = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "d"},
        "spec": {"replicas": 1, "selector": {"matchLabels": {"a": "b"}}, "template": {
            "metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}}}});
    let at = ResourceRef::new(&DEPLOYMENTS, "default", "d");
    client.create(at, body(&deployment), &plain).await.unwrap();
    let mut scale = client.get(at.subresource("scale")).await.unwrap().to_value();
    scale["spec"]["replicas"] = json!(3);
    client.update(at.subresource("scale"), body(&scale), &plain).await.unwrap();
    assert_eq!(client.get(at).await.unwrap().to_value()["spec"]["replicas"], 3);

    let role = client.get(ResourceRef::new(&CLUSTER_ROLES, "", "system:node")).await.unwrap();
    assert_eq!(role.name(), "system:node");
    let question = json!({"apiVersion": "authorization.k8s.io/v1", "kind": "SelfSubjectAccessReview",
        "spec": {"resourceAttributes": {"verb": "get", "resource": "pods"}}});
    let response = client
        .create(ResourceRef::new(&SELF_SUBJECT_ACCESS_REVIEWS, "", ""), body(&question), &plain)
        .await
        .unwrap();
    assert_eq!(response.to_value()["status"]["allowed"], true);
}

async fn lists_and_watches_agree(client: &dyn ApiClient) {
    let plain = WriteOptions::default();
    let labelled = |name: &str, label: &str| {
        let mut map = config_map(name, "1");
        map["metadata"]["labels"] = json!({"is": label});
        body(&map)
    };
    let at = |name| ResourceRef::new(&CONFIG_MAPS, "default", name);
    for (name, label) in [("x1", "odd"), ("x2", "even"), ("x3", "odd")] {
        client.create(at(name), labelled(name, label), &plain).await.unwrap();
    }
    let odd = ListOptions {
        namespace: "default".into(),
        label_selector: "is in (odd, strange)".into(),
        ..ListOptions::default()
    };
    let list = client.list(&CONFIG_MAPS, &odd).await.unwrap();
    assert_eq!(list.items.iter().map(|o| o.name()).collect::<Vec<_>>(), ["x1", "x3"]);
    let kind = list.items[0].to_value();
    assert_eq!((&kind["apiVersion"], &kind["kind"]), (&json!("v1"), &json!("ConfigMap")));
    let one = ListOptions { field_selector: "metadata.name=x2".into(), ..ListOptions::default() };
    assert_eq!(client.list(&CONFIG_MAPS, &one).await.unwrap().items.len(), 1);

    let watch = WatchOptions {
        namespace: odd.namespace.clone(),
        label_selector: odd.label_selector.clone(),
        ..WatchOptions::default()
    };
    let from_list = WatchOptions { resource_version: Some(list.resource_version), ..watch.clone() };
    let mut later = client.watch(&CONFIG_MAPS, &from_list).await.unwrap();
    let with_state = WatchOptions { send_initial_events: true, ..watch.clone() };
    let mut all = client.watch(&CONFIG_MAPS, &with_state).await.unwrap();
    for expected in ["+x1", "+x3", "(true)"] {
        assert_eq!(next(&mut all).await, expected);
    }
    client.patch(at("x1"), PatchType::Merge, body(&json!({"data": {"k": "2"}})), &plain).await.unwrap();
    client
        .patch(at("x2"), PatchType::Merge, body(&json!({"metadata": {"labels": {"is": "odd"}}})), &plain)
        .await
        .unwrap();
    client.delete(at("x3"), &DeleteOptions::default()).await.unwrap();
    for expected in ["~x1", "+x2", "-x3"] {
        assert_eq!(next(&mut later).await, expected);
        assert_eq!(next(&mut all).await, expected);
    }
    let mut state = client.watch(&CONFIG_MAPS, &watch).await.unwrap();
    assert_eq!(next(&mut state).await, "+x1");
    let ancient = WatchOptions { resource_version: Some(u64::MAX >> 2), ..watch };
    // A future revision is rejected, either immediately or by the first event.
    let future = match client.watch(&CONFIG_MAPS, &ancient).await {
        Ok(mut events) => tokio::time::timeout(std::time::Duration::from_millis(200), events.next()).await,
        Err(error) => Ok(Some(Err(error))),
    };
    assert!(!matches!(future, Ok(Some(Ok(_)))), "nothing of the future is known");
}

async fn informers_follow(client: Arc<dyn ApiClient>) {
    let plain = WriteOptions::default();
    let at = |name| ResourceRef::new(&CONFIG_MAPS, "kube-system", name);
    client.create(at("old"), body(&config_map("old", "1")), &plain).await.unwrap();
    let seen: Arc<Mutex<Vec<String>>> = Arc::default();
    let on_change = seen.clone();
    let options = ListOptions { namespace: "kube-system".into(), ..ListOptions::default() };
    let informer = Informer::new(client.clone(), CONFIG_MAPS.clone(), options).with_handler(Box::new(
        move |Delta { old, new }| {
            let name = new.as_ref().or(old.as_ref()).map(|o| o.name().to_owned()).unwrap_or_default();
            on_change.lock().push(format!("{name} {} {}", u8::from(old.is_some()), u8::from(new.is_some())));
        },
    ));
    let cancel = CancellationToken::new();
    let (cache, run) = informer.start(cancel.clone());
    let run = tokio::spawn(run);
    assert!(cache.synced().await);
    assert!(cache.get("kube-system", "old").is_some());
    client.create(at("new"), body(&config_map("new", "1")), &plain).await.unwrap();
    client.patch(at("new"), PatchType::Merge, body(&json!({"data": {"k": "2"}})), &plain).await.unwrap();
    client.delete(at("new"), &DeleteOptions::default()).await.unwrap();
    let expected = ["new 0 1", "new 1 1", "new 1 0"];
    eventually("all changes were told", || seen.lock().ends_with(&expected.map(str::to_owned)))
        .await
        .unwrap();
    cancel.cancel();
    run.await.unwrap();
}

async fn behaves(client: Arc<dyn ApiClient>) {
    objects_are_written_read_and_deleted(client.as_ref()).await;
    subresources_are_written(client.as_ref()).await;
    lists_and_watches_agree(client.as_ref()).await;
    informers_follow(client).await;
}

#[tokio::test]
async fn the_client_in_process_behaves() {
    let cluster = Cluster::start(1).await;
    behaves(cluster.loopback()).await;
}

#[tokio::test]
async fn the_client_over_https_behaves() {
    let cluster = Cluster::start(1).await;
    behaves(Arc::new(cluster.https())).await;
}

#[tokio::test]
async fn both_find_the_same_resources() {
    let cluster = Cluster::start(1).await;
    let key = |r: &orlop_client::ApiResource| r.gvr.clone();
    let mut near = cluster.loopback().resources().await.unwrap();
    let mut far = cluster.https().resources().await.unwrap();
    near.sort_by_key(key);
    far.sort_by_key(key);
    assert!(near.len() > 20);
    assert_eq!(near, far);
}

#[tokio::test]
async fn deltas_apply_to_listed_and_to_watched_objects() {
    let cluster = Cluster::start(1).await;
    let (client, options) = (cluster.https_as("orlop-agent/1"), WriteOptions::default());
    let at = |name| ResourceRef::new(&CONFIG_MAPS, "default", name);
    client.create(at("listed"), body(&config_map("listed", "0")), &options).await.unwrap();
    let listing = ListOptions { namespace: "default".into(), ..ListOptions::default() };
    let list = client.list(&CONFIG_MAPS, &listing).await.unwrap();
    let mut watch = WatchOptions {
        namespace: listing.namespace,
        resource_version: Some(list.resource_version),
        delta_bases: Some(list.items),
        ..WatchOptions::default()
    };
    let mut events = client.watch(&CONFIG_MAPS, &watch).await.unwrap();
    watch.delta_bases = Some(Vec::new());
    let without_bases = client.watch(&CONFIG_MAPS, &watch).await.unwrap();

    client.create(at("watched"), body(&config_map("watched", "0")), &options).await.unwrap();
    assert!(matches!(events.next().await, Some(Ok(WatchEvent::Added(_)))));
    for (name, value) in [("watched", "1"), ("listed", "1"), ("listed", "<\u{e4}>"), ("watched", "2")] {
        let written = client.update(at(name), body(&config_map(name, value)), &options).await.unwrap();
        let Some(Ok(WatchEvent::Modified(seen))) = events.next().await else { panic!("no change of {name}") };
        assert_eq!(seen.bytes(), written.bytes());
    }
    // This shows that the server did send deltas.
    let seen: Vec<_> = without_bases.take(3).collect().await;
    assert!(seen[2].as_ref().is_err_and(|error| error.is(Reason::Conflict)), "{seen:?}");
}

//! Watches: ordering, starting points, bookmarks, selectors and termination.

use super::*;
use orlop_types::resources;

#[test]
fn a_watch_continues_from_a_list() {
    run(async {
        let f = start().await;
        f.post(MAPS, &config_map("a", json!({}), "1")).await.ok();
        let list = f.get(MAPS).await.ok();
        let since = list["metadata"]["resourceVersion"].as_str().unwrap().to_owned();
        f.post(MAPS, &config_map("b", json!({}), "1")).await.ok();
        let mut events = f.watch(&format!("{MAPS}?watch=1&resourceVersion={since}"), &[]).await;
        assert_eq!(events.brief().await, ("ADDED".into(), "b".into()));
        f.patch(&format!("{MAPS}/a"), "merge-patch+json", &json!({"data":{"k":"2"}})).await.ok();
        let changed = events.next().await.unwrap();
        assert_eq!((&changed["type"], &changed["object"]["data"]["k"]), (&json!("MODIFIED"), &json!("2")));
        f.delete(&format!("{MAPS}/b"), None).await.ok();
        let gone = events.next().await.unwrap();
        assert_eq!(gone["type"], "DELETED");
        let revision =
            |e: &Value| e["object"]["metadata"]["resourceVersion"].as_str().unwrap().parse::<u64>().unwrap();
        assert!(revision(&gone) > revision(&changed));
    });
}

#[test]
fn a_watch_list_ends_its_initial_events_with_a_marked_bookmark() {
    run(async {
        let f = start().await;
        for name in ["a", "b"] {
            f.post(MAPS, &config_map(name, json!({}), "1")).await.ok();
        }
        let query =
            "watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true";
        let mut events = f.watch(&format!("{MAPS}?{query}"), &[]).await;
        assert_eq!(events.brief().await, ("ADDED".into(), "a".into()));
        assert_eq!(events.brief().await, ("ADDED".into(), "b".into()));
        let end = events.next().await.unwrap();
        assert_eq!((&end["type"], &end["object"]["kind"]), (&json!("BOOKMARK"), &json!("ConfigMap")));
        assert_eq!(end["object"]["metadata"]["annotations"]["k8s.io/initial-events-end"], "true");
        let since = end["object"]["metadata"]["resourceVersion"].as_str().unwrap().to_owned();
        f.post(MAPS, &config_map("c", json!({}), "1")).await.ok();
        assert_eq!(events.brief().await, ("ADDED".into(), "c".into()));
        let mut later = f.watch(&format!("{MAPS}?watch=1&resourceVersion={since}"), &[]).await;
        assert_eq!(later.brief().await, ("ADDED".into(), "c".into()));
    });
}

#[test]
fn a_watch_without_a_revision_starts_with_the_current_state() {
    run(async {
        let f = start().await;
        f.post(MAPS, &config_map("a", json!({}), "1")).await.ok();
        for version in ["", "&resourceVersion=0"] {
            let mut events = f.watch(&format!("{MAPS}?watch=true{version}"), &[]).await;
            assert_eq!(events.brief().await, ("ADDED".into(), "a".into()));
        }
    });
}

#[test]
fn objects_enter_and_leave_a_selection() {
    run(async {
        let f = start().await;
        let mut odd = f.watch(&format!("{MAPS}?watch=1&labelSelector=is%3Dodd"), &[]).await;
        let mut bound = f.watch("/api/v1/pods?watch=1&fieldSelector=spec.nodeName%3Dn1", &[]).await;
        f.post(MAPS, &config_map("a", json!({"is":"even"}), "1")).await.ok();
        let label = |to: &'static str| json!({"metadata":{"labels":{"is":to}}});
        let path = format!("{MAPS}/a");
        f.patch(&path, "merge-patch+json", &label("odd")).await.ok();
        f.patch(&path, "merge-patch+json", &json!({"data":{"k":"2"}})).await.ok();
        let left = f.patch(&path, "merge-patch+json", &label("even")).await.ok();
        f.delete(&path, None).await.ok();
        f.post(MAPS, &config_map("z", json!({"is":"odd"}), "1")).await.ok();
        assert_eq!(odd.brief().await, ("ADDED".into(), "a".into()));
        assert_eq!(odd.brief().await, ("MODIFIED".into(), "a".into()));
        let gone = odd.next().await.unwrap();
        assert_eq!(gone["type"], "DELETED");
        assert_eq!(gone["object"]["metadata"]["labels"]["is"], "odd");
        assert_eq!(gone["object"]["metadata"]["resourceVersion"], left["metadata"]["resourceVersion"]);
        assert_eq!(odd.brief().await, ("ADDED".into(), "z".into()));
        f.post(PODS, &pod("p")).await.ok();
        let binding = json!({"metadata":{"name":"p"},"target":{"name":"n1"}});
        f.post(&format!("{PODS}/p/binding"), &binding).await.ok();
        assert_eq!(bound.brief().await, ("ADDED".into(), "p".into()));
    });
}

#[test]
fn a_watch_sees_only_its_namespace_or_object() {
    run(async {
        let f = start().await;
        let mut space =
            f.watch("/api/v1/namespaces/kube-system/configmaps?watch=1&labelSelector=is", &[]).await;
        let mut one = f.watch(&format!("{MAPS}?watch=1&fieldSelector=metadata.name%3Db"), &[]).await;
        let mut all = f.watch("/api/v1/configmaps?watch=1&labelSelector=is", &[]).await;
        f.post(MAPS, &config_map("a", json!({"is":"new"}), "1")).await.ok();
        f.post(MAPS, &config_map("b", json!({"is":"new"}), "1")).await.ok();
        f.post("/api/v1/namespaces/kube-system/configmaps", &config_map("c", json!({"is":"new"}), "1"))
            .await
            .ok();
        assert_eq!(space.brief().await.1, "c");
        assert_eq!(one.brief().await.1, "b");
        for name in ["a", "b", "c"] {
            assert_eq!(all.brief().await.1, name);
        }
    });
}

#[test]
fn a_watch_can_have_the_longest_timeout() {
    run(async {
        let f = start().await;
        let mut events = f.watch(&format!("{MAPS}?watch=1&timeoutSeconds={}", i64::MAX), &[]).await;

        f.post(MAPS, &config_map("a", json!({}), "1")).await.ok();
        assert!(events.next().await.is_some());
    });
}

#[test]
fn a_watch_ends_at_its_timeout_or_immediately_if_too_old() {
    run(async {
        let mut f = start().await;
        let mut events = f.watch(&format!("{MAPS}?watch=1&timeoutSeconds=1"), &[]).await;
        assert!(events.next().await.is_none());
        f.post(MAPS, &config_map("a", json!({}), "1")).await.ok();
        f.store.compact(f.store.revision()).await.unwrap();
        let second = f.second().await;
        let client = second.loopback(orlop_apimachinery::UserInfo::master("test"));
        let gvr = resources::CONFIG_MAPS.clone();
        let options = orlop_client::WatchOptions { resource_version: Some(1), ..Default::default() };
        let old = client.watch(&gvr, &options).await.err().expect("a watch from before the start");
        assert!(old.is(orlop_apimachinery::Reason::Expired), "{old}");
        assert!(old.to_string().starts_with("too old resource version: 1 ("), "{old}");
        // Over HTTP the watch must start, or Rust informers would retry that revision forever.
        let listener = TcpListener::bind((f.address.ip(), 0)).await.unwrap();
        f.address = listener.local_addr().unwrap();
        tokio::task::spawn_local(second.serve_task(listener, f.pki.server_config().unwrap()));
        let mut events = f.watch(&format!("{MAPS}?watch=1&resourceVersion=1"), &[]).await;
        assert_eq!(events.code, 200);
        let error = events.next().await.unwrap();
        assert_eq!((&error["type"], &error["object"]["kind"]), (&json!("ERROR"), &json!("Status")));
        assert_eq!((&error["object"]["code"], &error["object"]["reason"]), (&json!(410), &json!("Expired")));
        assert!(events.next().await.is_none());
        let words = f.get(&format!("{MAPS}?watch=1&sendInitialEvents=true")).await.refused(422);
        assert!(
            words.contains("sendInitialEvents requires setting resourceVersionMatch to NotOlderThan"),
            "{words}"
        );
    });
}

#[test]
fn watches_can_return_tables_and_partial_objects() {
    run(async {
        let f = start().await;
        f.post(MAPS, &config_map("a", json!({}), "1")).await.ok();
        f.post(MAPS, &config_map("b", json!({}), "1")).await.ok();
        let table = [("accept", "application/json;as=Table;v=v1;g=meta.k8s.io")];
        let mut events = f.watch(&format!("{MAPS}?watch=1"), &table).await;
        assert_eq!(events.code, 200);
        let first = events.next().await.unwrap();
        assert_eq!(first["object"]["kind"], "Table");
        assert!(first["object"]["columnDefinitions"].is_array());
        let second = events.next().await.unwrap();
        assert_eq!(second["object"]["columnDefinitions"], Value::Null);
        assert_eq!(second["object"]["rows"][0]["cells"][0], "b");
        let partial = [("accept", "application/json;as=PartialObjectMetadata;v=v1;g=meta.k8s.io")];
        let mut events = f.watch(&format!("{MAPS}?watch=1"), &partial).await;
        let first = events.next().await.unwrap();
        assert_eq!(first["object"]["kind"], "PartialObjectMetadata");
        assert_eq!(first["object"]["data"], Value::Null);
    });
}

#[test]
fn a_watch_list_from_the_future_ends_with_an_event() {
    run(async {
        let f = start().await;
        let query = "watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=1";
        let mut events = f.watch(&format!("{MAPS}?{query}&resourceVersion=1000000"), &[]).await;
        assert_eq!(events.code, 200);
        let error = events.next().await.unwrap();
        assert_eq!(error["type"], "ERROR");
        let status = &error["object"];
        assert_eq!((&status["code"], &status["reason"]), (&json!(504), &json!("Timeout")));
        assert_eq!(status["details"]["retryAfterSeconds"], 1);
        assert_eq!(status["details"]["causes"][0]["reason"], "ResourceVersionTooLarge");
        let message = status["message"].as_str().unwrap();
        assert!(message.starts_with("Timeout: Too large resource version: 1000000, current: "), "{message}");
        assert!(events.next().await.is_none());
    });
}

#[test]
fn a_large_initial_state_is_sent_completely() {
    run(async {
        let f = start().await;
        let client = f.server.loopback(orlop_apimachinery::UserInfo::master("test"));
        let gvr = resources::CONFIG_MAPS.clone();
        for at in 0..600 {
            let body = config_map(&format!("m{at:03}"), json!({}), "1").to_string();
            let place = orlop_client::ResourceRef::new(&gvr, "default", "");
            client.create(place, body.into(), &Default::default()).await.unwrap();
        }
        let mut events = f.watch(&format!("{MAPS}?watch=1"), &[]).await;
        for at in 0..600 {
            assert_eq!(events.brief().await, ("ADDED".into(), format!("m{at:03}")));
        }
    });
}

#[test]
fn a_watch_on_some_fields_ignores_changes_to_others() {
    run(async {
        let f = start().await;
        let since =
            f.post(MAPS, &config_map("a", json!({}), "1")).await.ok()["metadata"]["resourceVersion"].take();
        let watch = format!("/api/v1/configmaps?watch=1&resourceVersion={}", since.as_str().unwrap());
        let mut narrow = f.watch(&format!("{watch}&orlop.dev/changed=data.k,gone.deeper"), &[]).await;
        let mut whole = f.watch(&watch, &[]).await;
        for data in [json!({"other": "1"}), json!({"k": "2"}), json!({"other": "2"})] {
            f.patch(&format!("{MAPS}/a"), "merge-patch+json", &json!({"data": data})).await.ok();
            assert_eq!(whole.brief().await.0, "MODIFIED");
        }
        f.delete(&format!("{MAPS}/a"), None).await.ok();
        let mut late = f.watch(&format!("{watch}&orlop.dev/changed=data.k,gone.deeper"), &[]).await;
        for narrow in [&mut narrow, &mut late] {
            assert_eq!(narrow.next().await.unwrap()["object"]["data"], json!({"k": "2", "other": "1"}));
            assert_eq!(narrow.brief().await.0, "DELETED");
        }
        let mut other = f.watch(&format!("{watch}&orlop.dev/changed=data.other"), &[]).await;
        assert_eq!(other.next().await.unwrap()["object"]["data"], json!({"k": "1", "other": "1"}));
    });
}

#[test]
fn a_watch_resumes_after_a_restart_within_the_stored_history() {
    run(async {
        let mut f = start().await;
        f.post(MAPS, &config_map("forgotten", json!({"x": "1"}), "1")).await.ok();
        let since = f.store.revision();
        let watch = |since| format!("{MAPS}?watch=1&labelSelector=x%3D1&resourceVersion={since}");
        let mut unbroken = f.watch(&watch(since), &[]).await;
        for name in ["a", "b"] {
            f.post(MAPS, &config_map(name, json!({"x": "1"}), "1")).await.ok();
        }
        f.patch(&format!("{MAPS}/a"), "merge-patch+json", &json!({"data": {"k": "2"}})).await.ok();
        f.patch(&format!("{MAPS}/a"), "merge-patch+json", &json!({"metadata": {"labels": null}})).await.ok();
        f.delete(&format!("{MAPS}/b"), None).await.ok();
        f.store.compact(since).await.unwrap();

        let listener = TcpListener::bind((f.address.ip(), 0)).await.unwrap();
        f.address = listener.local_addr().unwrap();
        tokio::task::spawn_local(f.second().await.serve_task(listener, f.pki.server_config().unwrap()));
        f.post(MAPS, &config_map("c", json!({"x": "1"}), "1")).await.ok();
        let mut resumed = f.watch(&watch(since), &[]).await;
        for kind in ["ADDED", "ADDED", "MODIFIED", "DELETED", "DELETED", "ADDED"] {
            let event = resumed.next().await.unwrap();
            assert_eq!((&event["type"], &event), (&json!(kind), &unbroken.next().await.unwrap()));
        }
        let refusal = f.watch(&watch(since - 1), &[]).await.next().await.unwrap();
        assert_eq!(refusal["object"]["code"], 410);
    });
}

#[test]
fn only_a_watch_that_asks_for_deltas_of_whole_objects_gets_them() {
    run(async {
        let f = start().await;
        let asking = format!("{MAPS}?watch=1&orlop.dev/deltas=true");
        let agent = ("user-agent", "orlop-agent/1");
        let partial = [agent, ("accept", "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1")];
        let watches = [
            (f.watch(&asking, &[agent]).await, "DELTA"),
            (f.watch(&asking, &[("user-agent", "kubectl")]).await, "MODIFIED"),
            (f.watch(&asking, &partial).await, "MODIFIED"),
            (f.watch(&format!("{MAPS}?watch=1"), &[agent]).await, "MODIFIED"),
        ];
        f.post(MAPS, &config_map("a", json!({}), "1")).await.ok();
        f.patch(&format!("{MAPS}/a"), "merge-patch+json", &json!({"data":{"k":"2"}})).await.ok();
        f.delete(&format!("{MAPS}/a"), None).await.ok();
        for (mut events, modified) in watches {
            for wanted in ["ADDED", modified, "DELETED"] {
                assert_eq!(events.next().await.unwrap()["type"], wanted);
            }
        }
    });
}

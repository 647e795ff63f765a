//! Deletion: grace periods, finalizers, propagation, preconditions, collections and namespaces.

use super::*;

#[test]
fn plain_objects_are_deleted_immediately_and_return_a_status() {
    run(async {
        let f = start().await;
        let made = f.post(MAPS, &config_map("a", json!({}), "1")).await.ok();
        let status = f.delete(&format!("{MAPS}/a"), None).await.ok();
        assert_eq!((&status["kind"], &status["status"]), (&json!("Status"), &json!("Success")));
        assert_eq!(status["details"]["uid"], made["metadata"]["uid"]);
        assert_eq!(f.delete(&format!("{MAPS}/a"), None).await.refused(404), "configmaps \"a\" not found");
    });
}

#[test]
fn the_longest_grace_period_does_not_prevent_a_deletion() {
    run(async {
        let f = start().await;
        let mut bound = pod("p");
        bound["spec"]["nodeName"] = json!("n");
        bound["spec"]["terminationGracePeriodSeconds"] = json!(i64::MAX);
        f.post(PODS, &bound).await.ok();

        let pending = f.delete(&format!("{PODS}/p"), None).await.ok();
        assert_eq!(pending["metadata"]["deletionGracePeriodSeconds"], i32::MAX);

        let shortened = f.delete(&format!("{PODS}/p?gracePeriodSeconds=5"), None).await.ok();
        assert_eq!(shortened["metadata"]["deletionGracePeriodSeconds"], 5);
    });
}

#[test]
fn finalizers_hold_an_object_until_the_last_is_gone() {
    run(async {
        let f = start().await;
        let mut map = config_map("a", json!({}), "1");
        map["metadata"]["finalizers"] = json!(["x.io/a", "x.io/b"]);
        f.post(MAPS, &map).await.ok();
        let pending = f.delete(&format!("{MAPS}/a"), None).await.ok();
        assert_eq!(pending["kind"], "ConfigMap");
        assert!(pending["metadata"]["deletionTimestamp"].is_string());
        assert_eq!(pending["metadata"]["deletionGracePeriodSeconds"], 0);
        let patch = |list: Value| json!({"metadata":{"finalizers":list}});
        let path = format!("{MAPS}/a");
        f.patch(&path, "merge-patch+json", &patch(json!(["x.io/b"]))).await.ok();
        let added =
            f.patch(&path, "merge-patch+json", &patch(json!(["x.io/b", "x.io/c"]))).await.refused(422);
        assert!(added.contains("no new finalizers can be added if the object is being deleted"), "{added}");
        f.delete(&path, None).await.ok();
        f.get(&path).await.ok();
        f.patch(&path, "merge-patch+json", &patch(json!(null))).await.ok();
        f.get(&path).await.refused(404);
    });
}

#[test]
fn pods_get_a_grace_period_and_a_second_delete_shortens_it() {
    run(async {
        let f = start().await;
        f.post(PODS, &pod("p")).await.ok();
        f.delete(&format!("{PODS}/p"), None).await.ok();
        f.get(&format!("{PODS}/p")).await.refused(404);
        let mut bound = pod("p");
        bound["spec"]["nodeName"] = json!("n1");
        f.post(PODS, &bound).await.ok();
        let pending = f.delete(&format!("{PODS}/p"), None).await.ok();
        assert_eq!(pending["metadata"]["deletionGracePeriodSeconds"], 30);
        let longer = f.delete(&format!("{PODS}/p"), Some(json!({"gracePeriodSeconds":60}))).await.ok();
        assert_eq!(longer["metadata"]["deletionGracePeriodSeconds"], 30);
        let shorter = f.delete(&format!("{PODS}/p"), Some(json!({"gracePeriodSeconds":5}))).await.ok();
        assert_eq!(shorter["metadata"]["deletionGracePeriodSeconds"], 5);
        assert!(
            shorter["metadata"]["deletionTimestamp"].as_str()
                < pending["metadata"]["deletionTimestamp"].as_str()
        );
        f.delete(&format!("{PODS}/p"), Some(json!({"gracePeriodSeconds":0}))).await.ok();
        f.get(&format!("{PODS}/p")).await.refused(404);
    });
}

#[test]
fn propagation_becomes_finalizers_and_preconditions_are_kept() {
    run(async {
        let f = start().await;
        let made = f.post(DEPLOYMENTS, &deployment("d")).await.ok();
        let wrong = json!({"preconditions":{"uid":"other"}});
        let words = f.delete(&format!("{DEPLOYMENTS}/d"), Some(wrong)).await.refused(409);
        assert!(words.contains("Precondition failed: UID in precondition: other"), "{words}");
        let stale = json!({"preconditions":{"resourceVersion":"1"}});
        f.delete(&format!("{DEPLOYMENTS}/d"), Some(stale)).await.refused(409);
        let right = json!({"preconditions":{"uid":made["metadata"]["uid"]},"propagationPolicy":"Foreground"});
        let pending = f.delete(&format!("{DEPLOYMENTS}/d"), Some(right)).await.ok();
        assert_eq!(pending["metadata"]["finalizers"], json!(["foregroundDeletion"]));
        assert_eq!(pending["metadata"]["generation"], 2);
        f.post(DEPLOYMENTS, &deployment("e")).await.ok();
        let orphan = f.delete(&format!("{DEPLOYMENTS}/e?propagationPolicy=Orphan"), None).await.ok();
        assert_eq!(orphan["metadata"]["finalizers"], json!(["orphan"]));
        let bad = f.delete(&format!("{DEPLOYMENTS}/e?propagationPolicy=Up"), None).await.refused(422);
        assert!(bad.contains("Unsupported value: \"Up\""), "{bad}");
    });
}

/// This matches `DefaultGarbageCollectionPolicy` in upstream's strategies.
#[test]
fn the_default_propagation_policy_depends_on_the_type() {
    run(async {
        let f = start().await;
        let controllers = "/api/v1/namespaces/default/replicationcontrollers";
        let controller = |name: &str, finalizers: Value| {
            json!({"metadata": {"name": name, "finalizers": finalizers},
                "spec": {"replicas": 0, "template": deployment("a")["spec"]["template"]}})
        };
        let finalizers = |answer: TestResponse| answer.ok()["metadata"]["finalizers"].clone();
        for name in ["a", "b"] {
            f.post(controllers, &controller(name, json!([]))).await.ok();
        }
        let pending = f.delete(&format!("{controllers}/a"), None).await;
        assert_eq!(finalizers(pending), json!(["orphan"]));
        f.delete(&format!("{controllers}/b?propagationPolicy=Background"), None).await.ok();
        f.get(&format!("{controllers}/b")).await.refused(404);
        f.post(controllers, &controller("c", json!(["foregroundDeletion"]))).await.ok();
        assert_eq!(
            finalizers(f.delete(&format!("{controllers}/c"), None).await),
            json!(["foregroundDeletion"])
        );
        f.post(DEPLOYMENTS, &deployment("d")).await.ok();
        f.delete(&format!("{DEPLOYMENTS}/d"), None).await.ok();
        f.get(&format!("{DEPLOYMENTS}/d")).await.refused(404);
        // Events are not garbage collected, so they get no finalizer.
        let events = "/api/v1/namespaces/default/events";
        let event =
            json!({"metadata": {"name": "e"}, "involvedObject": {"kind": "Pod", "namespace": "default"}});
        f.post(events, &event).await.ok();
        f.delete(&format!("{events}/e?propagationPolicy=Foreground"), None).await.ok();
        f.get(&format!("{events}/e")).await.refused(404);
    });
}

#[test]
fn collections_are_deleted_by_selector() {
    run(async {
        let f = start().await;
        for (name, label) in [("a", "x"), ("b", "y"), ("c", "x")] {
            f.post(MAPS, &config_map(name, json!({"l":label}), "1")).await.ok();
        }
        let gone = f.delete(&format!("{MAPS}?labelSelector=l%3Dx"), None).await.ok();
        assert_eq!(gone["items"].as_array().unwrap().len(), 2);
        let left = f.get(MAPS).await.ok();
        assert_eq!(left["items"].as_array().unwrap().len(), 1);
    });
}

#[test]
fn namespaces_terminate_and_are_removed_when_finalized() {
    run(async {
        let f = start().await;
        let space = json!({"apiVersion":"v1","kind":"Namespace","metadata":{"name":"x"}});
        let made = f.post("/api/v1/namespaces", &space).await.ok();
        assert_eq!(made["spec"]["finalizers"], json!(["kubernetes"]));
        assert_eq!(made["status"]["phase"], "Active");
        let pending = f.delete("/api/v1/namespaces/x", None).await.ok();
        assert_eq!(pending["status"]["phase"], "Terminating");
        let mut finalized = f.get("/api/v1/namespaces/x").await.ok();
        finalized["spec"]["finalizers"] = json!([]);
        f.put("/api/v1/namespaces/x/finalize", &finalized).await.ok();
        f.get("/api/v1/namespaces/x").await.refused(404);
    });
}

#[test]
fn evictions_delete_pods() {
    run(async {
        let f = start().await;
        f.post(PODS, &pod("p")).await.ok();
        let eviction = json!({"apiVersion":"policy/v1","kind":"Eviction","metadata":{"name":"p"}});
        let done = f.post(&format!("{PODS}/p/eviction"), &eviction).await;
        assert_eq!((done.code, &done.body["status"]), (201, &json!("Success")));
        f.get(&format!("{PODS}/p")).await.refused(404);
    });
}

#[test]
fn events_expire() {
    run(async {
        let f = start_with(|c| c.event_ttl = Duration::ZERO).await;
        let event =
            json!({"metadata":{"name":"e"},"involvedObject":{"kind":"Pod","namespace":"default","name":"p"}});
        let events = "/api/v1/namespaces/default/events";
        f.post(events, &event).await.ok();
        let live = json!({"metadata":{"name":"l"},"involvedObject":{"kind":"Pod","namespace":"default","name":"p"},
            "lastTimestamp":"2999-01-01T00:00:00Z"});
        f.post(events, &live).await.ok();
        crate::expiry::expire(&f.server.cache, &*f.store, &f.server.config).await;
        f.get(&format!("{events}/e")).await.refused(404);
        f.get(&format!("{events}/l")).await.ok();
    });
}

#[test]
fn surplus_events_are_deleted_oldest_first_from_the_largest_namespace() {
    run(async {
        let f = start_with(|c| c.max_events = 5).await;
        let events = |namespace: &str| format!("/api/v1/namespaces/{namespace}/events");
        for (namespace, names) in [("kube-system", "ab"), ("default", "zyxwvu")] {
            for name in names.chars() {
                let about = json!({"kind": "Pod", "namespace": namespace, "name": "p"});
                f.post(&events(namespace), &json!({"metadata": {"name": name}, "involvedObject": about}))
                    .await
                    .ok();
            }
        }
        for _ in 0..2 {
            crate::expiry::expire(&f.server.cache, &*f.store, &f.server.config).await;
            let left = f.get("/api/v1/events").await.body;
            let left =
                left["items"].as_array().unwrap().iter().map(|e| e["metadata"]["name"].as_str().unwrap());
            assert_eq!(left.collect::<String>(), "uvwab");
        }
    });
}

//! Mutating webhooks.

use super::*;
use crate::tests::admission::Defaults;

fn label(request: &Value, name: &str) -> Reply {
    let has = request["object"]["metadata"].get("labels").is_some();
    let (path, value) = if has {
        (format!("/metadata/labels/{name}"), json!("1"))
    } else {
        ("/metadata/labels".to_owned(), json!({name: "1"}))
    };
    patch(request, json!([{"op": "add", "path": path, "value": value}]))
}

#[test]
fn mutations_run_in_name_order_and_are_defaulted() {
    run(async {
        let f = start().await;
        f.server.set_admission(Arc::new(Defaults));
        let mock = mock(|path, request| match path {
            "/first" => patch(
                request,
                json!([{"op": "add", "path": "/spec/containers/-", "value": {"name": "side", "image": "s", "unknown": 1}},
                    {"op": "add", "path": "/status/phase", "value": "Running"}]),
            ),
            _ => label(request, "second"),
        })
        .await;
        configure(&f, MUTATING, "b", json!([mock.hook("/second", &["CREATE"], &["pods"])])).await;
        configure(&f, MUTATING, "a", json!([mock.hook("/first", &["CREATE"], &["pods"])])).await;
        let made = f.post(PODS, &pod("p")).await.ok();
        let asked = mock.asked();
        // Plugins run before webhooks, and each webhook sees the defaulted result of the previous one.
        assert_eq!(asked[0]["object"]["spec"]["containers"][0]["resources"]["limits"]["memory"], "64Mi");
        assert_eq!(
            asked[1]["object"]["spec"]["containers"][1]["terminationMessagePath"],
            "/dev/termination-log"
        );
        let side = &made["spec"]["containers"][1];
        assert_eq!((&side["name"], &side["imagePullPolicy"]), (&json!("side"), &json!("Always")));
        assert!(side.get("unknown").is_none());
        assert_eq!(made["metadata"]["labels"], json!({"second": "1"}));
        assert_eq!(made["status"]["phase"], "Pending", "a webhook changes no more than the endpoint does");
        assert_eq!(f.get(&format!("{PODS}/p")).await.ok(), made);
    });
}

#[test]
fn a_webhook_can_request_reinvocation_after_a_later_change() {
    run(async {
        let f = start().await;
        let mock = mock(|path, request| match path {
            "/late" => label(request, "late"),
            _ => allow(request),
        })
        .await;
        let mut again = mock.hook("/again", &["CREATE"], &["configmaps"]);
        again["reinvocationPolicy"] = "IfNeeded".into();
        let hooks = json!([
            again,
            mock.hook("/once", &["CREATE"], &["configmaps"]),
            mock.hook("/late", &["CREATE"], &["configmaps"]),
        ]);
        configure(&f, MUTATING, "a", hooks).await;
        f.post(MAPS, &config_map("m", json!({}), "1")).await.ok();
        let labels: Vec<Value> =
            mock.asked().iter().map(|asked| asked["object"]["metadata"]["labels"].clone()).collect();
        assert_eq!(labels, [Value::Null, Value::Null, Value::Null, json!({"late": "1"})]);
    });
}

#[test]
fn identical_pods_are_each_sent_to_the_webhook() {
    run(async {
        let f = start().await;
        f.server.set_admission(Arc::new(Defaults));
        let mut unnamed = pod("");
        unnamed["metadata"] = json!({"generateName": "web-"});
        for _ in 0..3 {
            f.post(PODS, &unnamed).await.ok();
        }
        let mock = mock(|_, request| label(request, "seen")).await;
        configure(&f, MUTATING, "a", json!([mock.hook("/a", &["CREATE"], &["pods"])])).await;
        for _ in 0..4 {
            assert_eq!(f.post(PODS, &unnamed).await.ok()["metadata"]["labels"]["seen"], "1");
        }
        assert_eq!(mock.asked().len(), 4);
        f.delete(&format!("{MUTATING}/a"), None).await.ok();
        f.server.cache.wait_current().await.unwrap();
        for _ in 0..4 {
            assert_eq!(f.post(PODS, &unnamed).await.ok()["metadata"].get("labels"), None);
        }
    });
}

#[test]
fn invalid_patches_are_rejected() {
    run(async {
        let f = start().await;
        let mock = mock(|path, request| {
            let operation = match path {
                "/rename" => json!({"op": "replace", "path": "/metadata/name", "value": "other"}),
                "/nowhere" => json!({"op": "replace", "path": "/data/x/y", "value": "1"}),
                "/type" => json!({"op": "add", "path": "/data/k", "value": {"a": 1}}),
                _ => json!({"op": "add", "path": "/data/k", "value": "x"}),
            };
            patch(request, json!([operation]))
        })
        .await;
        for (path, operation, why) in [
            (
                "/rename",
                "CREATE",
                "attempted to change the object's kind, name, namespace, uid or resourceVersion",
            ),
            ("/nowhere", "CREATE", "replace operation does not apply"),
            ("/type", "CREATE", "returned an invalid object"),
            ("/gone", "DELETE", "attempted to modify the object, which is not supported for this operation"),
        ] {
            f.post(MAPS, &config_map("m", json!({}), "1")).await.ok();
            let mut hook = mock.hook(path, &[operation], &["configmaps"]);
            // The webhook was called and responded, so the failure policy does not cover its invalid patch.
            hook["failurePolicy"] = "Ignore".into();
            configure(&f, MUTATING, "a", json!([hook])).await;
            let message = if operation == "DELETE" {
                f.delete(&format!("{MAPS}/m"), None).await.refused(500)
            } else {
                f.post(MAPS, &config_map("n", json!({}), "1")).await.refused(500)
            };
            assert!(message.starts_with("Internal error occurred: ") && message.contains(why), "{message}");
            f.delete(&format!("{MUTATING}/a"), None).await.ok();
            f.server.cache.wait_current().await.unwrap();
            f.delete(&format!("{MAPS}/m"), None).await.ok();
        }
    });
}

#[test]
fn a_webhook_sees_unset_fields_and_can_replace_them() {
    run(async {
        const ROLES: &str = "/apis/rbac.authorization.k8s.io/v1/namespaces/default/roles";

        let f = start().await;
        let made = f.post(ROLES, &json!({"metadata": {"name": "r"}})).await.ok();
        let rules = json!([{"apiGroups": [""], "resources": ["pods"], "verbs": ["get"]}]);
        let replace = json!([{"op": "replace", "path": "/rules", "value": rules}]);
        let mock = mock(move |_, request| patch(request, replace.clone())).await;
        configure(&f, MUTATING, "a", json!([mock.hook("/a", &["UPDATE"], &["roles"])])).await;

        let change = json!({"metadata": {"labels": {"a": "b"}}});
        let changed = f.patch(&format!("{ROLES}/r"), "merge-patch+json", &change).await.ok();
        assert_eq!(changed["rules"], rules);

        let asked = mock.asked();
        for object in [&asked[0]["object"], &asked[0]["oldObject"]] {
            assert_eq!(object.get("rules"), Some(&Value::Null));
            assert_eq!(object["metadata"]["resourceVersion"], made["metadata"]["resourceVersion"]);
        }
    });
}

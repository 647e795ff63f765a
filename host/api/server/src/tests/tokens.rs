//! The lifetime and audiences of tokens.

use super::*;

const ACCOUNTS: &str = "/api/v1/namespaces/default/serviceaccounts";

async fn issue(f: &Fixture, spec: Value) -> String {
    let made = f.post(&format!("{ACCOUNTS}/bot/token"), &json!({"spec": spec})).await.ok();
    made["status"]["token"].as_str().unwrap().to_owned()
}

async fn review(f: &Fixture, token: &str, audiences: &[&str]) -> Value {
    f.server.cache.wait_current().await.unwrap();
    let review = json!({"spec": {"token": token, "audiences": audiences}});
    f.post("/apis/authentication.k8s.io/v1/tokenreviews", &review).await.ok()["status"].clone()
}

#[test]
fn a_review_names_only_audiences_that_the_token_has() {
    run(async {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "static,jane,1\n").unwrap();
        let f = start_with(|config| config.token_file = Some(file.path().to_owned())).await;
        let own = f.server.config.api_audiences[0].as_str();
        f.post(ACCOUNTS, &json!({"metadata": {"name": "bot"}})).await.ok();
        let token = issue(&f, json!({"audiences": ["reader", "other"]})).await;
        for (token, asked, expected) in [
            (token.as_str(), &["reader", "writer"][..], json!(["reader"])),
            (&token, &["writer"], Value::Null),
            (&token, &[], Value::Null),
            ("static", &[], json!([own])),
            ("static", &["writer", own], json!([own])),
            ("static", &["writer"], Value::Null),
        ] {
            let status = review(&f, token, asked).await;
            assert_eq!(
                (&status["audiences"], &status["authenticated"]),
                (&expected, &json!((!expected.is_null()).then_some(true)))
            );
        }
    });
}

#[test]
fn a_token_expires_a_minute_after_a_deletion_that_a_finalizer_holds() {
    run(async {
        let f = start().await;
        let metadata = json!({"name": "bot", "finalizers": ["example.test/hold"]});
        let spec = json!({"serviceAccountName": "bot", "containers": [{"name": "c", "image": "i"}]});
        f.post(ACCOUNTS, &json!({"metadata": metadata})).await.ok();
        f.post(PODS, &json!({"metadata": metadata, "spec": spec})).await.ok();
        f.post("/api/v1/namespaces/default/secrets", &json!({"metadata": metadata})).await.ok();
        for (resource, kind) in
            [("pods", Some("Pod")), ("secrets", Some("Secret")), ("serviceaccounts", None)]
        {
            let bound = kind.map(|kind| json!({"apiVersion": "v1", "kind": kind, "name": "bot"}));
            let token = issue(&f, json!({"boundObjectRef": bound})).await;
            let path = format!("/api/v1/namespaces/default/{resource}/bot");
            let mut held = f.delete(&path, None).await.ok();
            assert_eq!(review(&f, &token, &[]).await["authenticated"], true, "{resource}");
            let earlier = jiff::Timestamp::now() - jiff::SignedDuration::from_secs(62);
            held["metadata"]["deletionTimestamp"] = orlop_admission::context::rfc3339(earlier).into();
            limits::store_unchecked(&f, ("", resource), held).await;
            assert_eq!(review(&f, &token, &[]).await.get("authenticated"), None, "{resource}");
        }
    });
}

#[test]
fn a_watch_ends_with_its_token() {
    run(async {
        let f = start().await;
        f.post(ACCOUNTS, &json!({"metadata": {"name": "bot"}})).await.ok();
        f.bind("default", "view", "system:serviceaccount:default:bot").await;
        f.post(MAPS, &config_map("a", json!({}), "0")).await.ok();

        let token = issue(&f, json!({})).await;
        let response = f.send(Caller::Token(&token), "GET", &format!("{MAPS}?watch=1"), &[], "").await;
        let mut events = Events { code: 200, body: response.into_body(), buffer: Vec::new() };
        assert_eq!(events.brief().await, ("ADDED".into(), "a".into()));

        f.delete(&format!("{ACCOUNTS}/bot"), None).await.ok();
        let ends = async {
            for count in 1.. {
                let change = json!({"data": {"k": count.to_string()}});
                f.patch(&format!("{MAPS}/a"), "merge-patch+json", &change).await.ok();
                if events.next().await.is_none() {
                    break;
                }
            }
        };
        tokio::time::timeout(TIMEOUT, ends).await.unwrap();
    });
}

//! Tests of the typed client against an in-memory API, with paused time.

use orlop_apimachinery::Status;
use orlop_client::{Api, ApiError, ListOptions, Patch};
use orlop_testkit::{MemoryApi, Verb};
use orlop_types::core::v1::ConfigMap;
use orlop_types::prelude::*;
use orlop_types::resources::CONFIG_MAPS;
use serde_json::{Value, json};
use std::time::Duration;

fn put(server: &MemoryApi, name: &str, data: &Value) {
    let object = json!({"metadata": {"namespace": "lab", "name": name}, "data": data, "later": true});
    server.put(&CONFIG_MAPS, object).unwrap();
}

fn count(map: &ConfigMap) -> u32 {
    map.data.as_ref().unwrap()["count"].parse().unwrap()
}

#[tokio::test]
async fn an_absent_object_is_not_an_error_where_the_caller_expects_it() {
    let server = MemoryApi::new();
    let maps = Api::<ConfigMap>::namespaced(&server, "lab");
    put(&server, "a", &json!({}));

    assert!(maps.get("b").await.unwrap_err().is_not_found());
    for name in ["b", ""] {
        assert_eq!(maps.get_opt(name).await.unwrap(), None);
        assert!(!maps.delete(name).await.unwrap());
    }
    assert!(maps.delete("a").await.unwrap());
}

#[tokio::test]
async fn an_unreadable_object_is_named_and_need_not_hide_the_others() {
    let server = MemoryApi::new();
    let maps = Api::<ConfigMap>::all(&server);
    put(&server, "bad", &json!(7));
    put(&server, "good", &json!({}));

    let error = maps.list().await.unwrap_err().to_string();
    assert!(error.starts_with("cannot read configmaps lab/bad: invalid type"), "{error}");

    let each: Vec<_> = maps.list_each(&ListOptions::default()).await.unwrap().collect();
    assert_eq!(each[0].as_ref().unwrap_err().name(), "bad");
    assert_eq!(each[1].as_ref().unwrap().name(), "good");
}

#[tokio::test(start_paused = true)]
async fn a_modification_starts_again_after_a_conflict_and_keeps_unknown_fields() {
    let server = MemoryApi::new();
    let maps = Api::<ConfigMap>::namespaced(&server, "lab");
    put(&server, "a", &json!({"count": "1"}));

    let increment = |map: ConfigMap| {
        if count(&map) == 1 {
            server.modify(&CONFIG_MAPS, "lab", "a", |other| other["data"]["count"] = json!("10")).unwrap();
        }
        Some(json!({"data": {"count": (count(&map) + 1).to_string()}}))
    };
    let stored = maps.modify("a", increment).await.unwrap().to_value();

    assert_eq!((&stored["data"]["count"], &stored["later"]), (&json!("11"), &json!(true)));
}

#[tokio::test(start_paused = true)]
async fn a_modification_that_always_conflicts_ends() {
    let server = MemoryApi::new();
    put(&server, "a", &json!({}));
    server.intercept(|call| match call.verb {
        Verb::Patch => Err(Status::conflict(&CONFIG_MAPS, "a", "it has changed").into()),
        _ => Ok(()),
    });

    let result = Api::<ConfigMap>::namespaced(&server, "lab").modify("a", |_| Some(json!({}))).await;
    assert!(result.is_err_and(|error: ApiError| error.is_conflict()));
}

#[tokio::test]
async fn a_patch_of_an_outdated_version_is_refused() {
    let server = MemoryApi::new();
    let maps = Api::<ConfigMap>::namespaced(&server, "lab");
    put(&server, "a", &json!({"count": "1"}));
    let read = maps.get("a").await.unwrap();

    let patch = Patch::merge(json!({"data": {"count": "2"}})).if_unchanged(read.resource_version());
    maps.patch("a", patch.clone()).await.unwrap();
    assert!(maps.patch("a", patch).await.unwrap_err().is_conflict());
}

#[tokio::test(start_paused = true)]
async fn a_wait_ends_with_the_expected_object_or_at_its_timeout() {
    let server = MemoryApi::new();
    let maps = Api::<ConfigMap>::namespaced(&server, "lab");
    let wait = |seconds| maps.wait_until("a", Duration::from_secs(seconds), |map| map.as_ref().map(count));
    assert_eq!(wait(1).await.unwrap(), None);

    let create = async {
        tokio::time::sleep(Duration::from_secs(5)).await;
        put(&server, "a", &json!({"count": "3"}));
    };
    assert_eq!(tokio::join!(wait(60), create).0.unwrap(), Some(3));
}

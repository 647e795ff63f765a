//! The state on which verdicts depend, and its invalidation.

use super::candidates::Fixture;
use super::lookups::declaring;
use super::*;
use orlop_client::admission::Grounds;
use orlop_testkit::eventually;
use orlop_types::resources::{NAMESPACES, PODS};

fn reads_namespace(name: &str) -> Vec<u8> {
    declaring(name, admission::ALLOW, |admission| {
        admission["memoize"] = true.into();
        admission["context"] = json!([{ "name": "namespace", "apiVersion": "v1", "resource": "namespaces",
            "objectName": "{namespace}", "clusterScoped": true, "live": true }]);
    })
}

/// A plugin with `memoize` that runs `body` in each call.
fn memoizing(body: &str) -> Vec<u8> {
    let mut manifest: serde_json::Value = serde_json::from_str(&admission::manifest("It")).unwrap();
    manifest["admission"]["memoize"] = true.into();
    orlop_plugin_fixtures::command::command(&manifest.to_string(), body)
}

/// There are no grounds at the moment in which the manager publishes a new set.
async fn await_grounds(door: &PluginAdmission) -> Arc<dyn Grounds> {
    let mut grounds = None;
    let exist = || {
        grounds = door.grounds(Operation::Create, &PODS, "");
        grounds.is_some()
    };
    eventually("there are grounds", exist).await.unwrap();
    grounds.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn verdicts_depend_on_the_plugins_and_their_context() {
    let fixture = Fixture::over(reads_namespace("It"), "{}", |api| api.client()).await;
    let now = || fixture.door.grounds(Operation::Create, &PODS, "");
    eventually("the namespaces are known", || now().is_some()).await.unwrap();
    let known = now().unwrap();
    fixture.door.mutate(&mut [create("default", anybody())]).await;
    assert!(known.hold(), "what was in the cache has not changed");
    fixture.door.mutate(&mut [create("nowhere", anybody())]).await;
    assert!(!known.hold(), "a lookup bypassed the cache");

    let known = now().unwrap();
    fixture.api.put(&NAMESPACES, json!({ "metadata": { "name": "shop" } })).unwrap();
    eventually("the new namespace counts", || !known.hold()).await.unwrap();

    let known = now().unwrap();
    fixture.install("mine", &admission::plugin("Mine", admission::ALLOW)).await;
    assert!(!known.hold(), "there is another plugin");
    assert!(now().is_none(), "which promises nothing, and has to be asked each time");
    fixture.cancel.cancel();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn verdicts_that_used_random_numbers_are_never_reused() {
    let body = "(drop (call $random_get (i32.const 4096) (i32.const 16)))";
    let (door, _policy, cancel) = door(memoizing(body), &with("It", "{}")).await;
    let grounds = || door.grounds(Operation::Create, &PODS, "");
    let before = await_grounds(&door).await;

    for _ in 0..3 {
        assert_eq!(denied(&door.mutate(&mut [create("shop", anybody())]).await[0]), "");
    }
    assert_eq!(door.chain().links()[0].active.health.calls(), 3);
    assert!(!before.hold() && grounds().is_none());
    cancel.cancel();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_verdicts_of_calls_that_read_the_clock_are_not_reused() {
    // Like a garbage collector, it reads the clock only in some calls: here, in the first of an instance.
    let body = "(if (i64.eqz (i64.load (i32.const 4096)))
        (then (drop (call $clock_time_get (i32.const 0) (i64.const 1) (i32.const 4096)))))";
    let (door, _policy, cancel) = door(memoizing(body), &with("It", "{}")).await;
    let before = await_grounds(&door).await;

    for _ in 0..100 {
        assert_eq!(denied(&door.mutate(&mut [create("shop", anybody())]).await[0]), "");
    }
    let chain = door.chain();
    let link = &chain.links()[0];
    assert!(link.plugin.clock_reads() > 0);
    assert_eq!(link.active.health.calls(), link.plugin.clock_reads() + 1);
    assert!(!before.hold());
    let holds = || door.grounds(Operation::Create, &PODS, "").is_some_and(|now| now.hold());
    eventually("new grounds hold", holds).await.unwrap();
    cancel.cancel();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_use_of_the_clock_is_noticed_after_the_chain_has_changed() {
    let body = "(drop (call $clock_time_get (i32.const 0) (i64.const 1) (i32.const 4096)))";
    let (door, policy, cancel) = door(memoizing(body), &with("It", "{}")).await;

    for _ in 0..5 {
        for _ in 0..4 {
            assert_eq!(denied(&door.mutate(&mut [create("shop", anybody())]).await[0]), "");
        }
        policy.send_replace(Arc::new(PluginPolicy::parse(&with("It", "{}")).unwrap()));
    }

    let chain = door.chain();
    let link = &chain.links()[0];
    assert_eq!(link.active.health.calls(), 20);
    assert_eq!(link.plugin.clock_reads(), 20);
    cancel.cancel();
}

//! Modules in the object of a built-in plugin.

use super::masters::{join, leader};
use super::rollouts::inline;
use super::*;
use orlop_plugin_fixtures::planner;
use orlop_plugin_set::replacement::{NAME_CONFLICT, REPLACEMENT, REPLACES_BUILTIN};

impl Cluster {
    /// Returns the reason of a condition of the plugin `good`, or null.
    fn reason_of(&self, kind: &str) -> Value {
        let conditions = self.status("good", "conditions");
        let found = conditions.as_array().into_iter().flatten().find(|condition| condition["type"] == kind);
        found.map_or(Value::Null, |condition| condition["reason"].clone())
    }

    async fn until_reason(&self, kind: &str, reason: Value) {
        let reached = eventually(kind, || self.reason_of(kind) == reason).await;
        assert!(reached.is_ok(), "{}", self.status("good", "conditions"));
    }

    async fn until_module(&self, module: &[u8]) {
        let digest = orlop_plugin::Digest::of(module);
        let runs =
            eventually("it runs", || self.active("good").is_some_and(|it| it.digest() == digest)).await;
        assert!(runs.is_ok(), "{}", self.status("good", "message"));
    }
}

/// Starts a master that accepts any module in the object `good`, as releases up to 0.3.0 do.
async fn start_unchecked(identity: &str, api: Arc<MemoryApi>) -> Cluster {
    let access = Arc::new(orlop_plugin_set::access::GrantsOnly);
    Cluster::start_all(identity, api, &[], access, ModuleStore::default(), Environment::default()).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_module_of_another_name_or_kind_is_refused() {
    for module in [admission::plugin("good", admission::DENY), planner::greedy("Good")] {
        let api = used_api();
        let cluster = Cluster::start(api.clone()).await;
        cluster.active_revision("good", 1).await;

        cluster.put("good", &module);
        cluster.until_reason("Ready", json!(NAME_CONFLICT)).await;
        cluster.await_message("good", "belongs to the built-in admission plugin Good").await;
        assert!(cluster.active("good").unwrap().builtin);
        assert_eq!(cluster.reason_of(REPLACES_BUILTIN), Value::Null);
        cluster.stop().await;

        // Neither a restart nor the record of the refused revision establishes it.
        let cluster = Cluster::start(api).await;
        cluster.manager.complete().wait_for(|complete| *complete).await.unwrap();
        assert!(cluster.active("good").unwrap().builtin);

        cluster.apply("good", json!({ "revision": 2 }));
        eventually("a verdict", || cluster.status("good", "observedGeneration") == 3).await.unwrap();
        assert_eq!(cluster.reason_of("Ready"), NAME_CONFLICT);
        assert!(cluster.active("good").unwrap().builtin);
        cluster.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_object_that_exists_before_the_first_start_is_refused() {
    let api = used_api();
    let spec = json!({ "source": inline(&admission::plugin("good", admission::DENY)) });
    api.put(&PLUGINS, json!({ "metadata": { "name": "good", "generation": 1 }, "spec": spec })).unwrap();

    let cluster = Cluster::start(api).await;
    cluster.until_reason("Ready", json!(NAME_CONFLICT)).await;
    assert!(cluster.active("good").unwrap().builtin);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replacement_is_reported_until_it_is_deleted() {
    let cluster = Cluster::start(used_api()).await;
    cluster.active_revision("good", 1).await;

    cluster.put("good", &admission::plugin("Good", admission::DENY));
    cluster.until_reason(REPLACES_BUILTIN, json!(REPLACEMENT)).await;

    cluster.delete("good").await;
    cluster.await_message("good", "built in").await;
    assert_eq!(cluster.reason_of(REPLACES_BUILTIN), Value::Null);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_conflict_from_an_earlier_release_keeps_working() {
    let api = used_api();
    let [first, second, third] =
        [("First", admission::DENY), ("good", admission::DENY), ("good", admission::ALLOW)]
            .map(|(name, body)| admission::plugin(name, body));
    let old = start_unchecked("local", api.clone()).await;
    for (number, module) in [(1, &first), (2, &second)] {
        old.put("good", module);
        old.active_revision("good", number).await;
    }
    old.stop().await;

    let new = Cluster::start(api).await;
    new.until_module(&second).await;
    new.until_reason(REPLACES_BUILTIN, json!(NAME_CONFLICT)).await;

    // It can be disabled, updated and rolled back.
    new.apply("good", json!({ "source": inline(&second), "enabled": false }));
    new.until("good", "Disabled").await;
    new.put("good", &third);
    new.until_module(&third).await;
    new.until("good", "Active").await;
    new.apply("good", json!({ "revision": 1 }));
    new.until_module(&first).await;

    new.put("good", &admission::plugin("Other", admission::ALLOW));
    new.until_reason("Ready", json!(NAME_CONFLICT)).await;
    new.until_module(&first).await;
    new.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_follows_a_leader_of_an_earlier_release() {
    let elected = leader().await;
    let api = elected.api.clone();
    elected.stop().await;
    let old = start_unchecked("m1", api.clone()).await;
    let running = join(&api, "m2").await;

    let module = admission::plugin("good", admission::DENY);
    old.put("good", &module);
    running.until_module(&module).await;

    let joined = join(&api, "m3").await;
    joined.until_module(&module).await;
    old.until("good", "Active").await;
    for master in [old, running, joined] {
        master.stop().await;
    }
}

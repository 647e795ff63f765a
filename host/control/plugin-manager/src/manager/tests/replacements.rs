//! Modules in the object of a built-in plugin.

use super::rollouts::inline;
use super::*;
use orlop_plugin_fixtures::planner;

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
}

/// Starts a master that accepts any module in the object `good`, because it has no built-in plugins.
async fn start_unchecked(api: Arc<MemoryApi>) -> Cluster {
    let access = Arc::new(orlop_plugin_set::access::GrantsOnly);
    Cluster::start_all("local", api, &[], access, ModuleStore::default(), Environment::default()).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_module_of_another_name_or_kind_is_refused() {
    for module in [admission::plugin("good", admission::DENY), planner::greedy("Good")] {
        let api = used_api();
        let cluster = Cluster::start(api.clone()).await;
        cluster.active_revision("good", 1).await;

        cluster.put("good", &module);
        cluster.until_reason("Ready", json!("NameConflict")).await;
        cluster.await_message("good", "belongs to the built-in admission plugin Good").await;
        assert!(cluster.active("good").unwrap().builtin);
        assert_eq!(cluster.reason_of("ReplacesBuiltin"), Value::Null);
        cluster.stop().await;

        // Neither a restart nor the record of the refused revision establishes it.
        let cluster = Cluster::start(api).await;
        cluster.manager.complete().wait_for(|complete| *complete).await.unwrap();
        assert!(cluster.active("good").unwrap().builtin);

        cluster.apply("good", json!({ "revision": 2 }));
        eventually("a verdict", || cluster.status("good", "observedGeneration") == 3).await.unwrap();
        assert_eq!(cluster.reason_of("Ready"), "NameConflict");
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
    cluster.until_reason("Ready", json!("NameConflict")).await;
    assert!(cluster.active("good").unwrap().builtin);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replacement_is_reported_until_it_is_deleted() {
    let cluster = Cluster::start(used_api()).await;
    cluster.active_revision("good", 1).await;

    cluster.put("good", &admission::plugin("Good", admission::DENY));
    cluster.until_reason("ReplacesBuiltin", json!("Replacement")).await;

    cluster.delete("good").await;
    cluster.await_message("good", "built in").await;
    assert_eq!(cluster.reason_of("ReplacesBuiltin"), Value::Null);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stored_conflict_is_refused_and_gets_its_failure_policy() {
    for (module, kind) in
        [(admission::plugin("Other", admission::ALLOW), "admission"), (planner::greedy("Other"), "planner")]
    {
        let api = used_api();
        let old = start_unchecked(api.clone()).await;
        old.put("good", &module);
        old.active_revision("good", 1).await;
        old.stop().await;

        // The second start depends on the status that the first one has written.
        for _ in 0..2 {
            let new = Cluster::restart(&api, builtins()).await;
            new.until_reason("Ready", json!("NameConflict")).await;
            new.await_message("good", "the built-in plugin Good runs meanwhile").await;
            assert!(new.active("good").unwrap().builtin);
            assert_eq!([new.status("good", "kind"), new.status("good", "plugin")], [kind, "Other"]);

            let set = new.manager.sets().borrow().clone();
            assert_eq!(set.awaited.contains_key("good"), kind == "admission");
            assert_eq!(set.planners.unloaded().is_some(), kind == "planner");
            new.stop().await;
        }
    }
}

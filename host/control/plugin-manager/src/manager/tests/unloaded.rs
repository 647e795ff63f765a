//! Scheduler plugins and planners whose active revision a master cannot load.

use super::masters::{give_lease, join, leader};
use super::rollouts::inline;
use super::*;
use crate::chunk_collector::tests::upload;
use orlop_plugin_fixtures::planner::{IDLE, scripted};
use orlop_plugin_fixtures::scheduler as fixture;
use orlop_scheduler::framework::PluginFactory;
use orlop_scheduler_adapter::ActiveSchedulerPlugins;
use orlop_types::resources::PLUGIN_CHUNKS;

const NOT_LOADED: &str =
    "master local has not loaded the active revision 1 of the plugin mine; see `orlop plugin status mine`";

/// Builds the plugin `Fixture`. Each `field` gives another module.
pub(super) fn rule(field: &str) -> Vec<u8> {
    let section = json!({ "hooks": ["filter"], "podFields": [field] }).to_string();
    fixture::build(&fixture::manifest(&section), &fixture::OPTIONAL, &[])
}

impl Cluster {
    fn factory(&self) -> ActiveSchedulerPlugins {
        ActiveSchedulerPlugins::new(self.manager.stager.runtime.clone(), self.manager.sets(), Arc::default())
    }

    /// Returns why a profile with `Fixture` places no pod, or an empty string.
    pub(super) fn obstacle(&self) -> String {
        let Ok(mut plugin) = self.factory().open("Fixture", &json!({})) else { return String::new() };
        plugin.prepare(1, b"{}").err().map(|error| error.to_string()).unwrap_or_default()
    }

    async fn until_pods_are_placed(&self) {
        eventually("nothing is waited for", || self.manager.sets().borrow().unloaded.is_empty())
            .await
            .unwrap();
        assert_eq!(self.obstacle(), "");
    }

    async fn delete_chunk(&self, name: &str) {
        let at = ResourceRef::new(&PLUGIN_CHUNKS, "", name);
        self.api.delete(at, &orlop_client::DeleteOptions::default()).await.unwrap();
    }
}

/// Activates a module as `mine`, and restarts without its chunk. Also returns the plugin's source.
async fn restart_without(module: &[u8], builtins: Builtins) -> (Cluster, Value) {
    let api = used_api();
    let chunks = upload(&api, module);
    let source = json!({ "chunks": chunks });

    let old = Cluster::restart(&api, builtins).await;
    old.apply("mine", json!({ "source": source }));
    old.active_revision("mine", 1).await;
    old.delete_chunk(&chunks[0]).await;
    old.stop().await;

    (Cluster::restart(&api, builtins).await, source)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pods_wait_for_a_rule_until_it_is_loaded() {
    let (cluster, _) = restart_without(&rule("spec"), &[]).await;
    assert_eq!(cluster.obstacle(), NOT_LOADED);
    assert_eq!(cluster.manager.inspect("mine", Lifecycle::has_failed_to_load), Some(true));
    assert_eq!(cluster.factory().names(), ["Fixture"]);
    assert_eq!(cluster.factory().aliases()["mine"], "Fixture");
    cluster.await_message("mine", "the pods of its profiles stay Pending").await;

    // The status that reports the failure still identifies the plugin.
    let api = cluster.api.clone();
    cluster.stop().await;
    let cluster = Cluster::restart(&api, &[]).await;
    assert_eq!(cluster.obstacle(), NOT_LOADED);

    upload(&api, &rule("spec"));
    cluster.until_pods_are_placed().await;
    assert_eq!(cluster.active("mine").unwrap().number(), 1);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pods_do_not_wait_for_a_rule_that_is_disabled_optional_or_deleted() {
    let (cluster, source) = restart_without(&rule("spec"), &[]).await;

    cluster.apply("mine", json!({ "source": source, "failurePolicy": "Ignore" }));
    cluster.until_pods_are_placed().await;

    cluster.apply("mine", json!({ "source": source, "failurePolicy": "Fail" }));
    cluster.set_policy("plugins: {Fixture: {failurePolicy: Ignore}}");
    eventually("the spec overrides the policy", || cluster.obstacle() == NOT_LOADED).await.unwrap();
    cluster.apply("mine", json!({ "source": source }));
    cluster.until_pods_are_placed().await;

    cluster.set_policy("");
    eventually("pods wait again", || cluster.obstacle() == NOT_LOADED).await.unwrap();
    cluster.apply("mine", json!({ "source": source, "enabled": false }));
    cluster.until_pods_are_placed().await;
    assert_eq!(cluster.factory().off(), ["Fixture"]);
    cluster.stop().await;

    let (cluster, _) = restart_without(&rule("spec"), &[]).await;
    cluster.delete("mine").await;
    cluster.until_pods_are_placed().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_missing_role_does_not_withdraw_a_rule_but_the_plugin_policy_does() {
    let api = used_api();
    let old = Cluster::restart(&api, &[]).await;
    old.put("mine", &rule("spec"));
    old.active_revision("mine", 1).await;
    old.stop().await;

    let environment =
        Environment { prerequisites: Some(Arc::new(environments::Missing)), ..Environment::default() };
    let access = Arc::new(orlop_plugin_set::access::GrantsOnly);
    let cluster = Cluster::start_all("local", api, &[], access, ModuleStore::default(), environment).await;
    cluster.await_message("mine", "a role is missing").await;
    assert_eq!(cluster.status("mine", "activeRevision"), 1);
    assert_eq!(cluster.obstacle(), NOT_LOADED);

    cluster.set_policy("userPlugins: false");
    cluster.until_pods_are_placed().await;
    assert_eq!(cluster.factory().off(), ["Fixture"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shadow_does_not_release_the_pods() {
    let (cluster, _) = restart_without(&rule("spec"), &[]).await;

    let rollout = json!({ "shadow": { "minimumRequests": 1 } });
    cluster.apply("mine", json!({ "source": inline(&rule("metadata")), "rollout": rollout }));
    cluster.until("mine", "Shadow").await;

    assert_eq!(cluster.obstacle(), NOT_LOADED);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rule_that_was_never_active_holds_no_pods() {
    let api = used_api();
    let cluster = Cluster::restart(&api, &[]).await;
    cluster.apply("mine", json!({ "source": inline(&rule("spec")), "world": "other" }));
    cluster.until("mine", "Refused").await;
    assert!(cluster.factory().names().is_empty());
    cluster.stop().await;

    let cluster = Cluster::restart(&api, &[]).await;
    assert!(cluster.factory().names().is_empty());
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_leader_does_not_schedule_without_the_active_revision() {
    let first = leader().await;
    let api = first.api.clone();
    give_lease(&api, "kube-scheduler", "m1");
    let second = join(&api, "m2").await;
    first.put("mine", &rule("spec"));
    first.active_revision("mine", 1).await;

    // Only the leader can load the next revision.
    let mut large = rule("metadata");
    orlop_plugin_fixtures::section(&mut large, "noise", &modules::large("Noise", admission::ALLOW));
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, large).unwrap();
    second.set_policy("userPlugins: false");
    first.apply("mine", json!({ "source": { "file": file.path() } }));
    first.await_message("mine", "master m2 cannot load revision 2").await;
    drop(file);
    second.set_policy("");

    first.stop().await;
    give_lease(&api, "kube-scheduler", "m2");
    second.await_message("mine", "cannot be fetched").await;
    assert!(second.obstacle().starts_with("master m2 has not loaded the active revision 2"));
    second.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_other_planner_takes_over_from_one_that_is_not_loaded() {
    let builtins = Box::leak(Box::new([("batch", leak(scripted("BatchPlanner", &[IDLE], "")))]));
    let (cluster, source) = restart_without(&scripted("Mine", &[IDLE], ""), builtins).await;
    let in_use = || cluster.factory().open_planner(Role::Active).unwrap();

    assert_eq!(in_use().exchange(b"{}").unwrap_err().to_string(), NOT_LOADED);
    cluster.await_message("batch", "queued jobs do not start until the planner mine is loaded").await;

    // This one comes first anyway.
    cluster.put("first", &scripted("First", &[IDLE], ""));
    eventually("it is in use", || in_use().name() == "First").await.unwrap();
    cluster.delete("first").await;
    eventually("jobs wait again", || in_use().name() == "Mine").await.unwrap();

    cluster.apply("mine", json!({ "source": source, "failurePolicy": "Ignore" }));
    eventually("the next one is in use", || in_use().name() == "BatchPlanner").await.unwrap();
    cluster.stop().await;
}

//! The status of a plugin that is loading, lacks a resource, or is compared with a revision that reads other fields.

use super::rollouts::inline;
use super::*;
use orlop_apimachinery::{Gvr, UserInfo};
use orlop_plugin_fixtures::{controller, scheduler};
use orlop_plugin_set::comparison::{Example, Mode};
use orlop_types::resources::CONFIG_MAPS;

/// Allows everything, but answers only while nobody holds its lock.
#[derive(Default)]
struct Gate(tokio::sync::Mutex<()>);

#[async_trait::async_trait]
impl Access for Gate {
    async fn allows(&self, _: &UserInfo, _: &str, _: &Gvr, _: &str) -> Result<bool, orlop_client::ApiError> {
        drop(self.0.lock().await);
        Ok(true)
    }
}

fn scheduler_plugin(section: Value) -> Value {
    inline(&scheduler::build(&scheduler::manifest(&section.to_string()), &scheduler::OPTIONAL, &[]))
}

impl Cluster {
    fn condition(&self, name: &str, condition: &str) -> Value {
        let all = self.status(name, "conditions");
        all.as_array()
            .unwrap()
            .iter()
            .find(|c| c["type"] == condition)
            .map_or(Value::Null, |c| c["status"].clone())
    }
}

const USER_IDENTITY: &str = "user-identity";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plugin_that_is_loading_says_so() {
    let (api, gate) = (used_api(), Arc::new(Gate::default()));
    api.serve(vec![MemoryApi::describe(&CONFIG_MAPS, "ConfigMap", true)]);
    let cluster = Cluster::start_with(api, builtins(), gate.clone()).await;
    cluster.until("good", "Active").await;
    for (number, first) in [(1, ""), (2, "(nop)")] {
        let closed = gate.0.lock().await;
        cluster.put("clerk", &controller::clerk(controller::ONE, first));
        cluster.await_message("clerk", "verifying the module").await;
        assert_eq!(cluster.status("clerk", "state"), "Loading");
        assert_eq!(cluster.status("clerk", "observedGeneration").as_u64().unwrap_or(0), number - 1);
        let stays_active = cluster.status("clerk", "message").as_str().unwrap().ends_with("stays active");
        assert_eq!((stays_active, cluster.active("clerk").is_some()), (number == 2, number == 2));
        drop(closed);
        cluster.active_revision("clerk", number).await;
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_resource_that_is_not_served_is_reported_until_it_is() {
    let cluster = Cluster::start_with(used_api(), builtins(), Arc::new(Gate::default())).await;
    cluster.put("clerk", &controller::clerk(controller::ONE, ""));
    let watches = json!([{ "apiVersion": "v1", "resource": "configmaps" }]);
    cluster.apply(
        "picker",
        json!({ "source": scheduler_plugin(json!({ "hooks": ["filter"], "watches": watches })) }),
    );
    for (name, state, ready) in [("clerk", "Waiting", "False"), ("picker", "Active", "True")] {
        cluster.await_message(name, "the API does not serve v1/configmaps").await;
        assert_eq!(cluster.status(name, "state"), state);
        assert_eq!(
            [cluster.condition(name, "Ready"), cluster.condition(name, "ResourcesServed")],
            [ready, "False"]
        );
    }
    // No CustomResourceDefinition changes, as with an aggregated API.
    cluster.api.serve(vec![MemoryApi::describe(&CONFIG_MAPS, "ConfigMap", true)]);
    for name in ["clerk", "picker"] {
        eventually("it is served", || cluster.condition(name, "ResourcesServed").is_null()).await.unwrap();
        assert_eq!([cluster.status(name, "state"), cluster.status(name, "message")], ["Active", "active"]);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shadow_may_read_other_fields_and_starts_with_an_empty_report() {
    let cluster = Cluster::start(used_api()).await;
    let reading =
        |hooks: &[&str], field: &str| scheduler_plugin(json!({ "hooks": hooks, "podFields": [field] }));
    cluster.apply("mine", json!({ "source": reading(&["filter"], "spec.nodeName") }));
    cluster.active_revision("mine", 1).await;

    let shadow = json!({ "shadow": {}, "paused": true });
    cluster.apply("mine", json!({ "source": reading(&["filter"], "spec.priority"), "rollout": shadow }));
    let candidate = cluster.candidate_in("mine", Mode::Shadow).await;
    assert_eq!(candidate.comparison.candidate_reads().unwrap().pod_fields, ["spec.priority"]);
    let example =
        || Example { key: "filter {}".into(), active: "fits".into(), candidate: "does not fit".into() };
    candidate.comparison.differs_at("filter", 1, example);
    let report = || cluster.status("mine", "shadow");
    eventually("the difference", || report()["differencesAt"]["filter"]["inputs"] == 1).await.unwrap();

    cluster.apply("mine", json!({ "source": reading(&["filter"], "spec.hostname"), "rollout": shadow }));
    eventually("the next report", || report()["revision"] == 3).await.unwrap();
    assert_eq!(report()["differencesAt"], Value::Null);

    for (hooks, rollout, words) in [
        (&["filter", "score"][..], &shadow, "`hooks` in the new revision's manifest differs"),
        (&["filter"], &json!({ "canary": {} }), "only a shadow supports; remove spec.rollout.canary"),
    ] {
        cluster.apply("mine", json!({ "source": reading(hooks, "spec.priority"), "rollout": rollout }));
        cluster.await_message("mine", words).await;
        assert_eq!(cluster.status("mine", "state"), "Refused");
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shadow_does_not_hide_that_a_controller_makes_no_progress() {
    let cluster = Cluster::start_with(used_api(), builtins(), Arc::new(Gate::default())).await;
    cluster.api.serve(vec![MemoryApi::describe(&CONFIG_MAPS, "ConfigMap", true)]);
    cluster.put("clerk", &controller::clerk(controller::ONE, ""));
    cluster.active_revision("clerk", 1).await;
    cluster.active("clerk").unwrap().health.set_degraded(true);

    let source = inline(&controller::clerk(controller::ONE, "(nop)"));
    cluster.apply("clerk", json!({ "source": source, "rollout": { "shadow": { "minimumRequests": 1000 } } }));
    cluster.until("clerk", "Shadow").await;
    assert_eq!(cluster.condition("clerk", "Progressing"), "False");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn user_identity_is_loaded_on_demand_and_survives_a_deletion_until_it_is_disabled() {
    let mut manifest: Value = serde_json::from_str(&admission::manifest("UserIdentity")).unwrap();
    manifest["admission"]["optIn"] = json!("object");
    let module = leak(admission::build(&manifest.to_string(), "", "(i32.const 32)", admission::DENY));
    let builtins = Box::leak(Box::new([(USER_IDENTITY, module)]));
    let cluster =
        Cluster::start_with(used_api(), builtins, Arc::new(orlop_plugin_set::access::GrantsOnly)).await;
    cluster.manager.complete().wait_for(|complete| *complete).await.unwrap();
    assert!(cluster.active(USER_IDENTITY).is_none());

    cluster.apply(USER_IDENTITY, json!(PluginSpec::builtin(USER_IDENTITY)));
    cluster.until(USER_IDENTITY, "Active").await;
    cluster.delete(USER_IDENTITY).await;
    cluster.until(USER_IDENTITY, "Active").await;

    cluster.api.modify(&PLUGINS, "", USER_IDENTITY, |plugin| plugin["spec"]["enabled"] = json!(false));
    cluster.until(USER_IDENTITY, "Disabled").await;
    cluster.delete(USER_IDENTITY).await;
    let is_removed = || !cluster.manager.plugins.lock().contains_key(USER_IDENTITY);
    eventually("the plugin is removed", is_removed).await.unwrap();
}

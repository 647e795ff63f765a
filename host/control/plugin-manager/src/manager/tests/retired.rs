//! A master that starts with a stored module for a retired world.

use super::rollouts::inline;
use super::unloaded::rule;
use super::*;
use orlop_plugin::{Digest, Retired};
use orlop_plugin_fixtures::{controller, retired};
use orlop_plugin_set::object::pack;
use orlop_types::resources::{CONFIG_MAPS, PLUGIN_REVISIONS};

/// Returns a retired module that otherwise has the manifest of `current`.
fn retire(current: &[u8]) -> Vec<u8> {
    let mut manifest = json!(orlop_plugin::manifest_of(current).unwrap());
    match manifest["kind"].as_str() {
        Some("scheduler") => manifest["world"] = json!("orlop:scheduler/scheduler@1.0.0"),
        Some("controller") => {
            manifest["controller"]["primaries"] = json!([{ "apiVersion": "v1", "resource": "configmaps" }])
        }
        _ => {}
    }
    retired::module(&manifest.to_string())
}

/// Returns an API in which the active revision of the plugin `name` is the retired form of `current`.
async fn stored(name: &str, current: &[u8], mut spec: Value, builtins: Builtins) -> Arc<MemoryApi> {
    let api = used_api();
    api.serve(vec![MemoryApi::describe(&CONFIG_MAPS, "ConfigMap", true)]);
    let old = Cluster::restart(&api, builtins).await;
    let number = 1 + builtins.len() as u64;
    if number > 1 {
        old.active_revision(name, 1).await;
    }

    spec["source"] = inline(current);
    old.apply(name, spec);
    old.active_revision(name, number).await;
    let revision = format!("{name}-{number}");
    eventually("it is recorded", || old.revision(&revision)["status"]["stage"] == "Active").await.unwrap();
    old.stop().await;

    let module = retire(current);
    let digest = json!(Digest::of(&module).to_string());
    api.modify(&PLUGIN_REVISIONS, "", &revision, |revision| {
        revision["spec"]["module"] = json!(pack(&module, 1 << 20));
        revision["spec"]["digest"] = digest.clone();
    });
    api.modify(&PLUGINS, "", name, |plugin| {
        plugin["spec"]["source"] = inline(&module);
        plugin["status"]["activeDigest"] = digest.clone();
    });
    api
}

fn specs(api: &MemoryApi) -> Vec<Value> {
    let all = api.peek_all(&PLUGINS).into_iter().chain(api.peek_all(&PLUGIN_REVISIONS));
    all.map(|object| object.value_at("spec")).collect()
}

impl Cluster {
    async fn until_retired(&self, name: &str, form: Retired) {
        self.await_message(name, &form.steps()).await;
        assert_eq!(self.status(name, "state"), "Refused");
        assert_eq!(self.status(name, "conditions")[0]["reason"], Retired::REASON);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_policy_rejects_the_requests_of_its_own_rules() {
    for has_scope in [true, false] {
        let api = stored("mine", &admission::plugin("Mine", admission::ALLOW), json!({}), &[]).await;
        if !has_scope {
            api.modify(&PLUGINS, "", "mine", |plugin| plugin["status"]["admission"] = Value::Null);
        }
        let before = specs(&api);

        let cluster = Cluster::restart(&api, &[]).await;
        assert!(cluster.ask("default").await.contains("has not loaded the active revision 1"));
        assert!(cluster.verdict("services", "default").await.denied.is_none());

        cluster.until_retired("mine", Retired::Admission1).await;
        eventually("the Event", || cluster.events().iter().any(|it| it == "PluginRefused")).await.unwrap();
        assert_eq!(cluster.status("mine", "activeRevision"), 1);
        assert_eq!(specs(&api), before);
        cluster.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_optional_policy_warns_after_every_restart() {
    let spec = json!({ "failurePolicy": "Ignore" });
    let api = stored("mine", &admission::plugin("Mine", admission::DENY), spec, &[]).await;

    for _ in 0..2 {
        let cluster = Cluster::restart(&api, &[]).await;
        cluster.until_retired("mine", Retired::Admission1).await;

        let verdict = cluster.verdict("pods", "default").await;
        assert!(verdict.denied.is_none());
        assert!(verdict.warnings.concat().starts_with("failed calling admission plugin \"Mine\""));
        assert!(cluster.verdict("services", "default").await.warnings.is_empty());
        cluster.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_built_in_plugin_does_not_take_the_place_of_a_rule_or_a_controller() {
    let clerk = |code| controller::clerk(controller::ONE, code);
    let grants = json!({ "grants": [{ "apiGroups": [""], "resources": ["*"], "verbs": ["*"] }] });

    for (builtin, current, spec, form) in [
        (rule("spec"), rule("metadata"), json!({}), Retired::Scheduler1),
        (clerk(""), clerk("nop"), grants, Retired::PlansWithQueries),
    ] {
        let builtins = Box::leak(Box::new([("mine", leak(builtin))]));
        let api = stored("mine", &current, spec, builtins).await;
        let before = specs(&api);

        let cluster = Cluster::restart(&api, builtins).await;
        assert!(cluster.active("mine").is_none());
        assert_eq!(cluster.obstacle().contains("revision 2 of the plugin mine"), form == Retired::Scheduler1);

        cluster.until_retired("mine", form).await;
        assert!(!cluster.status("mine", "message").to_string().contains("stays active"));
        assert_eq!(specs(&api), before);

        cluster.delete("mine").await;
        eventually("it is back", || cluster.active("mine").is_some_and(|it| it.builtin)).await.unwrap();
        cluster.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_rollback_returns_to_it_or_passes_on_to_the_built_in_plugin() {
    let api = stored("good", &admission::plugin("Good", admission::DENY), json!({}), builtins()).await;
    let cluster = Cluster::restart(&api, builtins()).await;
    assert!(cluster.ask("default").await.contains("has not loaded the active revision 2"));

    let rebuilt = admission::plugin("Good", "unreachable");
    cluster.put("good", &rebuilt);
    cluster.active_revision("good", 3).await;

    cluster.apply("good", json!({ "source": inline(&rebuilt), "revision": 2 }));
    cluster.until_retired("good", Retired::Admission1).await;
    assert_eq!(cluster.active("good").unwrap().number(), 3);

    cluster.put("good", &rebuilt);
    cluster.active_revision("good", 3).await;
    cluster.fail("good");
    let has_ended = |life: &Lifecycle| life.has_found_no_fallback();
    eventually("the search has ended", || cluster.manager.inspect("good", has_ended) == Some(true))
        .await
        .unwrap();
    cluster.until("good", "Suspended").await;
    assert_eq!(cluster.active("good").unwrap().number(), 3);
    cluster.stop().await;
}

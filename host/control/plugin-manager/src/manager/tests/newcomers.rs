//! Scheduler plugins that have no active revision.

use super::*;
use orlop_plugin_fixtures::scheduler as fixture;
use orlop_plugin_set::comparison::{Candidate, Example, Mode};

fn plugin(hooks: &str) -> Value {
    let section = format!("{{\"hooks\": [{hooks}]}}");
    let wasm = fixture::build(&fixture::manifest(&section), &fixture::OPTIONAL, &[]);
    json!({ "inline": STANDARD.encode(wasm) })
}

impl Cluster {
    fn newcomer(&self) -> Option<Arc<Candidate>> {
        let set = self.manager.sets().borrow().clone();
        set.first_candidates_of_kind(Kind::Scheduler).next().cloned()
    }

    fn off(&self) -> Vec<String> {
        self.manager.sets().borrow().off.iter().cloned().collect()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_impossible_first_rollout_is_refused_with_a_reason() {
    let cluster = Cluster::start(used_api()).await;
    let (shadow, canary) = (json!({ "shadow": {} }), json!({ "canary": {} }));
    for (hooks, rollout, words) in [
        (r#""queue-sort""#, &shadow, "implements only queue-sort, which cannot be compared"),
        (r#""bind", "post-filter""#, &shadow, "remove spec.rollout"),
        (
            r#""filter", "bind""#,
            &canary,
            "a canary cannot take a share of bind while the plugin has no active revision",
        ),
    ] {
        cluster.apply("mine", json!({ "source": plugin(hooks), "rollout": rollout }));
        let message = || cluster.status("mine", "message").as_str().is_some_and(|m| m.contains(words));
        let refused = eventually(words, message).await;
        assert!(refused.is_ok(), "{}", cluster.status("mine", "message"));
        assert_eq!(cluster.status("mine", "state"), "Refused");
        assert!(cluster.active("mine").is_none() && cluster.newcomer().is_none());
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disabled_plugin_keeps_its_name_and_state_after_a_restart() {
    let api = used_api();
    let cluster = Cluster::start(api.clone()).await;
    let source = plugin(r#""filter", "queue-sort""#);
    let paused = json!({ "shadow": {}, "paused": true });
    cluster.apply("mine", json!({ "source": source, "rollout": paused }));
    cluster.until("mine", "Shadow").await;
    let newcomer = cluster.newcomer().unwrap();
    let name = newcomer.plugin.name().to_owned();
    assert_eq!((newcomer.mode, cluster.off().len()), (Mode::Shadow, 0));
    newcomer.comparison.differs_at("filter", 3, || Example {
        key: "filter {}".into(),
        active: "node a fits".into(),
        candidate: "node a does not fit".into(),
    });
    eventually("its figures", || cluster.status("mine", "shadow")["differences"] == 1).await.unwrap();
    let rollout_metrics = cluster.status("mine", "shadow");
    assert_eq!(rollout_metrics["comparedWith"], "nothing");
    assert_eq!(rollout_metrics["notCompared"], json!(["queue-sort"]));
    assert_eq!(rollout_metrics["differencesAt"]["filter"], json!({ "inputs": 1, "nodes": 3 }));

    // Another object may not take its name meanwhile.
    cluster.apply("other", json!({ "source": plugin(r#""filter""#) }));
    cluster.until("other", "Refused").await;
    let other = ResourceRef::new(&PLUGINS, "", "other");
    cluster.api.client().delete(other, &orlop_client::DeleteOptions::default()).await.unwrap();

    // Once it is abandoned, nothing runs and profiles omit it.
    newcomer.plugin.health.failed(Instant::now(), &PluginError::Gone);
    cluster.apply("mine", json!({ "source": source, "rollout": { "shadow": {}, "maximumFailures": 0 } }));
    cluster.until("mine", "RolledBack").await;
    assert!(cluster.newcomer().is_none());
    assert_eq!(cluster.off(), [name.as_str()]);
    eventually("its name is told", || cluster.status("mine", "plugin") == name.as_str()).await.unwrap();
    cluster.stop().await;

    let cluster = Cluster::start(api.clone()).await;
    let mut complete = cluster.manager.complete();
    complete.wait_for(|c| *c).await.unwrap();
    assert_eq!(cluster.off(), [name.as_str()]);
    cluster.apply("mine", json!({ "source": source, "enabled": false }));
    cluster.until("mine", "Disabled").await;
    assert_eq!(cluster.off(), [name.as_str()]);
    cluster.stop().await;

    let cluster = Cluster::start(api).await;
    let mut complete = cluster.manager.complete();
    complete.wait_for(|c| *c).await.unwrap();
    assert_eq!(cluster.off(), [name.as_str()]);
    cluster.apply("mine", json!({ "source": source }));
    cluster.until("mine", "Active").await;
    assert_eq!(cluster.off(), Vec::<String>::new());
    cluster.stop().await;
}

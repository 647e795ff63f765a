//! Revisions, rollbacks, shadow and canary; the tests report what adapters would.

use super::*;
use orlop_plugin_set::comparison::{Candidate, Example, Mode};
use orlop_types::resources::{CONFIG_MAPS, PLUGIN_REVISIONS};
use std::time::Duration;

pub(super) fn inline(wasm: &[u8]) -> Value {
    json!({ "inline": STANDARD.encode(wasm) })
}

impl Cluster {
    pub(super) fn candidate(&self, name: &str) -> Option<Arc<Candidate>> {
        self.manager.sets().borrow().candidates.get(name).cloned()
    }

    pub(super) async fn candidate_in(&self, name: &str, mode: Mode) -> Arc<Candidate> {
        eventually("there is a candidate", || self.candidate(name).is_some_and(|c| c.mode == mode))
            .await
            .unwrap();
        self.candidate(name).unwrap()
    }

    pub(super) fn revision(&self, name: &str) -> Value {
        self.api.peek(&PLUGIN_REVISIONS, "", name).map(|o| o.to_value()).unwrap_or_default()
    }

    pub(super) async fn active_revision(&self, name: &str, number: u64) {
        let reached = eventually(&format!("{name}-{number} is active"), || {
            self.status(name, "activeRevision") == number && self.status(name, "state") == "Active"
        })
        .await;
        assert!(reached.is_ok(), "{:?}", self.api.peek(&PLUGINS, "", name).map(|o| o.to_value()));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_change_is_a_revision_that_can_be_restored() {
    let api = used_api();
    let cluster = Cluster::start(api.clone()).await;
    let (first, second) =
        (admission::plugin("Mine", admission::ALLOW), admission::plugin("Mine", admission::DENY));
    cluster.put("mine", &first);
    cluster.active_revision("mine", 1).await;
    let recorded = cluster.revision("mine-1");
    assert_eq!(recorded["spec"]["revision"], 1);
    assert_eq!(recorded["spec"]["digest"], orlop_plugin::Digest::of(&first).to_string());
    assert_eq!(recorded["spec"]["source"], json!({ "inline": "" }));
    assert!(recorded["spec"]["module"].is_string());
    assert_eq!(recorded["metadata"]["ownerReferences"][0]["name"], "mine");

    cluster.put("mine", &second);
    cluster.active_revision("mine", 2).await;
    assert_eq!(cluster.status("mine", "standbyRevision"), 1);
    eventually("the first is on standby", || cluster.revision("mine-1")["status"]["stage"] == "Standby")
        .await
        .unwrap();
    // The standby takes over without being staged again.
    cluster.apply("mine", json!({ "source": inline(&second), "revision": 1 }));
    cluster.active_revision("mine", 1).await;
    assert_eq!(cluster.active("mine").unwrap().digest(), orlop_plugin::Digest::of(&first));
    // The same content is the same revision, and configuration counts.
    cluster.apply("mine", json!({ "source": inline(&second), "failurePolicy": "Ignore" }));
    cluster.active_revision("mine", 3).await;
    cluster.apply("mine", json!({ "source": inline(&second) }));
    cluster.active_revision("mine", 2).await;
    cluster.apply("mine", json!({ "source": inline(&second), "revision": 77 }));
    cluster.until("mine", "Refused").await;
    assert!(cluster.status("mine", "message").as_str().unwrap().contains("no PluginRevision \"mine-77\""));
    cluster.apply("mine", json!({ "source": inline(&second), "revision": 1 }));
    cluster.active_revision("mine", 1).await;
    cluster.stop().await;

    // A restart restores the active revision from its record.
    let cluster = Cluster::start(api).await;
    let mut complete = cluster.manager.complete();
    complete.wait_for(|c| *c).await.unwrap();
    assert_eq!(cluster.active("mine").unwrap().digest(), orlop_plugin::Digest::of(&first));
    cluster.active_revision("mine", 1).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_revisions_are_pruned_unless_in_use() {
    let cluster = Cluster::start(used_api()).await;
    let wasm = admission::plugin("Mine", admission::ALLOW);
    for n in 1..=6u64 {
        let limits = json!({ "deadlineMilliseconds": 100 + n });
        cluster
            .apply("mine", json!({ "source": inline(&wasm), "limits": limits, "revisionHistoryLimit": 2 }));
        cluster.active_revision("mine", n).await;
    }
    let left = || {
        let mut left: Vec<String> =
            cluster.api.peek_all(&PLUGIN_REVISIONS).iter().map(|o| o.name().to_owned()).collect();
        left.retain(|n| n.starts_with("mine-"));
        left
    };
    eventually("only a few are left", || left() == ["mine-3", "mine-4", "mine-5", "mine-6"]).await.unwrap();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_candidate_goes_through_shadow_and_canary_and_becomes_active() {
    let cluster = Cluster::start(used_api()).await;
    cluster.until("good", "Active").await;
    let before = cluster.active("good").unwrap().digest();
    let wasm = admission::plugin("Good", admission::DENY);
    let rollout =
        json!({ "shadow": { "minimumRequests": 3 }, "canary": { "percent": 20, "minimumRequests": 2 } });
    cluster.apply("good", json!({ "source": inline(&wasm), "rollout": rollout }));
    let shadow = cluster.candidate_in("good", Mode::Shadow).await;
    cluster.until("good", "Shadow").await;
    assert_eq!(cluster.active("good").unwrap().digest(), before);
    shadow.comparison.same();
    shadow.comparison.same();
    shadow.comparison.differs(|| Example {
        key: "create pods/a/b".into(),
        active: "allowed".into(),
        candidate: "denied".into(),
    });
    let canary = cluster.candidate_in("good", Mode::Canary { percent: 20 }).await;
    cluster.until("good", "Canary").await;
    let rollout_metrics = cluster.status("good", "shadow");
    assert_eq!((&rollout_metrics["compared"], &rollout_metrics["differences"]), (&json!(3), &json!(1)));
    assert_eq!(rollout_metrics["examples"][0]["key"], "create pods/a/b");
    canary.comparison.candidate.add(Duration::from_micros(50));
    canary.comparison.candidate.add(Duration::from_micros(60));
    cluster.until("good", "Active").await;
    assert_eq!(cluster.active("good").unwrap().digest(), orlop_plugin::Digest::of(&wasm));
    assert!(cluster.candidate("good").is_none());
    assert_eq!(cluster.status("good", "canary")["requests"], 2);
    let conditions = cluster.status("good", "conditions");
    let of = |name: &str| conditions.as_array().unwrap().iter().find(|c| c["type"] == name).cloned().unwrap();
    for name in [
        "Ready",
        "Fetched",
        "Verified",
        "Compiled",
        "Linked",
        "SelfTested",
        "Warmed",
        "Shadowed",
        "CanaryPassed",
    ] {
        assert_eq!(of(name)["status"], "True", "{name}: {conditions}");
    }
    for reason in ["PluginShadow", "PluginCanary", "PluginActivated"] {
        eventually("the event", || cluster.events().iter().any(|r| r == reason)).await.unwrap();
    }
    let metrics = cluster.manager.metrics();
    assert!(
        metrics.contains("orlop_plugin_stage{plugin=\"good\",stage=\"Active\",state=\"Active\"} 1"),
        "{metrics}"
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_candidate_that_exceeds_a_budget_is_abandoned() {
    let api = used_api();
    let cluster = Cluster::start(api.clone()).await;
    cluster.until("good", "Active").await;
    let wasm = admission::plugin("Good", admission::DENY);
    let rollout =
        json!({ "shadow": { "minimumRequests": 10, "maximumDifferences": 0.1 }, "maximumFailures": 0 });
    cluster.apply("good", json!({ "source": inline(&wasm), "rollout": rollout }));
    let shadow = cluster.candidate_in("good", Mode::Shadow).await;
    for _ in 0..2 {
        shadow.comparison.differs(|| Example {
            key: "create pods/a/b".into(),
            active: "allowed".into(),
            candidate: "denied".into(),
        });
    }
    cluster.until("good", "RolledBack").await;
    let message = cluster.status("good", "message");
    assert!(message.as_str().unwrap().contains("2 of 2 inputs had different results"), "{message}");
    assert_eq!(cluster.status("good", "shadow")["examples"][1]["candidate"], "denied");
    assert!(cluster.active("good").unwrap().builtin);
    assert!(cluster.candidate("good").is_none());
    eventually("its record says so", || cluster.revision("good-2")["status"]["stage"] == "RolledBack")
        .await
        .unwrap();
    // It is not tried again until the object changes; then failures count, too.
    cluster.apply("good", json!({ "source": inline(&wasm), "rollout": { "shadow": {}, "paused": true, "maximumFailures": 0 }, "failurePolicy": "Ignore" }));
    let shadow = cluster.candidate_in("good", Mode::Shadow).await;
    shadow.plugin.health.failed(Instant::now(), &PluginError::Trap { message: "unreachable".into() });
    // The state may still be that of the trial before.
    cluster.await_message("good", "last: trapped: unreachable").await;
    cluster.until("good", "RolledBack").await;
    cluster.stop().await;

    let cluster = Cluster::start(api).await;
    let mut complete = cluster.manager.complete();
    complete.wait_for(|c| *c).await.unwrap();
    assert!(cluster.active("good").unwrap().builtin);
    assert!(cluster.candidate("good").is_none());
    assert_eq!(cluster.status("good", "state"), "RolledBack");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_paused_candidate_waits_and_goes_on() {
    let cluster = Cluster::start(used_api()).await;
    let wasm = admission::plugin("Mine", admission::ALLOW);
    let rollout =
        |paused: bool| json!({ "source": inline(&wasm), "rollout": { "shadow": {}, "paused": paused } });
    cluster.apply("mine", rollout(true));
    let candidate = cluster.candidate_in("mine", Mode::Shadow).await;
    assert!(cluster.active("mine").is_none(), "a new plugin may begin in shadow");
    let text = || cluster.status("mine", "message").as_str().is_some_and(|m| m.ends_with(": paused"));
    eventually("it says that it is paused", text).await.unwrap();
    cluster.apply("mine", rollout(false));
    cluster.until("mine", "Active").await;
    assert_eq!(
        cluster.active("mine").unwrap().revision,
        candidate.plugin.revision,
        "nothing was staged again"
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_signature_is_required_if_the_policy_says_so() {
    use ed25519_dalek::SigningKey;
    let cluster = Cluster::start(used_api()).await;
    let key = SigningKey::from_bytes(&[7; 32]);
    let policy = format!(
        "apiVersion: orlop.dev/v1\nkind: PluginPolicy\nsignatures: {{keys: [{{name: release, publicKey: \"{}\"}}], rules: [{{requireSignature: true}}]}}",
        STANDARD.encode(key.verifying_key().as_bytes())
    );
    cluster._policy.send_replace(Arc::new(PluginPolicy::parse(&policy).unwrap()));
    let wasm = admission::plugin("Mine", admission::ALLOW);
    cluster.put("mine", &wasm);
    cluster.until("mine", "Refused").await;
    let reason = |cluster: &Cluster| cluster.status("mine", "conditions")[0]["reason"].clone();
    assert_eq!(reason(&cluster), "SignatureRefused");
    let signature = policy::signature::sign(&key, orlop_plugin::Digest::of(&wasm));
    cluster.apply("mine", json!({ "source": inline(&wasm), "signature": signature }));
    cluster.active_revision("mine", 1).await;
    assert_eq!(cluster.revision("mine-1")["spec"]["signature"]["signedBy"], "release");
    // Built-in plugins need none.
    cluster.until("good", "Active").await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_canary_that_writes_needs_the_grants_of_the_active_revision() {
    use orlop_plugin_fixtures::controller::{ONE, clerk};
    let api = used_api();
    api.serve(vec![MemoryApi::describe(&CONFIG_MAPS, "ConfigMap", true)]);
    let cluster = Cluster::start(api).await;
    let spec = |first: &str, verbs: &[&str], rollout: Value| {
        let grants = json!([{ "apiGroups": [""], "resources": ["configmaps"], "verbs": verbs }]);
        json!({ "source": inline(&clerk(ONE, first)), "grants": grants, "rollout": rollout })
    };
    let (all, canary) = (["list", "watch", "patch"], json!({ "canary": { "percent": 10 }, "paused": true }));
    cluster.apply("clerk", spec("", &all, Value::Null));
    cluster.active_revision("clerk", 1).await;
    // Both would write as the same user, and so with each other's grants.
    cluster.apply("clerk", spec("(nop)", &all[..2], canary.clone()));
    cluster.await_message("clerk", "both act as the same user").await;
    assert!(cluster.candidate("clerk").is_none());
    cluster.apply("clerk", spec("(nop)", &all, canary));
    cluster.candidate_in("clerk", Mode::Canary { percent: 10 }).await;
    cluster.stop().await;
}

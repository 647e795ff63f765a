//! A pause, a promotion and a rollback concern one revision.

use super::rollouts::inline;
use super::*;
use orlop_apimachinery::patch::merge_patch;
use orlop_plugin::Digest;
use orlop_plugin_api::annotations::{PROMOTED, ROLLBACK};
use orlop_plugin_set::object::controls;

fn module(body: &str) -> Vec<u8> {
    let mut manifest: Value = serde_json::from_str(&admission::manifest("Mine")).unwrap();
    manifest["configSchema"] = json!({ "type": "object" });
    admission::build(&manifest.to_string(), "", "(i32.const 32)", body)
}

fn version(number: u32) -> Value {
    json!({ "source": inline(&module(admission::ALLOW)), "config": { "version": number } })
}

impl Cluster {
    fn mine(&self) -> Value {
        self.api.peek(&PLUGINS, "", "mine").unwrap().to_value()
    }

    fn generation(&self) -> i64 {
        self.mine()["metadata"]["generation"].as_i64().unwrap()
    }

    fn merge(&self, patch: &Value) {
        let edit = |plugin: &mut Value| {
            let before = plugin.clone();
            merge_patch(plugin, patch);
            if plugin["spec"] != before["spec"] {
                plugin["metadata"]["generation"] =
                    json!(before["metadata"]["generation"].as_i64().unwrap() + 1);
            }
        };
        self.api.modify(&PLUGINS, "", "mine", edit).unwrap();
    }

    /// Waits until the current generation is Ready with this reason, or is not.
    pub(super) async fn until_ready(&self, status: &str, reason: &str) {
        let is_reached = || {
            let ready = &self.status("mine", "conditions")[0];
            ready["observedGeneration"] == self.generation()
                && ready["status"] == status
                && ready["reason"] == reason
        };
        assert!(eventually("the condition Ready", is_reached).await.is_ok(), "{:#}", self.mine()["status"]);
    }

    async fn with_two_revisions() -> Self {
        let cluster = Self::start(used_api()).await;
        for number in [1, 2] {
            cluster.apply("mine", version(number));
            cluster.active_revision("mine", number.into()).await;
        }
        cluster
    }

    async fn roll_back(&self) {
        let annotations = json!({ ROLLBACK: controls::rollback(1, self.generation()) });
        self.merge(&json!({ "metadata": { "annotations": annotations }, "spec": { "revision": 1 } }));
        self.active_revision("mine", 1).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_promotion_and_a_pause_do_not_reach_the_next_version() {
    let cluster = Cluster::with_two_revisions().await;
    let rollout = json!({ "shadow": { "minimumRequests": 500 }, "canary": {} });
    cluster.merge(&json!({ "spec": { "rollout": rollout, "config": { "version": 3 } } }));
    cluster.until("mine", "Shadow").await;

    let promotion =
        controls::promotion(cluster.mine()["metadata"]["uid"].as_str().unwrap(), cluster.generation());
    cluster.merge(&json!({ "metadata": { "annotations": { PROMOTED: promotion } } }));
    cluster.active_revision("mine", 3).await;
    cluster.merge(&json!({ "spec": version(4) }));
    cluster.until_ready("False", "Shadow").await;

    let digest = Digest::of(&module(admission::ALLOW)).to_string();
    cluster.merge(&json!({ "spec": { "rollout": null, "digest": digest, "shadowDigest": digest } }));
    cluster.await_message("mine", "paused").await;

    let next = module(admission::DENY);
    cluster.merge(&json!({ "spec": { "source": inline(&next), "digest": Digest::of(&next).to_string() } }));
    cluster.until_ready("True", "Activated").await;
    assert_eq!(cluster.active("mine").unwrap().digest(), Digest::of(&next));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rollback_lasts_until_something_that_it_has_reverted_changes() {
    let cluster = Cluster::with_two_revisions().await;
    cluster.roll_back().await;

    cluster.merge(&json!({ "spec": version(2) }));
    cluster.merge(&json!({ "spec": { "namespaces": ["shop"], "revisionHistoryLimit": 5 } }));
    cluster.until_ready("True", "Activated").await;
    assert_eq!(cluster.status("mine", "activeRevision"), 1);

    let digest = Digest::of(&module(admission::ALLOW)).to_string();
    cluster.merge(&json!({ "spec": { "failurePolicy": "Ignore", "digest": digest } }));
    cluster.until_ready("False", "Pinned").await;
    assert_eq!(cluster.status("mine", "activeRevision"), 1);

    // The change is made while no master runs.
    let api = cluster.api.clone();
    cluster.stop().await;
    api.modify(&PLUGINS, "", "mine", |plugin| {
        plugin["spec"]["config"]["version"] = json!(3);
        plugin["metadata"]["generation"] = json!(9);
    });
    let cluster = Cluster::start(api).await;
    cluster.active_revision("mine", 3).await;
    assert!(cluster.mine()["spec"]["revision"].is_null());

    // A second rollback to that revision rejects the newer spec.
    cluster.roll_back().await;
    cluster.until_ready("True", "Activated").await;

    // This time, the rollback reverts only settings.
    cluster.merge(&json!({ "spec": version(1) }));
    cluster.active_revision("mine", 4).await;
    cluster.roll_back().await;
    cluster.merge(&json!({ "spec": { "limits": { "deadlineMilliseconds": 90 } } }));
    cluster.until_ready("False", "Pinned").await;
    cluster.merge(&json!({ "spec": { "failurePolicy": "Fail" } }));
    cluster.active_revision("mine", 5).await;
    cluster.roll_back().await;

    // A user undoes the rollback without removing the annotation.
    cluster.merge(&json!({ "spec": { "revision": null } }));
    let is_removed = || cluster.mine()["metadata"]["annotations"][ROLLBACK].is_null();
    eventually("the annotation is removed", is_removed).await.unwrap();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pin_that_a_user_has_written_lasts_and_a_later_change_is_not_ready() {
    let cluster = Cluster::with_two_revisions().await;
    cluster.merge(&json!({ "spec": { "revision": 1 } }));
    cluster.until_ready("True", "Activated").await;

    cluster.merge(&json!({ "spec": version(3) }));
    cluster.until_ready("False", "Pinned").await;
    assert_eq!(cluster.status("mine", "activeRevision"), 1);

    // This is what the pinned revision runs.
    cluster.merge(&json!({ "spec": version(1) }));
    cluster.until_ready("True", "Activated").await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_rollback_of_a_first_revision_ends_with_a_correction() {
    let cluster = Cluster::start(used_api()).await;
    cluster.apply("mine", version(1));
    cluster.active_revision("mine", 1).await;

    let annotations = json!({ ROLLBACK: controls::rollback(0, cluster.generation()) });
    cluster.merge(&json!({ "metadata": { "annotations": annotations }, "spec": { "enabled": false } }));
    cluster.until_ready("False", "Disabled").await;
    cluster.merge(&json!({ "spec": { "failurePolicy": "Ignore" } }));
    cluster.until_ready("False", "Disabled").await;

    // The correction is made while no master runs.
    let api = cluster.api.clone();
    cluster.stop().await;
    api.modify(&PLUGINS, "", "mine", |plugin| {
        assert_eq!(plugin["spec"]["enabled"], false);
        plugin["spec"]["config"]["version"] = json!(2);
        plugin["metadata"]["generation"] = json!(9);
    });
    let cluster = Cluster::start(api).await;
    cluster.active_revision("mine", 2).await;

    // A plugin that a user has disabled stays disabled.
    for spec in [json!({ "enabled": false }), version(3)] {
        cluster.merge(&json!({ "spec": spec }));
        cluster.until_ready("False", "Disabled").await;
    }
    assert!(cluster.status("mine", "pin").is_null());
    cluster.stop().await;
}

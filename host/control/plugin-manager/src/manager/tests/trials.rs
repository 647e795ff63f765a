//! When a revision is tried, and what becomes of the result.

use super::masters::{elect, join, leader};
use super::rollouts::inline;
use super::*;
use async_trait::async_trait;
use orlop_plugin::Digest;
use orlop_plugin_api::annotations::SKIP_TRIAL;
use orlop_plugin_set::object::controls;
use orlop_plugin_set::trial::{Attempt, Outcome, Trial, TrialError, TrialRunner};

enum Runner {
    Fails,
    NeverEnds,
    LacksInput,
}

#[async_trait]
impl TrialRunner for Runner {
    async fn run(&self, _: Trial) -> Result<Vec<Attempt>, TrialError> {
        let outcome = Outcome::Failed("policy.py:7: KeyError".to_owned());
        match self {
            Self::Fails => {
                Ok(vec![Attempt { namespace: "shop".into(), object: "pod shop/web".into(), outcome }])
            }
            Self::NeverEnds => std::future::pending().await,
            Self::LacksInput => Err(TrialError("the store is unavailable".into())),
        }
    }
}

fn module() -> Vec<u8> {
    admission::plugin("Mine", admission::DENY)
}

fn spec(version: u64) -> Value {
    json!({ "source": inline(&module()), "limits": { "deadlineMilliseconds": 100 + version } })
}

impl Cluster {
    fn try_with(&self, runner: Runner) {
        self.manager.set_trial_runner(Kind::Admission, Arc::new(runner));
    }

    async fn until_refused(&self) {
        self.until("mine", "Refused").await;
        self.await_message("mine", "such as pod shop/web: policy.py:7: KeyError").await;
    }

    fn active_version(&self) -> Option<u128> {
        self.active("mine").map(|active| active.options.deadline.as_millis() - 100)
    }

    /// Returns the state of the plugin on the master with this name.
    fn state_on(&self, master: &str) -> Value {
        let masters = self.status("mine", "masters");
        let entry = masters.as_array().into_iter().flatten().find(|entry| entry["name"] == master);
        entry.map(|entry| entry["state"].clone()).unwrap_or_default()
    }
}

/// Activates version 1, after which every trial fails.
async fn failing(cluster: Cluster) -> Cluster {
    cluster.apply("mine", spec(1));
    cluster.active_revision("mine", 1).await;
    cluster.try_with(Runner::Fails);
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_override_applies_to_one_revision() {
    let cluster = failing(Cluster::start(used_api()).await).await;
    cluster.apply("mine", spec(2));
    cluster.until_refused().await;
    assert_eq!(cluster.active_version(), Some(1));

    let waiver = controls::waiver(Digest::of(&module()), &serde_json::from_value(spec(2)).unwrap());
    cluster.await_message("mine", &format!("{SKIP_TRIAL}={waiver}")).await;
    let annotations = json!({ SKIP_TRIAL: waiver });
    cluster.api.modify(&PLUGINS, "", "mine", |plugin| plugin["metadata"]["annotations"] = annotations);
    cluster.until("mine", "Active").await;
    assert_eq!(cluster.active_version(), Some(2));

    cluster.apply("mine", spec(3));
    cluster.until_refused().await;
    assert_eq!(cluster.active_version(), Some(2));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shadow_is_tried_when_it_is_promoted_and_a_canary_at_once() {
    let cluster = failing(Cluster::start(used_api()).await).await;
    let with = |rollout: Value| {
        let mut spec = spec(2);
        spec["rollout"] = rollout;
        spec
    };

    for next in [json!({ "canary": {} }), Value::Null] {
        cluster.apply("mine", with(json!({ "shadow": {}, "paused": true })));
        cluster.until("mine", "Shadow").await;

        cluster.apply("mine", with(next));
        cluster.until_refused().await;
        assert!(cluster.manager.sets().borrow().candidates.is_empty());
        assert_eq!(cluster.active_version(), Some(1));
    }

    cluster.apply("mine", with(json!({ "canary": {}, "paused": true })));
    eventually("the canary has a result", || cluster.status("mine", "observedGeneration") == 6)
        .await
        .unwrap();
    cluster.until_refused().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refusal_survives_a_restart_after_which_the_trial_would_pass() {
    let api = used_api();
    let cluster = failing(Cluster::start(api.clone()).await).await;
    cluster.apply("mine", spec(2));
    cluster.until_refused().await;
    cluster.stop().await;

    let cluster = Cluster::restart(&api, builtins()).await;

    assert_eq!(cluster.manager.inspect("mine", Lifecycle::is_staging), Some(false));
    assert_eq!(cluster.active_version(), Some(1));
    cluster.until_refused().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restart_and_a_rollback_are_not_tried() {
    let api = used_api();
    let cluster = Cluster::start(api.clone()).await;
    for version in [1, 2, 3] {
        cluster.apply("mine", spec(version));
        cluster.active_revision("mine", version).await;
    }
    cluster.stop().await;

    let cluster = Cluster::start(api).await;
    cluster.try_with(Runner::Fails);
    eventually("the revision is restored", || cluster.active_version() == Some(3)).await.unwrap();

    cluster.apply("mine", json!({ "source": inline(&module()), "revision": 1 }));
    cluster.active_revision("mine", 1).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_drops_the_revision_that_the_leader_has_refused() {
    let first = failing(leader().await).await;
    let second = join(&first.api, "m2").await;

    first.apply("mine", spec(2));
    first.until_refused().await;

    eventually("the follower agrees", || second.state_on("m2") == "Refused").await.unwrap();
    assert_eq!(second.active_version(), Some(1));
    first.stop().await;
    second.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_leader_tries_the_revision_that_it_holds() {
    let first = failing(leader().await).await;
    let second = join(&first.api, "m2").await;
    first.try_with(Runner::NeverEnds);
    second.try_with(Runner::Fails);
    first.apply("mine", spec(2));
    eventually("the follower holds it", || second.state_on("m2") == "Loading").await.unwrap();

    first.stop().await;
    elect(&second.api, "m2");

    second.until_refused().await;
    assert_eq!(second.active_version(), Some(1));
    second.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_revision_does_not_pass_because_the_input_is_unavailable() {
    let cluster = failing(Cluster::start(used_api()).await).await;
    cluster.try_with(Runner::LacksInput);

    cluster.apply("mine", spec(2));

    cluster.await_message("mine", "cannot try the new revision: the store is unavailable").await;
    assert_eq!(cluster.active_version(), Some(1));
    cluster.stop().await;
}

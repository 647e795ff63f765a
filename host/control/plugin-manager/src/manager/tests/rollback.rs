//! Rollbacks of active revisions that fail or are slow.

use super::rollouts::inline;
use super::*;
use orlop_plugin_set::comparison::Mode;
use orlop_types::resources::PLUGIN_REVISIONS;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unavailable_fallback_is_retried() {
    let api = used_api();
    let cluster = Cluster::start(api.clone()).await;
    cluster.put("mine", &admission::plugin("Mine", admission::ALLOW));
    cluster.active_revision("mine", 1).await;
    cluster.put("mine", &admission::plugin("Mine", admission::DENY));
    cluster.active_revision("mine", 2).await;
    assert_eq!(cluster.status("mine", "standbyRevision"), 1);
    cluster.stop().await;

    // The standby's record is temporarily unavailable. A running manager could still find it in its cache.
    let record = api.peek(&PLUGIN_REVISIONS, "", "mine-1").unwrap().to_value();
    let at = ResourceRef::new(&PLUGIN_REVISIONS, "", "mine-1");
    api.client().delete(at, &orlop_client::DeleteOptions::default()).await.unwrap();

    let cluster = Cluster::start(api.clone()).await;
    cluster.manager.complete().wait_for(|c| *c).await.unwrap();
    cluster.active_revision("mine", 2).await;
    eventually("it is told", || cluster.status("mine", "stage") == "Active").await.unwrap();
    assert_eq!(cluster.status("mine", "standbyRevision"), 1, "another restart must know it, too");

    cluster.fail("mine");
    cluster.until("mine", "Suspended").await;
    assert_eq!(cluster.status("mine", "standbyRevision"), 1);
    let mut record = record;
    record["metadata"].as_object_mut().unwrap().remove("resourceVersion");
    api.put(&PLUGIN_REVISIONS, record).unwrap();
    eventually("it is looked for again", || {
        cluster.manager.plugins.lock().get_mut("mine").unwrap().end_pause();
        cluster.manager.changed.notify_one();
        cluster.active("mine").unwrap().number() == 1
    })
    .await
    .unwrap();
    cluster.until("mine", "RolledBack").await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_revision_is_rolled_back_even_if_a_probe_succeeded() {
    let cluster = Cluster::start(used_api()).await;
    cluster.until("good", "Active").await;
    cluster.put("good", &admission::plugin("Good", admission::DENY));
    eventually("the user's is active", || !cluster.active("good").unwrap().builtin).await.unwrap();
    let active = cluster.active("good").unwrap();
    cluster.fail("good");
    active.health.succeeded();
    cluster.until("good", "RolledBack").await;
    assert!(cluster.active("good").unwrap().builtin);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_candidate_restarts_its_comparison_after_a_rollback() {
    let cluster = Cluster::start(used_api()).await;
    cluster.until("good", "Active").await;
    cluster.put("good", &admission::plugin("Good", admission::DENY));
    cluster.active_revision("good", 2).await;
    let other = admission::build(&admission::manifest("Good"), "", "(i32.const 32)", "unreachable");
    cluster.apply("good", json!({ "source": inline(&other), "rollout": { "shadow": {}, "paused": true } }));
    let before = cluster.candidate_in("good", Mode::Shadow).await;
    cluster.fail("good");
    eventually("the built-in one decides", || cluster.active("good").unwrap().builtin).await.unwrap();
    eventually("there is another candidate", || {
        cluster.candidate("good").is_some_and(|c| c.serial != before.serial)
    })
    .await
    .unwrap();
    let candidate = cluster.candidate("good").unwrap();
    assert_eq!(candidate.plugin.digest(), orlop_plugin::Digest::of(&other));
    assert_ne!(candidate.plugin.revision, before.plugin.revision);
    cluster.until("good", "Shadow").await;
    eventually("the event", || cluster.events().iter().any(|r| r == "PluginRolledBack")).await.unwrap();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_consistently_slow_revision_is_rolled_back() {
    let cluster = Cluster::start(used_api()).await;
    cluster.until("good", "Active").await;
    let wasm = admission::plugin("Good", admission::DENY);
    let budget = json!({ "latencyBudget": { "milliseconds": 5 } });
    cluster.apply("good", json!({ "source": inline(&wasm), "rollout": budget }));
    eventually("the user's is active", || !cluster.active("good").unwrap().builtin).await.unwrap();
    let active = cluster.active("good").unwrap();
    active.health.set_has_baseline();
    let judge = |answers: u64, millis: u64| {
        (0..answers).for_each(|_| active.health.latency.add(Duration::from_millis(millis)));
        let mut entries = cluster.manager.plugins.lock();
        let entry = entries.get_mut("good").unwrap();
        entry.check_latency();
        entry.violation().map(ToOwned::to_owned)
    };
    for (answers, millis) in [(0, 0), (50, 20), (5, 20), (50, 20)] {
        assert_eq!(judge(answers, millis), None, "{answers} answers in {millis} ms");
    }
    assert!(judge(50, 20).is_some_and(|violation| violation.contains("above the limit of 5 ms")));
    cluster.manager.changed.notify_one();
    cluster.until("good", "RolledBack").await;
    cluster.await_message("good", "was too slow: the 99th percentile latency").await;
    assert_eq!(cluster.status("good", "conditions")[0]["reason"], "TooSlow");
    assert!(cluster.active("good").unwrap().builtin);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_requests_do_not_roll_back_an_admission_plugin_that_is_fast_on_others() {
    let cluster = Cluster::start(used_api()).await;
    let wasm = admission::plugin("Mine", admission::DENY);
    cluster.apply(
        "mine",
        json!({ "source": inline(&wasm), "rollout": { "latencyBudget": { "milliseconds": 5 } } }),
    );
    cluster.until("mine", "Active").await;
    let health = cluster.active("mine").unwrap().health.clone();
    health.set_has_baseline();
    health.latency.add(Duration::from_millis(1));
    for _ in 0..10 {
        (0..50).for_each(|_| health.latency.add(Duration::from_millis(20)));
        let mut entries = cluster.manager.plugins.lock();
        let entry = entries.get_mut("mine").unwrap();
        entry.check_latency();
        assert_eq!(entry.violation(), None);
    }
    assert!(health.take_baseline_request());
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rollbacks_skip_revisions_that_were_never_promoted_or_were_rolled_back() {
    let api = used_api();
    let cluster = Cluster::start(api.clone()).await;
    let source = inline(&admission::plugin("Mine", admission::ALLOW));
    let spec =
        |version: u64| json!({ "source": source, "limits": { "deadlineMilliseconds": 100 + version } });
    cluster.apply("mine", spec(1));
    cluster.active_revision("mine", 1).await;

    let mut shadow = spec(2);
    shadow["rollout"] = json!({ "shadow": {}, "paused": true });
    cluster.apply("mine", shadow);
    cluster.until("mine", "Shadow").await;
    for version in [3, 4] {
        cluster.apply("mine", spec(version));
        cluster.active_revision("mine", version).await;
    }
    assert_eq!(cluster.status("mine", "activeHistory"), json!([4, 3, 1, 0]));

    cluster.apply("mine", json!({ "source": source, "revision": 3 }));
    cluster.active_revision("mine", 3).await;
    assert_eq!(cluster.status("mine", "activeHistory"), json!([3, 1, 0]));
    assert_eq!(cluster.revision("mine-4")["status"]["stage"], "RolledBack");
    cluster.stop().await;

    let cluster = Cluster::start(api).await;
    cluster.manager.complete().wait_for(|complete| *complete).await.unwrap();
    cluster.fail("mine");
    cluster.until("mine", "RolledBack").await;
    assert_eq!(cluster.status("mine", "activeHistory"), json!([1, 0]));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_revision_is_not_rolled_back_to_its_own_module_with_another_failure_policy() {
    let cluster = Cluster::start(used_api()).await;
    let source = inline(&admission::plugin("Mine", admission::ALLOW));
    for (number, policy) in [(1, "Fail"), (2, "Ignore")] {
        cluster.apply("mine", json!({ "source": source, "failurePolicy": policy }));
        cluster.active_revision("mine", number).await;
    }

    cluster.fail("mine");
    cluster.until("mine", "Suspended").await;
    assert_eq!(cluster.status("mine", "activeRevision"), 2);
    cluster.stop().await;
}

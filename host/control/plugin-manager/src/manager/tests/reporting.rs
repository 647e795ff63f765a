//! Conditions, Events and metrics, and the settings that apply from startup.

use super::rollouts::inline;
use super::*;
use orlop_types::resources::EVENTS;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_revision_reports_the_stage_that_it_reached() {
    let cluster = Cluster::start(used_api()).await;
    cluster.put("mine", &admission::refusing("Mine"));
    cluster.until("mine", "Refused").await;
    let conditions = cluster.status("mine", "conditions");
    let of = |name: &str| conditions.as_array().unwrap().iter().find(|c| c["type"] == name).cloned();
    for name in ["Fetched", "Verified", "Compiled", "Linked"] {
        assert_eq!(of(name).unwrap()["status"], "True", "{name}: {conditions}");
    }
    assert_eq!(of("SelfTested").unwrap()["status"], "False", "{conditions}");
    assert!(of("Warmed").is_none());
    let metrics = cluster.manager.metrics();
    for line in [
        "orlop_plugin_refusals_total{plugin=\"mine\",reason=",
        "orlop_plugin_stage_duration_seconds_count{stage=\"Compile\"}",
    ] {
        assert!(metrics.contains(line), "{line}: {metrics}");
    }
    cluster.put("good", &admission::plugin("Good", admission::DENY));
    eventually("the user's is active", || !cluster.active("good").unwrap().builtin).await.unwrap();
    cluster.fail("good");
    cluster.until("good", "RolledBack").await;
    let metrics = cluster.manager.metrics();
    assert!(
        metrics.contains("orlop_plugin_rollbacks_total{plugin=\"good\",reason=\"RolledBack\"} 1"),
        "{metrics}"
    );
    cluster.delete("mine").await;
    eventually("nothing is left of it", || !cluster.manager.metrics().contains("plugin=\"mine\""))
        .await
        .unwrap();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_configuration_change_is_reported() {
    let cluster = Cluster::start(used_api()).await;
    let wasm = admission::plugin("Mine", admission::ALLOW);
    cluster.put("mine", &wasm);
    cluster.active_revision("mine", 1).await;
    cluster.apply("mine", json!({ "source": inline(&wasm), "failurePolicy": "Ignore" }));
    cluster.active_revision("mine", 2).await;
    let told = |number: u64| {
        let events = cluster.api.peek_all(&EVENTS);
        let words = format!("revision {number} ");
        events.iter().any(|e| e.to_value()["message"].as_str().is_some_and(|m| m.contains(&words)))
    };
    eventually("the second is told", || told(2)).await.unwrap();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_master_reports_its_own_state() {
    let cluster = Cluster::start(used_api()).await;
    cluster.put("mine", &admission::plugin("Mine", admission::ALLOW));
    cluster.active_revision("mine", 1).await;
    cluster.api.modify(&PLUGINS, "", "mine", |plugin| {
        plugin["status"]["masters"] = json!([{ "name": "second", "stage": "Active", "message": "active" }]);
    });
    cluster.put("mine", &admission::plugin("Mine", admission::DENY));
    cluster.active_revision("mine", 2).await;
    let masters = cluster.status("mine", "masters");
    let names: Vec<&str> = masters.as_array().unwrap().iter().filter_map(|m| m["name"].as_str()).collect();
    assert_eq!(names, ["second", "local"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disabling_and_configuration_apply_from_startup() {
    let more = Box::leak(Box::new([
        ("good", leak(admission::plugin("Good", admission::ALLOW))),
        ("fine", leak(admission::plugin("Fine", admission::ALLOW))),
    ]));
    let api = used_api();
    let limits = json!({ "deadlineMilliseconds": 33 });
    for (name, spec) in [
        ("good", json!({ "source": { "builtin": "good" }, "enabled": false })),
        ("fine", json!({ "source": { "builtin": "fine" }, "limits": limits })),
    ] {
        let object = json!({ "apiVersion": "orlop.dev/v1", "kind": "Plugin",
            "metadata": { "name": name, "generation": 1 }, "spec": spec });
        api.put(&PLUGINS, object).unwrap();
    }
    let access = Arc::new(orlop_plugin_set::access::GrantsOnly);
    let cluster = Cluster::start_with(api, more, access).await;
    let mut loaded = cluster.manager.users_loaded();
    loaded.wait_for(|loaded| *loaded).await.unwrap();
    assert!(cluster.active("good").is_none());
    assert_eq!(cluster.active("fine").unwrap().options.deadline, Duration::from_millis(33));
    cluster.stop().await;
}

/// Starts a second master while the first one holds the Leases.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_without_the_lease_follows_and_reports_only_itself() {
    let api = used_api();
    for lease in ["kube-scheduler", "kube-controller-manager"] {
        let spec = json!({ "holderIdentity": "local", "leaseDurationSeconds": 3600, "renewTime": "now" });
        let lease = json!({ "metadata": { "name": lease, "namespace": "kube-system" }, "spec": spec });
        api.put(&orlop_types::resources::LEASES, lease).unwrap();
    }
    let strays = Arc::new(std::sync::atomic::AtomicUsize::new(0));
    api.intercept({
        let strays = strays.clone();
        move |call| {
            let status = &call.body["status"];
            let last = status["masters"].as_array().and_then(|masters| masters.last());
            if last.is_some_and(|master| master["name"] == "second") && !status["conditions"].is_null() {
                strays.fetch_add(1, Ordering::Relaxed);
            }
            Ok(())
        }
    });
    let first = Cluster::start(api.clone()).await;
    let second = Cluster::start_as("second", api).await;
    first.put("mine", &admission::plugin("Mine", admission::ALLOW));
    let is_at = |cluster: &Cluster, number| cluster.active("mine").is_some_and(|p| p.number() == number);
    eventually("both have it", || is_at(&first, 1) && is_at(&second, 1)).await.unwrap();
    let both_say = |number: u64| {
        let masters = first.status("mine", "masters");
        let await_message = |name: &str| {
            masters
                .as_array()
                .is_some_and(|all| all.iter().any(|m| m["name"] == name && m["activeRevision"] == number))
        };
        await_message("local") && await_message("second")
    };
    eventually("both say so", || both_say(1)).await.unwrap();

    // Only the first master may evaluate the rollout. Neither receives calls.
    let next = admission::plugin("Mine", admission::DENY);
    first
        .apply("mine", json!({ "source": inline(&next), "rollout": { "shadow": { "minimumRequests": 1 } } }));
    let tries = |cluster: &Cluster| cluster.manager.sets().borrow().candidates.contains_key("mine");
    eventually("both try it", || tries(&first) && tries(&second)).await.unwrap();
    first.apply("mine", json!({ "source": inline(&next), "rollout": { "shadow": {} } }));
    eventually("both let it decide", || is_at(&first, 2) && is_at(&second, 2)).await.unwrap();
    eventually("and say so", || both_say(2)).await.unwrap();
    assert_eq!(strays.load(Ordering::Relaxed), 0, "the second spoke for the plugin");
    first.stop().await;
    second.stop().await;
}

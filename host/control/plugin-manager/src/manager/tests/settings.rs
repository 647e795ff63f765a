//! The settings of a policy, in its spec and in its source.

use super::rollouts::inline;
use super::*;
use orlop_admission_adapter::hooks::HookProvider;
use orlop_plugin::manifest::policy::{Mode, Workloads};
use orlop_plugin_set::FailurePolicy;

fn declaring(policy: Value) -> Value {
    let mut manifest: Value = serde_json::from_str(&admission::manifest("Mine")).unwrap();
    manifest["configSchema"] =
        json!({ "type": "object", "properties": { "skip": { "default": ["kube-*"] } } });
    manifest["admission"]["policy"] = policy;
    inline(&admission::build(&manifest.to_string(), "", "(i32.const 32)", admission::ALLOW))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_status_and_the_hooks_have_the_declared_settings() {
    let cluster = Cluster::start(used_api()).await;
    let source =
        declaring(json!({ "mode": "Warn", "exemptNamespacesFrom": "skip", "objectSelector": "a=b" }));
    cluster.apply("mine", json!({ "source": source }));
    cluster.until("mine", "Active").await;

    let selector = json!({ "matchLabels": { "a": "b" } });
    let scope = cluster.status("mine", "admission");
    assert_eq!(scope["failurePolicy"], "Ignore");
    assert_eq!(scope["objectSelector"], selector);
    assert_eq!(scope["rules"][0]["filter"], json!({ "excludedNamespaces": ["kube-*"] }));

    let hook = cluster.manager.hooks().into_iter().find(|hook| hook.plugin == "mine").unwrap();
    assert!(!hook.fails_closed);
    assert_eq!(hook.object_selector, Some(selector));
    assert_eq!(hook.rules[0].filter.excluded_namespaces, ["kube-*"]);
    assert!(cluster.active("mine").unwrap().has_settings(&cluster._policy.borrow()));

    // The operator's plugin policy takes precedence over the source.
    cluster.set_policy("plugins: {Mine: {failurePolicy: Fail, config: {skip: [shop]}}}");
    let fails_closed = || cluster.status("mine", "admission")["failurePolicy"] == "Fail";
    eventually("the scope follows the policy", fails_closed).await.unwrap();
    assert_eq!(cluster.active("mine").unwrap().policy_settings().namespaces.exempt, ["shop"]);

    cluster.apply("mine", json!({ "source": source, "config": { "skip": ["a,b"] } }));
    cluster.await_message("mine", "spec.config: skip: `a,b` must be one name or pattern").await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rollback_restores_the_settings_but_failures_do_not_end_enforcement() {
    let cluster = Cluster::start(used_api()).await;
    let source = declaring(json!({}));
    let lenient = json!({
        "source": source, "mode": "Warn", "workloads": "Ignore", "existingViolations": "Allow",
        "exemptNamespaces": ["a-*"],
    });
    cluster.apply("mine", lenient);
    cluster.active_revision("mine", 1).await;
    let first = cluster.active("mine").unwrap().policy_settings();
    assert_eq!((first.mode, first.workloads), (Mode::Warn, Workloads::Ignore));

    cluster.apply("mine", json!({ "source": source, "exemptNamespaces": ["a-*"] }));
    cluster.active_revision("mine", 2).await;
    cluster.fail("mine");
    cluster.until("mine", "Suspended").await;
    assert_eq!(cluster.active("mine").unwrap().policy_settings().mode, Mode::Deny);

    cluster.apply("mine", json!({ "source": source, "revision": 1 }));
    cluster.active_revision("mine", 1).await;
    assert_eq!(cluster.active("mine").unwrap().policy_settings(), first);
    assert_eq!(cluster.active("mine").unwrap().failure_policy, FailurePolicy::Ignore);
    cluster.stop().await;
}

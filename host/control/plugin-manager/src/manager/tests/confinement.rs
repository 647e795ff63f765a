//! `spec.namespaces`

use super::rollouts::inline;
use super::*;
use orlop_apimachinery::{Gvr, UserInfo};
use orlop_client::authorization::{Attributes, Authorizer, Decision};

fn everything() -> Value {
    json!([{ "apiGroups": ["*"], "resources": ["*"], "verbs": ["*"] }])
}

/// The source of a plugin that reads a resource of the core group, and requests all permissions.
fn reading(resource: &str) -> Value {
    let mut manifest: Value = serde_json::from_str(&admission::manifest("Mine")).unwrap();
    manifest["queries"] = json!({ "reads": [{ "apiVersion": "v1", "resource": resource }] });
    manifest["permissions"] = everything();
    inline(&admission::build(&manifest.to_string(), "", "(i32.const 32)", admission::ALLOW))
}

fn namespaces(cluster: &Cluster) -> Value {
    json!(cluster.active("mine").unwrap().namespaces())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn grants_apply_only_within_the_namespaces() {
    let cluster = Cluster::start(used_api()).await;
    let spec = |resource| json!({ "source": reading(resource), "grants": everything(), "namespaces": ["a"] });
    cluster.apply("mine", spec("nodes"));
    cluster.await_message("mine", "needs a ClusterRoleBinding").await;
    cluster.apply("mine", spec("widgets"));
    cluster.await_message("mine", "it is unknown whether").await;
    cluster.apply("mine", spec("namespaces"));
    cluster.until("mine", "Active").await;

    for (verb, resource, namespace, expected) in [
        ("patch", "secrets", "a", true),
        ("patch", "secrets", "b", false),
        ("list", "secrets", "", false),
        ("patch", "nodes", "a", false),
        ("get", "namespaces", "a", true),
        ("patch", "namespaces", "a", false),
        ("create", "events", "b", false),
    ] {
        let request =
            Attributes { verb, version: "v1", resource, namespace, name: "a", ..Attributes::default() };
        let decision = cluster.manager.authorizer().authorize(&UserInfo::plugin("mine"), &request).await;
        assert_eq!(matches!(decision, Decision::Allow(_)), expected, "{verb} {resource} in {namespace}");
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_plugin_depends_on_a_role_that_one_of_its_namespaces_can_remove() {
    struct RoleInA;
    #[async_trait::async_trait]
    impl Access for RoleInA {
        async fn allows(
            &self,
            _: &UserInfo,
            _: &str,
            _: &Gvr,
            namespace: &str,
        ) -> Result<bool, orlop_client::ApiError> {
            Ok(namespace == "a")
        }
    }

    let cluster = Cluster::start_with(used_api(), builtins(), Arc::new(RoleInA)).await;
    cluster.apply("mine", json!({ "source": reading("secrets"), "namespaces": ["a"] }));
    cluster.await_message("mine", "grant that in spec.grants").await;
    assert_eq!(cluster.status("mine", "needs")[0]["resources"], json!(["secrets"]));
    cluster
        .apply("mine", json!({ "source": reading("secrets"), "namespaces": ["a"], "grants": everything() }));
    cluster.until("mine", "Active").await;

    cluster.apply("good", json!({ "source": { "builtin": "good" }, "namespaces": ["a"] }));
    cluster.await_message("good", "may only be set for custom").await;
    assert_eq!(cluster.active("good").unwrap().namespaces(), None);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_earlier_revision_returns_to_a_removed_namespace() {
    let api = used_api();
    let cluster = Cluster::start(api.clone()).await;
    let source = inline(&admission::plugin("Mine", admission::ALLOW));
    cluster.apply("mine", json!({ "source": source }));
    cluster.active_revision("mine", 1).await;
    cluster.apply("mine", json!({ "source": source, "namespaces": ["a", "b"] }));
    cluster.active_revision("mine", 2).await;

    // It is part of the content label of stored revisions.
    assert_eq!(cluster.revision("mine-2")["spec"]["limits"]["confined"], true);

    cluster.fail("mine");
    cluster.until("mine", "RolledBack").await;
    assert_eq!(namespaces(&cluster), json!(["a", "b"]));

    cluster.apply("mine", json!({ "source": inline(b"junk"), "namespaces": ["a"] }));
    cluster.until("mine", "Refused").await;
    assert_eq!(namespaces(&cluster), json!(["a"]));
    cluster.apply("mine", json!({ "source": source, "namespaces": [] }));
    cluster.await_message("mine", "spec.namespaces: must have").await;
    assert_eq!(namespaces(&cluster), json!(["a"]));

    cluster.apply("mine", json!({ "source": source, "namespaces": ["b", "c"], "revision": 2 }));
    cluster.active_revision("mine", 2).await;
    assert_eq!(namespaces(&cluster), json!(["b"]));
    cluster.stop().await;

    let cluster = Cluster::start(api).await;
    cluster.manager.complete().wait_for(|it| *it).await.unwrap();
    assert_eq!(namespaces(&cluster), json!(["b"]));
    cluster.stop().await;
}

//! Audits of existing objects.

use super::candidates::Fixture;
use super::reads::UNIQUE;
use super::rounds::{pod, policy};
use super::*;
use crate::audit::{Auditor, Supervisor};
use orlop_client::{DeleteOptions, ResourceRef};
use orlop_plugin::Slot;
use orlop_plugin_set::access::GrantsOnly;
use orlop_plugin_set::selection::Selection;
use orlop_testkit::eventually;
use orlop_types::resources::{CLUSTER_POLICY_REPORTS, LEASES, PLUGINS, PODS, POLICY_REPORTS};
use serde_json::Value;

impl Fixture {
    fn start_audits(&self, resources: &[&Gvr]) {
        let namespaced = resources.iter().map(|gvr| MemoryApi::describe(gvr, "Pod", true));
        let reports = [
            MemoryApi::describe(&POLICY_REPORTS, "PolicyReport", true),
            MemoryApi::describe(&CLUSTER_POLICY_REPORTS, "ClusterPolicyReport", false),
        ];
        self.api.serve(namespaced.chain(reports).collect());

        let tasks = TaskTracker::new();
        let admission = PluginAdmission::start(
            self.door.runtime.clone(),
            &*self.manager,
            self.door.policy.clone(),
            self.api.client(),
            tasks.clone(),
            self.cancel.clone(),
        );
        let supervisor = Supervisor {
            admission: Arc::new(admission.unwrap()),
            manager: self.manager.clone(),
            access: Arc::new(GrantsOnly),
            client: self.api.client(),
            tasks: tasks.clone(),
        };
        tasks.spawn(supervisor.run());
    }

    fn report(&self, namespace: &str) -> Value {
        self.api
            .peek(&POLICY_REPORTS, namespace, "orlop-policy")
            .map(|report| report.to_value())
            .unwrap_or_default()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reports_follow_the_objects_and_are_deleted_with_the_audit() {
    let script =
        [("good", ""), (r#""audit":true"#, r#"{"message":"bad host"}"#), ("", r#"{"message":"called"}"#)];
    let fixture = Fixture::with_policy(&policy(&script), json!({ "audit": { "only": true } })).await;
    for (namespace, host) in [("shop", "bad"), ("blog", "good"), ("wiki", "bad"), ("mail", "bad")] {
        fixture.store(pod(namespace, "web", host));
    }
    fixture
        .api
        .put(&POLICY_REPORTS, json!({ "metadata": { "namespace": "empty", "name": "orlop-policy" } }))
        .unwrap();

    assert_eq!(denied(&fixture.validate(pod("shop", "new", "bad")).await), "");
    assert_eq!(fixture.plugin_status("admission.rules"), json!([]));

    fixture.start_audits(&[&PODS]);
    eventually("the audit is complete", || fixture.plugin_status("audit.state") == "Complete").await.unwrap();
    assert_eq!(
        fixture.plugin_status("audit.summary"),
        json!({ "pass": 1, "fail": 3, "warn": 0, "error": 0, "skip": 0 })
    );
    let unchanged = fixture.report("mail");
    assert_eq!(unchanged["results"][0]["message"], "bad host");
    assert_eq!(unchanged["results"][0]["resources"][0]["name"], "web");

    fixture.api.modify(&PODS, "mail", "web", |pod| pod["spec"]["hosts"][0] = "worse".into());
    fixture.api.modify(&PODS, "shop", "web", |pod| pod["spec"]["hosts"][0] = "good".into());
    fixture.delete_pod("wiki", "web").await;
    fixture
        .api
        .delete(ResourceRef::new(&POLICY_REPORTS, "blog", "orlop-policy"), &DeleteOptions::default())
        .await
        .unwrap();
    let has_followed = || {
        ["shop", "blog"].iter().all(|namespace| fixture.report(namespace)["summary"]["pass"] == 1)
            && ["wiki", "empty"].iter().all(|namespace| fixture.report(namespace).is_null())
    };
    eventually("the reports follow", has_followed).await.unwrap();
    assert_eq!(fixture.report("mail"), unchanged);

    fixture.api.modify(&PLUGINS, "", "policy", |plugin| {
        plugin["spec"]["audit"].take();
        plugin["metadata"]["generation"] = json!(2);
    });
    eventually("the audit is removed", || fixture.plugin_status("audit").is_null()).await.unwrap();
    assert!(fixture.api.peek_all(&POLICY_REPORTS).is_empty());
    assert_eq!(denied(&fixture.validate(pod("shop", "new", "bad")).await), "called");
    fixture.cancel.cancel();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forbidden_resources_and_failures_make_an_audit_incomplete() {
    let script = [("poison", r#"{"error":"KeyError"}"#)];
    let fixture =
        Fixture::with_policy(&policy(&script), json!({ "audit": {}, "namespaces": ["shop", "blog"] })).await;
    for (namespace, name) in [("shop", "web"), ("blog", "poison"), ("outside", "web")] {
        fixture.store(pod(namespace, name, "a"));
    }
    fixture.api.put(&LEASES, json!({ "metadata": { "namespace": "shop", "name": "hidden" } })).unwrap();

    fixture.start_audits(&[&PODS, &LEASES]);
    eventually("all were tried", || fixture.plugin_status("audit.summary").is_object()).await.unwrap();

    assert_eq!(fixture.plugin_status("audit.state"), "Incomplete");
    assert_eq!(
        fixture.plugin_status("audit.summary"),
        json!({ "pass": 1, "fail": 0, "warn": 0, "error": 1, "skip": 0 })
    );
    assert!(fixture.plugin_status("audit.message").to_string().contains("leases.coordination.k8s.io"));
    assert_eq!(fixture.report("shop")["summary"]["error"], 1);
    assert_eq!(fixture.report("blog")["results"][1]["message"], "could not decide: KeyError");
    assert!(fixture.report("outside").is_null());
    assert_eq!(fixture.plugin_status("failures"), 0);
    fixture.cancel.cancel();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_audited_object_does_not_conflict_with_itself() {
    let fixture = Fixture::with_policy(&policy(&UNIQUE), json!({})).await;

    for (namespace, expected) in [("shop", None), ("blog", Some("the host is taken".to_owned()))] {
        fixture.store(pod(namespace, "web", "www"));
        let slot = Slot::new(fixture.door.chain().readers()[0].plugin.clone());
        let mut auditor = Auditor::new(slot, Selection::default(), fixture.api.client(), None);

        let resources = auditor.resources().await.unwrap();
        let finding = auditor.check(&resources[0], &fixture.api.peek(&PODS, "shop", "web").unwrap()).await;
        assert_eq!(finding, Some(audit::Finding { denial: expected, ..Default::default() }));
    }
    fixture.cancel.cancel();
}

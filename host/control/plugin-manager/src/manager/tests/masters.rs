//! Two masters, `m1` and `m2`, that share one API.

use super::modules::large;
use super::rollouts::inline;
use super::*;
use orlop_admission_adapter::PluginAdmission;
use orlop_apimachinery::{Gvk, Gvr, UserInfo};
use orlop_client::admission::{Admission, AdmissionRequest, Operation, Verdict};
use orlop_client::lease::apiserver::{ADDRESS, LABEL, LEAVING, NODE_NAME};
use orlop_plugin_set::comparison::{Example, Mode};
use orlop_testkit::eventually_async;
use orlop_types::resources::{LEASES, NAMESPACES};

const DENIED: &str = "denied by an admission plugin";

pub(super) fn elect(api: &MemoryApi, holder: &str) {
    give_lease(api, "kube-controller-manager", holder);
}

pub(super) fn give_lease(api: &MemoryApi, name: &str, holder: &str) {
    let spec = json!({ "holderIdentity": holder, "leaseDurationSeconds": 3600 });
    if api.modify(&LEASES, "kube-system", name, |lease| lease["spec"] = spec.clone()).is_none() {
        api.put(&LEASES, json!({ "metadata": { "name": name, "namespace": "kube-system" }, "spec": spec }))
            .unwrap();
    }
}

/// Creates a master's Lease.
fn announce(api: &MemoryApi, name: &str) {
    let metadata = json!({ "name": format!("apiserver{name}"), "namespace": "kube-system",
        "labels": { LABEL: "kube-apiserver" }, "annotations": { ADDRESS: "127.0.0.1", NODE_NAME: name } });
    api.put(&LEASES, json!({ "metadata": metadata, "spec": { "leaseDurationSeconds": 3600 } })).unwrap();
}

fn leave(api: &MemoryApi, name: &str) {
    let mark = |lease: &mut Value| lease["metadata"]["annotations"][LEAVING] = json!("true");
    api.modify(&LEASES, "kube-system", &format!("apiserver{name}"), mark).unwrap();
}

pub(super) async fn join(api: &Arc<MemoryApi>, name: &str) -> Cluster {
    announce(api, name);
    let master = Cluster::start_as(name, api.clone()).await;
    master.manager.complete().wait_for(|complete| *complete).await.unwrap();
    master
}

pub(super) async fn leader() -> Cluster {
    let api = used_api();
    elect(&api, "m1");
    join(&api, "m1").await
}

/// Starts both masters, with a plugin `mine` that denies all pods.
async fn pair() -> [Cluster; 2] {
    let first = leader().await;
    let second = join(&first.api, "m2").await;
    first.put("mine", &admission::plugin("Mine", admission::DENY));
    first.active_revision("mine", 1).await;
    [first, second]
}

impl Cluster {
    /// Returns why this master rejects a pod in the namespace, or an empty string.
    pub(super) async fn ask(&self, namespace: &str) -> String {
        self.verdict("pods", namespace).await.denied.map(|status| status.message).unwrap_or_default()
    }

    /// Returns this master's verdict on a new object.
    pub(super) async fn verdict(&self, resource: &'static str, namespace: &str) -> Verdict {
        let admission = PluginAdmission::start(
            self.manager.stager.runtime.clone(),
            &*self.manager,
            self._policy.subscribe(),
            self.api.client(),
            self.tasks.clone(),
            self.cancel.clone(),
        );
        let request = AdmissionRequest {
            uid: "7c0cb6a8".into(),
            operation: Operation::Create,
            gvr: Gvr::new("", "v1", resource),
            gvk: Gvk::new("", "v1", "Pod"),
            subresource: String::new(),
            namespace: namespace.into(),
            name: "web".into(),
            object: Some(json!({ "metadata": { "name": "web" } })),
            old_object: None,
            user: UserInfo::new("jane", Vec::<String>::new()),
            options: json!({}),
            dry_run: false,
        };

        admission.unwrap().mutate(&mut [request]).await.remove(0)
    }

    /// Needs a runtime with one thread, so that the runner cannot react before the announcement.
    async fn tighten_the_policy(&self, deadline: u64) {
        self.set_policy(&format!("limits: {{deadlineMilliseconds: {deadline}}}"));
        self.manager.announce_policy(deadline);

        let mut sets = self.manager.sets();
        assert!(sets.borrow().awaited["mine"].is_mandatory);
        let set = sets.wait_for(|set| !set.awaited.contains_key("mine")).await.unwrap().clone();
        assert_eq!(set.plugins["mine"].options.deadline, Duration::from_millis(deadline));
    }

    async fn until_enabled_elsewhere(&self, expected: bool) {
        let is_enabled = || self.manager.sets().borrow().enabled_elsewhere.contains("mine");
        eventually("the master has the other's report", || is_enabled() == expected).await.unwrap();
    }

    async fn until_running(&self, number: u64) {
        let running = || self.active("mine").map_or(0, |active| active.number());
        eventually("the master runs the revision", || running() == number).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_without_the_module_rejects_matching_requests_even_as_the_leader() {
    let first = leader().await;
    let api = first.api.clone();
    let shop = json!({ "metadata": { "name": "shop", "labels": { "checked": "yes" } } });
    api.put(&NAMESPACES, shop).unwrap();

    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, large("Mine", admission::DENY)).unwrap();
    let selector = json!({ "matchLabels": { "checked": "yes" } });
    first.apply("mine", json!({ "source": { "file": file.path() }, "namespaceSelector": selector }));
    first.active_revision("mine", 1).await;
    drop(file);

    let second = join(&api, "m2").await;
    assert!(second.ask("shop").await.contains("master m2 has not loaded the active revision 1"));
    assert_eq!(second.ask("default").await, "");
    first.until("mine", "Degraded").await;
    first.await_message("mine", "master m2 cannot load revision 1: the module cannot be fetched").await;

    first.stop().await;
    leave(&api, "m1");
    elect(&api, "m2");
    second.until("mine", "Refused").await;
    assert_eq!(second.status("mine", "activeRevision"), 1);
    assert!(second.ask("shop").await.contains("has not loaded"));

    second.put("mine", &admission::plugin("Mine", admission::ALLOW));
    second.active_revision("mine", 2).await;
    assert_eq!(second.ask("shop").await, "");
    second.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_without_the_file_takes_a_small_module_from_the_revision() {
    let [first, second] = pair().await;
    second.set_policy("userPlugins: false");
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, admission::plugin("Mine", admission::ALLOW)).unwrap();
    first.apply("mine", json!({ "source": { "file": file.path() } }));
    first.await_message("mine", "master m2 cannot load revision 2").await;

    drop(file);
    second.set_policy("userPlugins: true");
    first.active_revision("mine", 2).await;
    assert_eq!(second.ask("shop").await, "");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plugin_policy_stops_a_plugin_only_if_all_masters_have_it() {
    let masters = pair().await;
    let [first, second] = &masters;
    for (policy, rejection) in
        [("userPlugins: false", "has not loaded"), ("admission: {disabled: [Mine]}", DENIED)]
    {
        for (master, name, other) in [(first, "master m1", second), (second, "master m2", first)] {
            // A master sees the other's report later than the API has it.
            master.until_enabled_elsewhere(true).await;
            master.set_policy(policy);
            master.until("mine", "Degraded").await;
            master.await_message("mine", name).await;
            assert!(master.ask("shop").await.contains(rejection), "{name}: {policy}");
            other.until_enabled_elsewhere(false).await;

            master.set_policy("");
            master.active_revision("mine", 1).await;
            assert!(master.ask("shop").await.contains(DENIED));
        }
    }

    masters.iter().for_each(|master| master.set_policy("userPlugins: false"));
    for master in &masters {
        eventually("the plugin has stopped", || master.active("mine").is_none()).await.unwrap();
        eventually_async("pods are admitted", || async { master.ask("shop").await.is_empty() })
            .await
            .unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_does_not_activate_what_the_leader_refuses() {
    let first = leader().await;
    let second = join(&first.api, "m2").await;
    first.set_policy("userPlugins: false");
    first.put("mine", &admission::plugin("Mine", admission::DENY));

    first.await_message("mine", "(on master m1)").await;
    eventually("m2 waits", || first.status("mine", "masters").to_string().contains("waiting for the leader"))
        .await
        .unwrap();
    assert!(second.active("mine").is_none());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plugin_is_active_only_when_every_live_master_runs_it() {
    let first = leader().await;
    announce(&first.api, "m2");
    announce(&first.api, "m3");
    first.put("mine", &admission::plugin("Mine", admission::DENY));
    first.await_message("mine", "master m2 has not reported yet; master m3 has not reported yet").await;
    assert_eq!(first.status("mine", "state"), "Loading");

    leave(&first.api, "m2");
    let _third = Cluster::start_as("m3", first.api.clone()).await;
    first.active_revision("mine", 1).await;

    // The CLI of the previous release reads this.
    assert_eq!(first.status("mine", "masters")[0]["revisionControls"], true);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rollouts_failures_and_rollbacks_cover_all_masters() {
    let [first, second] = pair().await;
    let source = inline(&admission::plugin("Mine", admission::ALLOW));
    first.apply("mine", json!({ "source": source, "rollout": { "shadow": { "minimumRequests": 2 } } }));
    first.candidate_in("mine", Mode::Shadow).await.comparison.same();
    let example = || Example { key: "on m2".to_owned(), ..Example::default() };
    second.candidate_in("mine", Mode::Shadow).await.comparison.differs(example);

    first.active_revision("mine", 2).await;
    let shadow = first.status("mine", "shadow");
    assert_eq!([&shadow["compared"], &shadow["differences"]], [2, 1]);
    assert_eq!(shadow["examples"][0]["key"], "on m2");

    second.active("mine").unwrap().health.count(&PluginError::Gone, None);
    first.await_message("mine", "(on master m2)").await;
    assert_eq!(first.status("mine", "failures"), 1);

    // While the leader is unresponsive, the follower only reports.
    elect(&first.api, "m3");
    eventually("m1 follows", || !first.manager.leads_for(Kind::Admission)).await.unwrap();
    second.fail("mine");
    eventually("m2 reports", || first.status("mine", "masters").to_string().contains("rollbackCause"))
        .await
        .unwrap();
    assert_eq!(second.active("mine").unwrap().number(), 2);

    elect(&first.api, "m1");
    first.until("mine", "RolledBack").await;
    first.until_running(1).await;
    second.until_running(1).await;

    second.fail("mine");
    let is_named = || first.status("mine", "conditions").to_string().contains("master m2 reports: suspended");
    eventually("m2 is named", is_named).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_can_join_after_the_active_revision_was_deleted() {
    let first = leader().await;
    for (number, verdict) in [(1, admission::ALLOW), (2, admission::DENY)] {
        first.put("mine", &admission::plugin("Mine", verdict));
        first.active_revision("mine", number).await;
    }

    for name in ["mine-1", "mine-2"] {
        let at = ResourceRef::new(&orlop_types::resources::PLUGIN_REVISIONS, "", name);
        first.api.client().delete(at, &orlop_client::DeleteOptions::default()).await.unwrap();
    }
    eventually("it is recreated", || first.revision("mine-2")["status"]["stage"] == "Active").await.unwrap();

    let second = join(&first.api, "m2").await;
    assert!(second.ask("shop").await.contains(DENIED));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_scope_of_a_missing_module_has_the_selectors_of_its_revision() {
    let first = leader().await;
    let api = first.api.clone();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, large("Mine", admission::DENY)).unwrap();
    let selector = json!({ "matchLabels": { "checked": "yes" } });
    first.apply("mine", json!({ "source": { "file": file.path() }, "namespaceSelector": selector }));
    first.active_revision("mine", 1).await;
    drop(file);

    first.stop().await;
    api.modify(&PLUGINS, "", "mine", |plugin| plugin["status"]["admission"] = Value::Null);
    let second = join(&api, "m2").await;

    let scope = second.manager.sets().borrow().awaited["mine"].scope.clone();
    assert_eq!(scope.unwrap().rules[0].resources, ["*/*"]);
    assert_eq!(second.ask("default").await, "");
    assert!(second.ask("unknown").await.contains("has not loaded the active revision"));
    second.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_obeys_its_successor_before_it_sees_that_it_has_lost_the_lease() {
    let first = leader().await;
    first.put("mine", &admission::plugin("Mine", admission::ALLOW));
    first.active_revision("mine", 1).await;

    let activate = |plugin: &mut Value| {
        plugin["spec"] = json!({ "source": { "file": "/only/on/the/successor.wasm" } });
        plugin["status"]["activeRevision"] = json!(2);
        plugin["status"]["activeHistory"] = json!([2, 1, 0]);
    };
    first.api.modify(&PLUGINS, "", "mine", activate).unwrap();

    first.await_message("mine", "cannot be fetched").await;
    assert!(first.ask("shop").await.contains("has not loaded the active revision 2"));
    assert_eq!(first.status("mine", "activeRevision"), 2);
    first.stop().await;
}

#[tokio::test]
async fn requests_wait_until_the_active_revision_has_the_settings_of_a_new_policy() {
    let first = leader().await;
    first.put("mine", &admission::plugin("Mine", admission::ALLOW));
    first.active_revision("mine", 1).await;
    first.tighten_the_policy(50).await;

    first.put("mine", &admission::refusing("Mine"));
    first.until("mine", "Refused").await;
    first.tighten_the_policy(40).await;

    let source = inline(&admission::plugin("Mine", admission::DENY));
    first.apply("mine", json!({ "source": source, "rollout": { "shadow": {}, "paused": true } }));
    first.until("mine", "Shadow").await;
    first.tighten_the_policy(30).await;

    first.until("mine", "Shadow").await;
    assert_eq!(first.status("mine", "activeRevision"), 1);
    first.stop().await;
}

#[tokio::test]
async fn a_policy_reports_the_plugins_that_do_not_decide_under_it() {
    let first = leader().await;
    let mut spec = json!({ "source": inline(&admission::plugin("Mine", admission::DENY)), "config": {} });
    first.apply("mine", spec.clone());
    first.active_revision("mine", 1).await;
    spec["rollout"] = json!({ "shadow": { "minimumRequests": 500 } });
    first.apply("mine", spec);

    let deviations = |spec: Value| {
        let policy = first.manager.policy.borrow().clone();
        first.manager.deviations(&policy, &spec).concat()
    };
    assert!(deviations(json!({ "plugins": { "Mine": { "config": {} } } })).contains("its own spec.config"));

    first.set_policy("userPlugins: false");
    let is_stopped = || first.status("mine", "activeRevision").is_null() && deviations(json!({})).is_empty();
    eventually("the plugin is stopped", is_stopped).await.unwrap();

    // The revision has passed its rollout before.
    first.set_policy("userPlugins: true");
    assert_eq!(deviations(json!({})), "the plugin mine was stopped, and is not active again");
    eventually("the policy is in force", || deviations(json!({})).is_empty()).await.unwrap();
    assert!(first.ask("shop").await.contains(DENIED));

    first.set_policy("limits: {deadlineMilliseconds: 50}");
    first.until("mine", "Shadow").await;
    assert_eq!(deviations(json!({})), "the plugin mine still has its previous settings");
    first.stop().await;
}

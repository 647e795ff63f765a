//! Trust decisions: forged records, and changing policies and roles.

use super::rollouts::inline;
use super::*;
use async_trait::async_trait;
use orlop_apimachinery::{Gvr, UserInfo};
use orlop_client::ApiError;
use orlop_plugin::Digest;
use orlop_plugin_set::object::pack;
use orlop_types::resources::PLUGIN_REVISIONS;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forged_record_does_not_become_a_built_in_plugin() {
    let cluster = Cluster::start(used_api()).await;
    cluster.active_revision("good", 1).await;
    let before = cluster.active("good").unwrap().digest();
    let foreign = admission::plugin("Good", admission::DENY);
    let uid = cluster.api.peek(&PLUGINS, "", "good").unwrap().uid().to_owned();
    let make = |number: u64, uid: &str, source: Value| {
        let owner = json!({ "apiVersion": "orlop.dev/v1", "kind": "Plugin", "name": "good", "uid": uid, "controller": true });
        let object = json!({
            "apiVersion": "orlop.dev/v1", "kind": "PluginRevision",
            "metadata": { "name": format!("good-{number}"), "ownerReferences": [owner] },
            "spec": { "plugin": "good", "revision": number, "kind": "admission", "source": source,
                "digest": Digest::of(&foreign).to_string(), "module": pack(&foreign, 1 << 20) },
        });
        cluster.api.put(&PLUGIN_REVISIONS, object).unwrap();
    };
    let builtin = json!({ "builtin": "good" });
    let pin = |number: u64| cluster.apply("good", json!({ "source": builtin, "revision": number }));

    make(7, "", builtin.clone());
    pin(7);
    cluster.await_message("good", "no PluginRevision \"good-7\" that belongs to this plugin").await;
    assert_eq!(cluster.active("good").unwrap().digest(), before);
    make(8, &uid, builtin.clone());
    pin(8);
    cluster.active_revision("good", 8).await;
    assert_eq!(cluster.active("good").unwrap().digest(), before);

    // Code that is recorded as a user's runs as a user's.
    make(9, &uid, json!({ "inline": "" }));
    pin(9);
    cluster.active_revision("good", 9).await;
    assert!(!cluster.active("good").unwrap().builtin);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_taken_revision_number_is_skipped() {
    let cluster = Cluster::start(used_api()).await;
    for name in ["mine-1", "mine-02", "mine-18446744073709551615"] {
        let object = json!({ "apiVersion": "orlop.dev/v1", "kind": "PluginRevision",
            "metadata": { "name": name }, "spec": { "plugin": "mine", "revision": 1 } });
        cluster.api.put(&PLUGIN_REVISIONS, object).unwrap();
    }
    cluster.put("mine", &admission::plugin("Mine", admission::ALLOW));
    cluster.active_revision("mine", 2).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_policy_that_forbids_a_running_plugin_stops_it() {
    let cluster = Cluster::start(used_api()).await;
    cluster.until("good", "Active").await;
    cluster.put("good", &admission::plugin("Good", admission::DENY));
    let (first, second) =
        (admission::plugin("Mine", admission::ALLOW), admission::plugin("Mine", admission::DENY));
    cluster.put("mine", &first);
    cluster.active_revision("mine", 1).await;
    cluster.put("mine", &second);
    cluster.active_revision("mine", 2).await;
    cluster.apply("mine", json!({ "source": inline(&second), "revision": 1 }));
    cluster.active_revision("mine", 1).await;
    eventually("the user's is active", || !cluster.active("good").unwrap().builtin).await.unwrap();

    cluster.set_policy("userPlugins: false");
    eventually("mine is out", || cluster.active("mine").is_none()).await.unwrap();
    eventually("the built-in one is back", || cluster.active("good").is_some_and(|p| p.builtin))
        .await
        .unwrap();
    for name in ["mine", "good"] {
        cluster.until(name, "Refused").await;
        assert_eq!(cluster.status(name, "conditions")[0]["reason"], "NotAllowed");
    }
    cluster.await_message("good", "userPlugins: false").await;
    assert!(cluster.manager.sets().borrow().off.contains("Mine"), "profiles omit it");

    cluster.set_policy("userPlugins: true");
    cluster.active_revision("mine", 1).await;
    assert_eq!(cluster.active("mine").unwrap().digest(), Digest::of(&first));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fallback_is_checked_against_the_current_policy() {
    let cluster = Cluster::start(used_api()).await;
    cluster.until("good", "Active").await;
    cluster.put("good", &admission::plugin("Good", admission::ALLOW));
    eventually("the first is active", || !cluster.active("good").unwrap().builtin).await.unwrap();
    cluster.active_revision("good", 2).await;
    cluster.put("good", &admission::plugin("Good", admission::DENY));
    cluster.active_revision("good", 3).await;
    // A lower limit also applies to pinned and restored revisions.
    cluster.apply("good", json!({ "source": { "builtin": "good" }, "revision": 3 }));
    cluster.active_revision("good", 3).await;
    cluster.set_policy("limits: {deadlineMilliseconds: 40}");
    let deadline = || cluster.active("good").unwrap().options.deadline;
    eventually("the limit is in force", || deadline() == Duration::from_millis(40)).await.unwrap();
    cluster.apply("good", json!({ "source": { "builtin": "good" }, "revision": 2 }));
    cluster.active_revision("good", 2).await;
    assert_eq!(deadline(), Duration::from_millis(40));
    cluster.set_policy("limits: {deadlineMilliseconds: 30}");
    eventually("the limit is in force", || deadline() == Duration::from_millis(30)).await.unwrap();
    cluster.fail("good");
    cluster.until("good", "RolledBack").await;
    assert_eq!(deadline(), Duration::from_millis(30), "what was on standby has the limit, too");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unsigned_standby_does_not_take_over() {
    use ed25519_dalek::SigningKey;
    let cluster = Cluster::start(used_api()).await;
    let key = SigningKey::from_bytes(&[7; 32]);
    let signed = admission::plugin("Mine", admission::DENY);
    let signature = policy::signature::sign(&key, Digest::of(&signed));
    cluster.put("mine", &admission::plugin("Mine", admission::ALLOW));
    cluster.active_revision("mine", 1).await;
    let signed = json!({ "source": inline(&signed), "signature": signature });
    cluster.apply("mine", signed);
    cluster.active_revision("mine", 2).await;
    let before = cluster.active("mine").unwrap().revision;
    cluster.set_policy(&format!(
        "signatures: {{keys: [{{name: release, publicKey: \"{}\"}}], rules: [{{requireSignature: true}}]}}",
        STANDARD.encode(key.verifying_key().as_bytes())
    ));
    eventually("the standby is gone", || cluster.status("mine", "standbyRevision").is_null()).await.unwrap();

    assert_eq!(cluster.active("mine").unwrap().revision, before, "the edit did not concern this revision");
    cluster.fail("mine");
    cluster.until("mine", "Suspended").await;
    eventually("it is the second", || cluster.active("mine").unwrap().number() == 2).await.unwrap();
    cluster.stop().await;
}

/// A role that can be taken away. With `None`, the review fails.
struct Role(Mutex<Option<bool>>);

#[async_trait]
impl Access for Role {
    async fn allows(&self, _user: &UserInfo, _verb: &str, _gvr: &Gvr, _: &str) -> Result<bool, ApiError> {
        self.0.lock().ok_or_else(|| ApiError::Transport { message: "timeout".to_owned() })
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plugin_that_loses_its_read_permission_is_stopped() {
    let role = Arc::new(Role(Mutex::new(Some(true))));
    let cluster = Cluster::start_with(used_api(), builtins(), role.clone()).await;
    let context = r#""context": [{"name": "all", "apiVersion": "v1", "resource": "secrets"}], "rules""#;
    let manifest = admission::manifest("Mine").replace("\"rules\"", context);
    cluster.put("mine", &admission::build(&manifest, "", "(i32.const 32)", admission::ALLOW));
    cluster.active_revision("mine", 1).await;

    // A policy change checks the permissions at once.
    *role.0.lock() = None;
    cluster.set_policy("limits: {deadlineMilliseconds: 40}");
    cluster.await_message("mine", "cannot check the plugin's permissions").await;
    assert!(cluster.active("mine").is_some(), "a failed review must not deny");

    *role.0.lock() = Some(false);
    eventually("it is out", || cluster.active("mine").is_none()).await.unwrap();
    let is_forbidden = || cluster.status("mine", "conditions")[0]["reason"] == "Forbidden";
    eventually("the missing role is reported", is_forbidden).await.unwrap();
    assert_eq!(cluster.status("mine", "state"), "Refused");

    // Its requests are rejected until the role returns.
    let is_enforced = || cluster.manager.sets().borrow().awaited.contains_key("mine");
    assert!(is_enforced());
    assert_eq!(cluster.status("mine", "admission")["revision"], 1);

    *role.0.lock() = Some(true);
    cluster.active_revision("mine", 1).await;
    eventually("it runs again", || cluster.active("mine").is_some() && !is_enforced()).await.unwrap();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_revision_stays_proven_after_a_restart_and_a_rollback() {
    use orlop_plugin::manifest::admission::Phase;

    let api = used_api();
    let cluster = Cluster::start(api.clone()).await;
    cluster.put("mine", &admission::plugin("Mine", admission::DENY));
    cluster.active_revision("mine", 1).await;
    cluster.active("mine").unwrap().health.set_proven(Phase::Mutate);
    eventually("it is reported", || cluster.status("mine", "masters")[0]["proven"].is_array()).await.unwrap();
    cluster.stop().await;

    let cluster = Cluster::start(api).await;
    let is_proven = |phase| cluster.active("mine").is_some_and(|active| active.health.is_proven(phase));
    eventually("it is active", || cluster.active("mine").is_some()).await.unwrap();
    assert!(is_proven(Phase::Mutate) && !is_proven(Phase::Validate));

    cluster.put("mine", &admission::plugin("Mine", admission::ALLOW));
    cluster.active_revision("mine", 2).await;
    assert!(!is_proven(Phase::Mutate));

    cluster.fail("mine");
    cluster.until("mine", "RolledBack").await;
    assert!(is_proven(Phase::Mutate));
    cluster.stop().await;
}

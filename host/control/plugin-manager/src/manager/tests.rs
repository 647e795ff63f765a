//! Tests the manager against an in-memory API, with small plugins in WebAssembly text.

mod chunks;
mod confinement;
mod controls;
mod crds;
mod environments;
mod exceptions;
mod finalizers;
mod identity;
mod masters;
mod modules;
mod newcomers;
mod outbound;
mod planners;
mod programs;
mod replacements;
mod reporting;
mod retired;
mod rollback;
mod rollouts;
mod settings;
mod states;
mod trials;
mod trust;
mod unloaded;
mod upgrades;

use super::*;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use orlop_client::{ApiClient, ResourceRef};
use orlop_plugin::admission::AdmissionWorld;
use orlop_plugin::{PluginError, RuntimeOptions};
use orlop_plugin_fixtures::admission;
use orlop_plugin_set::ActivePlugin;
use orlop_plugin_set::object::PluginSpec;
use orlop_plugin_set::policy;
use orlop_scheduler::planner::Role;
use orlop_testkit::{MemoryApi, eventually};
use orlop_types::resources::{EVENTS, NAMESPACES, PLUGINS};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

struct Cluster {
    api: Arc<MemoryApi>,
    manager: Arc<PluginManager>,
    cancel: CancellationToken,
    tasks: TaskTracker,
    _policy: watch::Sender<Arc<PluginPolicy>>,
}

fn leak(bytes: Vec<u8>) -> orlop_plugin_set::object::EmbeddedModule {
    orlop_plugin_set::object::EmbeddedModule::Plain(bytes.leak())
}

fn builtins() -> Builtins {
    Box::leak(Box::new([("good", leak(admission::plugin("Good", admission::ALLOW)))]))
}

/// An API that has seen a write, as every real one has before plugins are managed.
fn used_api() -> Arc<MemoryApi> {
    let api = MemoryApi::new();
    let namespaces = NAMESPACES.clone();
    api.put(
        &namespaces,
        json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": "default" } }),
    )
    .unwrap();
    Arc::new(api)
}

impl Cluster {
    async fn start(api: Arc<MemoryApi>) -> Self {
        Self::start_with(api, builtins(), Arc::new(orlop_plugin_set::access::GrantsOnly)).await
    }

    async fn start_with(api: Arc<MemoryApi>, builtins: Builtins, access: Arc<dyn Access>) -> Self {
        Self::start_over(api, builtins, access, ModuleStore::default()).await
    }

    /// Starts a master on stored data, and waits until its scheduler and controllers may start.
    async fn restart(api: &Arc<MemoryApi>, builtins: Builtins) -> Self {
        let cluster =
            Self::start_with(api.clone(), builtins, Arc::new(orlop_plugin_set::access::GrantsOnly)).await;
        cluster.manager.complete().wait_for(|complete| *complete).await.unwrap();
        cluster
    }

    /// Starts a master with an identity other than `local`.
    async fn start_as(identity: &str, api: Arc<MemoryApi>) -> Self {
        let access = Arc::new(orlop_plugin_set::access::GrantsOnly);
        Self::start_all(identity, api, builtins(), access, ModuleStore::default(), Environment::default())
            .await
    }

    async fn start_over(
        api: Arc<MemoryApi>,
        builtins: Builtins,
        access: Arc<dyn Access>,
        modules: ModuleStore,
    ) -> Self {
        Self::start_all("local", api, builtins, access, modules, Environment::default()).await
    }

    async fn start_all(
        identity: &str,
        api: Arc<MemoryApi>,
        builtins: Builtins,
        access: Arc<dyn Access>,
        modules: ModuleStore,
        environment: Environment,
    ) -> Self {
        let runtime = Arc::new(Runtime::new(&RuntimeOptions::default()).unwrap());
        let policy = watch::Sender::new(Arc::new(PluginPolicy::parse(policy::DEFAULT).unwrap()));
        let manager = PluginManager::with_access(
            runtime,
            builtins,
            policy.subscribe(),
            access,
            modules,
            identity,
            environment,
        );
        let manager = Arc::new(manager);
        manager.load_builtins(Kind::Admission).await;
        let (cancel, tasks) = (CancellationToken::new(), TaskTracker::new());
        tasks.spawn(manager.clone().run(api.client(), cancel.clone()));
        Self { api, manager, cancel, tasks, _policy: policy }
    }

    async fn stop(self) {
        self.cancel.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }

    fn status(&self, name: &str, field: &str) -> Value {
        let object = self.api.peek(&PLUGINS, "", name).map(|o| o.to_value()).unwrap_or_default();
        object.pointer("/status").and_then(|s| s.get(field)).cloned().unwrap_or_default()
    }

    async fn until(&self, name: &str, state: &str) {
        let reached = eventually(&format!("{name} is {state}"), || self.status(name, "state") == state).await;
        assert!(reached.is_ok(), "{:?}", self.api.peek(&PLUGINS, "", name).map(|o| o.to_value()));
    }

    /// Applies a policy, given without its header.
    fn set_policy(&self, body: &str) {
        let policy = format!("apiVersion: orlop.dev/v1\nkind: PluginPolicy\n{body}");
        self._policy.send_replace(Arc::new(PluginPolicy::parse(&policy).unwrap()));
    }

    async fn delete(&self, name: &str) {
        let at = ResourceRef::new(&PLUGINS, "", name);
        self.api.client().delete(at, &orlop_client::DeleteOptions::default()).await.unwrap();
    }

    /// Waits until the object's status message contains `words`.
    async fn await_message(&self, name: &str, words: &str) {
        let text = || self.status(name, "message").as_str().is_some_and(|m| m.contains(words));
        let text = eventually(words, text).await;
        assert!(text.is_ok(), "{words}: {:?}", self.api.peek(&PLUGINS, "", name).map(|o| o.to_value()));
    }

    /// Reports enough failures of the active revision to open its breaker.
    fn fail(&self, name: &str) {
        let active = self.active(name).unwrap();
        for _ in 0..orlop_plugin_set::health::FAILURES {
            active.health.failed(Instant::now(), &PluginError::Trap { message: "unreachable".into() });
        }
    }

    fn put(&self, name: &str, wasm: &[u8]) {
        self.apply(name, json!({ "source": { "inline": STANDARD.encode(wasm) } }));
    }

    fn apply(&self, name: &str, spec: Value) {
        let done = self.api.modify(&PLUGINS, "", name, |plugin| {
            plugin["spec"] = spec.clone();
            let next = plugin["metadata"]["generation"].as_i64().unwrap_or(0) + 1;
            plugin["metadata"]["generation"] = json!(next);
        });
        if done.is_none() {
            let object = json!({ "apiVersion": "orlop.dev/v1", "kind": "Plugin",
                "metadata": { "name": name, "generation": 1 }, "spec": spec });
            self.api.put(&PLUGINS, object).unwrap();
        }
    }

    fn active(&self, name: &str) -> Option<Arc<ActivePlugin>> {
        self.manager.sets().borrow().plugins.get(name).cloned()
    }

    /// Calls the active plugin as an adapter would.
    fn call(&self, name: &str) -> Result<(), PluginError> {
        let active = self.active(name).unwrap();
        let plugin = self
            .manager
            .stager
            .runtime
            .link::<AdmissionWorld>(&active.compiled, active.options.clone())
            .unwrap();
        let request = orlop_plugin::admission::Request {
            operation: 1,
            group: String::new(),
            version: "v1".into(),
            resource: "pods".into(),
            subresource: String::new(),
            kind: "Pod".into(),
            namespace: "default".into(),
            name: "p".into(),
            dry_run: false,
            object: b"{}".to_vec(),
            old_object: Vec::new(),
            context: Vec::new(),
            attributes: b"{}".to_vec(),
            seed: 0,
        };
        let result = orlop_plugin::Slot::new(Arc::new(plugin)).mutate(&[request]).map(drop);
        match &result {
            Ok(_) => active.health.succeeded(),
            Err(error) => _ = active.health.failed(Instant::now(), error),
        }
        result
    }

    fn events(&self) -> Vec<String> {
        let events = self.api.peek_all(&EVENTS);
        events.iter().filter_map(|e| e.to_value()["reason"].as_str().map(ToOwned::to_owned)).collect()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_plugin_replaces_a_builtin_until_its_object_is_deleted() {
    let cluster = Cluster::start(used_api()).await;
    cluster.until("good", "Active").await;
    assert!(cluster.active("good").unwrap().builtin);

    let wasm = admission::plugin("Good", admission::DENY);
    cluster.put("good", &wasm);
    let digest = orlop_plugin::Digest::of(&wasm).to_string();
    eventually("the user's is active", || cluster.status("good", "activeDigest") == digest.as_str())
        .await
        .unwrap();
    assert!(!cluster.active("good").unwrap().builtin);

    let client = cluster.api.client();
    client
        .delete(ResourceRef::new(&PLUGINS, "", "good"), &orlop_client::DeleteOptions::default())
        .await
        .unwrap();
    eventually("the built-in one is back", || cluster.active("good").is_some_and(|p| p.builtin))
        .await
        .unwrap();
    cluster.until("good", "Active").await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_revision_leaves_the_previous_one_active() {
    let cluster = Cluster::start(used_api()).await;
    cluster.until("good", "Active").await;
    let before = cluster.active("good").unwrap().digest();
    let other = admission::manifest("Good").replace("admission@2.0.0", "admission@9.0.0");
    for (wasm, words) in [
        (b"junk".to_vec(), "not a loadable WebAssembly plugin"),
        (
            admission::importing("Good", "other:io/streams@0.2.0"),
            "the plugin imports \"other:io/streams@0.2.0\"",
        ),
        (admission::refusing("Good"), "init failed: no!!"),
        (admission::build(&other, "", "(i32.const 32)", admission::ALLOW), "was built for world"),
        (
            admission::build(
                &admission::manifest("Good"),
                "",
                "(loop $l (br $l)) unreachable",
                admission::ALLOW,
            ),
            "missed its deadline",
        ),
    ] {
        cluster.put("good", &wasm);
        let text = || cluster.status("good", "message").as_str().is_some_and(|m| m.contains(words));
        eventually(words, text).await.unwrap();
        assert_eq!(cluster.status("good", "state"), "Refused");
        assert!(cluster.status("good", "message").as_str().unwrap().contains("stays active"));
        assert_eq!(cluster.active("good").unwrap().digest(), before);
        assert!(cluster.call("good").is_ok());
    }
    eventually("the event", || cluster.events().iter().any(|r| r == "PluginRefused")).await.unwrap();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failing_revision_is_rolled_back_and_stays_so_after_a_restart() {
    let api = used_api();
    let cluster = Cluster::start(api.clone()).await;
    cluster.until("good", "Active").await;
    let wasm = admission::plugin("Good", "unreachable");
    cluster.put("good", &wasm);
    let digest = orlop_plugin::Digest::of(&wasm);
    eventually("the bad one is active", || cluster.active("good").unwrap().digest() == digest).await.unwrap();
    for _ in 0..3 {
        assert!(cluster.call("good").is_err());
    }
    cluster.until("good", "RolledBack").await;
    assert!(cluster.active("good").unwrap().builtin);
    assert!(cluster.call("good").is_ok());
    let message = cluster.status("good", "message");
    assert!(message.as_str().unwrap().contains("failed 3 times, last: trapped"), "{message}");
    assert_eq!(cluster.status("good", "failures"), 3);
    eventually("the event", || cluster.events().iter().any(|r| r == "PluginRolledBack")).await.unwrap();
    cluster.stop().await;

    let cluster = Cluster::start(api).await;
    let mut complete = cluster.manager.complete();
    complete.wait_for(|c| *c).await.unwrap();
    assert!(cluster.active("good").unwrap().builtin);
    assert_eq!(cluster.status("good", "state"), "RolledBack");
    // A fixed revision is accepted.
    cluster.put("good", &admission::plugin("Good", admission::DENY));
    cluster.until("good", "Active").await;
    assert!(!cluster.active("good").unwrap().builtin);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failing_plugin_without_a_fallback_is_suspended() {
    let cluster = Cluster::start(used_api()).await;
    cluster.put("mine", &admission::plugin("Mine", "unreachable"));
    cluster.until("mine", "Active").await;
    for _ in 0..3 {
        assert!(cluster.call("mine").is_err());
    }
    cluster.until("mine", "Suspended").await;
    assert!(!cluster.active("mine").unwrap().health.admits(Instant::now()));
    let message = cluster.status("mine", "message");
    assert!(
        message.as_str().unwrap().contains("suspended after repeated failures, last: trapped"),
        "{message}"
    );
    // No other plugin may use its name.
    cluster.put("other", &admission::plugin("Mine", admission::ALLOW));
    cluster.until("other", "Refused").await;
    assert!(cluster.status("other", "message").as_str().unwrap().contains("is taken by the plugin \"mine\""));
    cluster.stop().await;
}

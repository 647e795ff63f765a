//! Admission after a restart, while a previously active plugin is still being fetched.

use super::*;
use orlop_plugin_manager::ModuleStore;
use orlop_plugin_set::access::GrantsOnly;
use orlop_testkit::eventually;
use orlop_types::resources::{NAMESPACES, PLUGINS, SERVICES};
use std::path::PathBuf;

/// Builds a plugin that is too large for a revision even when gzipped.
fn large(name: &str, body: &str) -> Vec<u8> {
    let mut state = 7_u64;
    let noise: Vec<u8> = std::iter::repeat_with(|| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        state.to_be_bytes()[0]
    })
    .take(1 << 20)
    .collect();
    let filter = r#""filter": {"excludedNamespaces": ["free-*"],
        "objectSelector": {"matchExpressions": [{"key": "exempt", "operator": "DoesNotExist"}]}}, "resources""#;
    let manifest = admission::manifest(name).replace(r#""resources""#, filter);
    let mut wasm = admission::build(&manifest, "", "(i32.const 32)", body);
    orlop_plugin_fixtures::section(&mut wasm, "noise", &noise);
    wasm
}

/// An API that outlives servers, and the source file of the plugin `mine`, which is too large for its revision object.
struct Place {
    api: Arc<MemoryApi>,
    directory: tempfile::TempDir,
    wasm: Vec<u8>,
}

struct Server {
    manager: Arc<PluginManager>,
    door: PluginAdmission,
    cancel: CancellationToken,
    tasks: TaskTracker,
    _policy: watch::Sender<Arc<PluginPolicy>>,
}

impl Place {
    /// Activates `mine`, stops the server and removes the file.
    async fn new(failure_policy: &str) -> Self {
        let api = Arc::new(MemoryApi::new());
        api.put(&NAMESPACES, json!({ "metadata": { "name": "default" } })).unwrap();
        let (directory, wasm) = (tempfile::tempdir().unwrap(), large("Mine", admission::DENY));
        let place = Self { api, directory, wasm };
        std::fs::write(place.file(), &place.wasm).unwrap();
        let spec = json!({ "source": { "file": place.file() }, "failurePolicy": failure_policy });
        let object = json!({ "apiVersion": "orlop.dev/v1", "kind": "Plugin",
            "metadata": { "name": "mine", "generation": 1 }, "spec": spec });
        place.api.put(&PLUGINS, object).unwrap();
        let server = place.server();
        let number =
            || place.api.peek(&PLUGINS, "", "mine").map(|o| o.to_value()["status"]["activeRevision"].clone());
        eventually("it is active", || number() == Some(json!(1))).await.unwrap();
        server.stop().await;
        std::fs::remove_file(place.file()).unwrap();
        place
    }

    fn file(&self) -> PathBuf {
        self.directory.path().join("mine.wasm")
    }

    fn server(&self) -> Server {
        let runtime = Arc::new(Runtime::new(&RuntimeOptions::default()).unwrap());
        let policy = watch::Sender::new(Arc::new(PluginPolicy::parse(&with("It", "{}")).unwrap()));
        let bytes: &'static [u8] = Box::leak(admission::plugin("It", admission::ALLOW).into_boxed_slice());
        let builtins = Box::leak(Box::new([("it", orlop_plugin_set::object::EmbeddedModule::Plain(bytes))]));
        let (access, modules) = (Arc::new(GrantsOnly), ModuleStore::default());
        let manager = PluginManager::with_access(
            runtime.clone(),
            builtins,
            policy.subscribe(),
            access,
            modules,
            "local",
            orlop_plugin_manager::Environment::default(),
        );
        let manager = Arc::new(manager.with_startup_timeout(Duration::from_millis(200)));
        let (cancel, tasks) = (CancellationToken::new(), TaskTracker::new());
        tasks.spawn(manager.clone().run(self.api.client(), cancel.clone()));
        let (reader, rules) = (self.api.client(), policy.subscribe());
        let door =
            PluginAdmission::start(runtime, &*manager, rules, reader, tasks.clone(), cancel.clone()).unwrap();
        Server { manager, door, cancel, tasks, _policy: policy }
    }

    /// Restores the file atomically.
    fn deliver(&self) {
        let fresh = self.directory.path().join("fresh");
        std::fs::write(&fresh, &self.wasm).unwrap();
        std::fs::rename(fresh, self.file()).unwrap();
    }

    fn change(&self, change: impl FnOnce(&mut serde_json::Value)) {
        self.api.modify(&PLUGINS, "", "mine", |plugin| {
            change(&mut plugin["spec"]);
            plugin["metadata"]["generation"] = json!(2);
        });
    }
}

impl Server {
    async fn loaded(&self) {
        self.manager.users_loaded().wait_for(|loaded| *loaded).await.unwrap();
    }

    async fn ask(&self) -> String {
        denied(&self.door.mutate(&mut [create("shop", anybody())]).await[0]).to_owned()
    }

    fn sees_services(&self) -> bool {
        self.door.handles(Operation::Create, &SERVICES, "")
    }

    async fn stop(self) {
        self.cancel.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }
}

const LOADING: &str = "Internal error occurred: failed calling admission plugin \"Mine\": master local has not loaded \
                       the active revision 1; see `orlop plugin status mine`";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_are_denied_until_the_plugin_is_loaded() {
    let place = Place::new("Fail").await;
    let server = place.server();
    server.loaded().await;
    assert_eq!(server.ask().await, LOADING);
    let services = AdmissionRequest { gvr: SERVICES.clone(), ..create("shop", anybody()) };
    assert_eq!(denied(&server.door.validate(&mut [services.clone()]).await[0]), "");
    // Requests that repair the plugin are admitted.
    let plugin = AdmissionRequest { gvr: PLUGINS.clone(), ..create("", anybody()) };
    for request in [plugin, create("kube-system", UserInfo::master("admin"))] {
        assert_eq!(denied(&server.door.mutate(&mut [request]).await[0]), "");
    }
    // Others do not wait for it.
    server.manager.complete().wait_for(|complete| *complete).await.unwrap();
    assert_eq!(server.ask().await, LOADING);
    server.stop().await;

    // After another restart it is still awaited, and retried until the file is back. Without the rules in the status,
    // every request matches.
    place.api.modify(&PLUGINS, "", "mine", |plugin| plugin["status"]["admission"] = json!(null));
    let server = place.server();
    server.loaded().await;
    assert_eq!(denied(&server.door.validate(&mut [services]).await[0]), LOADING);
    place.deliver();
    eventually("it is loaded", || server.manager.sets().borrow().plugins.contains_key("mine")).await.unwrap();
    assert_eq!(server.ask().await, "pods \"web\" is forbidden: denied by an admission plugin");
    assert!(!server.sees_services());
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_the_filters_of_a_missing_plugin_exclude_is_admitted() {
    let place = Place::new("Fail").await;
    let server = place.server();
    server.loaded().await;
    let labelled = Some(json!({ "metadata": { "labels": { "exempt": "" } } }));

    let mut requests = [
        create("shop", anybody()),
        create("free-1", anybody()),
        AdmissionRequest { object: labelled, ..create("shop", anybody()) },
    ];
    let verdicts = server.door.mutate(&mut requests).await;

    assert_eq!(verdicts.iter().map(denied).collect::<Vec<_>>(), [LOADING, "", ""]);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disabling_the_plugin_admits_requests_again() {
    for change in [json!({ "enabled": false }), json!({ "failurePolicy": "Ignore" })] {
        let place = Place::new("Fail").await;
        let server = place.server();
        server.loaded().await;
        assert_eq!(server.ask().await, LOADING);
        place.change(|spec| {
            for (field, value) in change.as_object().unwrap() {
                spec[field] = value.clone();
            }
        });
        let is_open = || server.manager.sets().borrow().awaited.values().all(|awaited| !awaited.is_mandatory);
        eventually("the door is open", is_open).await.unwrap();
        assert_eq!(server.ask().await, "");
        server.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_are_admitted_without_an_optional_plugin_that_cannot_be_loaded() {
    let place = Place::new("Ignore").await;
    let server = place.server();
    server.loaded().await;
    assert_eq!(server.ask().await, "");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unresponsive_source_does_not_block_forever() {
    let place = Place::new("Fail").await;
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let image = format!("oci://{}/mine:1", silent.local_addr().unwrap());
    place.change(|spec| spec["source"] = json!({ "image": image }));
    let server = place.server();
    server.loaded().await;
    assert_eq!(server.ask().await, LOADING);
    server.stop().await;
}

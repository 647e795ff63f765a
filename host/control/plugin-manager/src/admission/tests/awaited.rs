//! After a restart, while a plugin that decided before is still being fetched.

use super::*;
use crate::access::GrantsOnly;
use crate::manager::tests::modules::large;
use crate::modules::ModuleStore;
use crate::object::PLUGINS;
use orlop_testkit::eventually;
use std::path::PathBuf;

/// An API that outlives servers, and a file that the plugin `mine` comes from. It is too large for its revision.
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
    /// `mine` has decided, the server has ended, and the file is gone.
    async fn new(failure_policy: &str) -> Self {
        let api = Arc::new(MemoryApi::new());
        api.put(&Gvr::new("", "v1", "namespaces"), json!({ "metadata": { "name": "default" } })).unwrap();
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
        let builtins = Box::leak(Box::new([("it", bytes)]));
        let (access, modules) = (Arc::new(GrantsOnly), ModuleStore::default());
        let manager = PluginManager::with_access(
            runtime.clone(),
            builtins,
            policy.subscribe(),
            access,
            modules,
            "local",
        );
        let manager = Arc::new(manager.with_patience(Duration::from_millis(200)));
        let (cancel, tasks) = (CancellationToken::new(), TaskTracker::new());
        tasks.spawn(manager.clone().run(self.api.client(), cancel.clone()));
        let (reader, rules) = (self.api.client(), policy.subscribe());
        let door =
            PluginAdmission::start(runtime, &manager, rules, reader, tasks.clone(), cancel.clone()).unwrap();
        Server { manager, door, cancel, tasks, _policy: policy }
    }

    /// Brings the file back, as a whole.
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
        self.door.handles(Operation::Create, &Gvr::new("", "v1", "services"), "")
    }

    async fn stop(self) {
        self.cancel.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }
}

const LOADING: &str = "Internal error occurred: failed calling admission plugin \"Mine\": it is still being loaded \
                       after a restart";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_are_refused_until_it_is_there() {
    let place = Place::new("Fail").await;
    let server = place.server();
    server.loaded().await;
    assert_eq!(server.ask().await, LOADING);
    assert!(server.sees_services(), "nobody knows what it would see");
    let services = AdmissionRequest { gvr: Gvr::new("", "v1", "services"), ..create("shop", anybody()) };
    assert_eq!(denied(&server.door.validate(&[services]).await[0]), LOADING);
    // Whoever repairs it is let in.
    let plugin = AdmissionRequest { gvr: PLUGINS.clone(), ..create("", anybody()) };
    for request in [plugin, create("kube-system", UserInfo::master("admin"))] {
        assert_eq!(denied(&server.door.mutate(&mut [request]).await[0]), "");
    }
    // Others do not wait for it.
    server.manager.complete().wait_for(|complete| *complete).await.unwrap();
    assert_eq!(server.ask().await, LOADING);
    server.stop().await;

    // Another start knows of it, too, and tries again until the file is there.
    let server = place.server();
    server.loaded().await;
    assert_eq!(server.ask().await, LOADING);
    place.deliver();
    eventually("it is loaded", || server.manager.sets().borrow().plugins.contains_key("mine")).await.unwrap();
    assert_eq!(server.ask().await, "pods \"web\" is forbidden: an admission plugin refused it");
    assert!(!server.sees_services());
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn whoever_switches_it_off_opens_the_door() {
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
        let is_open = || server.manager.sets().borrow().awaited.is_empty();
        eventually("the door is open", is_open).await.unwrap();
        assert_eq!(server.ask().await, "");
        server.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_that_need_not_be_asked_is_not_waited_for() {
    let place = Place::new("Ignore").await;
    let server = place.server();
    server.loaded().await;
    assert_eq!(server.ask().await, "");
    assert!(!server.sees_services());
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_source_that_does_not_answer_keeps_nobody_waiting_for_ever() {
    let place = Place::new("Fail").await;
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let image = format!("oci://{}/mine:1", silent.local_addr().unwrap());
    place.change(|spec| spec["source"] = json!({ "image": image }));
    let server = place.server();
    server.loaded().await;
    assert_eq!(server.ask().await, LOADING);
    server.stop().await;
}

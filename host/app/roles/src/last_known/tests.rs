use super::*;
use orlop_apimachinery::Reason;
use orlop_client::{Cache, Informer};
use orlop_testkit::{MemoryApi, eventually};
use serde_json::json;
use std::fs;
use tokio::task::JoinHandle;

static SERVICES: Gvr = Gvr::new("", "v1", "services");
static SECRETS: Gvr = Gvr::new("", "v1", "secrets");

/// One run of a worker.
struct Process {
    client: LastKnown,
    cancel: CancellationToken,
    saving: JoinHandle<()>,
}

impl Process {
    fn start(api: &MemoryApi, directory: &Path) -> Self {
        let client = LastKnown::new(api.client(), directory.join("disk"), Some(directory.join("memory")));
        let cancel = CancellationToken::new();
        let saving = tokio::spawn(client.clone().run(cancel.clone()));
        Self { client, cancel, saving }
    }

    fn watch(&self, gvr: &Gvr) -> Cache {
        let informer = Informer::new(Arc::new(self.client.clone()), gvr.clone(), ListOptions::default());
        let (cache, run) = informer.start(self.cancel.clone());
        tokio::spawn(run);
        cache
    }

    async fn stop(self) {
        self.cancel.cancel();
        self.saving.await.unwrap();
    }
}

fn put(api: &MemoryApi, gvr: &Gvr, name: &str) {
    api.put(gvr, json!({"metadata": {"name": name, "namespace": "shop"}})).unwrap();
}

fn lose_masters(api: &MemoryApi) {
    api.intercept(|_| Err(ApiError::Transport { message: "connection refused".to_owned() }));
}

async fn has(cache: &Cache, expected: &[&str]) {
    let matches =
        || cache.len() == expected.len() && expected.iter().all(|name| cache.get("shop", name).is_some());
    eventually("the cache has the objects", matches).await.unwrap();
}

async fn can_list(client: &LastKnown, gvr: &Gvr) -> bool {
    client.watch(gvr, &WatchOptions { send_initial_events: true, ..WatchOptions::default() }).await.is_ok()
}

/// Runs a worker that sees the Service `web` and the Secret `key`.
async fn first_run(api: &MemoryApi, directory: &Path) {
    put(api, &SERVICES, "gone");
    put(api, &SECRETS, "key");
    let process = Process::start(api, directory);
    let services = process.watch(&SERVICES);
    has(&services, &["gone"]).await;
    has(&process.watch(&SECRETS), &["key"]).await;

    put(api, &SERVICES, "web");
    api.delete(ResourceRef::new(&SERVICES, "shop", "gone"), &DeleteOptions::default()).await.unwrap();
    has(&services, &["web"]).await;
    process.stop().await;
}

#[tokio::test]
async fn informers_start_from_saved_objects_and_catch_up() {
    let api = MemoryApi::new();
    let directory = tempfile::tempdir().unwrap();
    first_run(&api, directory.path()).await;

    api.delete(ResourceRef::new(&SERVICES, "shop", "web"), &DeleteOptions::default()).await.unwrap();
    put(&api, &SERVICES, "db");
    lose_masters(&api);
    let process = Process::start(&api, directory.path());
    let services = process.watch(&SERVICES);
    assert!(services.synced().await);
    has(&services, &["web"]).await;

    api.pass();
    has(&services, &["db"]).await;
}

#[tokio::test]
async fn secrets_stay_off_the_disk_and_the_node_agent_gets_nothing_else() {
    let api = MemoryApi::new();
    let directory = tempfile::tempdir().unwrap();
    first_run(&api, directory.path()).await;
    lose_masters(&api);

    let client = Process::start(&api, directory.path()).client;
    assert!(can_list(&client.only_secrets(), &SECRETS).await);
    assert!(!can_list(&client.only_secrets(), &SERVICES).await);

    fs::remove_dir_all(directory.path().join("memory")).unwrap();
    assert!(!can_list(&client, &SECRETS).await);
    assert!(can_list(&client, &SERVICES).await);
}

#[tokio::test]
async fn a_refusal_or_an_unusable_file_gives_no_objects() {
    let api = MemoryApi::new();
    let directory = tempfile::tempdir().unwrap();
    first_run(&api, directory.path()).await;
    let client = Process::start(&api, directory.path()).client;

    api.intercept(|_| Err(Status::failure(Reason::Forbidden, "no").into()));
    assert!(!can_list(&client, &SERVICES).await);

    lose_masters(&api);
    let file = fs::read_dir(directory.path().join("disk")).unwrap().next().unwrap().unwrap().path();
    for unusable in ["", "{}", r#"{"format":2,"objects":[]}"#, r#"{"format":1,"objects":[7]}"#] {
        fs::write(&file, unusable).unwrap();
        assert!(!can_list(&client, &SERVICES).await, "{unusable}");
    }
    fs::write(&file, r#"{"format":1,"objects":[{"metadata":{"name":"web"}}]}"#).unwrap();
    assert!(can_list(&client, &SERVICES).await);
}

#[tokio::test]
async fn files_that_nothing_watches_are_removed() {
    let api = MemoryApi::new();
    let directory = tempfile::tempdir().unwrap();
    first_run(&api, directory.path()).await;
    lose_masters(&api);

    let process = Process::start(&api, directory.path());
    has(&process.watch(&SERVICES), &["web"]).await;
    assert!(can_list(&process.client, &SECRETS).await);
    process.client.collections.sweep();
    process.client.collections.sweep();

    let count = |name| fs::read_dir(directory.path().join(name)).unwrap().count();
    assert_eq!((count("disk"), count("memory")), (1, 0));
}

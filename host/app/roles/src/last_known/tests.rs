use super::*;
use orlop_apimachinery::Reason;
use orlop_client::{Cache, Informer};
use orlop_testkit::{MemoryApi, eventually};
use serde_json::json;
use std::fs;
use std::path::PathBuf;

static SERVICES: Gvr = Gvr::new("", "v1", "services");
static SECRETS: Gvr = Gvr::new("", "v1", "secrets");

/// One run of a worker.
struct Process {
    client: LastKnown,
    cancel: CancellationToken,
}

impl Process {
    fn start(api: &MemoryApi, directory: &Path) -> Self {
        Self::start_in(api, directory, "first boot")
    }

    fn start_in(api: &MemoryApi, directory: &Path, boot: &str) -> Self {
        let collections = Collections::new(directory.join("disk"), Some(directory.join("memory")), boot);
        let cancel = CancellationToken::new();
        let client = LastKnown::new(api.client(), collections, cancel.clone());
        Self { client, cancel }
    }

    fn watch(&self, gvr: &Gvr) -> Cache {
        let informer = Informer::new(Arc::new(self.client.clone()), gvr.clone(), ListOptions::default());
        let (cache, run) = informer.start(self.cancel.clone());
        tokio::spawn(run);
        cache
    }

    async fn stop(self) {
        self.cancel.cancel();
        self.client.run().await;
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
    let file = saved_file(directory.path());
    let good = fs::read_to_string(&file).unwrap();
    let header = good.lines().next().unwrap();
    let other_format = good.replace(r#""format":2"#, r#""format":3"#);
    let torn = format!(r#"{good}{{"put":{{"meta"#);
    for unusable in ["", "{}", header, &other_format, &torn, &format!(r#"{good}{{"put":7}}"#)] {
        fs::write(&file, unusable).unwrap();
        assert!(!can_list(&client, &SERVICES).await, "{unusable}");
    }
    fs::write(&file, good).unwrap();
    assert!(can_list(&client, &SERVICES).await);
}

fn saved_file(directory: &Path) -> PathBuf {
    fs::read_dir(directory.join("disk")).unwrap().next().unwrap().unwrap().path()
}

/// Returns the Services that a process would replay if it started at this moment.
async fn replayed(directory: &Path, boot: &str) -> Option<Vec<String>> {
    let api = MemoryApi::new();
    lose_masters(&api);
    let process = Process::start_in(&api, directory, boot);
    if !can_list(&process.client, &SERVICES).await {
        return None;
    }

    let services = process.watch(&SERVICES);
    assert!(services.synced().await);
    let mut names: Vec<_> = services.list().iter().map(|object| object.name().to_owned()).collect();
    names.sort();
    Some(names)
}

#[tokio::test]
async fn a_delivered_change_survives_a_kill_and_is_never_undone_by_a_power_cut() {
    let api = MemoryApi::new();
    let directory = tempfile::tempdir().unwrap();
    let process = Process::start(&api, directory.path());
    let services = process.watch(&SERVICES);
    assert!(services.synced().await);

    put(&api, &SERVICES, "web");
    has(&services, &["web"]).await;
    assert_eq!(replayed(directory.path(), "first boot").await.unwrap(), ["web"]);
    assert_eq!(replayed(directory.path(), "second boot").await, None);

    process.client.collections.maintain();
    assert_eq!(replayed(directory.path(), "second boot").await.unwrap(), ["web"]);

    api.delete(ResourceRef::new(&SERVICES, "shop", "web"), &DeleteOptions::default()).await.unwrap();
    has(&services, &[]).await;
    assert!(replayed(directory.path(), "first boot").await.unwrap().is_empty());
    assert_eq!(replayed(directory.path(), "second boot").await, None);
}

#[tokio::test]
async fn a_full_disk_delivers_the_change_and_leaves_nothing_to_replay() {
    let api = MemoryApi::new();
    let directory = tempfile::tempdir().unwrap();
    let process = Process::start(&api, directory.path());
    let services = process.watch(&SERVICES);
    assert!(services.synced().await);

    let file = saved_file(directory.path());
    fs::remove_file(&file).unwrap();
    std::os::unix::fs::symlink("/dev/full", &file).unwrap();
    put(&api, &SERVICES, "web");
    has(&services, &["web"]).await;
    assert!(fs::symlink_metadata(&file).is_err());
}

#[tokio::test]
async fn a_log_that_could_be_neither_updated_nor_removed_is_not_replayed() {
    let api = MemoryApi::new();
    let directory = tempfile::tempdir().unwrap();
    fs::create_dir(directory.path().join("memory")).unwrap();
    let process = Process::start(&api, directory.path());
    let services = process.watch(&SERVICES);
    assert!(services.synced().await);

    // A directory refuses both, like a file on a read-only disk.
    let file = saved_file(directory.path());
    let old = fs::read(&file).unwrap();
    fs::remove_file(&file).unwrap();
    fs::create_dir(&file).unwrap();
    put(&api, &SERVICES, "web");
    has(&services, &["web"]).await;

    fs::remove_dir(&file).unwrap();
    fs::write(&file, old).unwrap();
    process.client.collections.sweep();
    assert_eq!(replayed(directory.path(), "first boot").await, None);
}

#[tokio::test]
async fn a_long_log_is_compacted_and_an_abandoned_one_is_removed() {
    let api = MemoryApi::new();
    let directory = tempfile::tempdir().unwrap();
    let process = Process::start(&api, directory.path());
    let stop = CancellationToken::new();
    let informer = Informer::new(Arc::new(process.client.clone()), SERVICES.clone(), ListOptions::default());
    let (services, run) = informer.start(stop.clone());
    tokio::spawn(run);
    assert!(services.synced().await);

    put(&api, &SERVICES, "big");
    for letter in 'a'..='k' {
        let text = letter.to_string().repeat(100_000);
        api.modify(&SERVICES, "shop", "big", |object| object["text"] = text.into()).unwrap();
    }
    put(&api, &SERVICES, "web");
    has(&services, &["big", "web"]).await;
    process.client.collections.maintain();
    let file = saved_file(directory.path());
    assert!(fs::metadata(&file).unwrap().len() < 200_000);
    assert_eq!(replayed(directory.path(), "second boot").await.unwrap(), ["big", "web"]);

    stop.cancel();
    eventually("the log is removed", || !file.exists()).await.unwrap();
}

#[test]
fn an_informer_that_is_behind_undoes_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let collections = Collections::new(directory.path().to_owned(), None, "boot");
    let collection = collections.get_or_create(&Selection::new(&SERVICES, "", "", "")).unwrap();
    let object = |name: &str, revision: &str| {
        Arc::new(
            Object::from_value(&json!({"metadata": {"name": name, "resourceVersion": revision}})).unwrap(),
        )
    };
    let old = [WatchEvent::Added(object("allow", "1"))];

    collection.replace(&old, None);
    collection.apply(&[WatchEvent::Deleted(object("allow", "2")), WatchEvent::Added(object("deny", "3"))]);
    collection.replace(&old, Some(1));
    collection.apply(&old);
    let objects = collection.objects().unwrap();
    assert_eq!(Vec::from_iter(objects.iter().map(|object| object.name())), ["deny"]);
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

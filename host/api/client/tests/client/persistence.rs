//! Informers that start without a master.

use orlop_apimachinery::{Gvr, Object, Reason, Status};
use orlop_client::{
    ApiClient, ApiError, Cache, DeleteOptions, Informer, ListOptions, Persistence, ResourceRef, WatchOptions,
};
use orlop_testkit::{MemoryApi, eventually};
use orlop_types::resources::{SECRETS, SERVICES};
use serde_json::json;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// One run of a worker.
struct Process {
    persistence: Persistence,
    client: Arc<dyn ApiClient>,
    cancel: CancellationToken,
}

impl Process {
    fn start(api: &MemoryApi, directory: &Path) -> Self {
        Self::start_in(api, directory, "first boot")
    }

    fn start_in(api: &MemoryApi, directory: &Path, boot: &str) -> Self {
        let cancel = CancellationToken::new();
        let persistence =
            Persistence::new(directory.join("disk"), Some(directory.join("memory")), boot, cancel.clone());
        Self { client: persistence.replaying(api.client()), persistence, cancel }
    }

    fn watch(&self, gvr: &Gvr) -> Cache {
        let informer = Informer::new(self.client.clone(), gvr.clone(), ListOptions::default());
        let (cache, run) = informer.start(self.cancel.clone());
        tokio::spawn(run);
        cache
    }

    async fn stop(self) {
        self.cancel.cancel();
        self.persistence.run().await;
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

async fn can_list(client: &Arc<dyn ApiClient>, gvr: &Gvr) -> bool {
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

    let Process { persistence, client, .. } = Process::start(&api, directory.path());
    assert!(can_list(&persistence.replaying_secrets(api.client()), &SECRETS).await);
    assert!(!can_list(&persistence.replaying_secrets(api.client()), &SERVICES).await);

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

    process.persistence.sync();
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
    process.persistence.sweep();
    assert_eq!(replayed(directory.path(), "first boot").await, None);
}

#[tokio::test]
async fn a_long_log_is_compacted_and_an_abandoned_one_is_removed() {
    let api = MemoryApi::new();
    let directory = tempfile::tempdir().unwrap();
    let process = Process::start(&api, directory.path());
    let stop = CancellationToken::new();
    let informer = Informer::new(process.client.clone(), SERVICES.clone(), ListOptions::default());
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
    process.persistence.sync();
    let file = saved_file(directory.path());
    assert!(fs::metadata(&file).unwrap().len() < 200_000);
    assert_eq!(replayed(directory.path(), "second boot").await.unwrap(), ["big", "web"]);

    stop.cancel();
    eventually("the log is removed", || !file.exists()).await.unwrap();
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
    process.persistence.sweep();
    process.persistence.sweep();

    let count = |name| fs::read_dir(directory.path().join(name)).unwrap().count();
    assert_eq!((count("disk"), count("memory")), (1, 0));
}

/// Returns the Services that a process would get after a reboot, if it accepts older ones.
fn last_known(directory: &Path) -> Option<Vec<String>> {
    let process = Process::start_in(&MemoryApi::new(), directory, "second boot");
    let objects = process.persistence.last_known(&SERVICES, &ListOptions::default())?;
    Some(objects.iter().map(|object| object.name().to_owned()).collect())
}

#[tokio::test]
async fn older_objects_survive_a_power_cut_and_a_failed_log() {
    let api = MemoryApi::new();
    let directory = tempfile::tempdir().unwrap();
    let process = Process::start(&api, directory.path());
    let services = process.watch(&SERVICES);
    assert!(services.synced().await);
    put(&api, &SERVICES, "web");
    has(&services, &["web"]).await;

    let file = saved_file(directory.path());
    let unsealed = fs::read_to_string(&file).unwrap();
    fs::write(&file, format!(r#"{unsealed}{{"put":{{"meta"#)).unwrap();
    assert_eq!(replayed(directory.path(), "second boot").await, None);
    assert_eq!(last_known(directory.path()).unwrap(), ["web"]);

    // A directory refuses the next snapshot, like a full disk.
    let older = file.with_extension("older");
    fs::rename(&file, &older).unwrap();
    fs::create_dir(&file).unwrap();
    services.relist();
    put(&api, &SERVICES, "db");
    has(&services, &["db", "web"]).await;
    assert_eq!(last_known(directory.path()).unwrap(), ["web"]);

    fs::write(&older, unsealed.lines().next().unwrap()).unwrap();
    assert_eq!(last_known(directory.path()), None, "an incomplete snapshot is not an empty list");
}

#[tokio::test]
async fn imported_and_merely_saved_objects_are_never_replayed() {
    let api = MemoryApi::new();
    let directory = tempfile::tempdir().unwrap();
    let mut process = Process::start(&api, directory.path());
    let old = Object::from_value(&json!({"metadata": {"name": "old", "namespace": "shop"}})).unwrap();
    let old = vec![Arc::new(old)];
    process.persistence.import(&SERVICES, &ListOptions::default(), old.clone()).unwrap();
    assert_eq!(last_known(directory.path()).unwrap(), ["old"]);
    assert_eq!(replayed(directory.path(), "first boot").await, None);

    process.client = process.persistence.saving(api.client());
    put(&api, &SECRETS, "key");
    has(&process.watch(&SECRETS), &["key"]).await;
    let services = process.watch(&SERVICES);
    assert!(services.synced().await);
    put(&api, &SERVICES, "web");
    has(&services, &["web"]).await;

    // A late import does not replace what a master has sent.
    process.persistence.import(&SERVICES, &ListOptions::default(), old).unwrap();
    process.persistence.sync();
    assert_eq!(last_known(directory.path()).unwrap(), ["web"]);
    assert_eq!(replayed(directory.path(), "first boot").await, None);
    assert_eq!(fs::read_dir(directory.path().join("disk")).unwrap().count(), 1);
    assert!(!directory.path().join("memory").exists());
}

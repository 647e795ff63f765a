//! Modules that no `PluginRevision` can hold: a restart and a rollback find them on disk.

use super::*;
use orlop_plugin::Digest;
use orlop_types::resources::PLUGIN_REVISIONS;
use std::fs;
use std::path::PathBuf;

/// Builds a plugin that is too large for a revision even when gzipped.
pub(super) fn large(name: &str, body: &str) -> Vec<u8> {
    let mut state = 7_u64;
    let noise: Vec<u8> = std::iter::repeat_with(|| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        state.to_be_bytes()[0]
    })
    .take(1 << 20)
    .collect();
    let mut wasm = admission::plugin(name, body);
    orlop_plugin_fixtures::section(&mut wasm, "noise", &noise);
    wasm
}

/// A data directory, and a source file for plugins.
struct Disk {
    directory: tempfile::TempDir,
}

impl Disk {
    fn new() -> Self {
        Self { directory: tempfile::tempdir().unwrap() }
    }

    fn modules(&self) -> PathBuf {
        self.directory.path().join("plugin-modules")
    }

    /// Where the module with these bytes is kept.
    fn kept(&self, wasm: &[u8]) -> PathBuf {
        self.modules().join(format!("{}.wasm", Digest::of(wasm).hex()))
    }

    fn source(&self) -> PathBuf {
        self.directory.path().join("mine.wasm")
    }

    /// Writes the source file and returns the matching spec.
    fn put(&self, wasm: &[u8]) -> Value {
        fs::write(self.source(), wasm).unwrap();
        json!({ "source": { "file": self.source() }, "digest": Digest::of(wasm).to_string() })
    }

    /// Starts a server on the data directory.
    async fn start(&self, api: &Arc<MemoryApi>) -> Cluster {
        let access = Arc::new(orlop_plugin_set::access::GrantsOnly);
        let modules = ModuleStore::open(self.modules());
        let cluster = Cluster::start_over(api.clone(), builtins(), access, modules).await;
        cluster.manager.complete().wait_for(|c| *c).await.unwrap();
        cluster
    }
}

impl Cluster {
    pub(super) async fn runs(&self, wasm: &[u8]) {
        let digest = Digest::of(wasm);
        let runs = || self.active("mine").is_some_and(|p| p.digest() == digest);
        assert!(
            eventually("it runs", runs).await.is_ok(),
            "{:?}",
            self.api.peek(&PLUGINS, "", "mine").map(|o| o.to_value())
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn neither_a_restart_nor_a_rollback_needs_the_source() {
    let (api, disk) = (used_api(), Disk::new());
    let (first, second) = (large("Mine", admission::ALLOW), large("Mine", admission::DENY));
    let cluster = disk.start(&api).await;
    cluster.apply("mine", disk.put(&first));
    cluster.active_revision("mine", 1).await;
    assert!(cluster.revision("mine-1")["spec"].get("module").is_none());
    cluster.apply("mine", disk.put(&second));
    cluster.active_revision("mine", 2).await;
    assert!(disk.kept(&first).is_file() && disk.kept(&second).is_file());
    cluster.stop().await;

    // There is no standby now, but a failing revision is still rolled back.
    fs::remove_file(disk.source()).unwrap();
    let cluster = disk.start(&api).await;
    let active = cluster.active("mine").unwrap();
    assert_eq!((active.digest(), active.number()), (Digest::of(&second), 2));
    cluster.fail("mine");
    cluster.until("mine", "RolledBack").await;
    cluster.runs(&first).await;
    eventually("it is told", || cluster.status("mine", "activeRevision") == 1).await.unwrap();
    cluster.stop().await;

    // The rollback survives a restart, and a pinned revision is loaded from disk too.
    let cluster = disk.start(&api).await;
    assert_eq!(cluster.active("mine").unwrap().digest(), Digest::of(&first));
    cluster.until("mine", "RolledBack").await;
    let mut pinned = json!({ "source": { "file": disk.source() }, "digest": Digest::of(&second).to_string(), "revision": 2 });
    cluster.apply("mine", pinned.clone());
    cluster.active_revision("mine", 2).await;
    cluster.stop().await;

    let cluster = disk.start(&api).await;
    assert_eq!(cluster.active("mine").unwrap().digest(), Digest::of(&second));
    pinned["revision"] = json!(1);
    cluster.apply("mine", pinned);
    cluster.active_revision("mine", 1).await;
    cluster.runs(&first).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_changed_policy_needs_no_source() {
    let (api, disk) = (used_api(), Disk::new());
    let wasm = large("Mine", admission::ALLOW);
    let cluster = disk.start(&api).await;
    cluster.apply("mine", disk.put(&wasm));
    cluster.active_revision("mine", 1).await;
    fs::remove_file(disk.source()).unwrap();
    cluster.set_policy("limits: {deadlineMilliseconds: 40}");
    let deadline = || cluster.active("mine").unwrap().options.deadline;
    eventually("the limit is in force", || deadline() == Duration::from_millis(40)).await.unwrap();
    cluster.active_revision("mine", 1).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_or_lost_module_is_fetched_again() {
    let (api, disk) = (used_api(), Disk::new());
    let wasm = large("Mine", admission::ALLOW);
    let cluster = disk.start(&api).await;
    cluster.apply("mine", disk.put(&wasm));
    cluster.active_revision("mine", 1).await;
    cluster.stop().await;

    let kept = disk.kept(&wasm);
    fs::write(&kept, &wasm[1..]).unwrap();
    let cluster = disk.start(&api).await;
    cluster.runs(&wasm).await;
    cluster.active_revision("mine", 1).await;
    assert_eq!(fs::read(&kept).unwrap(), wasm);
    cluster.stop().await;

    // Without its source, it is refused as usual.
    fs::remove_file(&kept).unwrap();
    fs::remove_file(disk.source()).unwrap();
    let cluster = disk.start(&api).await;
    cluster.until("mine", "Refused").await;
    assert_eq!(cluster.status("mine", "conditions")[0]["reason"], "FetchFailed");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_fallback_of_an_abandoned_revision_is_fetched_again() {
    let (api, disk) = (used_api(), Disk::new());
    let (first, second) = (large("Mine", admission::ALLOW), large("Mine", admission::DENY));
    let cluster = disk.start(&api).await;
    let one = disk.directory.path().join("one.wasm");
    fs::write(&one, &first).unwrap();
    cluster.apply("mine", json!({ "source": { "file": one } }));
    cluster.active_revision("mine", 1).await;
    cluster.apply("mine", disk.put(&second));
    cluster.active_revision("mine", 2).await;
    cluster.fail("mine");
    cluster.until("mine", "RolledBack").await;
    eventually("it is told", || cluster.status("mine", "activeRevision") == 1).await.unwrap();
    cluster.stop().await;

    fs::remove_file(disk.kept(&first)).unwrap();
    let cluster = disk.start(&api).await;
    assert_eq!(cluster.active("mine").unwrap().digest(), Digest::of(&first));
    cluster.until("mine", "RolledBack").await;
    eventually("it is told", || cluster.active("mine").is_some_and(|p| p.number() == 1)).await.unwrap();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_candidate_is_resumed_without_its_source() {
    use orlop_plugin_set::comparison::Mode;
    let (api, disk) = (used_api(), Disk::new());
    let (first, second) = (large("Mine", admission::ALLOW), large("Mine", admission::DENY));
    let cluster = disk.start(&api).await;
    cluster.apply("mine", disk.put(&first));
    cluster.active_revision("mine", 1).await;
    let mut tried = disk.put(&second);
    tried["rollout"] = json!({ "shadow": {}, "paused": true });
    cluster.apply("mine", tried);
    eventually("it is told", || cluster.status("mine", "candidateRevision") == 2).await.unwrap();
    cluster.stop().await;

    fs::remove_file(disk.source()).unwrap();
    let cluster = disk.start(&api).await;
    assert_eq!(cluster.active("mine").unwrap().digest(), Digest::of(&first));
    let candidate = cluster.candidate_in("mine", Mode::Shadow).await;
    assert_eq!((candidate.plugin.digest(), candidate.plugin.number()), (Digest::of(&second), 2));
    cluster.until("mine", "Shadow").await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_module_on_disk_is_verified_like_a_fetched_one() {
    use ed25519_dalek::SigningKey;
    let (api, disk) = (used_api(), Disk::new());
    let (first, second) = (large("Mine", admission::ALLOW), large("Mine", admission::DENY));
    let key = SigningKey::from_bytes(&[7; 32]);
    let cluster = disk.start(&api).await;
    cluster.apply("mine", disk.put(&first));
    cluster.active_revision("mine", 1).await;
    let mut signed = disk.put(&second);
    signed["signature"] = json!(policy::signature::sign(&key, Digest::of(&second)));
    cluster.apply("mine", signed.clone());
    cluster.active_revision("mine", 2).await;
    cluster.stop().await;

    fs::remove_file(disk.source()).unwrap();
    let cluster = disk.start(&api).await;
    let rules = format!(
        "signatures: {{keys: [{{name: release, publicKey: \"{}\"}}], rules: [{{requireSignature: true}}]}}",
        STANDARD.encode(key.verifying_key().as_bytes())
    );
    cluster.set_policy(&rules);
    let pin = |number: u64| {
        let mut spec = signed.clone();
        spec["revision"] = json!(number);
        cluster.apply("mine", spec);
    };
    pin(1);
    cluster.await_message("mine", "requires modules from file to be signed").await;
    assert_eq!(cluster.status("mine", "conditions")[0]["reason"], "SignatureRefused");
    pin(2);
    cluster.active_revision("mine", 2).await;
    cluster.set_policy("userPlugins: false");
    eventually("it is out", || cluster.active("mine").is_none()).await.unwrap();
    cluster.until("mine", "Refused").await;
    // Its signature is in its record.
    cluster.set_policy(&rules);
    cluster.active_revision("mine", 2).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_module_without_a_revision_is_removed() {
    let (api, disk) = (used_api(), Disk::new());
    let (first, second) = (large("Mine", admission::ALLOW), large("Mine", admission::DENY));
    let cluster = disk.start(&api).await;
    let last = |wasm: &[u8]| {
        let mut spec = disk.put(wasm);
        spec["revisionHistoryLimit"] = json!(0);
        spec
    };
    cluster.apply("mine", last(&first));
    cluster.active_revision("mine", 1).await;
    cluster.apply("mine", last(&second));
    cluster.active_revision("mine", 2).await;
    cluster.stop().await;
    assert!(disk.kept(&first).is_file(), "it is on standby");

    let at = |name| ResourceRef::new(&PLUGIN_REVISIONS, "", name);
    api.client().delete(at("mine-1"), &orlop_client::DeleteOptions::default()).await.unwrap();
    let cluster = disk.start(&api).await;
    eventually("it is removed", || !disk.kept(&first).exists()).await.unwrap();
    assert!(disk.kept(&second).is_file());
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failing_disk_does_not_keep_a_plugin_from_running() {
    let (api, disk) = (used_api(), Disk::new());
    let wasm = large("Mine", admission::ALLOW);
    fs::write(disk.modules(), "no folder").unwrap();
    let cluster = disk.start(&api).await;
    cluster.apply("mine", disk.put(&wasm));
    cluster.active_revision("mine", 1).await;
    cluster.stop().await;
    // The module is fetched from its source instead.
    let cluster = disk.start(&api).await;
    cluster.runs(&wasm).await;
    cluster.stop().await;
}

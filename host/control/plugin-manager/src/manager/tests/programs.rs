//! Plugins whose source is a program. The interpreter of these tests runs the text in the place of the dependencies.

use super::*;
use crate::chunk_collector::tests::upload;
use ed25519_dalek::SigningKey;
use orlop_client::DeleteOptions;
use orlop_plugin::Digest;
use orlop_plugin_fixtures::interpreter::code;
use orlop_plugin_set::interpreter::{Packed, index_name, pack};
use orlop_plugin_set::policy::signature;
use orlop_plugin_set::program::{Files, join};
use orlop_types::resources::PLUGIN_CHUNKS;

fn manifest() -> String {
    serde_json::from_str::<Value>(&admission::manifest("Mine")).unwrap().to_string()
}

fn files(text: &str, described: &str) -> Files {
    Files {
        main: "mine.py".to_owned(),
        files: [("mine.py".to_owned(), text.to_owned())].into(),
        dependencies: format!("{described}\n[]\n").into_bytes(),
    }
}

fn module(text: &str) -> Vec<u8> {
    join(&code(""), &files(text, &manifest()), &manifest())
}

fn interpreter() -> Packed {
    pack(&code("")).unwrap()
}

fn upload_interpreter(api: &MemoryApi) {
    for chunk in
        interpreter().chunks.iter().filter(|chunk| api.peek(&PLUGIN_CHUNKS, "", &chunk.name).is_none())
    {
        api.put(&PLUGIN_CHUNKS, chunk.to_object()).unwrap();
    }
}

async fn delete_chunk(api: &MemoryApi, name: &str) {
    api.delete(ResourceRef::new(&PLUGIN_CHUNKS, "", name), &DeleteOptions::default()).await.unwrap();
}

impl Cluster {
    async fn with_interpreter() -> Self {
        let api = used_api();
        upload_interpreter(&api);
        Self::start(api).await
    }

    /// Returns the spec of a program whose code generates the manifest `described`.
    fn describing(&self, text: &str, described: &str) -> Value {
        let files = files(text, described);
        json!({ "source": { "program": {
            "interpreter": interpreter().digest,
            "main": files.main,
            "files": files.files,
            "dependencies": upload(&self.api, &files.dependencies),
            "manifest": manifest(),
        }}})
    }

    fn program(&self, text: &str) -> Value {
        self.describing(text, &manifest())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_master_loads_and_rolls_back_a_program() {
    let cluster = Cluster::with_interpreter().await;
    for (number, text) in [(1, "one"), (2, "two")] {
        cluster.apply("mine", cluster.program(text));
        cluster.active_revision("mine", number).await;
        assert_eq!(cluster.active("mine").unwrap().digest(), Digest::of(&module(text)));
    }
    cluster.call("mine").unwrap();

    let recorded = cluster.revision("mine-1")["spec"].clone();
    assert_eq!(recorded["source"], cluster.program("one")["source"]);
    assert!(recorded.get("module").is_none());

    let mut embedded = recorded;
    orlop_plugin_set::object::embed_module(&*cluster.api, &mut embedded).await.unwrap();
    assert_eq!(embedded["module"], STANDARD.encode(module("one")));

    let api = cluster.api.clone();
    cluster.stop().await;
    let cluster = Cluster::start_as("new", api).await;
    cluster.manager.complete().wait_for(|it| *it).await.unwrap();
    assert_eq!(cluster.active("mine").unwrap().number(), 2);

    let mut pinned = cluster.program("two");
    pinned["revision"] = json!(1);
    cluster.apply("mine", pinned);
    cluster.runs(&module("one")).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_faulty_program_is_refused_and_the_active_revision_stays() {
    let cluster = Cluster::with_interpreter().await;
    cluster.apply("mine", cluster.program("one"));
    cluster.active_revision("mine", 1).await;

    let mut greedy: Value = serde_json::from_str(&manifest()).unwrap();
    greedy["permissions"] = json!([{ "apiGroups": [""], "resources": ["secrets"], "verbs": ["get"] }]);
    let with = |field: &str, value: Value| {
        let mut spec = cluster.program("two");
        spec["source"]["program"][field] = value;
        spec
    };
    let part = format!("sha256:{}", interpreter().chunks[0].name);

    for (spec, words) in [
        (cluster.describing("two", &greedy.to_string()), "does not match the code: permissions"),
        (cluster.describing("two", "!mine.py:3: invalid syntax"), "mine.py:3: invalid syntax"),
        (cluster.describing("two", "{}"), "`orlop plugin apply --grant mine.py --dry-run -o yaml`"),
        (cluster.describing("two", "7"), "its description is not a JSON object"),
        (with("manifest", json!("{")), "the manifest cannot be read"),
        (with("main", json!("other.py")), "is not one of the program's files"),
        (with("files", json!({ "../mine.py": "" })), "invalid file name"),
        (with("interpreter", json!("python")), "invalid interpreter"),
        (with("interpreter", json!(part)), "not the index of an interpreter"),
        (with("dependencies", json!(["0".repeat(64)])), "does not exist; upload it"),
    ] {
        cluster.apply("mine", spec);
        cluster.await_message("mine", words).await;
        assert_eq!(cluster.status("mine", "state"), "Refused");
        assert_eq!(cluster.active("mine").unwrap().digest(), Digest::of(&module("one")));
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_program_waits_for_its_interpreter_and_fails_closed_without_it() {
    let digest = interpreter().digest;
    let command = format!("`orlop plugin interpreters upload {digest}`");
    let api = used_api();

    let cluster = Cluster::start(api.clone()).await;
    cluster.apply("mine", cluster.program("one"));
    cluster.await_message("mine", &command).await;
    upload_interpreter(&api);
    cluster.active_revision("mine", 1).await;

    // This master still has the interpreter, but another one could not load the new revision.
    delete_chunk(&api, index_name(&digest).unwrap()).await;
    cluster.apply("mine", cluster.program("two"));
    cluster.await_message("mine", &command).await;
    cluster.stop().await;

    let cluster = Cluster::start(api.clone()).await;
    let rejects = || {
        let set = cluster.manager.sets().borrow().clone();
        set.awaited.get("mine").is_some_and(|it| it.is_mandatory && it.deadline.is_none())
    };
    eventually("requests are rejected", rejects).await.unwrap();
    upload_interpreter(&api);
    cluster.runs(&module("two")).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_revision_does_not_read_the_interpreter_again() {
    let cluster = Cluster::with_interpreter().await;
    cluster.apply("mine", cluster.program("one"));
    cluster.active_revision("mine", 1).await;

    delete_chunk(&cluster.api, &interpreter().chunks[0].name).await;
    cluster.apply("mine", cluster.program("two"));
    cluster.runs(&module("two")).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_edited_shadow_stays_in_shadow() {
    let cluster = Cluster::with_interpreter().await;
    cluster.apply("mine", cluster.program("one"));
    cluster.active_revision("mine", 1).await;

    for text in ["two", "three"] {
        let mut spec = cluster.program(text);
        spec["shadowDigest"] = json!(Digest::of(&module("two")).to_string());
        cluster.apply("mine", spec);
        cluster.await_message("mine", &format!("{} is in shadow", Digest::of(&module(text)))).await;
        assert_eq!(cluster.status("mine", "activeRevision"), 1);
    }

    cluster.apply("mine", cluster.program("three"));
    cluster.runs(&module("three")).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_signature_covers_the_files_the_manifest_and_the_interpreter() {
    let cluster = Cluster::with_interpreter().await;
    let key = SigningKey::from_bytes(&[7; 32]);
    let public = STANDARD.encode(key.verifying_key().as_bytes());
    cluster.set_policy(&format!(
        "signatures: {{keys: [{{name: a, publicKey: {public:?}}}], rules: [{{sources: [inline], requireSignature: true}}]}}"
    ));
    cluster.apply("mine", cluster.program("one"));
    cluster.await_message("mine", "to be signed").await;

    let other = pack(&code("(nop)")).unwrap();
    for chunk in &other.chunks {
        cluster.api.put(&PLUGIN_CHUNKS, chunk.to_object()).unwrap();
    }
    let mut signed = cluster.program("one");
    signed["signature"] = json!(signature::sign(&key, Digest::of(&module("one"))));

    for (field, value) in [
        ("files", json!({ "mine.py": "two" })),
        ("manifest", json!(manifest() + "\n")),
        ("interpreter", json!(other.digest)),
    ] {
        cluster.apply("mine", signed.clone());
        cluster.until("mine", "Active").await;

        let mut edited = signed.clone();
        edited["source"]["program"][field] = value;
        cluster.apply("mine", edited);
        cluster.until_ready("False", "SignatureRefused").await;
        assert_eq!(cluster.active("mine").unwrap().digest(), Digest::of(&module("one")));
    }
    cluster.stop().await;
}

const NAME: &str = "python-0123456789abcdef";

impl Cluster {
    /// Starts a master whose build of every interpreter is the output of a shell script.
    async fn building(identity: &str, api: Arc<MemoryApi>, script: &str) -> Self {
        let cluster = Self::start_as(identity, api).await;
        cluster.manager.stager.builds.set_command(["sh", "-c", script].map(Into::into).to_vec());
        cluster
    }

    fn portable(&self, text: &str) -> Value {
        let mut spec = self.program(text);
        spec["source"]["program"]["interpreter"] = json!(NAME);
        spec
    }
}

fn printing(module: &[u8]) -> String {
    format!("echo {} | base64 -d", STANDARD.encode(module))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_named_interpreter_is_built_by_a_master_and_outlasts_an_upgrade() {
    let api = used_api();
    let cluster = Cluster::building("old", api.clone(), &printing(&code(""))).await;
    cluster.apply("mine", cluster.portable("one"));
    cluster.active_revision("mine", 1).await;
    assert_eq!(cluster.revision("mine-1")["spec"]["source"], cluster.program("one")["source"]);
    cluster.stop().await;

    let cluster = Cluster::building("new", api, &printing(&code("(nop)"))).await;
    cluster.runs(&module("one")).await;
    cluster.apply("mine", cluster.portable("two"));
    cluster.runs(&module("two")).await;
    cluster.active_revision("mine", 2).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_build_that_is_recorded_decides() {
    let cluster = Cluster::with_interpreter().await;
    cluster.apply("mine", json!({ "enabled": false }));
    let first = interpreter().digest;

    for offered in [first.clone(), pack(&code("(nop)")).unwrap().digest] {
        assert_eq!(builds::record(&*cluster.api, "mine", NAME, offered).await.unwrap(), first);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_status_shows_a_build_and_its_failure_although_the_cluster_has_chunks() {
    let directory = tempfile::tempdir().unwrap();
    let pipe = directory.path().join("pipe");
    assert!(std::process::Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    let api = used_api();
    upload_interpreter(&api);

    let script = format!("cat {}; echo pip is missing; exit 1", pipe.display());
    let cluster = Cluster::building("local", api, &script).await;
    cluster.apply("mine", cluster.portable("one"));
    cluster.await_message("mine", "no effect until its interpreter is ready").await;
    assert_eq!(cluster.status("mine", "stage"), "Interpreter");

    tokio::fs::write(&pipe, "").await.unwrap();
    std::fs::remove_file(&pipe).unwrap();
    cluster.until_ready("False", "InterpreterUnavailable").await;
    cluster.await_message("mine", "pip is missing. To upload an interpreter").await;
    assert!(cluster.active("mine").is_none());
    cluster.stop().await;
}

/// A release that does not know the name of an interpreter sees such a spec.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_that_cannot_read_the_interpreter_of_the_spec_loads_the_active_revision() {
    let api = used_api();
    let cluster = Cluster::building("new", api.clone(), &printing(&code(""))).await;
    cluster.apply("mine", cluster.portable("one"));
    cluster.active_revision("mine", 1).await;

    let mut unreadable = cluster.portable("one");
    unreadable["source"]["program"]["interpreter"] = json!("unknown");
    cluster.apply("mine", unreadable);
    cluster.until_ready("False", "InvalidSpec").await;
    cluster.stop().await;

    let cluster = Cluster::start_as("old", api).await;
    cluster.runs(&module("one")).await;
    cluster.stop().await;
}

//! The check of stored modules, against an in-memory API.

use super::*;
use crate::chunk_collector::tests::upload;
use orlop_plugin_fixtures::admission;
use orlop_plugin_set::object::{EmbeddedModule, pack};
use orlop_testkit::MemoryApi;
use orlop_types::resources::{PLUGIN_REVISIONS, PLUGINS};
use serde_json::{Value, json};

fn retired() -> Vec<u8> {
    orlop_plugin_fixtures::retired::module(&admission::manifest("Door").replace("@2.0.0", "@1.0.0"))
}

fn current(name: &str) -> Vec<u8> {
    admission::plugin(name, admission::ALLOW)
}

fn inline(module: &[u8]) -> Value {
    json!({"inline": pack(module, usize::MAX / 4).unwrap()})
}

/// Stores the Plugin `door`. Its revisions are numbered from 1, and hold their modules unless they have a `source`.
fn cluster(spec: Value, status: Value, revisions: &[(Vec<u8>, Value)]) -> MemoryApi {
    let api = MemoryApi::new();
    let plugin =
        api.put(&PLUGINS, json!({"metadata": {"name": "door"}, "spec": spec, "status": status})).unwrap();
    let owner =
        json!({"apiVersion": "orlop.dev/v1", "kind": "Plugin", "name": "door", "uid": plugin.meta().uid});

    for (number, (module, source)) in (1..).zip(revisions) {
        let mut spec =
            json!({"plugin": "door", "revision": number, "digest": Digest::of(module).to_string()});
        match source {
            Value::Null => {
                spec["source"] = json!({"inline": ""});
                spec["module"] = inline(module)["inline"].take();
            }
            source => spec["source"] = source.clone(),
        }
        let metadata = json!({"name": format!("door-{number}"), "ownerReferences": [owner]});
        api.put(&PLUGIN_REVISIONS, json!({"metadata": metadata, "spec": spec})).unwrap();
    }
    api
}

async fn findings(api: &MemoryApi, modules: Option<&Path>) -> Vec<Finding> {
    UpgradeCheck { client: api, builtins: &[], modules }.run().await.unwrap()
}

/// Returns the revision of each retired module, and whether it is in use.
async fn retired_modules(api: &MemoryApi, modules: Option<&Path>) -> Vec<(Option<u64>, bool)> {
    let findings = findings(api, modules).await;
    assert!(
        findings.iter().all(|it| matches!(it.problem, Problem::Retired(Retired::Admission1))),
        "{findings:?}"
    );
    findings.iter().map(|finding| (finding.revision, finding.is_in_use)).collect()
}

#[tokio::test]
async fn a_retired_module_is_in_use_if_it_is_requested_active_pinned_or_a_candidate() {
    let old = inline(&retired());
    let new = inline(&current("Door"));
    let history = [(retired(), Value::Null), (current("Door"), Value::Null)];
    let in_history = (Some(1), false);

    for (spec, status, expected) in [
        (json!({"source": old}), json!({"activeRevision": 1}), vec![(Some(1), true)]),
        (json!({"source": new}), json!({"activeRevision": 1, "candidateRevision": 2}), vec![(Some(1), true)]),
        (json!({"source": old}), json!({"activeRevision": 2, "candidateRevision": 1}), vec![(Some(1), true)]),
        (json!({"source": new, "revision": 1}), json!({"activeRevision": 2}), vec![(Some(1), true)]),
        (json!({"source": old}), json!({"activeRevision": 2}), vec![in_history, (None, true)]),
        (json!({"sauce": new}), json!({"activeRevision": 1}), vec![(Some(1), true)]),
        (json!({"source": new}), json!({"activeRevision": 2, "standbyRevision": 1}), vec![in_history]),
        (json!({"source": old, "revision": 2}), json!({"activeRevision": 2}), vec![in_history]),
        (json!({"source": old, "enabled": false}), json!({}), vec![in_history]),
    ] {
        let api = cluster(spec, status.clone(), &history);
        assert_eq!(retired_modules(&api, None).await, expected, "{status}");
    }
}

#[tokio::test]
async fn a_finding_names_the_plugin_the_world_and_the_steps() {
    let api = cluster(
        json!({"source": inline(&retired())}),
        json!({"activeRevision": 1}),
        &[(retired(), Value::Null)],
    );

    let text = findings(&api, None).await[0].to_string();
    assert!(
        text.starts_with("plugin door, revision 1: the module was built for orlop:admission@1"),
        "{text}"
    );
    assert!(text.contains(&Retired::Admission1.steps()) && text.contains("spec.enabled"), "{text}");
}

#[tokio::test]
async fn modules_are_read_from_chunks_and_from_the_masters_disk() {
    let active = json!({"activeRevision": 1});
    let chunks = json!({"chunks": upload(&MemoryApi::new(), &retired())});
    let api = cluster(json!({"source": chunks}), active.clone(), &[(retired(), chunks)]);
    upload(&api, &retired());
    assert_eq!(retired_modules(&api, None).await, [(Some(1), true)]);

    // The master keeps running its stored copy after the file has been replaced.
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("door.wasm");
    std::fs::write(&file, current("Door")).unwrap();
    std::fs::write(directory.path().join(format!("{}.wasm", Digest::of(&retired()).hex())), retired())
        .unwrap();

    let source = json!({"file": file});
    let api = cluster(json!({"source": source}), active, &[(retired(), source)]);
    assert_eq!(retired_modules(&api, Some(directory.path())).await, [(Some(1), true)]);
}

#[tokio::test]
async fn an_unreadable_module_is_a_finding_only_while_it_is_in_use() {
    let source = json!({"file": "/does/not/exist"});
    let revisions = [(retired(), source.clone())];

    let api = cluster(json!({"source": source}), json!({"activeRevision": 1}), &revisions);
    let found = findings(&api, None).await;
    assert!(
        matches!(found[..], [Finding { is_in_use: true, problem: Problem::Unloadable(_), .. }]),
        "{found:?}"
    );

    let api = cluster(json!({"source": source, "enabled": false}), json!({}), &revisions);
    assert!(findings(&api, None).await.is_empty());
}

#[tokio::test]
async fn only_a_replacement_may_have_the_name_of_a_builtin_plugin() {
    let builtins = Vec::leak(vec![("door", EmbeddedModule::Plain(current("Door").leak()))]);

    for (name, conflicts) in [("Door", 0), ("Window", 1)] {
        let module = current(name);
        let api = cluster(
            json!({"source": inline(&module)}),
            json!({"activeRevision": 1}),
            &[(module, Value::Null)],
        );

        let found = UpgradeCheck { client: &api, builtins, modules: None }.run().await.unwrap();
        assert!(found.iter().all(|it| it.is_in_use && matches!(it.problem, Problem::NameConflict(_))));
        assert!(found.iter().all(|it| it.to_string().ends_with("run `orlop plugin delete door`")));
        assert_eq!(found.len(), conflicts);
    }
}

#[tokio::test]
async fn a_plugin_may_not_be_named_like_the_module_of_another() {
    let api = cluster(json!({"source": inline(&current("Door"))}), json!({}), &[]);
    let status = json!({"plugin": "door", "kind": "admission", "activeRevision": 1});
    let spec = json!({"source": inline(&current("door"))});
    api.put(&PLUGINS, json!({"metadata": {"name": "window"}, "spec": spec, "status": status})).unwrap();

    let found = findings(&api, None).await;
    assert!(
        matches!(found[..], [Finding { is_in_use: true, problem: Problem::NameTaken(_), .. }]),
        "{found:?}"
    );
    assert_eq!(found[0].plugin, "door");
}

#[tokio::test]
async fn a_program_without_its_interpreter_is_unreadable() {
    let source = json!({"program": {
        "interpreter": Digest::of(b"deleted").to_string(),
        "main": "door.py",
        "files": {"door.py": ""},
        "manifest": admission::manifest("Door"),
    }});
    let api = cluster(json!({"source": source}), json!({"activeRevision": 1}), &[(Vec::new(), source)]);

    let found = findings(&api, None).await;
    assert!(
        matches!(found[..], [Finding { is_in_use: true, problem: Problem::Unloadable(_), .. }]),
        "{found:?}"
    );
}

#[tokio::test]
async fn a_file_that_no_longer_has_the_active_module_is_a_finding() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let source = json!({"file": file.path()});
    let api = cluster(json!({"source": source}), json!({"activeRevision": 1}), &[(current("Door"), source)]);

    for (contents, expected) in [(current("Door"), 0), (current("Window"), 1), (Vec::new(), 1)] {
        std::fs::write(&file, contents).unwrap();
        let found = findings(&api, None).await;
        assert!(found.iter().all(|it| it.is_in_use && matches!(it.problem, Problem::Unloadable(_))));
        assert_eq!(found.len(), expected, "{found:?}");
    }
}

#[tokio::test]
async fn a_builtin_plugin_may_not_require_the_digest_of_the_previous_release() {
    let builtins = Vec::leak(vec![("door", EmbeddedModule::Plain(current("Door").leak()))]);
    let source = json!({"builtin": "door"});

    for (digest, expected) in [(String::new(), 0), (Digest::of(b"previous").to_string(), 1)] {
        let spec = json!({"source": source, "digest": digest});
        let api = cluster(spec, json!({"activeRevision": 1}), &[(b"previous".to_vec(), source.clone())]);

        let found = UpgradeCheck { client: &api, builtins, modules: None }.run().await.unwrap();
        assert_eq!(found.len(), expected, "{found:?}");
    }
}

//! Joining and splitting programs, and comparing their manifests.

use super::manifest::{Completion, complete, differences};
use super::*;
use orlop_plugin::Digest;
use serde_json::json;

const INTERPRETER: &[u8] = b"\0asm\x01\0\0\0";

fn files(names: &[&str]) -> Files {
    let files = names.iter().map(|name| ((*name).to_owned(), String::new())).collect();
    Files { main: "rule.py".to_owned(), files, dependencies: Vec::new() }
}

fn sample() -> Files {
    let files =
        [("rule.py", "print(\"é\\\")\r\n\t\u{1}\u{7f}/\u{2028}".to_owned()), ("lib/a.py", "#".repeat(200))];
    Files {
        main: "rule.py".to_owned(),
        files: files.map(|(name, text)| (name.to_owned(), text)).into(),
        dependencies: b"PK\n\xff".to_vec(),
    }
}

/// If this fails, existing revisions and signatures no longer match their modules.
#[test]
fn the_join_never_changes() {
    let module = join(INTERPRETER, &sample(), "{}\n");
    assert_eq!(Digest::of(&module).hex(), "6cf1a38e2643a869335e7ed1bbe5b0dc682076840709d34aa0320079fd4dcc63");
}

#[test]
fn split_is_the_inverse_of_join() {
    let module = join(INTERPRETER, &sample(), "{}\n");
    let parts = Parts { interpreter: INTERPRETER, files: sample(), manifest: "{}\n" };
    assert_eq!(split(&module).unwrap(), Some(parts));
}

#[test]
fn other_modules_are_not_split() {
    let module = |source: &[u8], manifests: usize| {
        let mut module = INTERPRETER.to_vec();
        append_section(&mut module, SOURCE_SECTION, source);
        for _ in 0..manifests {
            append_section(&mut module, MANIFEST_SECTION, b"{}");
        }
        module
    };
    let with_spaces = b"orlop:files/1\n{\"main\": \"a\", \"files\": {}}\n";
    let encoded = sample().encode();

    for other in [
        INTERPRETER.to_vec(),
        module(b"PK", 1),
        module(with_spaces, 1),
        module(&encoded, 0),
        module(&encoded, 2),
    ] {
        assert_eq!(split(&other).unwrap(), None);
    }
    assert!(matches!(split(&module(b"orlop:files/1\n{}", 1)), Err(ProgramError::Truncated)));
    assert!(matches!(split(&module(b"orlop:files/1\n{}\n", 1)), Err(ProgramError::Syntax(_))));
}

#[test]
fn files_are_limited() {
    files(&["rule.py", "a b/ü.py", ".hidden"]).check().unwrap();
    for name in ["", "/a", "a/", "a//b", "../a", "a/./b", "a\\b", "a\n", &"a".repeat(256)] {
        assert!(matches!(files(&["rule.py", name]).check(), Err(ProgramError::Name(_))), "{name}");
    }
    assert!(matches!(files(&["other.py"]).check(), Err(ProgramError::Main(_))));

    let mut many = files(&["rule.py"]);
    many.files.extend((0..MAX_FILES).map(|index| (index.to_string(), String::new())));
    assert!(matches!(many.check(), Err(ProgramError::TooManyFiles(257))));

    let mut large = files(&[]);
    large.files.insert("rule.py".to_owned(), "#".repeat(MAX_SOURCE_BYTES));
    assert!(matches!(large.check(), Err(ProgramError::TooLarge(_))));
}

#[test]
fn a_completed_manifest_agrees_with_its_description() {
    let descriptions = [
        json!({ "kind": "admission" }),
        json!({ "name": "Own", "controller": {}, "customResourceDefinitions": [{ "a": 1 }] }),
        json!({ "controller": { "name": "own" } }),
    ];
    for described in descriptions.map(|description| description.to_string()) {
        for overrides_name in [false, true] {
            let completion = Completion { name: "rule", overrides_name, crds: vec![json!({ "b": 2 })] };
            let manifest = complete(&described, completion).unwrap();
            assert_eq!(differences(&described, &manifest).unwrap(), [""; 0], "{manifest}");
        }
    }
}

#[test]
fn differences_name_their_fields() {
    let described = json!({ "permissions": [{ "verbs": ["get", "delete"] }, { "verbs": ["list"] }] });
    let manifest = json!({ "name": "rule", "permissions": [{ "verbs": ["get"] }], "version": "1" });

    assert_eq!(
        differences(&described.to_string(), &manifest).unwrap(),
        [
            r#"permissions[0].verbs is ["get","delete"] in the code, but ["get"] in the manifest"#,
            r#"permissions[1] is {"verbs":["list"]} in the code, but absent in the manifest"#,
            r#"version is absent in the code, but "1" in the manifest"#,
        ]
    );
}

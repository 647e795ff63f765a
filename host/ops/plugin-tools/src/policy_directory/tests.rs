use super::*;
use tempfile::TempDir;

const POLICY: &str = "from orlop import Plugin\nplugin = Plugin()\n";
const OBJECT: &str = "{apiVersion: orlop.dev/v1, kind: Plugin, metadata: {name: printed}}";
const EXCEPTED: &str = "{apiVersion: orlop.dev/v1, kind: PolicyException, metadata: {name: legacy}}";

fn directory(files: &[(&str, &str)]) -> TempDir {
    let directory = tempfile::Builder::new().prefix("policies").tempdir().unwrap();
    for (name, text) in files {
        let path = directory.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    directory
}

/// Describes the meaning of a directory, given that its plugins pack no other files.
fn describe(files: &[(&str, &str)]) -> String {
    let directory = directory(files);
    let names = |paths: &[PathBuf]| {
        Vec::from_iter(paths.iter().map(|path| path.file_name().unwrap().to_str().unwrap())).join(" ")
    };

    match read(directory.path()) {
        Ok(Contents::Project { left_out }) => format!("project without [{}]", names(&left_out)),
        Ok(Contents::Policies(found)) => match found.check_unclear(&BTreeSet::new()) {
            Ok(()) => format!("[{}] and {} objects", names(&found.plugins), found.objects.len()),
            Err(error) => error.to_string(),
        },
        Err(error) => error.to_string(),
    }
}

#[test]
fn a_project_keeps_its_meaning() {
    assert_eq!(describe(&[("plugin.py", POLICY), ("crd.yaml", "")]), "project without []");
    assert_eq!(describe(&[("a.py", POLICY), ("config.yaml", "limit: 3")]), "project without []");
    assert_eq!(describe(&[("a.rego", "package a"), ("b.rego", "package b")]), "project without []");
    assert!(describe(&[("plugin.py", POLICY), ("b.py", POLICY)]).contains("has several plugins"));
}

#[test]
fn policies_that_a_project_leaves_out_are_named() {
    assert_eq!(describe(&[("plugin.py", POLICY), ("e.yaml", EXCEPTED)]), "project without [e.yaml]");
    assert_eq!(
        describe(&[("a.py", POLICY), ("a.yaml", OBJECT), ("b/plugin.py", POLICY), ("c/e.yaml", EXCEPTED)]),
        "project without [a.yaml b c]"
    );
}

#[test]
fn an_exception_makes_a_directory_of_policies() {
    assert_eq!(describe(&[("a.py", POLICY), ("e.yaml", EXCEPTED)]), "[a.py] and 1 objects");
    assert_eq!(describe(&[("a.rego", "package a"), ("e.yaml", EXCEPTED)]), "[a.rego] and 1 objects");
}

#[test]
fn every_form_of_policy_is_found_and_helpers_are_not() {
    let described = describe(&[
        ("a.py", "from orlop import Plugin\nimport shared\nfrom lib import names\nplugin = Plugin()\n"),
        ("b.ts", "import { Plugin } from 'orlop';\nexport default new Plugin();\n"),
        ("c.rego", "package c"),
        ("d.wasm", ""),
        ("e/plugin.py", POLICY),
        ("objects.yaml", &format!("{OBJECT}\n---\n{EXCEPTED}")),
        ("shared.py", "from orlop import kinds\n"),
        ("lib/names.py", ""),
        ("test_a.py", "import a\n"),
        ("tests/a/pod.yaml", "kind: Pod"),
        (".hidden.py", POLICY),
        ("README.md", ""),
        ("tsconfig.json", "{}"),
    ]);

    assert_eq!(described, "[a.py b.ts c.rego d.wasm e] and 2 objects");
}

#[test]
fn anything_unclear_is_an_error() {
    let pod = "{apiVersion: v1, kind: Pod, metadata: {name: a}}";
    for (name, text, expected) in [
        ("c.py", "print(1)", "no policy imports it"),
        ("test_only.py", POLICY, "the name of a test"),
        ("c.yaml", pod, "it has no Plugin"),
        ("c.yaml", "", "it has no Plugin"),
        ("c.yaml", "a: 1\n b: 2", "line 2"),
        ("c.yaml", &format!("{OBJECT}\n---\n{pod}"), "Pod a does not belong"),
        ("c.yam", EXCEPTED, "this extension"),
        ("more/e.yaml", EXCEPTED, "not a plugin project"),
    ] {
        let described = describe(&[("a.py", POLICY), ("b.py", POLICY), (name, text)]);
        assert!(described.contains(expected), "{name}: {described}");
    }
    assert!(describe(&[("README.md", "")]).contains("no file that defines a plugin"));
}

#[test]
fn a_data_file_of_a_policy_is_not_unclear() {
    let directory = directory(&[("a.py", POLICY), ("b.py", POLICY), ("data/teams.json", "[]")]);
    let Contents::Policies(found) = read(directory.path()).unwrap() else { panic!("expected policies") };

    assert!(found.check_unclear(&BTreeSet::new()).is_err());
    assert!(found.check_unclear(&[directory.path().join("data/teams.json")].into()).is_ok());
}

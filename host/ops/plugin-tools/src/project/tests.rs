//! What a path means.

use super::*;
use crate::languages::SourceError;
use tempfile::TempDir;

const PLUGIN: &str = "from orlop import Plugin\n";

/// Creates the directory `My Team` with these files.
fn directory(files: &[(&str, &str)]) -> (TempDir, PathBuf) {
    let parent = tempfile::tempdir().unwrap();
    let directory = parent.path().join("My Team");
    for (name, text) in files {
        let path = directory.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    (parent, directory)
}

#[test]
fn a_plugin_is_named_after_its_file_unless_that_stands_for_its_directory() {
    for (file, name) in [
        ("My_Rule.py", Some("my-rule")),
        ("MaxPods.ts", Some("max-pods")),
        ("_01 GPU.v2.JS", Some("01-gpu-v2")),
        ("policy.rego", Some("policy")),
        ("plugin.py", Some("my-team")),
        ("größe.py", None),
        ("__.py", None),
        ("rule.txt", None),
    ] {
        let (_parent, directory) = directory(&[(file, PLUGIN)]);
        assert_eq!(
            Project::load(&directory.join(file)).ok().map(|it| it.plan.name).as_deref(),
            name,
            "{file}"
        );
    }
}

#[test]
fn a_link_names_its_plugin() {
    let (_parent, directory) = directory(&[("shared/a.py", PLUGIN)]);
    std::os::unix::fs::symlink("shared/a.py", directory.join("b.py")).unwrap();
    assert_eq!(Project::load(&directory.join("b.py")).unwrap().plan.name, "b");
}

#[test]
fn the_main_file_of_a_directory_uses_the_sdk_and_is_not_imported() {
    let main = |files: &[(&str, &str)]| Project::load(&directory(files).1).map(|it| it.source.unwrap().main);

    let python = [
        ("app.py", PLUGIN),
        ("rule.py", "import os, app as a\n"),
        ("script.py", "import os\n"),
        ("test_rule.py", "import rule, orlop\n"),
    ];
    assert_eq!(main(&python).unwrap(), "rule.py");

    let sdk = "import {\n  Plugin,\n} from \"orlop\";\n";
    assert_eq!(main(&[("a.ts", sdk), ("b.ts", "import { x } from './a.js';\n")]).unwrap(), "b.ts");
    assert_eq!(main(&[("plugin.js", ""), ("b.ts", sdk)]).unwrap(), "plugin.js");
    assert_eq!(main(&[("all/t.yaml", "apiVersion: templates.gatekeeper.sh/v1")]).unwrap(), "");

    assert!(matches!(main(&[("a.py", PLUGIN), ("b.ts", sdk)]), Err(ProjectError::SeveralPlugins { .. })));
    assert!(matches!(main(&[("script.py", ""), ("a.yaml", "a: 1")]), Err(ProjectError::NoPlugin(_))));
}

#[test]
fn a_template_in_utf16_makes_a_directory_of_policies() {
    let (_parent, directory) = directory(&[("t.yaml", "")]);
    let units = "\u{feff}apiVersion: templates.gatekeeper.sh/v1\r\n".encode_utf16();
    fs::write(directory.join("t.yaml"), Vec::from_iter(units.flat_map(u16::to_le_bytes))).unwrap();

    assert!(Project::load(&directory).unwrap().is_rego());
}

#[test]
fn a_directory_with_a_second_plugin_is_refused() {
    let python = "from orlop import Plugin\nplugin = Plugin()\n";
    for pair in [
        [("plugin.ts", ""), ("teams.py", python)],
        [("plugin.py", python), ("second.py", python)],
        [("teams.py", python), ("policy.rego", "package p")],
        [("plugin.py", python), ("all/t.yaml", "apiVersion: templates.gatekeeper.sh/v1")],
    ] {
        let error = Project::load(&directory(&pair).1).unwrap_err();
        let expected = pair.map(|(name, _)| name);
        assert!(
            matches!(&error, ProjectError::SeveralPlugins { names, .. } if *names == expected),
            "{error}"
        );
    }

    Project::load(&directory(&[("plugin.py", "import app"), ("app.py", python)]).1).unwrap();
}

#[test]
fn the_main_file_of_a_project_stands_for_it() {
    let built = r#"{"name": "p", "language": "Python", "artifact": "a", "manifest": "generated"}"#;
    for (plan, file) in [(r#"{"name": "p", "main": "rule.py"}"#, "rule.py"), (built, "plugin.py")] {
        let (_parent, directory) = directory(&[(PLAN_FILE, plan), (file, PLUGIN), ("other.py", PLUGIN)]);
        let project = Project::load(&directory.join(file)).unwrap();
        assert_eq!(project.plan.name, "p");
        assert_eq!(project.source.is_some(), plan != built);
        assert_eq!(Project::load(&directory.join("other.py")).unwrap().plan.name, "other");
    }

    let (_parent, directory) = directory(&[(PLAN_FILE, r#"{"name": "p", "main": "a.py", "artifact": "a"}"#)]);
    assert!(matches!(Project::load(&directory), Err(ProjectError::Malformed { .. })));
}

#[test]
fn a_project_that_builds_its_own_interpreter_is_refused() {
    let plan = r#"{"name": "p", "artifact": "a", "manifest": "generated", "interpreter": {"inputs": []}}"#;
    let (_parent, directory) = directory(&[(PLAN_FILE, plan), ("plugin.py", PLUGIN)]);

    for path in [directory.clone(), directory.join("plugin.py")] {
        let error = Project::load(&path).unwrap_err();
        assert!(
            matches!(&error, ProjectError::OwnInterpreter(file) if *file == directory.join(PLAN_FILE)),
            "{error}"
        );
    }
}

#[test]
fn a_file_shares_nothing_with_other_plugins() {
    let (_parent, directory) = directory(&[("a.py", PLUGIN), ("tests/t.yaml", ""), (CRD_FILE, "kind: Pod")]);
    let project = Project::load(&directory.join("a.py")).unwrap();
    assert!(project.crds().unwrap().is_empty());
    assert_eq!(project.tests(), directory.join("tests"));

    fs::write(directory.join("b.py"), PLUGIN).unwrap();
    assert_eq!(project.tests(), directory.join("tests/a"));
}

#[test]
fn source_files_are_utf8_with_line_feeds() {
    let (_parent, directory) = directory(&[("a.py", "")]);
    let files = |bytes: &[u8]| {
        fs::write(directory.join("a.py"), bytes).unwrap();
        Project::load(&directory.join("a.py")).unwrap().source.unwrap().files(None)
    };

    assert_eq!(files(b"\xef\xbb\xbfa = 1\r\nb = 2\r\n").unwrap().files["a.py"], "a = 1\nb = 2\n");
    assert!(matches!(files(b"a = 1\n# \xe9\n"), Err(SourceError::Encoding { line: 2, .. })));
    assert!(matches!(files(b"\xef\xbb\xbf\r\n"), Err(SourceError::Empty { .. })));
}

#[test]
fn an_optional_file_with_another_spelling_is_found() {
    let directory = tempfile::tempdir().unwrap();
    let plan = r#"{"name": "t", "language": "C", "artifact": "t.wasm", "manifest": "generated",
        "ignore": ["config.json"]}"#;
    for name in ["orlop-plugin.json", "CRDs.yml", "crd.py", "config.json", "endpoints.yaml"] {
        fs::write(directory.path().join(name), plan).unwrap();
    }

    let project = Project::load(directory.path()).unwrap();

    assert_eq!(project.misnamed_files(), [(directory.path().join("CRDs.yml"), CRD_FILE)]);
}

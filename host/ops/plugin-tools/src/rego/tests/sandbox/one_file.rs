//! Tests of policies without a project, and of edits in a Plugin.

use super::*;
use crate::rego::source::GENERATED;
use orlop_plugin_set::program::{Files, join, split};

const POLICY: &str = r#"# METADATA
# title: No web
# custom:
#   matchers:
#     kinds: [{apiGroups: [""], kinds: [Pod]}]
package names

violation contains {"msg": "no"} if {
    startswith(input.review.object.metadata.name, "web")
}
"#;

const GATEKEEPER: &str = r#"apiVersion: constraints.gatekeeper.sh/v1beta1
kind: Names
metadata: {name: a}
spec:
  match: {kinds: [{apiGroups: [""], kinds: [Pod]}]}
---
apiVersion: templates.gatekeeper.sh/v1
kind: ConstraintTemplate
metadata: {name: names}
spec:
  crd: {spec: {names: {kind: Names}}}
  targets:
    - target: admission.k8s.gatekeeper.sh
      rego: |
        package names
        violation[{"msg": "no"}] {
          startswith(input.review.object.metadata.name, data.lib.names.prefix)
        }
      libs:
        - |
          package lib.names
          prefix := "web"
"#;

fn write(files: &[(&str, &str)]) -> TempDir {
    let directory = directory(&[]);
    for (name, text) in files {
        let path = directory.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    directory
}

fn module(path: &Path) -> Result<Vec<u8>, String> {
    let options = builder::Options {
        workbench: &WORKBENCH,
        interpreters: None,
        dependencies: None,
        records_sources: false,
    };
    builder::module(&Project::load(path).unwrap(), options).map_err(|error| ErrorChain(&error).to_string())
}

fn module_of_file(name: &str, text: &str) -> Result<Vec<u8>, String> {
    module(&write(&[(name, text), ("neighbor.rego", "invalid"), ("neighbor.yaml", "{")]).path().join(name))
}

fn decide_with(wasm: &[u8], request: Request) -> Value {
    decide(&WORKBENCH.load(wasm).unwrap(), request)
}

/// Joins the module again, as a master does after an edit of the Plugin.
fn edit(wasm: &[u8], change: impl FnOnce(&mut Files)) -> Vec<u8> {
    let mut parts = split(wasm).unwrap().unwrap();
    change(&mut parts.files);
    join(parts.interpreter, &parts.files, parts.manifest)
}

fn replace(wasm: &[u8], name: &str, from: &str, to: &str) -> Vec<u8> {
    edit(wasm, |program| {
        let text = program.files.get_mut(name).unwrap();
        assert!(text.contains(from), "{from}");
        *text = text.replace(from, to);
    })
}

fn load_error(wasm: &[u8]) -> String {
    ErrorChain(&WORKBENCH.describe(wasm).unwrap_err()).to_string()
}

#[test]
fn a_file_is_stored_unchanged_and_its_rego_can_be_edited() {
    for (name, text, message) in
        [("policy.rego", POLICY, "[policy] no"), ("policy.yaml", GATEKEEPER, "[a] no")]
    {
        let wasm = module_of_file(name, text).unwrap();
        let files = split(&wasm).unwrap().unwrap().files.files;
        assert_eq!(Vec::from_iter(files.keys()), [GENERATED, name]);
        assert_eq!(files[name], text);
        assert_eq!(decide_with(&wasm, pod())["message"], message);

        let edited = replace(&wasm, name, "\"web\"", "\"db\"");
        let edited = edit(&edited, |it| it.files.get_mut(name).unwrap().insert_str(0, "# reviewed\n\n"));
        assert_eq!(WORKBENCH.describe(&edited).unwrap(), WORKBENCH.describe(&wasm).unwrap());
        assert_eq!(decide_with(&edited, pod()), yaml("warnings: []"));
        assert_eq!(decide_with(&edited, create("Pod", "{name: db, namespace: a}"))["message"], message);

        let reads_more = replace(&wasm, name, "input.review.object", "input.review.namespaceObject");
        assert_ne!(WORKBENCH.describe(&reads_more).unwrap(), WORKBENCH.describe(&wasm).unwrap());
    }
}

#[test]
fn other_edits_are_refused_with_their_line() {
    let rego = module_of_file("policy.rego", POLICY).unwrap();
    let gatekeeper = module_of_file("policy.yaml", GATEKEEPER).unwrap();
    let (constraint, _) = GATEKEEPER.split_once("---").unwrap();

    for (wasm, expected) in [
        (
            replace(&rego, "policy.rego", "[Pod]", "[Secret]"),
            "policy.rego:1: this METADATA annotation was changed",
        ),
        (replace(&rego, "policy.rego", "# METADATA", "#"), "annotation was removed"),
        (replace(&rego, "policy.rego", "[Pod]}]", "[Pod}]"), "policy.rego: yaml: line 5"),
        (replace(&rego, "policy.rego", "    startswith", "\n    starts"), "policy.rego:10:"),
        (
            replace(&rego, "policy.rego", "\nviolation", "deny contains 1 if true\nviolation"),
            "policy.rego:7:",
        ),
        (replace(&rego, GENERATED, "- Pod", "- Secret"), "orlop-generated.yaml was changed"),
        (edit(&rego, |it| it.files.extend([("b.rego".into(), POLICY.into())])), "b.rego was added"),
        (edit(&rego, |it| it.files.retain(|name, _| name != GENERATED)), "orlop-generated.yaml is missing"),
        (edit(&rego, |it| it.files.retain(|name, _| name == GENERATED)), "policy.rego is missing"),
        (edit(&rego, |it| it.main = GENERATED.into()), "`main` must be policy.rego"),
        (edit(&rego, |it| it.dependencies = b"a".into()), "dependencies"),
        (replace(&gatekeeper, "policy.yaml", "[Pod]", "[Secret]"), "policy.yaml:1: this object was changed"),
        (
            replace(&gatekeeper, "policy.yaml", "  libs:", "  operations: [DELETE]\n      libs:"),
            "policy.yaml:7: this",
        ),
        (
            replace(&gatekeeper, "policy.yaml", "\"web\"\n", &format!("1\n---\n{constraint}")),
            "policy.yaml:24: this",
        ),
        (replace(&gatekeeper, "policy.yaml", "  startswith", "\n          starts"), "policy.yaml:18:"),
        (replace(&gatekeeper, "policy.yaml", "\"web\"", "web()"), "policy.yaml:22:"),
    ] {
        let error = load_error(&wasm);
        assert!(error.lines().next().unwrap().contains(expected), "{expected}: {error}");
    }
}

#[test]
fn a_policy_that_would_not_work_as_written_is_refused() {
    let rule = "\nviolation contains";
    for (from, to, line, reason) in [
        ("# METADATA", "#", 6, "does not say what it matches"),
        ("matchers:", "match:", 1, "needs custom.matchers"),
        ("kinds: [{", "kind: [{", 1, "\"custom.matchers.kind\""),
        ("# custom:", "# custom:\n#   enforcment: warn", 1, "\"custom.enforcment\""),
        ("# custom:", "# custom:\n#   enforcement: Warn", 1, "custom.enforcement"),
        ("# title: No web", "# enforcement: warn", 1, "belong under `custom`"),
        ("# custom:", "# custom:\n#   parameters: {a: {type: string}}", 1, "needs a `default`"),
        (
            "# custom:",
            "# custom:\n#   parameters: {a: {type: string, default: 1}}",
            1,
            "must be of type string",
        ),
        (
            rule,
            "# METADATA\n# custom: {enforcement: warn}\nviolation contains",
            7,
            "must be in the first annotation",
        ),
        ("package names", "", 8, "must begin with `package NAME`"),
        (rule, "\ndeny contains", 8, "`deny` would never be evaluated"),
        (rule, "warn_name contains 1 if true\nviolation contains", 7, "`warn_name` would never"),
        (rule, "deny := true\nviolation contains", 7, "`deny` would never"),
        (rule, "default allow := false\nviolation contains", 7, "`allow` would never"),
        (rule, "violations contains 1 if true\nviolation contains", 7, "`violations` would never"),
        (rule, "a if b\nb if input.review.dryRun\nviolation contains", 7, "`a` would never"),
        ("review.object", "review", 9, "`input.review.metadata` is never defined"),
        (".review.object", "[\"review\"][\"objects\"]", 9, "`input.review.objects` is never defined"),
        ("input.review", "input.request", 9, "`input.request` is never defined"),
        ("\"web\"", "input.parameters.prefix", 9, "`prefix` is never set"),
        ("\"web\"", "data.lib.names.prefix", 9, "no file has this library"),
        ("startswith(", "startswith(,", 9, ""),
    ] {
        let error = module_of_file("policy.rego", &POLICY.replace(from, to)).map(drop).expect_err(to);
        assert!(error.contains(&format!("policy.rego:{line}:")) && error.contains(reason), "{to}: {error}");
    }

    let (without_rules, _) = POLICY.split_once(rule).unwrap();
    let error = module_of_file("policy.rego", without_rules).err().unwrap();
    assert!(error.contains("policy.rego: no rule `violation`"), "{error}");
}

#[test]
fn inline_unit_tests_are_accepted_and_decide_nothing() {
    let tests = r#"named(name) := {"review": {"object": {"metadata": {"name": name}}}}
test_web if { count(violation) == 1 with input as named("web") }
test_input if not input.request
todo_test_db if false
"#;
    let wasm = module_of_file("policy.rego", &format!("{POLICY}{tests}")).unwrap();

    assert_eq!(decide_with(&wasm, pod())["message"], "[policy] no");
    assert_eq!(decide_with(&wasm, create("Pod", "{name: db, namespace: a}")), yaml("warnings: []"));
}

/// Builds a policy that reads the object from a library, whose rules start on line 2.
fn module_with_library(rules: &str) -> Result<Vec<u8>, String> {
    let policy = POLICY.replace("input.review.object", "data.lib.core.resource") + "policyID := \"P1\"\n";
    module(write(&[("policy.rego", &policy), ("core.rego", &format!("package lib.core\n{rules}"))]).path())
}

#[test]
fn a_path_that_does_not_exist_is_refused_in_a_library() {
    for (rules, position, reason) in [
        ("resource := input.request.object", "core.rego:2:", "`input.request` is never"),
        (
            "default resource := {}\nresource := a.object\na := input.request",
            "core.rego:4:",
            "`input.request` is never",
        ),
        ("resource := input.review.object if not input.spec.a", "core.rego:2:", "`input.spec` is never"),
        ("resource := input.review.object if input.parameters.on", "core.rego:2:", "`on` is never set"),
        (
            "import input.review\nresource := review.objects",
            "core.rego:3:",
            "`input.review.objects` is never",
        ),
        ("resources := input.review.object", "policy.rego:9:", "no file has this library rule"),
    ] {
        let error = module_with_library(rules).map(drop).expect_err(rules);
        assert!(error.contains(position) && error.contains(reason), "{rules}: {error}");
    }
}

#[test]
fn a_library_can_also_serve_other_tools_and_policies() {
    for rules in [
        "resource := input.review.object if input.review\nresource := input if not input.review",
        "plain if input.kind\nresource := input if plain\nresource := input.review.object if not plain",
        "resource := input.request.object if input.request else := input.review.object",
        "resource := input.review.object\nunused := [input.parameters.other, input.request]",
        "kind := input.kind\nsame(kind) := kind\nresource := same(input.review.object)",
        "plain := {\"metadata\": input.metadata}\nresource := a if { a := plain with input as input.review.object }",
    ] {
        assert_eq!(
            decide_with(&module_with_library(rules).expect(rules), pod())["message"],
            "[policy] no",
            "{rules}"
        );
    }
}

#[test]
fn an_annotation_sets_the_action_the_operations_and_the_parameters() {
    let settings = "# custom:
#   enforcement: warn
#   operations: [DELETE]
#   parameters: {prefix: {type: string, default: web}}";
    let policy = POLICY.replace("# custom:", settings).replace("\"web\"", "input.parameters.prefix");
    let wasm = module_of_file("No_Web.rego", &format!("\u{feff}{}", policy.replace('\n', "\r\n"))).unwrap();

    let delete =
        Request { operation: operation::DELETE, object: Vec::new(), old_object: pod().object, ..pod() };
    assert_eq!(decide_with(&wasm, delete), yaml("warnings: ['[No_Web] no']"));
    assert_eq!(decide_with(&wasm, pod()), yaml("warnings: []"));
}

#[test]
fn a_directory_combines_both_versions_of_rego_with_libraries_and_templates() {
    let (annotation, _) = POLICY.split_once("violation").unwrap();
    let old = format!(
        "{annotation}import data.lib.texts\nviolation[{{\"msg\": m}}] {{ deny[m] }}\ndeny[texts.old] {{ true }}"
    );
    let directory = write(&[
        ("a/gatekeeper.yaml", GATEKEEPER),
        ("new.rego", POLICY),
        ("new_test.rego", "package names\ntest_nothing if true"),
        ("old.rego", &old),
        ("lib/texts.rego", "package lib.texts\nold := \"old\" if true"),
    ]);
    let message = || decide_with(&module(directory.path()).unwrap(), pod())["message"].clone();
    assert_eq!(message(), "[a] no\n[new] no\n[old] old");

    // A project's templates can be generated from its Rego files.
    fs::write(
        directory.path().join("orlop-plugin.json"),
        r#"{"name": "a", "rego": true, "manifest": "generated"}"#,
    )
    .unwrap();
    assert_eq!(message(), "[a] no");
}

#[test]
fn a_file_in_utf16_is_read() {
    let directory = directory(&[]);
    let path = directory.path().join("policy.yaml");
    let units = format!("\u{feff}{GATEKEEPER}").encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>();
    fs::write(&path, units).unwrap();

    assert_eq!(decide_with(&module(&path).unwrap(), pod())["message"], "[a] no");
}

#[test]
fn a_suite_finds_its_template_and_constraint_in_one_file() {
    let suite =
        "{apiVersion: test.gatekeeper.sh/v1alpha1, kind: Suite, tests: [{name: a, template: policy.yaml,
        constraint: policy.yaml, cases: [{name: web, object: pod.yaml, assertions: [{violations: 1}]}]}]}";
    let pod = "{apiVersion: v1, kind: Pod, metadata: {name: web}}";
    let directory = write(&[("policy.yaml", GATEKEEPER), ("suite.yaml", suite), ("pod.yaml", pod)]);

    let results = Runner::new(&WORKBENCH).unwrap().run(&suite::load(directory.path()).unwrap()[0]);
    assert_eq!(results[0].outcome, Outcome::Passed);
    assert!(results[0].has_violations);
}

#[test]
fn the_settings_of_a_policy_apply_to_the_whole_plugin() {
    let with_settings =
        |settings: &str| POLICY.replace("#   matchers:", &format!("#   policy: {settings}\n#   matchers:"));
    let warning = with_settings("{mode: warn, exemptNamespaces: [kube-*]}");
    let declared = |text: &str| {
        let manifest = sections::manifest(&module_of_file("a.rego", text).unwrap()).unwrap().unwrap();
        serde_json::from_slice::<Value>(&manifest).unwrap()["admission"]["policy"].take()
    };

    assert_eq!(declared(POLICY), Value::Null);
    assert_eq!(declared(&warning), yaml("{mode: Warn, exemptNamespaces: [kube-*]}"));
    assert!(module(write(&[("a.rego", &warning), ("b.rego", &warning)]).path()).is_ok());

    for (other, reason) in [
        (("b.rego", POLICY), "the same as in a.rego"),
        (("b.yaml", GATEKEEPER), "also apply to the Constraints"),
        (("b.rego", with_settings("{mode: audit}").as_str()), "custom.policy.mode"),
    ] {
        let error = module(write(&[("a.rego", &warning), other]).path()).unwrap_err();
        assert!(error.contains(reason), "{error}");
    }
}

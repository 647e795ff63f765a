//! Tests of the files' validation, and the fixtures that the tests in the sandbox share.

mod sandbox;

use super::files::Sources;
use super::*;
use orlop_apimachinery::ErrorChain;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use tempfile::TempDir;

/// Reports every object that matches.
const ALWAYS: &str = r#"violation[{"msg": "no"}] { true }"#;

fn yaml(text: &str) -> Value {
    orlop_yaml::from_str(text).unwrap()
}

/// `spec` is in YAML's flow style, without its braces.
fn object(group: &str, kind: &str, name: &str, spec: &str) -> Value {
    json!({"apiVersion": format!("{group}/v1"), "kind": kind, "metadata": {"name": name}, "spec": yaml(&format!("{{{spec}}}"))})
}

fn template_with(kind: &str, mut target: Value) -> Value {
    let schema = "{type: object, properties: {limit: {type: integer, default: 3}}}";
    let crd =
        format!("crd: {{spec: {{names: {{kind: {kind}}}, validation: {{openAPIV3Schema: {schema}}}}}}}");
    let mut template = object("templates.gatekeeper.sh", "ConstraintTemplate", &kind.to_lowercase(), &crd);
    target["target"] = json!("admission.k8s.gatekeeper.sh");
    template["spec"]["targets"] = json!([target]);
    template
}

fn template(rules: &str) -> Value {
    template_with("Check", json!({"rego": format!("package check\n{rules}")}))
}

fn constraint(name: &str, spec: &str) -> Value {
    object("constraints.gatekeeper.sh", "Check", name, spec)
}

/// Writes the objects to `0.yaml`, `1.yaml` and so on.
fn directory(objects: &[Value]) -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    for (index, object) in objects.iter().enumerate() {
        fs::write(directory.path().join(format!("{index}.yaml")), object.to_string()).unwrap();
    }
    directory
}

fn read(objects: &[Value]) -> Result<Policies, RegoError> {
    Policies::new(&Files::scan(directory(objects).path(), &[])?.into_sources()?)
}

#[test]
fn rules_and_settings_without_effect_get_a_warning() {
    let guard = template(&ALWAYS.replace("true", r#"input.review.operation == "DELETE""#));
    let config = object("config.gatekeeper.sh", "Config", "config", "readiness: {statsEnabled: true}");

    let warnings = read(&[guard, constraint("a", ""), config]).unwrap().warnings;

    assert!(warnings[0].contains("spec.readiness") && warnings[1].contains("DELETE"), "{warnings:?}");
}

#[test]
fn what_would_not_be_enforced_is_refused_with_its_file() {
    for (object, reason) in [
        (constraint("a", "match: {namespace: [a]}"), "\"spec.match.namespace\""),
        (constraint("a", "match: {namespaces: ['a*b']}"), "spec.match.namespaces[0]"),
        (constraint("a", "match: {source: Generated}"), "spec.match.source"),
        (
            constraint("a", "match: {labelSelector: {matchExpressions: [{key: a, operator: Is}]}}"),
            "labelSelector",
        ),
        (constraint("a", "parameters: {limt: 1}"), "\"spec.parameters.limt\""),
        (constraint("a", "parameters: {limit: many}"), "must be of type integer"),
        (constraint("a", "enforcementAction: Deny"), "spec.enforcementAction"),
        (constraint("a", "enforcementAction: scoped"), "scopedEnforcementActions"),
        (object("constraints.gatekeeper.sh", "Other", "a", ""), "no ConstraintTemplate"),
        (object("constraint.gatekeeper.sh", "Check", "a", ""), "check its apiVersion"),
        (object("mutations.gatekeeper.sh", "Assign", "a", ""), "mutators"),
        (template(ALWAYS), "also defined in 0.yaml"),
        (template_with("Cel", yaml("code: [{engine: K8sNativeValidation, source: {}}]")), "has no Rego"),
    ] {
        let error = read(&[template(ALWAYS), object]).err().unwrap().to_string();
        assert!(error.starts_with("1.yaml:1: ") && error.contains(reason), "{reason}: {error}");
    }
}

#[test]
fn an_error_omits_a_missing_kind_or_name() {
    for (object, start) in [
        ("{requests: []}", "0.yaml:1: expected"),
        ("{kind: Pod}", "0.yaml:1: Pod: expected"),
        ("{metadata: {name: a}}", "0.yaml:1: \"a\": expected"),
    ] {
        let error = read(&[yaml(object)]).err().unwrap().to_string();
        assert!(error.starts_with(start), "{error}");
    }
}

#[test]
fn parameters_get_defaults_and_legacy_schemas_keep_unknown_ones() {
    let mut legacy = template(ALWAYS);
    legacy["apiVersion"] = json!("templates.gatekeeper.sh/v1beta1");

    let program = read(&[legacy, constraint("a", "parameters: {other: 1}")]).unwrap().program;
    assert_eq!(program.templates[0].constraints[0].parameters, json!({"limit": 3, "other": 1}));
}

#[test]
fn rules_cover_every_resource_that_can_have_the_kind() {
    let crd = object(
        "apiextensions.k8s.io",
        "CustomResourceDefinition",
        "mice",
        "group: a.org, names: {kind: Mouse, plural: mice}",
    );
    for (kinds, expected) in [
        ("apiGroups: [''], kinds: [Pod]", "'': [pods, pods/ephemeralcontainers, pods/resize]"),
        ("apiGroups: [''], kinds: [Binding, PodExecOptions]", "'': [bindings, pods/binding]"),
        ("apiGroups: [policy], kinds: [Eviction]", "'': [pods/eviction]"),
        ("apiGroups: [extensions, networking.k8s.io], kinds: [Ingress]", "networking.k8s.io: [ingresses]"),
        ("apiGroups: [a.org], kinds: [Mouse]", "a.org: [mice]"),
        ("apiGroups: [a.org], kinds: [Goose]", "a.org: ['*']"),
        ("apiGroups: [a.org, batch]", "a.org: ['*'], batch: ['*']"),
        ("kinds: [Service]", "'': [services, services/status], '*': ['*']"),
        ("apiGroups: [''], kinds: [Deployment]", ""),
    ] {
        let constraint = constraint("a", &format!("match: {{kinds: [{{{kinds}}}]}}"));
        let Policies { program, warnings } = read(&[template(ALWAYS), constraint, crd.clone()]).unwrap();

        let mut found = BTreeMap::<_, Vec<_>>::new();
        for rule in &program.rules {
            found
                .entry(rule["apiGroups"][0].as_str().unwrap())
                .or_default()
                .extend(orlop_apimachinery::json::list(&rule["resources"]));
        }
        assert_eq!(json!(found), yaml(&format!("{{{expected}}}")), "{kinds}");
        assert_eq!(warnings.len(), usize::from(expected.is_empty()), "{kinds}");
    }
}

#[test]
fn an_unreadable_file_is_not_skipped() {
    let directory = directory(&[]);
    std::os::unix::fs::symlink("unmounted", directory.path().join("constraints")).unwrap();
    assert!(matches!(Files::scan(directory.path(), &[]), Err(RegoError::Io { .. })));
}

/// Returns the names of the objects, and the warnings, for a directory with these files.
fn scan(files: &[(&str, String)]) -> Result<(Vec<String>, Vec<String>), RegoError> {
    let directory = directory(&[]);
    for (name, contents) in files {
        fs::write(directory.path().join(name), contents).unwrap();
    }
    let Sources { documents, warnings, .. } = Files::scan(directory.path(), &[])?.into_sources()?;
    Ok((documents.iter().map(|document| document.name().to_owned()).collect(), warnings))
}

#[test]
fn every_file_that_kubectl_applies_is_read() {
    let [a, b] = ["a", "b"].map(|name| constraint(name, ""));
    let list = json!({"kind": "List", "items": [a, {"kind": "CheckList", "items": [b]}]});

    for (name, contents) in [
        ("c.YAML", format!("{a}\n---\n{b}")),
        ("c.json", format!("{a:#}\n{b:#}\n")),
        ("c.Json", format!("\u{feff}{list:#}").replace("  ", "\t").replace('\n', "\r\n")),
        ("c.yml", list.to_string()),
    ] {
        assert_eq!(scan(&[(name, contents)]).unwrap(), (vec!["a".into(), "b".into()], vec![]), "{name}");
    }
    for broken in [format!("{a}\n{{"), r#"{"kind": "Check", "kind": "Other"}"#.to_owned()] {
        assert!(matches!(scan(&[("c.json", broken)]), Err(RegoError::Yaml { .. })));
    }
}

#[test]
fn a_skipped_file_is_named_if_it_may_be_a_policy() {
    let policy = constraint("a", "").to_string();
    for (name, contents) in
        [(".c.yaml", &*policy), ("c.yaml.txt", &policy), ("c", &policy), ("c.json", r#"{"kind": "Check"}"#)]
    {
        let (objects, warnings) = scan(&[(name, contents.to_owned())]).unwrap();
        assert!(
            objects.is_empty() && warnings.len() == 1 && warnings[0].contains(name),
            "{name}: {warnings:?}"
        );
    }

    for (name, contents) in [
        ("README.md", &*policy),
        ("c.yaml~", &policy),
        (".gitlab-ci.yml", "a: b"),
        ("orlop-plugin.json", "{}"),
    ] {
        assert_eq!(scan(&[(name, contents.to_owned())]).unwrap(), (vec![], vec![]), "{name}");
    }
}

#[test]
fn a_lost_constraint_is_reported() {
    assert!(read(&[template(ALWAYS)]).unwrap().warnings[0].starts_with("0.yaml: Check is not enforced"));

    let directory = directory(&[]);
    fs::write(directory.path().join("constraint.yaml"), "").unwrap();
    assert!(matches!(Files::scan(directory.path(), &[]), Err(RegoError::EmptyFile { .. })));
}

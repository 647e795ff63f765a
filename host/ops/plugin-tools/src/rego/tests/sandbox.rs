//! Tests of the interpreter. They share its native code through the plugin cache.

mod one_file;
mod reuse;

use super::*;
use crate::host::HOST;
use crate::project::Project;
use crate::rego::suite::{Outcome, Runner};
use crate::template::{New, Origin};
use crate::workbench::Host;
use crate::{builder, golden};
use orlop_plugin::admission::{AdmissionWorld, Request, operation};
use orlop_plugin::{Compiled, Kind};
use orlop_plugin_set::interpreter::{EmbeddedInterpreter, Language};
use orlop_plugin_set::object::EmbeddedModule;
use std::path::Path;
use std::sync::LazyLock;

static WORKBENCH: LazyLock<Workbench> = LazyLock::new(|| {
    let module = EmbeddedModule::Plain(orlop_plugin_fixtures::rego_interpreter());
    let interpreters = vec![EmbeddedInterpreter::new(Language::Rego, module)].leak();
    Workbench::deterministic(Host { interpreters, ..HOST }, Some(orlop_plugin_fixtures::compiled())).unwrap()
});

fn build_project(directory: &Path) -> Result<Compiled, builder::BuildError> {
    let project = Project::load(directory)?;
    builder::build(
        &project,
        builder::Options {
            workbench: &WORKBENCH,
            interpreters: None,
            dependencies: None,
            records_sources: false,
        },
    )?;
    Ok(WORKBENCH.load(&fs::read(project.module()).unwrap())?)
}

fn build(objects: &[Value]) -> Result<Compiled, builder::BuildError> {
    let directory = directory(objects);
    let plan = include_str!("../../../templates/rego/language.json").replace("{{name}}", "test");
    fs::write(directory.path().join("orlop-plugin.json"), plan).unwrap();
    build_project(directory.path())
}

fn bytes(text: &str) -> Vec<u8> {
    yaml(text).to_string().into_bytes()
}

/// A request to create a core object, in a namespace with the label `tier: prod`.
fn create(kind: &str, metadata: &str) -> Request {
    let field = |name| yaml(metadata)[name].as_str().unwrap_or_default().to_owned();
    Request {
        operation: operation::CREATE,
        group: String::new(),
        version: "v1".to_owned(),
        resource: format!("{}s", kind.to_lowercase()),
        subresource: String::new(),
        kind: kind.to_owned(),
        namespace: field("namespace"),
        name: field("name"),
        dry_run: false,
        object: bytes(&format!("{{apiVersion: v1, kind: {kind}, metadata: {metadata}}}")),
        old_object: Vec::new(),
        context: vec![bytes("metadata: {labels: {tier: prod}}")],
        attributes: bytes(
            "{now: 1, user: {username: ada, uid: '', groups: [dev]}, options: {fieldManager: m}}",
        ),
        seed: 1,
    }
}

fn pod() -> Request {
    create("Pod", "{name: web-1, namespace: team-a, labels: {app: web}}")
}

/// Returns the verdict's status, with its `warnings`.
fn decide(plugin: &Compiled, request: Request) -> Value {
    let mut slot = WORKBENCH.open_slot::<AdmissionWorld>(plugin, &Value::Null).unwrap();
    let verdict = slot.validate(&[request]).unwrap()[0].to_recorded();
    let mut status = verdict["status"].clone();
    status["warnings"] = verdict["warnings"].clone();
    // The causes repeat the message, and have their own test.
    status.as_object_mut().unwrap().remove("details");
    status
}

#[test]
fn a_new_project_passes_its_tests_until_its_policy_changes() {
    let parent = tempfile::tempdir().unwrap();
    let origin = Origin::Template { language: "rego".into(), kind: Kind::Admission };
    let (project, _) =
        New { name: "a".into(), origin, parent: parent.path().into(), sdk: None, reserved: Vec::new() }
            .make()
            .unwrap();
    let edit = |from, to| {
        let file = project.join("template.yaml");
        fs::write(&file, fs::read_to_string(&file).unwrap().replace(from, to)).unwrap();
    };
    let passes = || {
        let results = Runner::new(&WORKBENCH).unwrap().run(&suite::load(&project).unwrap()[0]);
        results.iter().map(|result| result.outcome == Outcome::Passed).collect::<Vec<_>>()
    };

    let test = golden::load(&project.join("tests")).unwrap().remove(0);
    assert_eq!(test.run(&WORKBENCH, &build_project(&project).unwrap()).ok(), test.expected().unwrap());
    assert_eq!(passes(), [true, true]);

    edit("not strings", "strings");
    assert_eq!(passes(), [false, false]);

    edit("sprintf", "printf");
    let error = build_project(&project).err().unwrap().to_string();
    assert!(error.contains("template.yaml:32:"), "{error}");
}

#[test]
fn expressions_have_the_same_values_as_in_opa() {
    let template =
        template_with("Check", json!({"rego": include_str!("../../../testdata/rego/semantics.rego")}));
    assert_eq!(decide(&build(&[template, constraint("a", "")]).unwrap(), pod()), yaml("warnings: []"));
}

#[test]
fn a_rule_can_be_called_like_a_function_as_in_older_releases_of_opa() {
    let template = template("names = [\"a\"]\nviolation[{\"msg\": name}] { name := names()[_] }");
    let plugin = build(&[template, constraint("a", "enforcementAction: warn")]).unwrap();
    assert_eq!(decide(&plugin, pod()), yaml("warnings: ['[a] a']"));
}

#[test]
fn unsupported_rego_is_refused_at_build() {
    let sync =
        object("syncset.gatekeeper.sh", "SyncSet", "a", "gvks: [{group: a.org, version: v1, kind: Goose}]");
    for (expression, reason) in [
        ("external_data({})", "cannot call other services"),
        ("[1 | crypto.md5(\"a\")]", "`crypto.md5` is neither"),
        ("regex.match(`\\pL`, \"a\")", "unsupported regular expression"),
        ("data.check.other", "only `data.lib` and `data.inventory`"),
        ("data.inventory.cluster.v1.Node[_]", "would always be empty"),
        ("data.inventory.cluster[_].Goose[_]", "add its CustomResourceDefinition"),
        ("unbound > 1", "unsafe"),
        ("count([]) with count as 1", "`with` can replace only"),
        ("walk(input, [_, {\"a\": a}])", "object pattern"),
        ("not walk(input, [[], 1])", "`not walk`"),
        ("graph.reachable_paths({}, [])", "`graph.reachable_paths` is neither"),
        ("true } default p.f(x) := 1 g { true", "besides its default"),
        ("true } same(x, x) { true", "a repeated parameter"),
        ("true } name({\"a\": a}) { a", "an object pattern as a parameter"),
    ] {
        let objects = [template(&ALWAYS.replace("true", expression)), constraint("a", ""), sync.clone()];
        let error = ErrorChain(&build(&objects).err().expect(reason)).to_string();
        assert!(error.contains("0.yaml:2:") && error.contains(reason), "{error}");
    }
}

#[test]
fn constraints_apply_to_the_objects_that_they_match() {
    let plugin = build(&[
        template(ALWAYS),
        object(
            "config.gatekeeper.sh",
            "Config",
            "config",
            "match: [{processes: ['*'], excludedNamespaces: [kube-*]}]",
        ),
        constraint("cluster", "match: {scope: Cluster}"),
        constraint("excluded", "match: {excludedNamespaces: ['*-a']}"),
        constraint("kind", "match: {kinds: [{kinds: [Pod]}]}"),
        constraint(
            "label",
            "match: {labelSelector: {matchExpressions: [{key: app, operator: In, values: [web]}]}}",
        ),
        constraint("name", "match: {name: web-*}"),
        constraint("prod", "match: {namespaceSelector: {matchLabels: {tier: prod}}}"),
        constraint("team", "match: {namespaces: [team-*]}"),
    ])
    .unwrap();

    let unlabeled = create("Pod", "{name: web-1, namespace: team-a}");
    for (request, expected) in [
        (unlabeled.clone(), "kind name prod team"),
        (
            Request { operation: operation::UPDATE, old_object: pod().object, ..unlabeled },
            "kind label name prod team",
        ),
        (Request { context: vec![bytes("metadata: {}")], ..pod() }, "kind label name team"),
        (create("Secret", "{generateName: web-, namespace: b}"), "excluded name prod"),
        (create("Node", "{name: a}"), "cluster excluded prod team"),
        (create("Namespace", "{name: team-a}"), "cluster team"),
        (create("Pod", "{name: a, namespace: kube-system}"), ""),
    ] {
        let lines: Vec<_> = expected.split_whitespace().map(|name| format!("[{name}] no")).collect();
        assert_eq!(decide(&plugin, request)["message"].as_str().unwrap_or_default(), lines.join("\n"));
    }
}

#[test]
fn actions_depend_on_the_enforcement_point() {
    let scoped = "enforcementAction: scoped, scopedEnforcementActions: [
        {action: warn, enforcementPoints: [{name: validation.gatekeeper.sh}]},
        {action: deny, enforcementPoints: [{name: audit.gatekeeper.sh}]}]";
    let plugin = build(&[
        template(ALWAYS),
        constraint("dry", "enforcementAction: dryrun"),
        constraint("scoped", scoped),
    ])
    .unwrap();
    assert_eq!(decide(&plugin, pod()), yaml("warnings: ['[scoped] no']"));

    let audit = decide(&plugin, Request { attributes: bytes("audit: true"), ..pod() });
    assert_eq!(audit, yaml("{code: 403, reason: Forbidden, message: '[scoped] no', warnings: ['[dry] no']}"));
}

#[test]
fn errors_and_many_violations_do_not_fail_the_plugin() {
    let rules = r#"violation[{"msg": msg}] { n := numbers.range(1, 20)[_]; msg := sprintf("%5000v", [n]) }
        violation[{"msg": "no"}] { input.review.object.metadata.labels.app + 1 }"#;
    let plugin = build(&[template(rules), constraint("a", "enforcementAction: warn")]).unwrap();

    let deep = create("Pod", &format!("{{name: a, deep: {}{}}}", "[".repeat(100), "]".repeat(100)));
    assert!(decide(&plugin, deep)["warnings"][15].as_str().unwrap().starts_with("5 more violations"));

    let error = decide(&plugin, pod())["warnings"][0].to_string();
    assert!(error.contains("[a] 0.yaml:3:") && !error.contains("web"), "{error}");
}

#[test]
fn templates_do_not_share_packages_or_libraries() {
    let objects = ["A", "B"].map(|kind| {
        let rego = "package same\nimport data.lib.names\nviolation[{\"msg\": names.own}] { true }";
        let target = json!({"rego": rego, "libs": [format!("package lib.names\nown := \"{kind}\"")]});
        [template_with(kind, target), object("constraints.gatekeeper.sh", kind, "a", "")]
    });
    assert_eq!(decide(&build(objects.as_flattened()).unwrap(), pod())["message"], "[a] A\n[a] B");
}

#[test]
fn a_template_receives_the_whole_review_of_its_operations() {
    let rego = "package echo\nviolation[{\"msg\": json.marshal(input.review)}] { true }";
    let plugin = build(&[
        template_with("Check", json!({"rego": rego, "operations": ["DELETE"]})),
        constraint("a", ""),
    ])
    .unwrap();
    assert_eq!(decide(&plugin, pod()), yaml("warnings: []"));

    let status = decide(
        &plugin,
        Request { operation: operation::DELETE, object: Vec::new(), old_object: pod().object, ..pod() },
    );
    let expected = "{uid: 00000000-0000-4000-8000-000000000001, operation: DELETE, name: web-1, namespace: team-a,
        kind: &kind {group: '', version: v1, kind: Pod}, requestKind: *kind,
        resource: &resource {group: '', version: v1, resource: pods}, requestResource: *resource,
        object: &pod {apiVersion: v1, kind: Pod, metadata: {name: web-1, namespace: team-a, labels: {app: web}}},
        oldObject: *pod, namespaceObject: {metadata: {labels: {tier: prod}}},
        userInfo: {username: ada, groups: [dev]}, dryRun: false, options: {fieldManager: m}}";
    assert_eq!(yaml(status["message"].as_str().unwrap().trim_start_matches("[a] ")), yaml(expected));
}

#[test]
fn subresources_have_the_objects_that_a_webhook_receives() {
    let rules = r#"violation[{"msg": json.marshal([r.operation, r.kind.kind, fields])}] {
        r := input.review
        fields := object.filter(r.object, ["spec", "status", "target"])
    }"#;
    let plugin =
        build(&[template(rules), constraint("a", "match: {kinds: [{kinds: [Scale, Binding]}]}")]).unwrap();

    for (subresource, parent, expected) in [
        (
            "scale",
            "{kind: Deployment, spec: {replicas: 2, selector: {matchLabels: {a: b}}}}",
            "[UPDATE, Scale, {spec: {replicas: 2}, status: {replicas: 0, selector: a=b}}]",
        ),
        ("binding", "{kind: Pod, spec: {nodeName: a}}", "[CREATE, Binding, {target: {kind: Node, name: a}}]"),
    ] {
        let request = Request {
            operation: operation::UPDATE,
            subresource: subresource.into(),
            object: bytes(parent),
            ..pod()
        };
        assert_eq!(decide(&plugin, request)["message"], format!("[a] {}", yaml(expected)));
    }
}

#[test]
fn the_inventory_is_fetched_only_as_far_as_it_is_read() {
    let rules = r#"violation[{"msg": name}] {
        pod := input.review.object
        data.inventory.namespace[pod.metadata.namespace].v1.Service[name]
    }"#;
    let sync = object(
        "syncset.gatekeeper.sh",
        "SyncSet",
        "a",
        "gvks: [{version: v1, kind: Service}, {version: v1, kind: Secret}]",
    );
    let plugin = build(&[template(rules), constraint("a", "match: {name: web-1}"), sync]).unwrap();
    assert_eq!(json!(plugin.manifest().queries)["reads"], yaml("[{apiVersion: v1, resource: services}]"));

    let query = "{list: {apiVersion: v1, resource: services, namespace: team-a}}";
    assert_eq!(decide(&plugin, pod())["queries"], json!([yaml(query)]));
    assert_eq!(decide(&plugin, create("Pod", "{name: other, namespace: team-a}")), yaml("warnings: []"));

    let answer = |outcome| {
        decide(
            &plugin,
            Request { attributes: bytes(&format!("answers: [{{query: {query}, {outcome}}}]")), ..pod() },
        )
    };
    assert_eq!(
        answer("result: [{apiVersion: v1, kind: Service, metadata: {name: db, namespace: team-a}}]")["message"],
        "[a] db"
    );
    assert_eq!(answer("result: []"), yaml("warnings: []"));
    assert_eq!(
        answer("error: not synced")["error"],
        "[a] cannot list services for data.inventory: not synced"
    );
}

#[test]
fn a_list_of_all_namespaces_limits_writes_only_if_a_denial_needs_it() {
    let template = template(r#"violation[{"msg": name}] { data.inventory.namespace[_].v1.Service[name] }"#);
    let sync = object("syncset.gatekeeper.sh", "SyncSet", "a", "gvks: [{version: v1, kind: Service}]");

    for (spec, is_shared) in
        [("", true), ("enforcementAction: dryrun", false), ("enforcementAction: warn", false)]
    {
        let plugin = build(&[template.clone(), constraint("a", spec), sync.clone()]).unwrap();
        assert_eq!(plugin.manifest().queries.as_ref().unwrap().reads[0].shared, is_shared);

        let rules = &plugin.manifest().admission.as_ref().unwrap().rules;
        assert!(rules.iter().all(|rule| rule.fails_open != is_shared));
    }
}

//! Tests of what the host needs to reuse and to compare verdicts: the reads of a call, and the causes of a denial.

use super::*;
use orlop_plugin::admission::{Outcome as Decision, Report, RequestReads, Traced};
use orlop_plugin::manifest::admission::Phase;

/// What the criteria of any constraint read.
const MATCHING: &str = "attributes namespace object.apiVersion. object.kind. object.metadata.namespace. \
                        oldObject.apiVersion. oldObject.kind. oldObject.metadata.namespace.";

fn trace(rules: &str, spec: &str, request: &Request) -> Traced {
    let plugin = build(&[template(rules), constraint("a", spec)]).unwrap();
    let mut slot = WORKBENCH.open_slot::<AdmissionWorld>(&plugin, &Value::Null).unwrap();
    slot.trace(Phase::Validate, request, None).unwrap()
}

fn pod_with_container() -> Request {
    let object = "{apiVersion: v1, kind: Pod, metadata: {labels: {a: b}}, spec: {containers: [{image: i}]}}";
    Request { object: bytes(object), ..pod() }
}

/// A path that ends in a dot does not cover the fields below it. `*` stands for everything.
#[track_caller]
fn check_reads(body: &str, spec: &str, request: &Request, expected: &str) {
    let rules = format!("has_image(container) {{ container.image }}\n{}", ALWAYS.replace("true", body));
    let Report::Read(reads) = trace(&rules, spec, request).report else { panic!("{body} has state") };

    let paths = MATCHING.split_whitespace().chain(expected.split_whitespace());
    let paths: Vec<Vec<_>> = paths.map(|path| path.split('.').map(str::to_owned).collect()).collect();
    assert_eq!(*reads, RequestReads::new(&paths), "{body}");
}

#[test]
fn reads_follow_variables_functions_and_arrays() {
    for (body, expected) in [
        ("not input.review.object.metadata.labels.team", "object.metadata.labels.team."),
        ("c := input.review.object.spec.containers[_]; c.image == \"i\"", "object.spec.containers.image"),
        ("pod := input.review.object; has_image(pod.spec.containers[_])", "object.spec.containers.image."),
        ("object.get(input.review.object.spec, \"os\", {}).name", "object.spec.os.name."),
        ("count(input.review.object.spec.containers) > 1", "object.spec.containers."),
        ("input.review.name; input.review.dryRun; time.now_ns() > 0", "name dryRun now"),
    ] {
        check_reads(body, "", &pod_with_container(), expected);
    }
}

#[test]
fn what_cannot_be_followed_is_read_as_a_whole() {
    for (body, expected) in [
        ("input.review.object.metadata.labels[_] == \"b\"", "object.metadata.labels"),
        ("count(input.review.object.metadata.labels) > 1", "object.metadata.labels"),
        (
            "list := [c | c := input.review.object.spec.containers[_]]; list[0].image",
            "object.spec.containers",
        ),
        ("spec = input.review.object.spec; spec.os", "object.spec"),
        ("has_image(input.review.object.spec) with input.parameters as {}", "object.spec"),
        ("input.review.uid", "*"),
        ("json.marshal(input)", "*"),
    ] {
        check_reads(body, "", &pod_with_container(), expected);
    }
}

#[test]
fn criteria_and_deletions_read_their_own_fields() {
    let labels = "match: {labelSelector: {matchLabels: {a: c}}}";
    let expected = "object.metadata.labels.a. oldObject.metadata.labels.a.";
    check_reads("input.review.object.spec.os", labels, &pod_with_container(), expected);

    let mut deleting = template(&ALWAYS.replace("true", "input.review.object.spec.os"));
    deleting["spec"]["targets"][0]["operations"] = json!(["DELETE"]);
    let plugin = build(&[deleting, constraint("a", "")]).unwrap();
    let request =
        Request { operation: operation::DELETE, object: Vec::new(), old_object: pod().object, ..pod() };

    let mut slot = WORKBENCH.open_slot::<AdmissionWorld>(&plugin, &Value::Null).unwrap();
    let Report::Read(reads) = slot.trace(Phase::Validate, &request, None).unwrap().report else { panic!() };
    assert!(reads.covers(&RequestReads::new(&[["oldObject", "spec", "os", ""].map(str::to_owned).into()])));
}

#[test]
fn a_denial_lists_all_of_its_violations_or_none() {
    let causes = |body: &str| {
        let rules = format!("violation[{{\"msg\": msg}}] {{ {body} }}");
        let Decision::Deny(status) = trace(&rules, "", &pod()).verdict.outcome else {
            panic!("{body} is allowed")
        };
        serde_json::from_slice::<Value>(&status).unwrap()["details"]["causes"].take()
    };

    let both = causes(r#"msg := ["x", "y"][_]"#);
    let listed = both.as_array().unwrap().iter().map(|cause| json!([cause["reason"], cause["message"]]));
    assert_eq!(Value::from_iter(listed), yaml("[[Violation, '[a] x'], [Violation, '[a] y']]"));
    assert_eq!(causes(r#"n := numbers.range(1, 1000)[_]; msg := sprintf("violation %d", [n])"#), Value::Null);
    assert_eq!(causes("msg := 1"), Value::Null);
}

#[test]
fn violations_with_one_message_differ_by_their_details_or_else_by_what_the_template_reads() {
    const STORED: &str = "{size: 5, other: 1, containers: [{name: a, add: [x]}]}";
    let is_same = |details: &str, spec: &str| {
        let rules = format!(
            "violation[{{\"msg\": \"no\", \"details\": {details}}}] {{
                input.review.object.spec.size > 3; input.review.object.spec.containers[_].add[_] != \"\" }}"
        );
        let [stored, updated] = [STORED, spec].map(|spec| {
            let object = bytes(&format!("{{apiVersion: v1, kind: Pod, spec: {spec}}}"));
            let Decision::Deny(status) = trace(&rules, "", &Request { object, ..pod() }).verdict.outcome
            else {
                panic!("{spec} is allowed")
            };
            status
        });
        stored == updated
    };

    assert!(is_same("{}", "{size: 5, other: 2, containers: [{name: b, add: [x]}]}"));
    assert!(!is_same("{}", "{size: 500, other: 1, containers: [{name: a, add: [x]}]}"));
    assert!(!is_same("{}", "{size: 5, other: 1, containers: [{name: a, add: [x, z]}]}"));
    assert!(!is_same("{}", "{size: 5, other: 1, containers: [{name: a, add: [x]}, {name: b, add: [x]}]}"));

    let whole = |metadata: &str| {
        let object = bytes(&format!("{{apiVersion: v1, kind: Pod, metadata: {metadata}}}"));
        let rules = ALWAYS.replace("true", "json.marshal(input.review.object)");
        trace(&rules, "", &Request { object, ..pod() }).verdict.to_recorded()
    };
    assert_eq!(
        whole("{name: a}"),
        whole("{name: a, generation: 2, resourceVersion: '7', managedFields: []}")
    );
    assert_ne!(whole("{name: a}"), whole("{name: a, labels: {a: b}}"));

    let details = r#"{"size": input.review.object.spec.size}"#;
    assert!(is_same(details, "{size: 5, containers: [{add: [z]}]}"));
    assert!(!is_same(details, "{size: 500, other: 1, containers: [{name: a, add: [x]}]}"));
}

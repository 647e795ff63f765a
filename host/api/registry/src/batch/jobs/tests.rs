//! Tests that defaulting, validation and printing of Jobs match upstream.

use super::*;
use orlop_apimachinery::UserInfo;

fn with<T>(f: impl FnOnce(&Context<'_>) -> T) -> T {
    let user = UserInfo::master("admin");
    f(&Context { now: "2026-01-01T01:00:00Z".parse().unwrap(), user: &user, random: 0 })
}

fn words(errors: &[Cause]) -> Vec<String> {
    errors.iter().map(|f| format!("{}: {}", f.field, f.message)).collect()
}

/// Returns a Job as it would be stored, with these additional spec fields.
fn job(more: Value) -> Value {
    let mut spec = json!({"template": {"spec": {"restartPolicy": "Never", "containers": [{"name": "a", "image": "i"}]}}});
    for (key, value) in more.as_object().unwrap() {
        spec[key] = value.clone();
    }
    let mut job = json!({"apiVersion": "batch/v1", "kind": "Job", "spec": spec,
        "metadata": {"name": "pi", "uid": "u-1", "creationTimestamp": "2026-01-01T00:50:00Z"}});
    Jobs.default(&mut job);
    with(|cx| Jobs.prepare_for_create(cx, &mut job));
    job
}

#[track_caller]
fn check(more: Value, expected: &[&str]) {
    assert_eq!(words(&with(|cx| Jobs.validate(cx, &job(more)))), expected);
}

#[track_caller]
fn check_update(old: &Value, change: impl FnOnce(&mut Value), expected: &[&str]) {
    let mut new = old.clone();
    change(&mut new);
    let found = with(|cx| Jobs.validate_update(cx, &new, old));
    // Without the value, which may be a whole template.
    let short = |f: &Cause| format!("{}: {}", f.field, f.message.rsplit(": ").next().unwrap());
    let found: Vec<String> = found.iter().map(short).collect();
    assert_eq!(found, expected);
}

#[test]
fn defaults_match_upstream() {
    let spec = &job(json!({}))["spec"];
    for (key, value) in [
        ("completions", json!(1)),
        ("parallelism", json!(1)),
        ("backoffLimit", json!(6)),
        ("completionMode", json!("NonIndexed")),
        ("suspend", json!(false)),
        ("manualSelector", json!(false)),
        ("podReplacementPolicy", json!("TerminatingOrFailed")),
    ] {
        assert_eq!(spec[key], value, "{key}");
    }
    let queue = job(json!({"parallelism": 3}));
    assert_eq!(queue["spec"].get("completions"), None, "any pod's success is the Job's");
    let rule = json!({"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget"}]});
    let indexed = job(json!({"completions": 3, "completionMode": "Indexed", "backoffLimitPerIndex": 1,
        "podFailurePolicy": {"rules": [rule]}}));
    assert_eq!(indexed["spec"]["backoffLimit"], i32::MAX);
    assert_eq!(indexed["spec"]["podReplacementPolicy"], "Failed");
    assert_eq!(indexed["spec"]["podFailurePolicy"]["rules"][0]["onPodConditions"][0]["status"], "True");
}

#[test]
fn pods_are_labelled_and_selected_by_the_uid() {
    let job = job(json!({}));
    let labels = json!({"controller-uid": "u-1", "job-name": "pi",
        "batch.kubernetes.io/controller-uid": "u-1", "batch.kubernetes.io/job-name": "pi"});
    assert_eq!(job["spec"]["template"]["metadata"]["labels"], labels);
    assert_eq!(job["metadata"]["labels"], labels);
    assert_eq!(
        job["spec"]["selector"],
        json!({"matchLabels": {"batch.kubernetes.io/controller-uid": "u-1"}})
    );
    assert_eq!(words(&with(|cx| Jobs.validate(cx, &job))), [""; 0]);
}

#[test]
fn a_custom_selector_needs_manual_selector() {
    let selector = json!({"matchLabels": {"app": "x"}});
    let template = json!({"metadata": {"labels": {"app": "x"}},
        "spec": {"restartPolicy": "Never", "containers": [{"name": "a", "image": "i"}]}});
    check(
        json!({"selector": selector, "template": template}),
        &[
            "spec.selector: Invalid value: {\"matchLabels\":{\"app\":\"x\",\"batch.kubernetes.io/controller-uid\":\"u-1\"}}: `selector` not auto-generated",
        ],
    );
    let own = job(json!({"manualSelector": true, "selector": selector, "template": template}));
    assert_eq!(own["spec"]["selector"], selector);
    assert_eq!(words(&with(|cx| Jobs.validate(cx, &own))), [""; 0]);
    check(
        json!({"manualSelector": true}),
        &[
            "spec.selector: Required value",
            "spec.template.metadata.labels: Invalid value: null: `selector` does not match template `labels`",
        ],
    );
}

#[test]
fn errors_match_upstream() {
    check(
        json!({"parallelism": -1, "managedBy": "me"}),
        &[
            "spec.parallelism: Invalid value: -1: must be greater than or equal to 0",
            "spec.managedBy: Invalid value: \"me\": must be a domain-prefixed path (such as \"acme.io/foo\")",
        ],
    );
    check(
        json!({"backoffLimitPerIndex": 1}),
        &["spec.backoffLimitPerIndex: Invalid value: 1: requires indexed completion mode"],
    );
    check(
        json!({"completionMode": "Indexed", "parallelism": 2}),
        &["spec.completions: Required value: when completion mode is Indexed"],
    );
    check(
        json!({"completionMode": "Other"}),
        &["spec.completionMode: Unsupported value: \"Other\": supported values: \"NonIndexed\", \"Indexed\""],
    );
    let always = json!({"spec": {"containers": [{"name": "a", "image": "i"}]}});
    check(
        json!({"template": always}),
        &["spec.template.spec.restartPolicy: Required value: valid values: \"OnFailure\", \"Never\""],
    );
}

#[test]
fn failure_policies_are_checked() {
    check(
        json!({"podReplacementPolicy": "TerminatingOrFailed", "podFailurePolicy": {"rules": [
            {"action": "FailIndex", "onExitCodes": {"operator": "In", "values": [0, 3, 2, 3], "containerName": "b"}},
            {"action": "", "onPodConditions": [{"type": "x y", "status": "Maybe"}]},
            {"action": "Count"},
        ]}}),
        &[
            "spec.podFailurePolicy.rules[0].action: Invalid value: \"FailIndex\": requires the backoffLimitPerIndex to be set",
            "spec.podFailurePolicy.rules[0].onExitCodes.containerName: Invalid value: \"b\": must be one of the container or initContainer names in the pod template",
            "spec.podFailurePolicy.rules[0].onExitCodes.values[0]: Invalid value: 0: must not be 0 for the In operator",
            "spec.podFailurePolicy.rules[0].onExitCodes.values[3]: Duplicate value: 3",
            "spec.podFailurePolicy.rules[0].onExitCodes.values: Invalid value: [0,3,2,3]: must be ordered",
            "spec.podFailurePolicy.rules[1].action: Required value: valid values: [\"Count\" \"FailIndex\" \"FailJob\" \"Ignore\"]",
            "spec.podFailurePolicy.rules[1].onPodConditions[0].type: Invalid value: \"x y\": name part must consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character (e.g. 'MyName',  or 'my.name',  or '123-abc', regex used for validation is '([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]')",
            "spec.podFailurePolicy.rules[1].onPodConditions[0].status: Unsupported value: \"Maybe\": supported values: \"False\", \"True\", \"Unknown\"",
            "spec.podFailurePolicy.rules[2]: Invalid value: specifying one of OnExitCodes and OnPodConditions is required",
            "spec.podReplacementPolicy: Unsupported value: \"TerminatingOrFailed\": supported values: \"Failed\"",
        ],
    );
}

#[test]
fn success_policies_are_checked() {
    let policy = |rules: Value| json!({"completions": 5, "completionMode": "Indexed", "successPolicy": {"rules": rules}});
    check(policy(json!([{"succeededIndexes": "0,2-4", "succeededCount": 3}])), &[]);
    check(
        policy(json!([{}, {"succeededIndexes": "0-9"}, {"succeededIndexes": "0", "succeededCount": 2}])),
        &[
            "spec.successPolicy.rules[0]: Required value: at least one of succeededCount or succeededIndexes must be specified",
            "spec.successPolicy.rules[1].succeededIndexes: Invalid value: \"0-9\": error parsing succeededIndexes: too large index: \"9\"",
            "spec.successPolicy.rules[2].succeededCount: Invalid value: 2: must be less than or equal to 1 (the number of indexes in the specified succeededIndexes field)",
        ],
    );
}

#[test]
fn most_job_fields_are_immutable() {
    let old = job(json!({}));
    check_update(
        &old,
        |j| {
            j["spec"]["parallelism"] = json!(3);
            j["spec"]["suspend"] = json!(true);
            j["spec"]["ttlSecondsAfterFinished"] = json!(5);
        },
        &[],
    );
    check_update(&old, |j| j["spec"]["completions"] = json!(2), &["spec.completions: field is immutable"]);
    check_update(
        &old,
        |j| j["spec"]["template"]["spec"]["containers"][0]["image"] = json!("j"),
        &["spec.template: field is immutable"],
    );
    let indexed = job(json!({"completions": 3, "parallelism": 3, "completionMode": "Indexed"}));
    check_update(
        &indexed,
        |j| {
            j["spec"]["completions"] = json!(5);
            j["spec"]["parallelism"] = json!(5);
        },
        &[],
    );
    check_update(
        &indexed,
        |j| j["spec"]["completions"] = json!(5),
        &["spec.completions: can only be modified in tandem with spec.parallelism"],
    );
}

#[test]
fn a_suspended_job_may_change_placement_and_resources() {
    let mut old = job(json!({"suspend": true}));
    let change = |j: &mut Value| {
        let pod = &mut j["spec"]["template"]["spec"];
        pod["nodeSelector"] = json!({"zone": "a"});
        pod["affinity"] = json!({"nodeAffinity": {}});
        pod["containers"][0]["resources"] = json!({"requests": {"cpu": "1"}});
    };
    check_update(&old, change, &[]);
    check_update(
        &old,
        |j| j["spec"]["template"]["spec"]["containers"][0]["image"] = json!("j"),
        &["spec.template.spec: field is immutable"],
    );
    old["status"] = json!({"startTime": "2026-01-01T00:00:00Z", "active": 1});
    check_update(&old, change, &["spec.template: field is immutable"]);
}

#[test]
fn the_table_shows_job_progress() {
    let mut job = job(json!({"completions": 3}));
    let row = |job: &Value| with(|cx| Jobs.cells(cx, job));
    assert_eq!(row(&job)[..5], [json!("pi"), json!("Running"), json!("0/3"), json!(""), json!("10m")]);
    job["status"] = json!({"succeeded": 3, "startTime": "2026-01-01T00:50:00Z", "completionTime": "2026-01-01T00:50:42Z",
        "conditions": [{"type": "SuccessCriteriaMet", "status": "True"}, {"type": "Complete", "status": "True"}]});
    assert_eq!(row(&job)[1..4], [json!("Complete"), json!("3/3"), json!("42s")]);
    assert_eq!(row(&job)[5..], [json!("a"), json!("i"), json!("batch.kubernetes.io/controller-uid=u-1")]);
    assert_eq!(Jobs.columns().len(), row(&job).len());
    let field = &Jobs.selectable_fields()[0];
    assert_eq!((field.value(&job), field.value(&json!({}))), ("3".to_owned(), "0".to_owned()));
}

#[track_caller]
fn check_status(old: &Value, status: Value, expected: &[&str]) {
    let mut new = old.clone();
    new["status"] = status;
    assert_eq!(words(&with(|cx| Jobs.validate_status_update(cx, &new, old))), expected);
}

#[test]
fn status_invariants_are_enforced() {
    let condition = |kind: &str| json!({"type": kind, "status": "True"});
    let mut old = job(json!({}));
    let start = "2026-01-01T00:00:00Z";
    check_status(&old, json!({"startTime": start, "active": 1, "ready": 1}), &[]);
    check_status(
        &old,
        json!({"ready": 1, "completedIndexes": "0", "failedIndexes": ""}),
        &[
            "status.completedIndexes: Invalid value: \"0\": cannot set non-empty completedIndexes when non-indexed completion mode",
            "status.failedIndexes: Invalid value: \"\": cannot set non-null failedIndexes when backoffLimitPerIndex is null",
            "status.ready: Invalid value: 1: cannot set more ready pods than active",
        ],
    );
    check_status(
        &old,
        json!({"conditions": [condition("Complete")], "active": 1}),
        &[
            "status.conditions: Invalid value: cannot set Complete=True condition without the SuccessCriteriaMet=true condition",
            "status.completionTime: Required value: completionTime is required for Complete jobs",
            "status.active: Invalid value: 1: active>0 is invalid for finished job",
            "status.startTime: Required value: startTime is required for finished job",
        ],
    );
    old["status"] = json!({"startTime": start, "failed": 2, "conditions": [condition("FailureTarget"), condition("Failed")]});
    check_status(
        &old,
        json!({"startTime": "2026-01-01T00:00:01Z", "failed": 1, "conditions": []}),
        &[
            "status.conditions: Invalid value: cannot disable the terminal Failed=True condition",
            "status.conditions: Invalid value: cannot disable the terminal FailureTarget=True condition",
            "status.startTime: Invalid value: \"2026-01-01T00:00:01Z\": field is immutable for unsuspended job once set",
            "status.failed: Invalid value: 1: cannot decrease the failed counter",
        ],
    );
}

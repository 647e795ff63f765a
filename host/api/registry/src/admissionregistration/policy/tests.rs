use crate::{Context, find};
use orlop_apimachinery::UserInfo;
use serde_json::{Value, json};

/// Defaults an object and compares its validation errors.
#[track_caller]
fn check(resource: &str, object: Value, wanted: &[&str]) {
    let row = find("admissionregistration.k8s.io", "v1", resource).unwrap();
    let (mut object, user) = (object, UserInfo::default());
    row.strategy.default(&mut object);
    let cx = Context { now: jiff::Timestamp::UNIX_EPOCH, user: &user, random: 0 };
    let errors = row.strategy.validate(&cx, &object);
    let told: Vec<String> =
        errors.iter().map(|error| format!("{}: {}", error.field, error.message)).collect();
    assert_eq!(told, wanted);
}

fn rules() -> Value {
    json!({"resourceRules": [{"apiGroups": ["apps"], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["deployments"]}]})
}

#[test]
fn validating_policies_are_validated() {
    let policy = |spec: Value| json!({"metadata": {"name": "p.example.com"}, "spec": spec});
    let good = json!({"matchConstraints": rules(), "paramKind": {"apiVersion": "v1", "kind": "ConfigMap"},
        "variables": [{"name": "n", "expression": "object.spec.replicas"}, {"name": "m", "expression": "true"},
            {"name": "m", "expression": "variables.n > 1"}],
        "matchConditions": [{"name": "c", "expression": "variables.m"}],
        "validations": [{"expression": "variables.n <=\n int(params.data.most)", "messageExpression": "'at most ' + params.data.most"}],
        "auditAnnotations": [{"key": "k", "valueExpression": "string(variables.n)"}]});
    check("validatingadmissionpolicies", policy(good), &[]);
    check(
        "validatingadmissionpolicies",
        policy(json!({"matchConstraints": {}})),
        &[
            "spec.matchConstraints.resourceRules: Required value",
            "spec.validations: Required value: validations or auditAnnotations must contain at least one item",
            "spec.auditAnnotations: Required value: validations or auditAnnotations must contain at least one item",
        ],
    );
    let bad = json!({"matchConstraints": rules(), "variables": [{"name": "1", "expression": "true"}],
        "validations": [{"expression": "1", "reason": "Gone", "message": "a\nb", "messageExpression": "authorizer"}]});
    check(
        "validatingadmissionpolicies",
        policy(bad),
        &[
            "spec.variables[0].name: Invalid value: \"1\": must be a valid CEL identifier",
            "spec.validations[0].expression: Invalid value: \"1\": must evaluate to bool but got int",
            "spec.validations[0].message: Invalid value: \"a\\nb\": must not contain line breaks",
            "spec.validations[0].messageExpression: Invalid value: \"authorizer\": compilation failed: ERROR: <input>:1:1: undeclared reference to 'authorizer' (in container '')\n | authorizer\n | ^",
            "spec.validations[0].reason: Unsupported value: \"Gone\": supported values: \"Forbidden\", \"Invalid\", \"RequestEntityTooLarge\", \"Unauthorized\"",
        ],
    );
}

#[test]
fn mutating_policies_are_validated() {
    let policy = |mutations: Value| {
        json!({"metadata": {"name": "p"},
            "spec": {"matchConstraints": rules(), "reinvocationPolicy": "Never", "mutations": mutations}})
    };
    let apply = |source: &str| json!({"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": source}});
    let patch = json!({"patchType": "JSONPatch", "jsonPatch": {"expression": "[JSONPatch{op: 'remove', path: '/a'}]"}});
    let good = json!([apply("Object{spec: Object.spec{replicas: 1}}"), patch]);
    check("mutatingadmissionpolicies", policy(good), &[]);
    check(
        "mutatingadmissionpolicies",
        policy(json!([apply("{'a': 1}"), {"patchType": "JSONPatch"}])),
        &[
            "spec.mutations[0].applyConfiguration.expression: Invalid value: \"{'a': 1}\": must evaluate to Object but got map(string, int)",
            "spec.mutations[1].jsonPatch: Required value: must be specified when patchType is JSONPatch",
        ],
    );
}

#[test]
fn bindings_are_checked() {
    let binding = |spec: Value| json!({"metadata": {"name": "b"}, "spec": spec});
    let good = json!({"policyName": "p", "validationActions": ["Deny"],
        "paramRef": {"name": "x", "parameterNotFoundAction": "Deny"}, "matchResources": {"namespaceSelector": {}}});
    check("validatingadmissionpolicybindings", binding(good), &[]);
    check(
        "validatingadmissionpolicybindings",
        binding(json!({"validationActions": ["Deny", "Deny"], "paramRef": {}})),
        &[
            "spec.policyName: Required value",
            "spec.paramRef: Required value: one of name or selector must be specified",
            "spec.paramRef.parameterNotFoundAction: Required value",
            "spec.validationActions[1]: Duplicate value: \"Deny\"",
        ],
    );
    check("mutatingadmissionpolicybindings", binding(json!({"policyName": "p"})), &[]);
}

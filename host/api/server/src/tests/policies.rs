//! CEL admission policies and validation rules, and their error messages.

use super::crds::{CRDS, until};
use super::*;

const GROUP: &str = "/apis/admissionregistration.k8s.io/v1";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";
const MAPS: &str = "/api/v1/namespaces/default/configmaps";

/// Stores an object and waits until it has taken effect.
async fn put_and_wait(f: &Fixture, resource: &str, name: &str, spec: Value) {
    let object = json!({"metadata": {"name": name}, "spec": spec});
    let made = f.post(&format!("{GROUP}/{resource}"), &object).await.ok();
    let revision = made["metadata"]["resourceVersion"].as_str().unwrap().parse().unwrap();
    assert!(f.server.cache.wait_for(revision).await);
}

fn rules(group: &str, resource: &str) -> Value {
    json!({"resourceRules": [{"apiGroups": [group], "apiVersions": ["v1"],
        "operations": ["CREATE", "UPDATE"], "resources": [resource]}]})
}

/// Stores a validating policy and binds it.
async fn check(f: &Fixture, name: &str, spec: Value, binding: Value) {
    put_and_wait(f, "validatingadmissionpolicies", name, spec).await;
    let mut binding = binding;
    binding["policyName"] = name.into();
    put_and_wait(f, "validatingadmissionpolicybindings", name, binding).await;
}

fn with_replicas(name: &str, replicas: i64) -> Value {
    let mut object = deployment(name);
    object["spec"]["replicas"] = replicas.into();
    object
}

#[test]
fn a_policy_for_either_resource_applies_to_a_binding() {
    run(async {
        let f = start().await;
        for (name, resource) in [("a", "bindings"), ("b", "pods/binding")] {
            let validation = json!({"expression": format!("request.name != '{name}'")});
            let spec = json!({"matchConstraints": rules("", resource), "validations": [validation]});
            check(&f, name, spec, json!({"validationActions": ["Deny"]})).await;
        }

        for (name, code) in [("a", 422), ("b", 422), ("c", 201)] {
            f.post(PODS, &pod(name)).await.ok();
            let binding = json!({"metadata": {"name": name}, "target": {"name": "n1"}});
            assert_eq!(f.post("/api/v1/namespaces/default/bindings", &binding).await.code, code, "{name}");
        }
    });
}

#[test]
fn a_policy_checks_what_it_is_bound_to() {
    run(async {
        let f = start().await;
        let spec = json!({"matchConstraints": rules("apps", "deployments"),
            "variables": [{"name": "n", "expression": "object.spec.replicas"}],
            "matchConditions": [{"name": "not-free", "expression": "!request.name.startsWith('free')"}],
            "validations": [
                {"expression": "variables.n > 1", "message": "wants more than one"},
                {"expression": "variables.n < 5", "reason": "Forbidden",
                    "messageExpression": "'at most 4 in ' + namespaceObject.metadata.name + ', not ' + string(variables.n)"}]});
        put_and_wait(&f, "validatingadmissionpolicies", "count", spec).await;
        // A policy has no effect until it is bound.
        f.post(DEPLOYMENTS, &with_replicas("before", 1)).await.ok();
        let binding = json!({"policyName": "count", "validationActions": ["Deny"],
            "matchResources": {"objectSelector": {"matchLabels": {"checked": "yes"}}}});
        put_and_wait(&f, "validatingadmissionpolicybindings", "b", binding).await;
        f.post(DEPLOYMENTS, &with_replicas("unlabelled", 1)).await.ok();
        let labelled = |name: &str, replicas| {
            let mut object = with_replicas(name, replicas);
            object["metadata"]["labels"] = json!({"checked": "yes"});
            object
        };
        f.post(DEPLOYMENTS, &labelled("good", 2)).await.ok();
        f.post(DEPLOYMENTS, &labelled("free", 1)).await.ok();
        let refused = f.post(DEPLOYMENTS, &labelled("bad", 1)).await;
        assert_eq!(refused.body["reason"], "Invalid");
        assert_eq!(
            refused.refused(422),
            "deployments.apps \"bad\" is forbidden: ValidatingAdmissionPolicy 'count' with binding 'b' denied request: wants more than one"
        );
        let refused = f
            .patch(&format!("{DEPLOYMENTS}/good"), "merge-patch+json", &json!({"spec": {"replicas": 9}}))
            .await;
        assert!(refused.refused(403).ends_with("denied request: at most 4 in default, not 9"));
        f.delete(&format!("{GROUP}/validatingadmissionpolicybindings/b"), None).await.ok();
        let gone = f.get(&format!("{GROUP}/validatingadmissionpolicies/count")).await.ok();
        assert_eq!(gone["spec"]["failurePolicy"], "Fail");
        f.post(DEPLOYMENTS, &labelled("bad", 1)).await.ok();
    });
}

#[test]
fn parameters_come_from_objects_that_the_binding_names() {
    run(async {
        let f = start().await;
        let spec = json!({"matchConstraints": rules("apps", "deployments"),
            "paramKind": {"apiVersion": "v1", "kind": "ConfigMap"},
            "validations": [{"expression": "object.spec.replicas <= int(params.data.k)"}]});
        let binding = json!({"validationActions": ["Deny"],
            "paramRef": {"name": "most", "parameterNotFoundAction": "Deny"}});
        check(&f, "most", spec.clone(), binding).await;
        let refused = f.post(DEPLOYMENTS, &with_replicas("a", 1)).await.refused(422);
        assert!(
            refused.ends_with("no params found for policy binding with `Deny` parameterNotFoundAction"),
            "{refused}"
        );
        f.post(MAPS, &config_map("most", json!({"kind": "limit"}), "3")).await.ok();
        f.post(DEPLOYMENTS, &with_replicas("a", 3)).await.ok();
        let refused = f.post(DEPLOYMENTS, &with_replicas("b", 4)).await.refused(422);
        assert!(
            refused.ends_with("failed expression: object.spec.replicas <= int(params.data.k)"),
            "{refused}"
        );
        // A selector matches several objects, and each of them applies.
        let binding = json!({"validationActions": ["Deny"],
            "paramRef": {"selector": {"matchLabels": {"kind": "limit"}}, "parameterNotFoundAction": "Allow"}});
        check(&f, "each", spec, binding).await;
        f.post(MAPS, &config_map("less", json!({"kind": "limit"}), "2")).await.ok();
        let refused = f.post(DEPLOYMENTS, &with_replicas("b", 3)).await.refused(422);
        assert!(refused.contains("'each' with binding 'each'"), "{refused}");
    });
}

#[test]
fn warnings_do_not_block_and_failures_follow_the_failure_policy() {
    run(async {
        let f = start().await;
        let rule = |source: &str, failure: &str| {
            json!({"matchConstraints": rules("", "configmaps"), "failurePolicy": failure,
                "validations": [{"expression": source, "message": "m"}],
                "auditAnnotations": [{"key": "k", "valueExpression": "'v'"}]})
        };
        let warn = json!({"validationActions": ["Warn", "Audit"]});
        check(&f, "warns", rule("object.data.k == 'x'", "Fail"), warn).await;
        let passed = f.post(MAPS, &config_map("a", json!({}), "1")).await;
        assert_eq!(
            passed.headers["warning"],
            "299 - \"Validation failed for ValidatingAdmissionPolicy 'warns' with binding 'warns': m\""
        );
        passed.ok();
        check(
            &f,
            "ignores",
            rule("object.data.none == 'x'", "Ignore"),
            json!({"validationActions": ["Deny"]}),
        )
        .await;
        f.post(MAPS, &config_map("b", json!({}), "x")).await.ok();
        check(&f, "fails", rule("object.data.none == 'x'", "Fail"), json!({"validationActions": ["Deny"]}))
            .await;
        let refused = f.post(MAPS, &config_map("c", json!({}), "x")).await.refused(422);
        assert!(
            refused.ends_with("expression 'object.data.none == 'x'' resulted in error: no such key: none"),
            "{refused}"
        );
    });
}

#[test]
fn expressions_can_call_the_authorizer() {
    run(async {
        let f = start().await;
        let spec = json!({"matchConstraints": rules("", "configmaps"), "validations": [
            {"expression": "authorizer.requestResource.check('bless').allowed()"},
            {"expression": "!authorizer.serviceAccount('default', 'nobody').group('').resource('secrets').check('get').allowed()"}]});
        check(&f, "asks", spec, json!({"validationActions": ["Deny"]})).await;
        f.post(MAPS, &config_map("a", json!({}), "1")).await.ok();
    });
}

#[test]
fn the_status_reports_type_checking_warnings() {
    run(async {
        let f = start().await;
        let spec = json!({"matchConstraints": rules("apps", "deployments"), "validations": [
            {"expression": "object.spec.replicas > 1"}, {"expression": "object.spec.replicass > 1"}]});
        put_and_wait(&f, "validatingadmissionpolicies", "typo", spec).await;
        let polling = async {
            loop {
                let policy = f.get(&format!("{GROUP}/validatingadmissionpolicies/typo")).await.ok();
                if policy["status"]["observedGeneration"] == 1 {
                    return policy;
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        let policy = tokio::time::timeout(TIMEOUT, polling).await.unwrap();
        let warnings = policy["status"]["typeChecking"]["expressionWarnings"].as_array().unwrap();
        assert_eq!(warnings.len(), 1, "{warnings:?}");
        assert_eq!(warnings[0]["fieldRef"], "spec.validations[1].expression");
        let told = warnings[0]["warning"].as_str().unwrap();
        assert!(
            told.starts_with("apps/v1, Kind=Deployment: ERROR: <input>:1:12: undefined field 'replicass'"),
            "{told}"
        );
    });
}

#[test]
fn mutating_policies_change_objects_and_are_reinvoked() {
    run(async {
        let f = start().await;
        let policy = |again: &str, mutation: Value| json!({"matchConstraints": rules("apps", "deployments"), "reinvocationPolicy": again, "mutations": [mutation]});
        let apply = json!({"patchType": "ApplyConfiguration", "applyConfiguration": {"expression":
            "Object{metadata: Object.metadata{labels: Object.metadata.labels{seen: string(has(object.metadata.annotations))}}}"}});
        let patch = json!({"patchType": "JSONPatch", "jsonPatch": {"expression":
            "[JSONPatch{op: 'add', path: '/metadata/annotations', value: {'by': 'b'}}, JSONPatch{op: 'replace', path: '/spec/replicas', value: 2}]"}});
        for (name, again, mutation) in [("a", "IfNeeded", apply), ("b", "Never", patch)] {
            put_and_wait(&f, "mutatingadmissionpolicies", name, policy(again, mutation)).await;
            put_and_wait(&f, "mutatingadmissionpolicybindings", name, json!({"policyName": name})).await;
        }
        let made = f.post(DEPLOYMENTS, &with_replicas("x", 1)).await.ok();
        assert_eq!(made["metadata"]["annotations"], json!({"by": "b"}));
        assert_eq!(
            (&made["spec"]["replicas"], &made["metadata"]["labels"]["seen"]),
            (&json!(2), &json!("true"))
        );
        assert_eq!(made["spec"]["template"]["spec"]["containers"][0]["image"], "busybox");
        // Atomic values are not merged.
        let unit = json!({"patchType": "ApplyConfiguration", "applyConfiguration": {"expression":
            "Object{spec: Object.spec{selector: Object.spec.selector{matchLabels: {'a': 'b'}}}}"}});
        put_and_wait(&f, "mutatingadmissionpolicies", "c", policy("Never", unit)).await;
        put_and_wait(&f, "mutatingadmissionpolicybindings", "c", json!({"policyName": "c"})).await;
        let refused = f.post(DEPLOYMENTS, &with_replicas("y", 1)).await;
        let message = refused.body["message"].as_str().unwrap().to_owned();
        assert!(message.starts_with("policy 'c' with binding 'c' denied request: invalid ApplyConfiguration: may not mutate atomic"), "{message}");
    });
}

#[test]
fn crd_validation_rules_are_enforced() {
    run(async {
        let f = start().await;
        let definition = |rules: Value| {
            let spec = json!({"type": "object", "x-kubernetes-validations": rules,
                "properties": {"size": {"type": "integer"}, "least": {"type": "integer"}}});
            let schema = json!({"type": "object", "properties": {"spec": spec}});
            json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
                "metadata": {"name": "boxes.example.com"},
                "spec": {"group": "example.com", "scope": "Namespaced", "names": {"plural": "boxes", "kind": "Box"},
                    "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}}]}})
        };
        let refused = f.post(CRDS, &definition(json!([{"rule": "self.sice > 1"}]))).await.refused(422);
        assert!(
            refused.contains("compilation failed: ERROR: <input>:1:5: undefined field 'sice'"),
            "{refused}"
        );
        let rules = json!([{"rule": "self.size >= self.least", "messageExpression": "self.least > 1 ? 'not below the least' : 'too small'"},
            {"rule": "self.size >= oldSelf.size", "message": "never shrinks"}]);
        f.post(CRDS, &definition(rules)).await.ok();
        let boxes = "/apis/example.com/v1/namespaces/default/boxes";
        until(&f, boxes, 200).await;
        let one = |size: i64, least: i64| json!({"apiVersion": "example.com/v1", "kind": "Box", "metadata": {"name": "b"}, "spec": {"size": size, "least": least}});
        let refused = f.post(boxes, &one(1, 2)).await.refused(422);
        assert_eq!(refused, "Box.example.com \"b\" is invalid: spec: Invalid value: not below the least");
        f.post(boxes, &one(3, 2)).await.ok();
        let change = |spec: Value| json!({"spec": spec});
        let path = format!("{boxes}/b");
        let refused = f.patch(&path, "merge-patch+json", &change(json!({"size": 2}))).await.refused(422);
        assert!(refused.ends_with("spec: Invalid value: never shrinks"), "{refused}");
        f.patch(&path, "merge-patch+json", &change(json!({"size": 4}))).await.ok();
    });
}

const ROLES: &str = "/apis/rbac.authorization.k8s.io/v1/namespaces/default/roles";

/// Each expression is true in kube-apiserver 1.34.
#[test]
fn a_policy_sees_the_same_fields_as_in_kubernetes() {
    run(async {
        let f = start().await;
        f.post(ROLES, &json!({"metadata": {"name": "parameter"}})).await.ok();
        let validations = [
            "object.rules == null && params.rules == null",
            "oldObject == null ||\n oldObject.rules == null",
            "oldObject.?metadata.resourceVersion == object.metadata.?resourceVersion",
            "!has(object.metadata.generateName)",
            "has(request.__namespace__) && !has(request.subResource)",
            "request.?subResource.orValue('none') == 'none'",
        ];
        let spec = json!({"matchConstraints": rules("rbac.authorization.k8s.io", "roles"),
            "paramKind": {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "Role"},
            "validations": validations.map(|source| json!({"expression": source}))});
        let binding = json!({"validationActions": ["Deny"],
            "paramRef": {"name": "parameter", "parameterNotFoundAction": "Deny"}});
        check(&f, "fields", spec, binding).await;

        let role = format!("{ROLES}/r");
        f.post(ROLES, &json!({"metadata": {"name": "r", "generateName": ""}})).await.ok();
        f.patch(&role, "merge-patch+json", &json!({"metadata": {"labels": {"a": "b"}}})).await.ok();

        let rule = json!({"rules": [{"apiGroups": [""], "resources": ["pods"], "verbs": ["get"]}]});
        let refused = f.patch(&role, "merge-patch+json", &rule).await.refused(422);
        assert!(refused.ends_with(validations[0]), "{refused}");
    });
}

#[test]
fn selecting_an_empty_field_of_the_request_is_an_error() {
    run(async {
        let f = start().await;
        let roles = "/apis/rbac.authorization.k8s.io/v1/clusterroles";
        // A certificate would give the user an extra attribute.
        let jane = [
            ("impersonate-user", "jane"),
            ("impersonate-group", "system:masters"),
            ("content-type", "application/json"),
        ];

        for (field, optional) in [
            ("subResource", "request.?subResource.orValue('') == ''"),
            ("requestSubResource", "request.?requestSubResource.orValue('') == ''"),
            ("namespace", "request.?namespace.orValue('') == ''"),
            ("userInfo.uid", "request.userInfo.?uid.orValue('') == ''"),
            ("userInfo.extra", "!('scope' in request.userInfo.?extra.orValue({}))"),
        ] {
            let key = field.rsplit('.').next().unwrap();
            let name = key.to_lowercase();
            let spec = json!({"matchConstraints": rules("rbac.authorization.k8s.io", "clusterroles"),
                "matchConditions": [{"name": "own", "expression": format!("request.name == '{name}'")}],
                "validations": [{"expression": optional}, {"expression": format!("size(request.{field}) == 0")}]});
            check(&f, &name, spec, json!({"validationActions": ["Deny"]})).await;

            let role = json!({"metadata": {"name": name}});
            let refused = f.call(Caller::Admin, "POST", roles, &jane, role.to_string()).await.refused(422);
            let expected = format!("'size(request.{field}) == 0' resulted in error: no such key: {key}");
            assert!(refused.ends_with(&expected), "{refused}");
        }
    });
}

#[test]
fn a_policy_with_an_unknown_kind_of_parameter_denies() {
    run(async {
        let f = start().await;
        let spec = json!({"matchConstraints": rules("", "configmaps"), "validations": [{"expression": "true"}],
            "paramKind": {"apiVersion": "example.com/v1", "kind": "Limit"}});
        check(&f, "p", spec, json!({"validationActions": ["Deny"]})).await;
        assert_eq!(
            f.post(MAPS, &config_map("a", json!({}), "1")).await.refused(422),
            "configmaps \"a\" is forbidden: ValidatingAdmissionPolicy 'p' denied request: failed to configure policy: \
             failed to find resource referenced by paramKind: 'example.com/v1, Kind=Limit'"
        );
    });
}

#[test]
fn the_unset_fields_that_a_mutation_sees_are_not_a_change() {
    run(async {
        let f = start().await;
        let mut object = deployment("x");
        object["spec"]["template"]["spec"]["volumes"] = json!([{"name": "v", "projected": {}}]);
        let made = f.post(DEPLOYMENTS, &object).await.ok();

        let source = "[JSONPatch{op: 'add', path: '/metadata/annotations', \
            value: {'null': string(object.spec.template.spec.volumes[0].projected.sources == null)}}]";
        let spec = json!({"matchConstraints": rules("apps", "deployments"), "reinvocationPolicy": "Never",
            "mutations": [{"patchType": "JSONPatch", "jsonPatch": {"expression": source}}]});
        put_and_wait(&f, "mutatingadmissionpolicies", "p", spec).await;
        put_and_wait(&f, "mutatingadmissionpolicybindings", "p", json!({"policyName": "p"})).await;

        let path = format!("{DEPLOYMENTS}/x");
        let first = f.patch(&path, "merge-patch+json", &json!({})).await.ok();
        assert_eq!(first["metadata"]["annotations"], json!({"null": "true"}));
        assert_eq!(first["spec"], made["spec"]);
        let second = f.patch(&path, "merge-patch+json", &json!({})).await.ok();
        assert_eq!(second["metadata"]["resourceVersion"], first["metadata"]["resourceVersion"]);
    });
}

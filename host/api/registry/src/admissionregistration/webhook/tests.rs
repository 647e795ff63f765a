use super::super::mutatingwebhookconfigurations::MutatingWebhookConfigurations;
use crate::{Context, Strategy};
use orlop_apimachinery::UserInfo;
use serde_json::{Value, json};

fn hook() -> Value {
    json!({"name": "a.b.c", "sideEffects": "None", "admissionReviewVersions": ["v1"],
        "clientConfig": {"service": {"namespace": "n", "name": "s", "path": "/check"}},
        "rules": [{"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"]}]})
}

#[track_caller]
fn check(change: impl FnOnce(&mut Value), expected: &[&str]) {
    let mut one = hook();
    change(&mut one);
    let mut object = json!({"metadata": {"name": "x"}, "webhooks": [one]});
    MutatingWebhookConfigurations.default(&mut object);
    let user = UserInfo::master("admin");
    let cx = Context { now: jiff::Timestamp::UNIX_EPOCH, user: &user, random: 0 };
    let found = MutatingWebhookConfigurations.validate(&cx, &object);
    let found: Vec<String> = found.iter().map(|f| format!("{}: {}", f.field, f.message)).collect();
    assert_eq!(found, expected);
}

#[test]
fn omitted_fields_get_upstream_defaults() {
    let mut object = json!({"metadata": {"name": "x"}, "webhooks": [hook()]});
    MutatingWebhookConfigurations.default(&mut object);
    let made = &object["webhooks"][0];
    let expected = json!(["Fail", "Equivalent", 10, {}, {}, "Never", "*", 443]);
    let found = json!([
        made["failurePolicy"],
        made["matchPolicy"],
        made["timeoutSeconds"],
        made["namespaceSelector"],
        made["objectSelector"],
        made["reinvocationPolicy"],
        made["rules"][0]["scope"],
        made["clientConfig"]["service"]["port"],
    ]);
    assert_eq!(found, expected);
}

#[test]
fn error_messages_match_upstream() {
    check(|_| (), &[]);
    check(
        |hook| hook["name"] = "short".into(),
        &[
            "webhooks[0].name: Invalid value: \"short\": should be a domain with at least three segments separated by dots",
        ],
    );
    check(
        |hook| hook["sideEffects"] = "Some".into(),
        &[
            "webhooks[0].sideEffects: Unsupported value: \"Some\": supported values: \"None\", \"NoneOnDryRun\"",
        ],
    );
    check(
        |hook| hook["timeoutSeconds"] = 31.into(),
        &[
            "webhooks[0].timeoutSeconds: Invalid value: 31: the timeout value must be between 1 and 30 seconds",
        ],
    );
    check(
        |hook| hook["admissionReviewVersions"] = json!(["v2"]),
        &[
            "webhooks[0].admissionReviewVersions: Invalid value: [\"v2\"]: must include at least one of v1, v1beta1",
        ],
    );
    check(
        |hook| hook["rules"][0]["resources"] = json!(["pods/*", "pods/exec"]),
        &[
            "webhooks[0].rules[0].resources[1]: Invalid value: \"pods/exec\": if 'pods/*' is present, must not specify pods/exec",
        ],
    );
    check(
        |hook| hook["rules"][0]["resources"] = json!(["*", "pods"]),
        &[
            "webhooks[0].rules[0].resources: Invalid value: [\"*\",\"pods\"]: if '*' is present, must not specify other resources without subresources",
        ],
    );
    check(
        |hook| hook["rules"][0]["operations"] = json!(["create"]),
        &[
            "webhooks[0].rules[0].operations[0]: Unsupported value: \"create\": supported values: \"*\", \"CONNECT\", \"CREATE\", \"DELETE\", \"UPDATE\"",
        ],
    );
}

#[test]
fn conditions_are_compiled_before_they_are_stored() {
    let conditions = |conditions: Value| move |hook: &mut Value| hook["matchConditions"] = conditions;
    let good = json!([{"name": "a", "expression": "authorizer.requestResource.check('x').allowed() && request.name != object.x"}]);
    check(conditions(good), &[]);
    check(
        conditions(
            json!([{"name": "a", "expression": "object.x"}, {"name": "a", "expression": "params.x == 1"}]),
        ),
        &[
            "webhooks[0].matchConditions[0].expression: Invalid value: \"object.x\": must evaluate to bool but got dyn",
            "webhooks[0].matchConditions[1].expression: Invalid value: \"params.x == 1\": compilation failed: ERROR: <input>:1:1: undeclared reference to 'params' (in container '')\n | params.x == 1\n | ^",
            "webhooks[0].matchConditions[1].name: Duplicate value: \"a\"",
        ],
    );
}

#[test]
fn a_webhook_has_either_a_url_or_a_service() {
    let url = |url: &str| {
        let config = json!({"url": url});
        move |hook: &mut Value| hook["clientConfig"] = config
    };
    check(url("https://hooks.example:8443/a"), &[]);
    check(url("https://[::1]:8443"), &[]);
    check(
        |hook| hook["clientConfig"] = json!({}),
        &["webhooks[0].clientConfig: Required value: exactly one of url or service is required"],
    );
    check(
        url("http://hooks.example"),
        &[
            "webhooks[0].clientConfig.url: Invalid value: \"http\": 'https' is the only allowed URL scheme; desired format: https://host[/path]",
        ],
    );
    check(
        url("https://a:b@hooks.example/x?y=z#f"),
        &[
            "webhooks[0].clientConfig.url: Invalid value: \"a:b\": user information is not permitted in the URL",
            "webhooks[0].clientConfig.url: Invalid value: \"f\": fragments are not permitted in the URL",
            "webhooks[0].clientConfig.url: Invalid value: \"y=z\": query parameters are not permitted in the URL",
        ],
    );
    check(
        url("https:///x"),
        &[
            "webhooks[0].clientConfig.url: Invalid value: \"\": host must be provided; desired format: https://host[/path]",
        ],
    );
    check(
        |hook| hook["clientConfig"]["service"] = json!({"name": "s", "namespace": "n", "path": "/a//b"}),
        &["webhooks[0].clientConfig.service.path: Invalid value: \"/a//b\": segment[1] may not be empty"],
    );
}

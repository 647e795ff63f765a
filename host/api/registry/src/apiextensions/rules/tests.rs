use super::{Validator, errors};
use orlop_apimachinery::field::Path;
use serde_json::{Value, json};

fn told(errors: &[orlop_apimachinery::status::Cause]) -> Vec<String> {
    errors.iter().map(|violation| format!("{}: {}", violation.field, violation.message)).collect()
}

#[track_caller]
fn refused(schema: &Value, wanted: &[&str]) {
    let mut out = Vec::new();
    errors(schema, &Path::new("schema"), &mut out);
    let told = told(&out);
    assert_eq!(told.len(), wanted.len(), "{told:#?}");
    for (told, wanted) in told.iter().zip(wanted) {
        assert!(told.contains(wanted), "{told}\n{wanted}");
    }
}

fn schema(rules: Value, properties: Value) -> Value {
    json!({"type": "object", "x-kubernetes-validations": rules, "properties": properties})
}

#[test]
fn invalid_rules_are_rejected() {
    let number = json!({"n": {"type": "integer"}});
    refused(&schema(json!([{"rule": "self.n > 1 && self.metadata.name != 'x'"}]), number.clone()), &[]);
    refused(
        &schema(
            json!([{"rule": "self.m > 1"}, {"rule": "self.n"}, {"rule": "true", "optionalOldSelf": true},
                {"rule": "true", "messageExpression": "1"}]),
            number.clone(),
        ),
        &[
            "schema.x-kubernetes-validations[0].rule: Invalid value: {\"rule\":\"self.m > 1\"}: compilation failed: ERROR: <input>:1:5: undefined field 'm'",
            "cel expression must evaluate to a bool",
            "schema.x-kubernetes-validations[2].optionalOldSelf: Invalid value: true: may not be set if oldSelf is not used in rule",
            "messageExpression must evaluate to a string",
        ],
    );
    refused(
        &schema(json!([{"rule": " "}, {"rule": "true", "reason": "X", "fieldPath": ".x"}]), number),
        &[
            "rule: Required value: rule is not specified",
            "reason: Unsupported value",
            "fieldPath: Invalid value: \".x\": must be a valid path",
        ],
    );
}

#[test]
fn expensive_rules_are_rejected() {
    let list = |more: Value| {
        let mut list = json!({"type": "array", "items": {"type": "string"}});
        list.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        json!({"list": list})
    };
    let rule = json!([{"rule": "self.list.all(x, self.list.all(y, x == y || x != y))"}]);
    refused(
        &schema(rule.clone(), list(json!({}))),
        &[
            "schema.x-kubernetes-validations[0].rule: Forbidden: estimated rule cost exceeds budget by factor of more than 100x (try simplifying",
            "contributed to estimated rule cost total exceeding cost limit for entire OpenAPIv3 schema",
            "schema: Forbidden: x-kubernetes-validations estimated rule cost total for entire OpenAPIv3 schema exceeds budget",
        ],
    );
    let bounded = json!({"maxItems": 10, "items": {"type": "string", "maxLength": 10}});
    refused(&schema(rule, list(bounded)), &[]);
}

#[test]
fn old_self_needs_correlatable_values() {
    let rule = json!([{"rule": "self.n >= oldSelf.n"}]);
    let item = schema(rule, json!({"n": {"type": "integer"}, "id": {"type": "string"}}));
    let list = |more: Value| {
        let mut list = json!({"type": "array", "maxItems": 5, "items": item});
        list.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        schema(json!([]), json!({"list": list}))
    };
    refused(
        &list(json!({})),
        &[
            "oldSelf cannot be used on the uncorrelatable portion of the schema within schema.properties[list]",
        ],
    );
    let keyed = list(json!({"x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["id"]}));
    refused(&keyed, &[]);
    let validator = Validator::new(&keyed).unwrap();
    let old = json!({"list": [{"id": "a", "n": 1}, {"id": "b", "n": 5}]});
    let good = json!({"list": [{"id": "b", "n": 6}, {"id": "c", "n": 0}]});
    assert_eq!(told(&validator.validate(&good, Some(&old))), Vec::<String>::new());
    let bad = json!({"list": [{"id": "b", "n": 4}]});
    let wanted = ["list[0]: Invalid value: failed rule: self.n >= oldSelf.n"];
    assert_eq!(told(&validator.validate(&bad, Some(&old))), wanted);
    assert_eq!(told(&validator.validate(&bad, None)), Vec::<String>::new());
}

#[test]
fn a_failed_rule_reports_its_message() {
    let rules = json!([
        {"rule": "self.a <= self.b", "message": "a must not be above b", "fieldPath": ".a", "reason": "FieldValueForbidden"},
        {"rule": "self.a != 9", "messageExpression": "'a is ' + string(self.a)"},
        {"rule": "self.list[0] == 'x'", "message": "needs x"}]);
    let properties = json!({"a": {"type": "integer"}, "b": {"type": "integer"},
        "list": {"type": "array", "items": {"type": "string"}}});
    let inner = schema(rules, properties);
    let validator = Validator::new(&schema(json!([]), json!({"spec": inner}))).unwrap();
    let object = |a: i64| json!({"spec": {"a": a, "b": 5, "list": []}});
    let told_of = |new: &Value, old: Option<&Value>| told(&validator.validate(new, old));
    assert_eq!(
        told_of(&object(9), None),
        [
            "spec.a: Forbidden: a must not be above b",
            "spec: Invalid value: a is 9",
            "spec: Invalid value: \"object\": index out of bounds: 0 evaluating rule: needs x",
        ]
    );
    // An unchanged invalid value does not block a change to another field.
    let renamed = json!({"spec": {"a": 9, "b": 5, "list": ["x"]}, "metadata": {"labels": {"a": "b"}}});
    let before = json!({"spec": {"a": 9, "b": 5, "list": ["x"]}});
    assert_eq!(told_of(&renamed, Some(&before)), Vec::<String>::new());
    assert_eq!(told_of(&renamed, Some(&object(8))).len(), 2);
}

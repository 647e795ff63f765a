use super::{flow_schemas, flowschemas, priority_levels, prioritylevelconfigurations};
use crate::{Strategy, at};
use serde_json::{Value, json};

fn found(errors: Vec<orlop_apimachinery::status::Cause>) -> Vec<String> {
    errors.iter().map(|cause| format!("{}: {}", cause.field, cause.message)).collect()
}

#[test]
fn the_defaults_are_valid_and_complete() {
    for mut schema in flow_schemas() {
        let before = schema.clone();
        flowschemas::FlowSchemas.default(&mut schema);
        assert_eq!(schema, before);
        assert_eq!(found(flowschemas::errors(&schema)), [""; 0]);
        let level = at(&schema, &["spec", "priorityLevelConfiguration", "name"]).unwrap();
        assert!(priority_levels().iter().any(|known| known["metadata"]["name"] == *level), "{level}");
    }
    for mut level in priority_levels() {
        let before = level.clone();
        prioritylevelconfigurations::PriorityLevelConfigurations.default(&mut level);
        assert_eq!(level, before);
        assert_eq!(found(prioritylevelconfigurations::errors(&level)), [""; 0]);
    }
}

#[test]
fn flow_schema_errors_match_upstream() {
    let errors = |change: fn(&mut Value)| {
        let mut schema = flow_schemas().remove(2);
        schema["metadata"]["name"] = "mine".into();
        change(&mut schema["spec"]);
        found(flowschemas::errors(&schema))
    };
    assert_eq!(
        errors(|spec| spec["matchingPrecedence"] = 1.into()),
        [
            "spec.matchingPrecedence: Invalid value: 1: only the schema named 'exempt' may have matchingPrecedence 1"
        ]
    );
    assert_eq!(
        errors(|spec| spec["rules"][0]["subjects"] = json!([{"kind": "User", "group": {"name": "g"}}])),
        [
            "spec.rules[0].subjects[0].user: Required value: user is required when subject kind is 'User'",
            "spec.rules[0].subjects[0].group: Forbidden: group is forbidden when subject kind is not 'Group'",
        ]
    );
    assert_eq!(
        errors(
            |spec| spec["rules"][0]["nonResourceRules"][0]["nonResourceURLs"] = json!(["a", "/b/*", "/c*"])
        ),
        [
            "spec.rules[0].nonResourceRules[0].nonResourceURLs[0]: Invalid value: \"a\": must start with slash",
            "spec.rules[0].nonResourceRules[0].nonResourceURLs[2]: Invalid value: \"/c*\": wildcard can only do suffix matching",
        ]
    );
    let mut fixed = flow_schemas().remove(0);
    fixed["spec"]["rules"][0]["subjects"][0]["group"]["name"] = "others".into();
    let reason = found(flowschemas::errors(&fixed));
    assert!(reason[0].ends_with("spec of 'exempt' must equal the fixed value"), "{reason:?}");
}

#[test]
fn a_hand_must_fit_into_the_hash() {
    let errors = |queues: i64, hand: i64| {
        let mut level = priority_levels().remove(2);
        level["spec"]["limited"]["limitResponse"]["queuing"] =
            json!({"queues": queues, "handSize": hand, "queueLengthLimit": 50});
        found(prioritylevelconfigurations::errors(&level))
    };
    assert_eq!(errors(512, 6), [""; 0]);
    let path = "spec.limited.limitResponse.queuing.handSize: Invalid value";
    assert_eq!(
        errors(512, 8),
        [format!(
            "{path}: 8: required entropy bits of deckSize 512 and handSize 8 should not be greater than 60"
        )]
    );
    assert_eq!(errors(4, 5), [format!("{path}: 5: should not be greater than queues (4)")]);
}

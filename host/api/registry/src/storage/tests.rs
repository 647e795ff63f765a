use super::*;
use crate::Context;
use orlop_apimachinery::UserInfo;
use serde_json::json;

fn with<T>(f: impl FnOnce(&Context<'_>) -> T) -> T {
    let user = UserInfo::master("admin");
    f(&Context { now: jiff::Timestamp::UNIX_EPOCH, user: &user, random: 0 })
}

fn words(errors: &[Cause]) -> Vec<String> {
    errors.iter().map(|f| format!("{}: {}", f.field, f.message)).collect()
}

#[test]
fn class_parameters_are_immutable() {
    let mut class = json!({"metadata": {"name": "fast"}, "provisioner": "x.io/p"});
    StorageClasses.default(&mut class);
    assert_eq!(class["reclaimPolicy"], "Delete");
    assert_eq!(class["volumeBindingMode"], "Immediate");
    assert_eq!(words(&with(|cx| StorageClasses.validate(cx, &class))), [""; 0]);
    let mut other = class.clone();
    other["parameters"] = json!({"type": "ssd"});
    other["volumeBindingMode"] = json!("WaitForFirstConsumer");
    assert_eq!(
        words(&with(|cx| StorageClasses.validate_update(cx, &other, &class))),
        [
            "parameters: Forbidden: updates to parameters are forbidden.",
            "volumeBindingMode: Invalid value: \"WaitForFirstConsumer\": field is immutable"
        ]
    );
    class["metadata"]["annotations"] = json!({"storageclass.kubernetes.io/is-default-class": "true"});
    assert_eq!(with(|cx| StorageClasses.cells(cx, &class))[0], "fast (default)");
}

#[test]
fn an_attachment_names_one_source() {
    let attachment = |source: Value| json!({"spec": {"attacher": "a", "nodeName": "n", "source": source}});
    assert_eq!(
        words(&with(|cx| Attachments.validate(cx, &attachment(json!({}))))),
        [
            "spec.source: Required value: must specify exactly one of inlineVolumeSpec and persistentVolumeName"
        ]
    );
    let named = attachment(json!({"persistentVolumeName": "v"}));
    assert_eq!(words(&with(|cx| Attachments.validate(cx, &named))), [""; 0]);
}

#[test]
fn driver_lifecycle_modes_are_immutable() {
    let driver = |spec: Value| {
        let mut driver = json!({"metadata": {"name": "d.example.com"}, "spec": spec});
        CsiDrivers.default(&mut driver);
        driver
    };
    let plain = driver(json!({}));
    assert_eq!(words(&with(|cx| CsiDrivers.validate(cx, &plain))), [""; 0]);
    let changed = driver(
        json!({"attachRequired": false, "podInfoOnMount": true, "volumeLifecycleModes": ["Ephemeral"]}),
    );
    assert_eq!(
        words(&with(|cx| CsiDrivers.validate_update(cx, &changed, &plain))),
        [
            "spec.attachedRequired: Invalid value: false: field is immutable",
            "spec.volumeLifecycleModes: Invalid value: [\"Ephemeral\"]: field is immutable"
        ]
    );
    let bad = driver(json!({"nodeAllocatableUpdatePeriodSeconds": 9, "serviceAccountTokenInSecrets": true}));
    assert_eq!(
        words(&with(|cx| CsiDrivers.validate(cx, &bad))),
        [
            "spec.nodeAllocatableUpdatePeriodSeconds: Invalid value: 9: must be greater than or equal to 10 seconds",
            "spec.serviceAccountTokenInSecrets: Invalid value: true: serviceAccountTokenInSecrets is set but no tokenRequests are specified"
        ]
    );
    let requests = json!([{"audience": "a", "expirationSeconds": 60}, {"audience": "a"}]);
    assert_eq!(
        words(&with(|cx| CsiDrivers.validate(cx, &driver(json!({"tokenRequests": requests}))))),
        [
            "spec.tokenRequests[0].expirationSeconds: Invalid value: 60: may not specify a duration less than 10 minutes",
            "spec.tokenRequests[1].audience: Duplicate value: \"a\""
        ]
    );
}

#[test]
fn parameter_size_is_limited() {
    let class = |parameters: Value| json!({"driverName": "d", "parameters": parameters});
    let long = "x".repeat(MAX_PARAMETER_BYTES);
    for (parameters, expected) in [
        (json!({"a": "b"}), vec![]),
        (json!({}), vec!["parameters: Required value: must contain at least one key/value pair"]),
        (json!({"a": long}), vec!["parameters: Too long: may not be more than 262144 bytes"]),
    ] {
        assert_eq!(words(&with(|cx| AttributesClasses.validate(cx, &class(parameters)))), expected);
    }
}

#[test]
fn the_drivers_of_a_node_have_unique_names() {
    let driver = json!({"name": "d", "nodeID": "n", "allocatable": {"count": -1}});
    let node = json!({"spec": {"drivers": [driver, {"name": "d", "nodeID": ""}]}});
    assert_eq!(
        words(&with(|cx| CsiNodes.validate(cx, &node))),
        [
            "spec.drivers[0].allocatable.count: Invalid value: -1: must be greater than or equal to 0",
            "spec.drivers[1].nodeID: Required value",
            "spec.drivers[1].name: Duplicate value: \"d\""
        ]
    );
    let shown = with(|cx| CsiNodes.cells(cx, &node));
    assert_eq!(shown[1], 2);
    let node = |id: &str, count: i64| json!({"spec": {"drivers": [{"name": "d", "nodeID": id, "allocatable": {"count": count}}]}});
    assert_eq!(words(&with(|cx| CsiNodes.validate_update(cx, &node("n", 2), &node("n", 1)))), [""; 0]);
    let changed = with(|cx| CsiNodes.validate_update(cx, &node("m", 1), &node("n", 1)));
    assert!(words(&changed)[0].starts_with("CSINodeDriver: Invalid value: "), "{changed:?}");
}

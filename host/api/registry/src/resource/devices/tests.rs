use super::*;
use crate::{constraints, schemas};
use orlop_apimachinery::UserInfo;

fn at_second<T>(second: i64, f: impl FnOnce(&Context<'_>) -> T) -> T {
    let user = UserInfo::master("admin");
    f(&Context { now: jiff::Timestamp::from_second(second).unwrap(), user: &user, random: 0 })
}

fn words(errors: &[Cause]) -> String {
    errors.iter().map(|f| format!("{}: {}", f.field, f.message)).collect::<Vec<_>>().join("\n")
}

fn violations(kind: &str, new: &Value, old: Option<&Value>) -> String {
    let (group, mut errors) = (if kind == "Pod" { "core" } else { "resource" }, Vec::new());
    constraints::check(schemas().by_name(&format!("api.{group}.v1.{kind}")).unwrap(), new, old, &mut errors);
    words(&errors)
}

fn claim(requests: Value) -> Value {
    let mut claim = json!({"metadata": {"name": "c"}, "spec": {"devices": {"requests": requests}}});
    ResourceClaims.default(&mut claim);
    claim
}

#[test]
fn a_request_defaults_to_one_device() {
    let claim = claim(json!([{"name": "gpu", "exactly": {"deviceClassName": "gpu.example.com"}}]));
    let exactly = &claim["spec"]["devices"]["requests"][0]["exactly"];
    assert_eq!((&exactly["allocationMode"], &exactly["count"]), (&json!("ExactCount"), &json!(1)));
    assert_eq!(violations("ResourceClaim", &claim, None), "");
}

#[test]
fn invalid_fields_are_named() {
    let costly = (0..4).fold("true".to_owned(), |body, _| format!("device.attributes.all(d, {body})"));
    let shared = |policy| json!({"allowMultipleAllocations": true, "capacity": {"m": {"value": "8", "requestPolicy": policy}}});
    let mapping = json!({"containerName": "c", "resourceName": "a.io/gpu", "requestName": "r"});
    let pod = |status| json!({"spec": {"containers": [{"name": "c"}]}, "status": status});
    for (kind, value, expected) in [
        (
            "CELDeviceSelector",
            json!({"expression": "device.x"}),
            "compilation failed: ERROR: <input>:1:7: undefined field",
        ),
        (
            "CELDeviceSelector",
            json!({"expression": costly}),
            "expression: Forbidden: too complex, exceeds cost limit",
        ),
        ("DeviceClaim", json!({"requests": [{"name": "a"}]}), "requests[0]: Required value: exactly one of"),
        ("DeviceClaim", json!({"requests": [{"name": "a"}, {"name": "a"}]}), "requests[1]: Duplicate"),
        ("DeviceClaim", json!({"config": [{"requests": ["a/b"]}]}), "config[0].requests[0]: Invalid"),
        ("DeviceClassSpec", json!({"extendedResourceName": "gpu"}), "valid extended resource name"),
        ("DeviceConstraint", json!({"matchAttribute": "numa"}), "a fully qualified name"),
        ("DeviceToleration", json!({"operator": "Exists", "value": "a"}), "must be empty"),
        ("OpaqueDeviceConfiguration", json!({"parameters": [1]}), "must be a valid JSON object"),
        ("ResourceSliceSpec", json!({}), "Required value: exactly one of `nodeName`"),
        ("ResourceSliceSpec", json!({"devices": [{"nodeName": "a"}]}), "can only be set if"),
        ("ResourceSliceSpec", json!({"devices": [{}], "sharedCounters": [{}]}), "only one of"),
        ("ResourceSliceSpec", json!({"devices": vec![json!({"taints": [{}]}); 65]}), "at most 64"),
        ("Device", json!({"attributes": {"a-b": {"int": 1}}}), "a valid C identifier"),
        ("Device", json!({"attributes": {"a": {"version": "1.0"}}}), "attributes[a].version: Invalid"),
        ("Device", json!({"bindingConditions": ["a"]}), "bindingFailureConditions are required"),
        ("Device", shared(json!({"default": "3", "validValues": ["2", "4"]})), "default value is not valid"),
        (
            "Device",
            shared(json!({"default": "2", "validRange": {"min": "1", "step": "2"}})),
            "not a multiple",
        ),
        (
            "Device",
            shared(json!({"default": "1", "validRange": {"min": "1", "step": "0"}})),
            "greater than zero",
        ),
        ("AllocatedDeviceStatus", json!({"shareID": "x"}), "RFC 4122"),
        ("AllocatedDeviceStatus", json!({"conditions": [{"type": "a"}]}), "conditions[0].reason: Required"),
        ("NetworkDeviceData", json!({"ips": ["10.0.0.1"]}), "CIDR form"),
        (
            "ResourceClaim",
            json!({"status": {"allocation": {"devices": {"results": [{}]}}}}),
            "results[0].request: Invalid",
        ),
        ("Pod", pod(json!({"resourceClaimStatuses": [{"name": "a"}]})), "`spec.resourceClaims`"),
        (
            "Pod",
            pod(json!({"extendedResourceClaimStatus": {"requestMappings": [mapping]}})),
            "[0].resourceName: Invalid",
        ),
        (
            "Pod",
            pod(
                json!({"containerStatuses": [{"name": "c", "allocatedResourcesStatus": [{"name": "claim:a"}]}]}),
            ),
            "resource claims",
        ),
    ] {
        let found = violations(kind, &value, None);
        assert!(found.contains(expected), "{kind} {value}: {found}");
    }
}

#[test]
fn a_class_with_a_stored_invalid_selector_can_be_updated() {
    let old = json!({"spec": {"selectors": [{"cel": {"expression": "?"}}]}});
    let mut new = old.clone();
    new["spec"]["extendedResourceName"] = "a.io/gpu".into();
    assert_eq!(violations("DeviceClass", &new, Some(&old)), "");
    new["spec"]["selectors"][0]["cel"]["expression"] = "??".into();
    assert_ne!(violations("DeviceClass", &new, Some(&old)), "");
}

#[test]
fn an_allocation_is_dated_immutable_and_required_for_reservations() {
    let update = |second, old: &Value, status: Value| {
        let mut new = json!({"metadata": {}, "status": status});
        at_second(second, |cx| ResourceClaims.prepare_for_status_update(cx, &mut new, old));
        let errors = words(&at_second(second, |cx| ResourceClaims.validate_status_update(cx, &new, old)));
        if errors.is_empty() { Ok(new) } else { Err(errors) }
    };
    let pending = claim(json!([]));
    let allocation = json!({"devices": {"results": [{"device": "a", "bindingConditions": ["ready"]}]}});
    let reserved = |uid: &str| json!({"allocation": allocation, "reservedFor": [{"uid": uid}]});
    assert!(
        update(0, &pending, json!({"reservedFor": [{}]})).unwrap_err().contains("`allocated` is not set")
    );
    let mut stored = update(1, &pending, reserved("a")).unwrap();
    assert_eq!(stored["status"]["allocation"]["allocationTimestamp"], "1970-01-01T00:00:01Z");
    assert_eq!(at_second(1, |cx| ResourceClaims.cells(cx, &stored))[1], "allocated,reserved");
    assert_eq!(update(2, &stored, reserved("a")).unwrap(), stored);
    assert!(update(2, &stored, json!({"allocation": {}})).unwrap_err().contains(IMMUTABLE));
    assert_eq!(update(2, &stored, json!({"devices": [{"device": "a"}]})).unwrap()["status"], json!({}));
    stored["metadata"]["deletionTimestamp"] = "1970-01-01T00:00:02Z".into();
    assert!(update(3, &stored, reserved("b")).unwrap_err().contains("new entries may not be added"));
}

#[test]
fn a_taint_keeps_its_date_and_disabled_fields_are_dropped() {
    let mut new = json!({"spec": {"devices": [{"name": "a", "taints": [{"key": "hot"}],
        "attributes": {"a": {"int": 1, "ints": [1]}}, "nodeAllocatableResourceMappings": {"cpu": {}}}]}});
    let mut stored = new.clone();
    at_second(1, |cx| ResourceSlices.prepare_for_create(cx, &mut stored));
    let taints = json!([{"key": "hot", "timeAdded": "1970-01-01T00:00:01Z"}]);
    assert_eq!(
        stored["spec"]["devices"],
        json!([{"name": "a", "taints": taints, "attributes": {"a": {"int": 1}}}])
    );
    at_second(2, |cx| ResourceSlices.prepare_for_update(cx, &mut new, &stored));
    assert_eq!(new, stored);
}

use crate::core::v1::{Node, Pod, Service};
use crate::definition::Definition;
use crate::networking::v1::ServiceCIDR;
use crate::orlop::{Instance, InstancePhase};
use crate::pods::{self, PodPhase};
use crate::policy::v1::PodDisruptionBudget;
use crate::prelude::*;
use crate::rules;
use orlop_apimachinery::{ErrorChain, Object};
use serde_json::{Value, json};

fn object(value: &Value) -> Object {
    Object::from_value(value).unwrap()
}

#[test]
fn each_resource_has_the_name_that_its_type_has() {
    for (resource, names) in crate::kubernetes::NAMES {
        assert_eq!([&*resource.group, &*resource.version, &*resource.resource], *names);
    }
}

#[test]
fn an_error_names_the_object() {
    let pod = object(&json!({"metadata": {"namespace": "lab", "name": "web"}, "spec": {"containers": 3}}));

    let error = ErrorChain(&Pod::decode(&pod).unwrap_err()).to_string();
    assert!(error.starts_with("cannot read pods lab/web: invalid type: integer `3`"), "{error}");
}

#[test]
fn managed_fields_cannot_make_an_object_unreadable() {
    let deep = format!("{}7{}", r#"{"f:a":"#.repeat(599), "}".repeat(599));
    let text =
        format!(r#"{{"metadata":{{"generation":2,"managedFields":[{{"fieldsV1":{deep}}}],"name":"a"}}}}"#);

    let pod = Pod::decode(&Object::from_json(text.into()).unwrap()).unwrap();
    assert_eq!((pod.name(), pod.generation()), ("a", 2));
}

#[test]
fn an_absent_spec_and_status_are_empty() {
    let pod = Pod::default();
    assert_eq!((pod.node_name(), pod.phase(), pod.is_ready()), (None, PodPhase::Pending, false));
}

#[test]
fn an_unknown_condition_is_neither_true_nor_false() {
    let conditions = json!([{"type": "Ready", "status": "Unknown", "reason": "NodeStatusUnknown"}]);
    let node = Node::from_manifest(&json!({"status": {"conditions": conditions}})).unwrap();

    let ready = node.condition("Ready").unwrap();
    assert_eq!((ready.is_true(), ready.is_false(), ready.reason), (false, false, "NodeStatusUnknown"));
}

#[test]
fn a_condition_needs_no_time() {
    let dated = json!({"type": "C", "lastTransitionTime": "2026-01-01T00:00:00Z"});
    let conditions = json!([{"type": "A"}, {"type": "B", "lastTransitionTime": null}, dated]);
    let undated = object(&json!({"metadata": {"name": "web"}, "status": {"conditions": conditions}}));

    let service = Service::decode(&undated).unwrap();
    let conditions = service.status().conditions.as_deref().unwrap();
    let years =
        conditions.iter().map(|condition| condition.last_transition_time.0.to_string()[..4].to_owned());
    assert_eq!(Vec::from_iter(years), ["0001", "0001", "2026"]);

    assert_eq!(ServiceCIDR::decode(&undated).unwrap().name(), "web");
    assert_eq!(PodDisruptionBudget::decode(&undated).unwrap().name(), "web");
}

#[test]
fn a_value_of_a_later_release_survives_a_round_trip() {
    let instance = Instance::from_manifest(&json!({"status": {"phase": "Hibernating"}})).unwrap();

    assert_eq!(instance.status.phase, InstancePhase::Other("Hibernating".into()));
    assert_eq!(json!(instance.status.phase), "Hibernating");
    assert_eq!(InstancePhase::from("Joining"), InstancePhase::Joining);
}

#[test]
fn requests_equal_those_that_the_api_server_computes() {
    let requesting = |cpu: &str| json!({"requests": {"cpu": cpu, "example.com/card": 1}});
    let mut spec = json!({
        "containers": [{"resources": requesting("1")}, {}],
        "initContainers": [{"resources": requesting("500m"), "restartPolicy": "Always"}, {"resources": requesting("3")}],
        "overhead": {"memory": "1Mi"},
    });

    for pod_level in [Value::Null, requesting("9")] {
        spec["resources"] = pod_level;
        let pod = Pod::from_manifest(&json!({"spec": spec})).unwrap();
        assert_eq!(pods::requests(pod.spec()), orlop_apimachinery::resources::pod_requests(&spec));
    }
}

#[test]
fn an_absent_selector_selects_nothing_and_an_empty_one_everything() {
    assert!(rules::selector(None).unwrap().is_nothing());
    assert!(rules::selector(Some(&Default::default())).unwrap().is_everything());
}

#[test]
fn a_definition_serves_a_version_once_it_is_established() {
    let versions = json!([{"name": "v1", "served": true, "schema": {"openAPIV3Schema": 7}}, {"name": "v0"}]);
    let mut manifest = json!({"spec": {"versions": versions}, "status": {"conditions": null}});
    assert!(!Definition::from_manifest(&manifest).unwrap().serves("v1"));

    manifest["status"]["conditions"] = json!([{"type": "Established", "status": "True"}]);
    let definition = Definition::from_manifest(&manifest).unwrap();
    assert!(definition.serves("v1") && !definition.serves("v0"));
}

use crate::snapshot::{Listed, Scope};
use crate::{Kind, Report, Snapshot, message};
use orlop_apimachinery::Object;
use orlop_devices::{DemandError, PoolProblem, SelectorError, Unsatisfied};
use orlop_responses::devices::DeviceState as State;
use orlop_types::Decode;
use orlop_types::core::v1::Pod;
use serde_json::{Value, json};
use std::sync::Arc;

const DRIVER: &str = "gpu.example.com";
const GPU: &str = "example.com/gpu";

fn object(kind: &str, key: &str, spec: Value, status: Value) -> Value {
    let (namespace, name) = key.split_once('/').unwrap_or(("", key));
    json!({"kind": kind, "metadata": {"namespace": namespace, "name": name, "uid": name}, "spec": spec, "status": status})
}

fn node(name: &str, capacity: u32, allocatable: u32) -> Value {
    let status = json!({
        "capacity": {GPU: capacity.to_string()}, "allocatable": {GPU: allocatable.to_string()},
        "conditions": [{"type": "Ready", "status": "True"}],
    });
    object("Node", name, json!({}), status)
}

fn slice(slices: u32, devices: Value) -> Value {
    let pool = json!({"name": "b", "resourceSliceCount": slices});
    object(
        "ResourceSlice",
        "b",
        json!({"driver": DRIVER, "nodeName": "b", "pool": pool, "devices": devices}),
        json!({}),
    )
}

fn claim(mut request: Value) -> Value {
    request.as_object_mut().unwrap().entry("deviceClassName").or_insert("gpu".into());
    object(
        "ResourceClaim",
        "team/c",
        json!({"devices": {"requests": [{"name": "r", "exactly": request}]}}),
        json!({}),
    )
}

fn holder(key: &str, devices: &[&str], extra: &Value) -> Value {
    let result = |device| {
        let mut result = json!({"request": "r", "driver": DRIVER, "pool": "b", "device": device});
        result.as_object_mut().unwrap().extend(extra.as_object().cloned().unwrap_or_default());
        result
    };
    let results: Vec<Value> = devices.iter().map(result).collect();
    object("ResourceClaim", key, json!({}), json!({"allocation": {"devices": {"results": results}}}))
}

fn pod() -> Value {
    object("Pod", "team/p", json!({"resourceClaims": [{"name": "e", "resourceClaimName": "c"}]}), json!({}))
}

fn requester(key: &str, node: &str, count: u32) -> Value {
    let containers = json!([{"name": "main", "resources": {"requests": {GPU: count.to_string()}}}]);
    object("Pod", key, json!({"nodeName": node, "containers": containers}), json!({}))
}

/// An administrator's view of these objects, three nodes and the class `gpu`.
fn snapshot(objects: &[Value]) -> Snapshot {
    let base = [
        node("a", 0, 0),
        node("b", 0, 0),
        node("c", 0, 0),
        object("DeviceClass", "gpu", json!({}), json!({})),
    ];
    let listed = |kind: &str| {
        let all = base.iter().chain(objects).filter(|it| it["kind"] == kind);
        Listed {
            items: all.map(|it| Arc::new(Object::from_value(it).unwrap())).collect(),
            scope: Scope::Cluster,
        }
    };
    let [slices, classes, claims, templates, nodes, pods] =
        ["ResourceSlice", "DeviceClass", "ResourceClaim", "ResourceClaimTemplate", "Node", "Pod"].map(listed);
    Snapshot { slices, classes, claims, templates, nodes, pods, only_nodes: None }
}

fn diagnosis(snapshot: &Snapshot, pod: &Value) -> Option<Kind> {
    Report::of_pod(snapshot, &Pod::from_manifest(pod).unwrap(), None)
        .pods
        .remove(0)
        .problem
        .map(|problem| problem.kind)
}

fn states(report: &Report) -> Vec<State> {
    report.devices.iter().map(|device| device.state.clone()).collect()
}

#[test]
fn a_claim_is_explained_by_the_closest_node() {
    let (one, any) = (|| slice(1, json!([{"name": "d"}])), || claim(json!({})));
    let selecting = |expression| claim(json!({"selectors": [{"cel": {"expression": expression}}]}));
    let tainted = slice(1, json!([{"name": "d", "taints": [{"key": "hot", "effect": "NoSchedule"}]}]));
    for (objects, expected) in [
        (vec![one(), any()], None),
        (vec![one()], Some(Kind::NoClaim)),
        (vec![any()], Some(Kind::NoDriver)),
        (vec![one(), claim(json!({"deviceClassName": "tpu"}))], Some(Kind::NoClass)),
        (vec![one(), claim(json!({"count": 2}))], Some(Kind::TooFew)),
        (vec![one(), selecting("device.driver == 'other'")], Some(Kind::NoMatch)),
        (vec![one(), selecting("device.attributes['a'].b == 1")], Some(Kind::Selector)),
        (vec![one(), selecting("(")], Some(Kind::Selector)),
        (vec![slice(2, json!([{"name": "d"}])), any()], Some(Kind::Pool)),
        (vec![tainted, any()], Some(Kind::Tainted)),
        (vec![one(), any(), holder("rivals/x", &["d"], &Value::Null)], Some(Kind::InUse)),
        (vec![one(), any(), holder("rivals/x", &["d"], &json!({"adminAccess": true}))], None),
    ] {
        assert_eq!(diagnosis(&snapshot(&objects), &pod()), expected, "{objects:?}");
    }
}

#[test]
fn an_unreadable_claim_keeps_its_device_and_is_reported() {
    let unreadable = holder("rivals/x", &["d"], &json!({"consumedCapacity": 1}));
    let report = Report::of_cluster(&snapshot(&[slice(1, json!([{"name": "d"}])), unreadable]));

    assert_eq!(states(&report), [State::Allocated]);
    assert_eq!(Vec::from_iter(report.problems.iter().map(|it| it.kind)), [Kind::Unreadable]);
}

#[test]
fn an_unreadable_pod_or_node_is_named_and_hides_no_other() {
    let pod = object("Pod", "team/odd", json!({"containers": 1}), json!({}));
    let odd_node = object("Node", "odd", json!({}), json!({"capacity": 1}));
    let report =
        Report::of_cluster(&snapshot(&[pod, odd_node, node("d", 2, 2), requester("team/p", "d", 1)]));

    assert_eq!(Vec::from_iter(report.problems.iter().map(|it| &it.subject)), ["node odd", "pod team/odd"]);
    assert_eq!(report.extended_resources[0].free, Some(1));
}

#[test]
fn an_extended_resource_comes_from_a_device_plugin_or_a_class() {
    let class = || object("DeviceClass", "backing", json!({"extendedResourceName": GPU}), json!({}));
    let mut finished = requester("rivals/x", "d", 1);
    finished["status"]["phase"] = "Succeeded".into();
    for (objects, expected) in [
        (vec![], Some(Kind::NoDriver)),
        (vec![node("d", 1, 1)], Some(Kind::TooFew)),
        (vec![node("d", 2, 0)], Some(Kind::DriverDown)),
        (vec![node("d", 2, 1)], Some(Kind::Unhealthy)),
        (vec![node("d", 2, 2), requester("rivals/x", "d", 1)], Some(Kind::InUse)),
        (vec![node("d", 2, 2), finished], None),
        (vec![class(), slice(1, json!([{"name": "d"}]))], Some(Kind::TooFew)),
        (vec![class(), slice(1, json!([{"name": "d"}, {"name": "e"}]))], None),
    ] {
        assert_eq!(diagnosis(&snapshot(&objects), &requester("team/p", "", 2)), expected, "{objects:?}");
    }
}

#[test]
fn a_queued_pod_has_no_problem_while_it_waits_for_its_turn() {
    let mut queued = requester("team/p", "", 1);
    queued["metadata"]["labels"] = json!({orlop_batch::JOB_LABEL: "train"});
    assert_eq!(diagnosis(&snapshot(&[node("d", 1, 1), requester("rivals/x", "d", 1)]), &queued), None);
    assert_eq!(diagnosis(&snapshot(&[]), &queued), Some(Kind::NoDriver));
}

#[test]
fn nothing_is_concluded_from_hidden_objects() {
    let shared =
        json!({"name": "s", "allowMultipleAllocations": true, "capacity": {"memory": {"value": "8Gi"}}});
    let share = json!({"shareID": "1", "consumedCapacity": {"memory": "2Gi"}});
    let mut view = snapshot(&[
        slice(1, json!([{"name": "idle"}, {"name": "taken"}, shared])),
        holder("rivals/x", &["taken"], &Value::Null),
        holder("rivals/y", &["s"], &share),
        holder("team/c", &["s"], &share),
        node("d", 2, 2),
        requester("rivals/z", "d", 1),
    ]);
    let amounts =
        |it: &Report| json!([it.devices[2].capacity["memory"].consumed, it.extended_resources[0].free]);
    let report = Report::of_cluster(&view);
    assert_eq!(states(&report), [State::Free, State::Allocated, State::Shared]);
    assert_eq!(amounts(&report), json!(["4Gi", 1]));

    for listed in [&mut view.claims, &mut view.pods] {
        listed.items.retain(|it| it.namespace() == "team");
        listed.scope = Scope::Namespace("team".to_owned());
    }
    let report = Report::of_cluster(&view);
    assert_eq!(states(&report), [State::Unknown, State::Unknown, State::Shared]);
    assert_eq!(amounts(&report), json!([null, null]));

    view.slices = Listed::default();
    let report = Report::of_cluster(&view);
    assert_eq!((states(&report), report.problems.len()), (vec![State::Shared], 0));

    let mut templated = pod();
    templated["spec"]["resourceClaims"] = json!([{"name": "e", "resourceClaimTemplateName": "t"}]);
    assert_eq!(diagnosis(&view, &templated), Some(Kind::NoClaim));
    for pod in [pod(), templated, requester("team/p", "", 1)] {
        assert_eq!(diagnosis(&Snapshot::default(), &pod), None);
    }
}

#[test]
fn a_partition_is_not_free_while_an_overlapping_one_is_allocated() {
    let counters = |amount| json!([{"name": "card", "counters": {"slots": {"value": amount}}}]);
    let parts = [("whole", "2"), ("left", "1"), ("right", "1")]
        .map(|(name, amount)| json!({"name": name, "consumesCounters": counters(amount)}));
    let mut card = slice(1, json!(parts));
    card["spec"]["sharedCounters"] = counters("2");
    let report = Report::of_cluster(&snapshot(&[card, holder("team/c", &["left"], &Value::Null)]));
    assert_eq!(states(&report), [State::Unavailable, State::Allocated, State::Free]);
}

#[test]
fn a_lost_device_differs_from_a_stopped_driver_and_an_incomplete_pool() {
    let other = |slices| slice(slices, json!([{"name": "other"}]));
    for (slice, expected) in
        [(other(1), Kind::Missing), (Value::Null, Kind::DriverDown), (other(2), Kind::Pool)]
    {
        let report = Report::of_cluster(&snapshot(&[slice, holder("team/c", &["d"], &Value::Null)]));
        assert_eq!(report.problems.iter().map(|it| it.kind).collect::<Vec<_>>(), [expected]);
        assert_eq!(states(&report).contains(&State::Missing), expected != Kind::Pool);
    }
}

#[test]
fn health_is_attributed_only_to_a_device_that_it_names() {
    for (id, expected) in [("example.com/gpu=claim-e", Some("Unhealthy")), ("example.com/gpu=opaque", None)] {
        let mut pod = pod();
        pod["spec"]["nodeName"] = "b".into();
        let status = json!({"name": "claim:e/r", "resources": [{"resourceID": id, "health": "Unhealthy"}]});
        pod["status"]["containerStatuses"] = json!([{"allocatedResourcesStatus": [status]}]);
        let devices = slice(1, json!([{"name": "d"}, {"name": "e"}]));
        let report =
            Report::of_cluster(&snapshot(&[devices, holder("team/c", &["d", "e"], &Value::Null), pod]));
        assert_eq!(
            report.devices.iter().map(|it| it.health.as_deref()).collect::<Vec<_>>(),
            [None, expected]
        );
        assert_eq!(report.pods[0].problem.as_ref().unwrap().kind, Kind::Unhealthy);
    }
}

#[test]
fn nodes_without_devices_do_not_imply_a_missing_driver() {
    let none = "cannot allocate all claims (request r: no driver publishes devices for the node)";
    let busy = "cannot allocate all claims (request r: matching devices are in use)";
    for (reasons, expected) in [
        (format!("3 {none}"), Some(Kind::NoDriver)),
        (format!("1 {busy}, 2 {none}"), Some(Kind::InUse)),
        (format!("1 node(s) had untolerated taint(s), 2 {none}"), Some(Kind::OtherNodes)),
        ("1 Insufficient cpu, 2 resourceclaim not available on the node".to_owned(), Some(Kind::OtherNodes)),
        ("3 Insufficient cpu".to_owned(), None),
    ] {
        let text = format!("0/3 nodes are available: {reasons}. preemption: 0/3 nodes are available: 3 no.");
        assert_eq!(message::diagnose(&text).map(|(kind, _)| kind), expected, "{text}");
    }
}

#[test]
fn the_allocators_messages_are_recognized() {
    let pool = Unsatisfied::Pool { driver: DRIVER.into(), problem: PoolProblem::DuplicateDevice("d".into()) };
    assert_eq!(message::kind(&pool.to_string()), Some(Kind::Pool));
    for error in [
        DemandError::NoClass { request: "r".into(), class: "c".into() },
        DemandError::Selector { origin: "request r: selector #0".into(), error: SelectorError::TooExpensive },
        DemandError::TooManyDevices(33),
    ] {
        assert_eq!(message::kind(&error.to_string()), Some((&error).into()), "{error}");
    }
}

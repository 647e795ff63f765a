//! Dynamic Resource Allocation, for pods with and without a queue.

use super::claims::{Gpus, claim};
use super::lab::{GPU, HOUR, Lab, MINUTE, SECOND, Scripted, Spec, builtin, job};
use crate::world::plugins;
use orlop_scheduler::planner::Role;
use orlop_scheduler::surroundings::Surrounding::{DeviceClass, ResourceClaim, ResourceSlice};
use serde_json::{Value, json};

fn lab(nodes: usize) -> Lab {
    Lab::new(nodes).with_driver(&json!({}))
}

fn queued(pods: u32, gpus: i64, request: Value) -> Spec {
    Spec { source: Gpus::Template(request), ..job(pods, gpus, HOUR) }
}

fn plain(pods: u32, gpus: i64, request: Value) -> Spec {
    Spec { queue: String::new(), ..queued(pods, gpus, request) }
}

fn memory(amount: i64) -> Value {
    json!({"capacity": {"requests": {"memory": amount.to_string()}}})
}

fn selector(expression: &str) -> Value {
    json!({"selectors": [{"cel": {"expression": expression}}]})
}

fn devices(lab: &Lab, job: &str) -> Vec<String> {
    lab.dra.used(job).into_keys().collect()
}

#[track_caller]
fn assert_waits(lab: &Lab, job: &str, reason: &str) {
    let (_, message) = &lab.conditions[&lab.pods_of(job)[0]];
    assert!(lab.nodes_of(job).is_empty() && message.contains(reason), "{message}");
}

#[test]
fn a_pod_waits_for_devices_and_gets_them_when_they_are_free() {
    let mut lab = lab(2);
    lab.submit("first", plain(4, 4, json!({})));
    lab.pass(MINUTE);
    lab.submit("second", Spec { priority: 9, ..plain(1, 1, json!({})) });
    lab.pass(MINUTE);
    assert_eq!(devices(&lab, "first").len(), 16);
    assert_waits(&lab, "second", "2 cannot allocate all claims (request gpu: matching devices are in use)");
    lab.pass(HOUR);
    assert!((3600..=3610).contains(&lab.starts("second")[0]));
}

#[test]
fn a_faulty_claim_stops_only_its_own_pod() {
    let mut lab = lab(2);
    let ten = "[0, 1, 2, 3, 4, 5, 6, 7, 8, 9]";
    let slow = (0..7).fold("device.driver != ''".to_owned(), |inner, n| format!("{ten}.all(v{n}, {inner})"));
    let faults = [
        (selector("device.driver =="), "request gpu: selector #0: CEL compile error"),
        (selector("device.attributes['gpu.example.com'].nope"), "CEL runtime error: no such key: nope"),
        (selector(&slow), "cost limit"),
        (selector("false"), "no device matches its class and selectors"),
        (json!({"deviceClassName": "fpga"}), "request gpu: device class fpga does not exist"),
        (json!({"count": 9}), "fewer devices match than it needs"),
    ];
    for (number, (request, _)) in faults.iter().enumerate() {
        lab.submit(&format!("bad{number}"), plain(1, 1, request.clone()));
    }
    lab.submit("good", plain(1, 1, json!({})));
    lab.pass(0);
    assert_eq!(lab.starts("good"), [0]);
    faults
        .iter()
        .enumerate()
        .for_each(|(number, (_, reason))| assert_waits(&lab, &format!("bad{number}"), reason));
    lab.store(DeviceClass, "fpga", json!({"spec": {}}));
    lab.pass(15 * SECOND);
    assert_eq!(devices(&lab, "bad4").len(), 1);
}

#[test]
fn pods_wait_for_a_shared_claim_and_follow_it_to_one_node() {
    for queue in ["", "main"] {
        let mut lab = lab(3);
        lab.submit(
            "job",
            Spec { source: Gpus::Claims(&["shared"]), queue: queue.to_owned(), ..job(5, 0, HOUR) },
        );
        lab.pass(MINUTE);
        lab.store(ResourceClaim, "shared", claim(8, &json!({})));
        lab.pass(MINUTE);
        let node = devices(&lab, "shared")[0].replace("/g0", "");
        assert_eq!((lab.starts("job"), lab.nodes_of("job")), (vec![60], vec![&*node; 5]));
    }
}

#[test]
fn each_claim_of_a_pod_is_allocated_once() {
    let mut lab = lab(1);
    ["a", "b"].iter().for_each(|name| lab.store(ResourceClaim, name, claim(4, &json!({}))));
    lab.submit("job", Spec { source: Gpus::Claims(&["a", "b", "a"]), ..plain(1, 0, json!({})) });
    lab.pass(0);
    assert_eq!((lab.starts("job"), devices(&lab, "").len()), (vec![0], 8));
}

#[test]
fn devices_that_several_nodes_reach_are_allocated_once() {
    let mut lab = lab(4);
    (0..4).for_each(|node| lab.store(ResourceSlice, &format!("n{node}"), Value::Null));
    let term = json!({"matchExpressions": [{"key": "rack", "operator": "In", "values": ["r1"]}]});
    lab.publish("fabric", &json!({"nodeSelector": {"nodeSelectorTerms": [term]}}), &json!({}));
    lab.submit("job", plain(3, 3, json!({})));
    lab.pass(MINUTE);
    assert_eq!((lab.nodes_of("job"), devices(&lab, "job").len()), (vec!["n2", "n3"], 6));
}

#[test]
fn an_extended_resource_comes_from_the_device_plugin_or_else_from_a_class() {
    let mut lab = Lab::new(1);
    lab.submit("job", Spec { queue: String::new(), ..job(3, 8, HOUR) });
    lab.pass(MINUTE);
    lab.store(DeviceClass, "gpu", json!({"spec": {"extendedResourceName": GPU}}));
    lab.add_node(1);
    ["n0", "n1"].iter().for_each(|node| lab.publish(node, &json!({"nodeName": node}), &json!({})));
    lab.pass(MINUTE);
    assert_eq!(lab.nodes_of("job"), ["n0", "n1"]);
    assert_eq!(devices(&lab, ""), (0..8).map(|index| format!("n1/g{index}")).collect::<Vec<_>>());
    let named = lab.pods.values().filter_map(|pod| pod.value["status"].get("extendedResourceClaimStatus"));
    let named: Vec<_> = named.map(|status| &status["resourceClaimName"]).collect();
    assert_eq!(named, lab.dra.claims().map(|(name, _)| name).collect::<Vec<_>>());
}

#[test]
fn a_pod_is_bound_once_its_device_is_attached_and_starts_again_if_that_fails() {
    let conditions = json!({"bindingConditions": ["Attached"], "bindingFailureConditions": ["Failed"]});
    let mut lab = Lab::new(1).with_driver(&conditions);
    let report = |lab: &mut Lab, condition: &str| {
        let conditions = json!([{"type": condition, "status": "True", "reason": "Test"}]);
        let device =
            json!({"driver": "gpu.example.com", "pool": "n0", "device": "g0", "conditions": conditions});
        lab.store(ResourceClaim, "job-1", json!({"status": {"devices": [device]}}));
        lab.pass(0);
    };
    lab.submit("job", plain(1, 1, json!({})));
    lab.pass(10 * MINUTE);
    assert_waits(&lab, "job", "gpu.example.com/n0/g0 lacks the binding condition Attached");
    assert!(devices(&lab, "").is_empty());
    lab.pass(MINUTE);
    report(&mut lab, "Failed");
    assert_waits(&lab, "job", "device binding failed: claim=job-1, reason=Test");
    lab.pass(MINUTE);
    report(&mut lab, "Attached");
    assert_eq!(lab.starts("job"), [12 * 60]);
}

#[test]
fn a_claim_that_is_not_deallocated_keeps_its_devices() {
    let mut lab = lab(1);
    lab.dra.is_stalled = true;
    lab.submit("first", plain(1, 8, json!({})));
    lab.pass(HOUR);
    lab.submit("second", plain(1, 1, json!({})));
    lab.pass(MINUTE);
    assert_waits(&lab, "second", "matching devices are in use");
    lab.dra.is_stalled = false;
    lab.pass(MINUTE);
    assert_eq!(devices(&lab, ""), ["n0/g0"]);
}

#[test]
fn a_new_leader_releases_the_claims_of_a_gang_that_cannot_start_again() {
    let mut lab = Lab::new(2).with_driver(&json!({"bindingConditions": ["Attached"]}));
    lab.submit("gang", queued(2, 8, json!({})));
    lab.pass(MINUTE);
    assert_eq!(devices(&lab, "").len(), 16);
    lab.nodes.remove("n1");
    lab.change_leader(MINUTE);
    lab.pass(MINUTE);
    assert_eq!((devices(&lab, ""), lab.status("gang").unwrap().reason.as_str()), (vec![], "CannotFit"));
}

#[test]
fn a_gang_of_fractions_can_have_more_pods_than_there_are_gpus() {
    let mut lab = Lab::new(1).with_driver(&json!({"allowMultipleAllocations": true}));
    lab.submit("first", queued(20, 1, memory(25)));
    lab.pass(MINUTE);
    lab.submit("second", queued(13, 1, memory(25)));
    lab.pass(MINUTE);
    assert_eq!(devices(&lab, "").len(), 5);
    lab.pass(HOUR);
    assert_eq!((lab.starts("first"), lab.starts("second")), (vec![0], vec![3600]));
}

#[test]
fn deleting_the_claim_of_a_running_job_does_not_stop_its_accounting() {
    let mut lab = lab(1);
    lab.submit("job", queued(1, 4, json!({})));
    lab.pass(MINUTE);
    lab.store(ResourceClaim, "job-1", Value::Null);
    lab.pass(2 * HOUR);
    assert!((lab.gpu_hours() - 4.0).abs() < 1e-6);
}

#[test]
fn the_packing_plugin_chooses_the_node_and_the_device() {
    let packing = || plugins(&[("GpuPacking", 1000, json!({}))]).pop().into_iter().collect();
    let mut lab = Lab::with_plugins(3, packing).with_driver(&json!({"allowMultipleAllocations": true}));
    for (job, amount) in [("a", 50), ("b", 70), ("c", 30)] {
        lab.submit(job, plain(1, 1, memory(amount)));
        lab.pass(SECOND);
    }
    // The first device that fits would be that of `a`.
    assert_eq!((lab.nodes_of("b"), devices(&lab, "c")), (lab.nodes_of("a"), devices(&lab, "b")));
    lab.submit("whole", Spec { queue: String::new(), ..job(3, 2, HOUR) });
    lab.pass(SECOND);
    assert_eq!(lab.nodes_of("whole"), [lab.nodes_of("a")[0]; 3]);
}

#[test]
fn a_planner_can_prefer_devices() {
    let run = |selector: &'static str| {
        let (mut lab, mut inner, mut started) = (lab(1), builtin(), None);
        let planner = Scripted(move |request: &[u8]| {
            let mut response: Value = serde_json::from_slice(&inner.exchange(request)?).unwrap();
            started = response["questions"][0]["step"].get("group").cloned().or(started.take());
            if let Some(group) = started.take_if(|_| response["plan"].is_object()) {
                response["plan"]["preferredDevices"] = json!([{"group": group, "selector": selector}]);
            }
            Ok(response.to_string().into_bytes())
        });
        lab.engine.batch_mut().set_planner(Role::Active, Some(Box::new(planner)));
        lab.submit("job", queued(1, 3, json!({})));
        lab.pass(0);
        lab
    };
    assert_eq!(
        devices(&run("device.attributes['gpu.example.com'].index > 5"), ""),
        ["n0/g0", "n0/g6", "n0/g7"]
    );
    assert!(run("device.").engine.batch().planner_failure().unwrap().contains("CEL compile error"));
}

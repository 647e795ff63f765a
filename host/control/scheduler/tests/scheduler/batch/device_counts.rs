//! What shared, fractional and whole-node claims count as in limits, budgets and usage.

use super::claims::{Gpus, claim};
use super::lab::{GPU, HOUR, Lab, MINUTE, Spec, job};
use orlop_scheduler::surroundings::Surrounding::{ResourceClaim, ResourceSlice};
use serde_json::{Value, json};

/// One node with 8 GPUs that can be shared, and a claim for one of them.
fn lab(limit: i64) -> Lab {
    let mut lab = Lab::new(1).with_driver(&json!({"allowMultipleAllocations": true}));
    lab.queue("main", json!({"limit": {GPU: limit}}));
    lab.store(ResourceClaim, "shared", claim(1, &json!({})));
    lab
}

fn own(pods: u32, request: Value) -> Spec {
    Spec { source: Gpus::Template(request), ..job(pods, 1, HOUR) }
}

fn fraction(pods: u32, percent: &str) -> Spec {
    own(pods, json!({"capacity": {"requests": {"memory": percent}}}))
}

fn all() -> Spec {
    own(1, json!({"allocationMode": "All", "count": null}))
}

fn shared(pods: u32, run_time: i64) -> Spec {
    Spec { source: Gpus::Claims(&["shared"]), ..job(pods, 0, run_time) }
}

#[track_caller]
fn assert_hours(lab: &Lab, expected: f64) {
    assert!((lab.gpu_hours() - expected).abs() < 1e-6, "{} instead of {expected}", lab.gpu_hours());
}

#[test]
fn a_claim_counts_as_what_it_holds_also_under_a_new_leader() {
    let selectors = json!([{"cel": {"expression": "device.attributes['gpu.example.com'].index < 3"}}]);
    let selected = own(1, json!({"allocationMode": "All", "count": null, "selectors": selectors}));
    for (spec, quantity, devices) in [
        (all(), "8", 8.0_f64),
        (selected, "3", 3.0),
        (fraction(10, "10"), "1", 1.0),
        (fraction(5, "25"), "1250m", 1.25),
        (fraction(1, "0"), "1m", 0.001),
        (shared(5, HOUR), "1", 1.0),
    ] {
        let limit = devices.ceil() as i64;
        let mut lab = lab(limit - 1);
        lab.submit("job", spec);
        lab.pass(MINUTE);
        assert_eq!(lab.status("job").unwrap().reason, "CannotFit", "{quantity}");

        lab.queue("main", json!({"limit": {GPU: limit}}));
        lab.pass(10 * MINUTE);
        lab.change_leader(10 * MINUTE);
        lab.pass(MINUTE);
        assert_eq!(json!(lab.status("job").unwrap().requests)[GPU], quantity);

        lab.pass(HOUR);
        assert_hours(&lab, devices);
    }
}

#[test]
fn fractions_and_whole_devices_of_different_jobs_add_up() {
    let mut lab = lab(2);
    lab.submit("whole", job(1, 1, HOUR));
    lab.pass(0);
    let names = ["a", "b", "c", "d", "e"];
    names.iter().for_each(|name| lab.submit(name, fraction(1, "25")));

    lab.pass(3 * HOUR);
    assert_eq!(names.map(|name| lab.starts(name)[0]), [0, 0, 0, 0, 3600]);
    assert_hours(&lab, 2.25);
}

#[test]
fn a_small_request_pays_for_all_that_it_takes() {
    let exclusive = json!({});
    let with_cores = json!({"allowMultipleAllocations": true, "capacity": {"cores": {"value": "4"}}});
    let policy = json!({"memory": {"requestPolicy": {"validValues": ["50", "100"]}}});
    let rounded = json!({"allowMultipleAllocations": true, "capacity": policy});

    for (device, expected) in [(exclusive, 1.0), (with_cores, 1.0), (rounded, 0.5)] {
        let mut lab = Lab::new(1).with_driver(&device);
        lab.submit("job", fraction(1, "1"));
        lab.pass(2 * HOUR);
        assert_hours(&lab, expected);
    }
}

#[test]
fn a_shared_claim_is_charged_until_its_last_job_ends() {
    let mut lab = lab(1);
    lab.submit("first", shared(2, HOUR));
    lab.submit("second", shared(2, 2 * HOUR));
    lab.pass(MINUTE);
    lab.submit("other", job(1, 1, HOUR));

    lab.pass(4 * HOUR);
    assert_eq!(["first", "second", "other"].map(|name| lab.starts(name)[0]), [0, 0, 7200]);
    assert_hours(&lab, 3.0);
}

#[test]
fn sharing_evades_no_budget_and_no_limit_of_another_queue() {
    let mut lab = lab(8);
    lab.queue("main", json!({"budgets": [{"resource": GPU, "hours": 1.1, "period": "Year"}]}));
    lab.queue("cpu", json!({"limit": {GPU: 0}}));
    lab.submit("first", shared(2, HOUR));
    lab.pass(30 * MINUTE);

    lab.submit("heir", shared(1, HOUR));
    lab.submit("quarter", fraction(1, "25"));
    lab.submit("guest", Spec { queue: "cpu".to_owned(), ..shared(1, HOUR) });
    lab.pass(MINUTE);
    let reasons = ["heir", "quarter", "guest"].map(|name| lab.status(name).unwrap().reason);
    assert_eq!(reasons, ["Budget", "Budget", "CannotFit"]);
}

#[test]
fn a_claim_that_is_created_again_is_not_the_one_that_is_paid_for() {
    let mut lab = lab(1);
    lab.submit("first", shared(1, HOUR));
    lab.pass(MINUTE);

    let mut again = claim(1, &json!({}));
    again["metadata"] = json!({"uid": "again"});
    lab.store(ResourceClaim, "shared", Value::Null);
    lab.store(ResourceClaim, "shared", again);
    lab.submit("second", shared(1, HOUR));
    lab.pass(MINUTE);
    assert_eq!(lab.status("second").unwrap().reason, "QueueLimit");
}

#[test]
fn a_waiting_job_is_counted_again_when_devices_appear() {
    let mut lab = lab(4);
    lab.store(ResourceSlice, "n0", Value::Null);
    lab.submit("job", all());
    lab.pass(MINUTE);

    lab.publish("n0", &json!({"nodeName": "n0"}), &json!({}));
    lab.pass(MINUTE);
    let message = lab.status("job").unwrap().message;
    assert!(lab.starts("job").is_empty() && message.contains("requests 8 nvidia.com/gpu"), "{message}");
}

#[test]
fn only_the_nodes_that_a_pod_selects_count() {
    let mut lab = lab(8);
    lab.add_node(2);
    ["a", "b"].iter().for_each(|pool| lab.publish(pool, &json!({"nodeName": "n2"}), &json!({})));
    lab.submit("job", all());
    lab.patch_pod("job-1", &json!({"spec": {"nodeSelector": {"rack": "r0"}}}));
    lab.pass(MINUTE);
    assert_eq!(lab.nodes_of("job"), ["n0"]);
}

#[test]
fn a_new_leader_charges_for_claims_that_no_longer_exist() {
    // In the longer outage, the job also ends.
    for outage in [MINUTE, 2 * HOUR] {
        let mut lab = lab(1);
        lab.submit("job", fraction(2, "25"));
        lab.pass(MINUTE);
        lab.store(ResourceClaim, "job-1", Value::Null);
        lab.change_leader(outage);
        lab.pass(2 * HOUR);
        assert_hours(&lab, 0.5);
    }
}

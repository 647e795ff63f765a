//! Tests rollouts and revisions.

use super::{World, going, pod, revision, unready, write};
use orlop_sdk::serde_json::{Value, json};

/// The set's template has changed from `db-old` to `db-new`.
fn rolling(strategy: Value, pods: &[Value]) -> World {
    let mut world = World::new(pods);
    world.set["spec"]["updateStrategy"]["rollingUpdate"] = strategy;
    world.set["status"] =
        json!({"currentRevision": "db-old", "updateRevision": "db-new", "currentReplicas": 3});
    world.inputs["revisions"] = json!([revision("new", 2, "i"), revision("old", 1, "j")]);
    world
}

#[test]
fn pods_are_replaced_from_the_last_to_the_partition() {
    let steps = |partition: i64, pods: &[Value]| rolling(json!({"partition": partition}), pods).steps();
    let old = [pod(0, "old"), pod(1, "old"), pod(2, "old")];
    assert_eq!(steps(0, &old), ["-db-2"]);
    assert_eq!(steps(2, &old), ["-db-2"]);
    assert_eq!(steps(3, &old), [""; 0]);
    assert_eq!(steps(0, &[pod(0, "old"), pod(1, "old"), unready(pod(2, "new"))]), [""; 0]);
    assert_eq!(steps(0, &[pod(0, "old"), pod(1, "old"), pod(2, "new")]), ["-db-1"]);
    assert_eq!(steps(2, &[pod(0, "old"), pod(1, "old"), pod(2, "new")]), [""; 0]);
}

#[test]
fn a_pod_below_the_partition_keeps_its_revision() {
    let made = |pods: &[Value]| {
        let plan = rolling(json!({"partition": 2}), pods).plan();
        assert_eq!(write(&plan, "statefulsets"), &Value::Null, "no rollout has ended");
        let body = write(&plan, "pods")["body"].clone();
        let labels = &body["metadata"]["labels"];
        (labels["controller-revision-hash"].clone(), body["spec"]["containers"][0]["image"].clone())
    };
    assert_eq!(made(&[pod(0, "old"), pod(2, "new")]), (json!("db-old"), json!("j")));
    assert_eq!(made(&[pod(0, "old"), pod(1, "old")]), (json!("db-new"), json!("i")));
    assert_eq!(made(&[]), (json!("db-old"), json!("j")));
}

#[test]
fn max_unavailable_allows_several_missing_pods() {
    let steps = |most: Value, pods: &[Value]| {
        let mut world = rolling(json!({"partition": 0, "maxUnavailable": most}), pods);
        let ordered = world.steps();
        world.set["spec"]["podManagementPolicy"] = json!("Parallel");
        (ordered, world.steps())
    };
    let all = |steps: &[&str]| {
        let steps: Vec<String> = steps.iter().map(|s| (*s).to_owned()).collect();
        (steps.clone(), steps)
    };
    let old = [pod(0, "old"), pod(1, "old"), pod(2, "old")];
    assert_eq!(steps(json!(2), &old), all(&["-db-2", "-db-1"]));
    assert_eq!(steps(json!("70%"), &old), all(&["-db-2", "-db-1"]));
    assert_eq!(steps(json!("1%"), &old), all(&["-db-2"]));
    // An unavailable pod can be replaced at no cost, and a parallel set does not wait for it.
    let (ordered, parallel) = steps(json!(1), &[unready(pod(0, "old")), pod(1, "old"), pod(2, "old")]);
    assert_eq!((ordered, parallel), (Vec::new(), vec!["-db-0".to_owned()]));
    assert_eq!(steps(json!(1), &[pod(0, "old"), pod(1, "old"), going(pod(2, "old"))]), all(&[]));
}

#[test]
fn on_delete_keeps_old_pods_until_they_are_deleted() {
    let mut world = rolling(json!(null), &[pod(0, "old"), pod(1, "old"), pod(2, "old")]);
    world.set["spec"]["updateStrategy"] = json!({"type": "OnDelete"});
    assert_eq!(world.steps(), [""; 0]);
    world.inputs["pods"] = json!([pod(0, "old")]);
    let plan = world.plan();
    assert_eq!(write(&plan, "pods")["body"]["metadata"]["labels"]["controller-revision-hash"], "db-new");
}

#[test]
fn a_rollout_ends_when_all_pods_are_new_and_ready() {
    let revisions = |pods: &[Value]| {
        let status =
            write(&rolling(json!({"partition": 0}), pods).plan(), "statefulsets")["body"]["status"].clone();
        (
            status["currentRevision"].clone(),
            status["currentReplicas"].clone(),
            status["updatedReplicas"].clone(),
        )
    };
    let new = [pod(0, "new"), pod(1, "new"), pod(2, "new")];
    assert_eq!(revisions(&new), (json!("db-new"), json!(3), json!(3)));
    let last = [unready(pod(0, "new")), pod(1, "new"), pod(2, "new")];
    assert_eq!(revisions(&last), (json!("db-old"), Value::Null, json!(3)));
}

#[test]
fn a_previous_template_does_not_restart_its_pods() {
    let mut world = rolling(json!({"partition": 0}), &[pod(0, "old"), pod(1, "old"), pod(2, "new")]);
    world.set["spec"]["template"]["spec"]["containers"][0]["image"] = json!("j");
    let plan = world.plan();
    assert_eq!(
        (&plan["writes"][0]["name"], &plan["writes"][0]["body"]),
        (&json!("db-old"), &json!({"revision": 3}))
    );
    assert_eq!(world.steps(), ["-db-2"]);
    // Null fields do not make a template different.
    world.set["spec"]["template"]["metadata"]["creationTimestamp"] = Value::Null;
    world.inputs["pods"] = json!([pod(0, "old"), pod(1, "old"), pod(2, "old")]);
    assert_eq!(world.steps(), [""; 0]);
}

#[test]
fn old_revisions_are_pruned_unless_in_use() {
    let mut world = rolling(json!({"partition": 3}), &[pod(0, "x"), pod(1, "old"), pod(2, "old")]);
    let more = ["x", "y", "z"].map(|name| revision(name, 1, name));
    world.inputs["revisions"].as_array_mut().unwrap().extend(more);
    world.set["spec"]["revisionHistoryLimit"] = json!(1);
    let plan = world.plan();
    let gone: Vec<&Value> = plan["writes"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|w| w["op"] == "delete")
        .map(|w| &w["name"])
        .collect();
    assert_eq!(gone, ["db-y"]);
}

#[test]
fn a_name_that_another_revision_has_counts_as_a_collision() {
    let mut world = World::new(&[]);
    world.inputs["revisions"] = json!([]);
    world.rest = json!({"attempt": 3, "failure":
        {"op": "create", "resource": "controllerrevisions", "reason": "AlreadyExists", "message": "taken"}});
    let plan = world.plan();
    assert_eq!(plan["writes"].as_array().unwrap().len(), 1);
    assert_eq!(plan["writes"][0]["body"]["status"]["collisionCount"], 1);
}

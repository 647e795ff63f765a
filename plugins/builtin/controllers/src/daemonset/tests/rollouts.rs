//! Tests rollouts and revisions.

use super::{World, pod, revision, steps, unready, write};
use orlop_sdk::serde_json::{Value, json};

/// `old` is the previous revision.
fn rolling(strategy: Value, pods: Value) -> World {
    let mut world = World::new().with(pods);
    world.set["spec"]["updateStrategy"]["rollingUpdate"] = strategy;
    world.inputs["revisions"].as_array_mut().unwrap().push(revision("old", 1, "j"));
    world
}

#[test]
fn max_unavailable_limits_a_rolling_update() {
    let in_place = |most: Value, pods: Value| {
        steps(&rolling(json!({"maxUnavailable": most, "maxSurge": 0}), pods).plan())
    };
    let old = json!([pod("a-1", "old"), pod("b-1", "old"), pod("c-1", "old")]);
    assert_eq!(in_place(json!(1), old.clone()), ["-a-1"]);
    assert_eq!(in_place(json!("34%"), old.clone()), ["-a-1", "-b-1"]);
    // Unavailable pods are replaced first, and count toward the limit.
    let broken = json!([pod("a-1", "old"), pod("b-1", "old"), unready(pod("c-1", "old"))]);
    assert_eq!(in_place(json!(1), broken), ["-c-1"]);
    let begun = json!([unready(pod("a-2", "new")), pod("b-1", "old"), pod("c-1", "old")]);
    assert_eq!(in_place(json!(1), begun.clone()), [""; 0]);
    assert_eq!(in_place(json!(2), begun), ["-b-1"]);
    let mut going = old;
    going[0]["metadata"]["deletionTimestamp"] = json!("1970-01-01T00:10:00Z");
    assert_eq!(in_place(json!(1), going), [""; 0]);
}

#[test]
fn a_surge_keeps_the_old_pod_until_the_new_one_is_available() {
    let surge = |pods: Value| steps(&rolling(json!({"maxUnavailable": 0, "maxSurge": 1}), pods).plan());
    assert_eq!(surge(json!([pod("a-1", "old"), pod("b-1", "old"), pod("c-1", "old")])), ["+a"]);
    let (b, c) = (pod("b-1", "old"), pod("c-1", "old"));
    assert_eq!(surge(json!([pod("a-1", "old"), unready(pod("a-2", "new")), b, c])), [""; 0]);
    assert_eq!(surge(json!([pod("a-1", "old"), pod("a-2", "new"), b, c])), ["-a-1"]);
    assert_eq!(surge(json!([unready(pod("a-1", "old")), unready(pod("a-2", "new")), b, c])), ["-a-1"]);
    assert_eq!(surge(json!([pod("a-2", "new"), unready(b), c])), ["+b", "+c"]);
}

#[test]
fn only_rolling_updates_touch_old_pods() {
    let mut world = rolling(
        json!({"maxUnavailable": 3}),
        json!([pod("a-1", "old"), pod("b-1", "old"), pod("c-1", "old")]),
    );
    world.set["spec"]["updateStrategy"] = json!({"type": "OnDelete"});
    let plan = world.plan();
    assert_eq!(steps(&plan), [""; 0]);
    let status = &write(&plan, "daemonsets")["body"]["status"];
    assert_eq!((&status["updatedNumberScheduled"], &status["numberAvailable"]), (&Value::Null, &json!(3)));
}

#[test]
fn a_previous_template_becomes_the_newest_revision() {
    let mut world = rolling(
        json!({"maxUnavailable": 1}),
        json!([pod("a-1", "new"), pod("b-1", "old"), pod("c-1", "old")]),
    );
    world.set["spec"]["template"]["spec"]["containers"][0]["image"] = json!("j");
    let plan = world.plan();
    assert_eq!(plan["writes"][0]["name"], "log-old");
    assert_eq!(plan["writes"][0]["body"], json!({"revision": 3}));
    assert_eq!(steps(&plan), ["-a-1"]);
}

#[test]
fn old_revisions_are_pruned_unless_in_use() {
    let pods = json!([pod("a-1", "new"), pod("b-1", "new"), pod("c-1", "old")]);
    let mut world = rolling(json!({"maxUnavailable": 1}), pods);
    world.inputs["pods"][0] = unready(pod("a-1", "new"));
    world.inputs["revisions"].as_array_mut().unwrap().extend([revision("x", 1, "x"), revision("y", 1, "y")]);
    world.set["spec"]["revisionHistoryLimit"] = json!(1);
    let plan = world.plan();
    let gone: Vec<&Value> = plan["writes"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|w| w["op"] == "delete")
        .map(|w| &w["name"])
        .collect();
    assert_eq!(gone, ["log-x", "log-y"]);
}

#[test]
fn a_duplicate_revision_is_deleted_and_its_pods_are_relabeled() {
    let mut world = World::new().with(json!([pod("a-1", "double"), pod("b-1", "new"), pod("c-1", "new")]));
    world.inputs["revisions"].as_array_mut().unwrap().push(revision("double", 1, "i"));
    let plan = world.plan();
    assert_eq!(plan["writes"][0]["body"]["metadata"]["labels"]["controller-revision-hash"], "new");
    assert_eq!(
        (&plan["writes"][1]["op"], &plan["writes"][1]["name"]),
        (&json!("delete"), &json!("log-double"))
    );
    assert_eq!(plan["writes"].as_array().unwrap().len(), 2, "no pod is deleted for a label");
}

#[test]
fn a_name_that_another_revision_has_counts_as_a_collision() {
    let mut world = World::new();
    world.inputs["revisions"] = json!([]);
    let name =
        |world: &World| write(&world.plan(), "controllerrevisions")["body"]["metadata"]["name"].clone();
    let first = name(&world);
    world.rest = json!({"attempt": 3, "failure":
        {"op": "create", "resource": "controllerrevisions", "reason": "AlreadyExists", "message": "taken"}});
    let plan = world.plan();
    assert_eq!(plan["writes"].as_array().unwrap().len(), 1);
    assert_eq!(plan["writes"][0]["body"]["status"]["collisionCount"], 1);
    (world.set["status"], world.rest) = (json!({"collisionCount": 1}), json!({}));
    assert_ne!(name(&world), first);
}

//! Rebalancing with the built-in plugins.

mod custom;
mod oscillation;

use crate::scripted::object;
use crate::world::{World, plugins, replica};
use orlop_scheduler::surroundings::Surrounding;
use serde_json::{Value, json};

const HOUR: u64 = 3600;

/// The nodes `a` and `b`, with one running pod of each of these workloads on `a`.
fn crowded(args: Value, apps: &[&str]) -> World {
    let mut world = World::new(plugins(&[("Rebalancer", 1, args)]), &["a", "b"]);
    apps.iter().for_each(|app| _ = world.create(replica(app, 2.0), Some("a")));
    world
}

/// One pod on `a` that would be better off on `b`, because a pod without a controller fills half of `a`.
fn squeezed(world: &mut World, change: impl FnOnce(&mut Value)) -> String {
    let mut bare = replica("bare", 5.0);
    bare["metadata"]["ownerReferences"] = json!([]);
    world.create(bare, Some("a"));
    let mut pod = replica("web", 2.0);
    change(&mut pod);
    world.create(pod, Some("a"))
}

fn budget(world: &mut World, name: &str, selector: Value, allowed: i64) {
    let budget =
        json!({"metadata": {}, "spec": {"selector": selector}, "status": {"disruptionsAllowed": allowed}});
    world.engine.surrounding(Surrounding::PodDisruptionBudget, "ns", name, Some(&object(&budget)), world.now);
}

#[test]
fn pods_move_to_an_empty_node_until_both_are_even() {
    let mut world = crowded(json!({}), &["p", "q", "r", "s"]);
    world.pass(299);
    assert_eq!(world.moves, [""; 0], "the pods are younger than minAgeSeconds");
    world.pass(HOUR);
    assert_eq!(world.moves, ["p-1: a -> b", "q-2: a -> b"]);
    assert_eq!(world.messages[0], "Evicted to move from node a to node b: the score is 455 instead of 395");
    assert_eq!([world.count("a"), world.count("b")], [2, 2]);
    assert_eq!(world.engine.next_wakeup(), None);
}

#[test]
fn only_a_change_requests_a_pass() {
    let mut world = crowded(json!({}), &["p"]);
    world.pass(HOUR);
    let head = world.engine.table().head();
    // A node's heartbeat changes nothing that the scheduler reads.
    world.node("a", &json!({}));
    world.pass(1000 * HOUR);
    assert!(!world.engine.cycle(world.now));
    assert_eq!((world.engine.next_wakeup(), world.engine.table().head()), (None, head));
    world.node("c", &json!({}));
    world.pass(0);
    assert_eq!(world.engine.next_wakeup(), Some(world.now + std::time::Duration::from_secs(60)));
    world.pass(60);
    assert_eq!((world.engine.next_wakeup(), world.moves.len()), (None, 0));
}

#[test]
fn nothing_moves_unless_the_plugin_is_enabled() {
    let mut world = World::new(plugins(&[]), &["a", "b"]);
    squeezed(&mut world, |_| {});
    world.pass(HOUR);
    assert_eq!(world.engine.next_wakeup(), None);
    world.set_plugins(plugins(&[("Rebalancer", 1, json!({}))]));
    world.pass(100);
    world.set_plugins(plugins(&[]));
    assert_eq!((world.engine.next_wakeup(), world.moves.len()), (None, 0));
    world.set_plugins(plugins(&[("Rebalancer", 1, json!({}))]));
    world.pass(HOUR);
    assert_eq!(world.moves, ["web-2: a -> b"]);
}

#[test]
fn the_plugin_keeps_pods_in_place_unless_it_is_configured_otherwise() {
    type Case = (fn(&mut Value), Value);
    let cases: [Case; 5] = [
        (|pod| pod["metadata"]["ownerReferences"][0]["kind"] = json!("Job"), json!({"ownerKinds": ["Job"]})),
        (|pod| pod["metadata"]["namespace"] = json!("kube-system"), json!({"excludedNamespaces": []})),
        (|pod| pod["spec"]["priority"] = json!(2_000_000_000), json!({"priorityThreshold": 2_000_000_001})),
        (|pod| pod["spec"]["volumes"] = json!([{"emptyDir": {}}]), json!({"evictLocalStorage": true})),
        (
            |pod| pod["spec"]["nodeSelector"] = json!({"kubernetes.io/hostname": "b"}),
            json!({"fixViolationsOf": ["NodeAffinity"]}),
        ),
    ];
    for (change, allowing) in cases {
        for (args, moves) in [(json!({}), 0), (allowing.clone(), 1)] {
            let mut world = crowded(args, &[]);
            squeezed(&mut world, change);
            world.pass(HOUR);
            assert_eq!(world.moves.len(), moves, "{allowing}");
        }
    }
}

#[test]
fn the_gain_must_reach_the_minimum() {
    for (min_gain, moves) in [(50, 1), (51, 0)] {
        let mut world = crowded(json!({"minGain": min_gain}), &[]);
        squeezed(&mut world, |_| {});
        world.pass(HOUR);
        assert_eq!(world.moves.len(), moves);
    }
}

#[test]
fn the_target_must_pass_the_filters() {
    let mut world = crowded(json!({}), &[]);
    world.node("b", &json!({"taints": [{"key": "k", "effect": "NoSchedule"}]}));
    squeezed(&mut world, |_| {});
    world.pass(HOUR);
    assert_eq!(world.moves, [""; 0]);
    world.node("b", &json!({}));
    world.pass(60);
    assert_eq!(world.moves, ["web-2: a -> b"]);
}

#[test]
fn a_cordoned_node_is_not_drained() {
    let mut world = crowded(json!({}), &["p", "q", "r"]);
    world.node("a", &json!({"unschedulable": true}));
    world.pass(HOUR);
    assert_eq!(world.moves, [""; 0]);
}

#[test]
fn a_violated_spread_constraint_is_fixed() {
    let mut world = crowded(json!({"minGain": 1000}), &[]);
    let mut pod = replica("web", 0.1);
    pod["spec"]["topologySpreadConstraints"] = json!([{"maxSkew": 1, "topologyKey": "kubernetes.io/hostname",
        "whenUnsatisfiable": "DoNotSchedule", "labelSelector": {"matchLabels": {"app": "web"}}}]);
    (0..4).for_each(|_| _ = world.create(pod.clone(), Some("a")));
    world.pass(HOUR);
    assert_eq!([world.count("a"), world.count("b"), world.moves.len()], [2, 2, 2]);
    assert_eq!(
        world.messages[0],
        "Evicted to move from node a to node b: a no longer satisfies PodTopologySpread"
    );
}

#[test]
fn the_target_must_fit_while_the_pod_is_terminating() {
    let mut world = crowded(json!({}), &[]);
    for name in ["a", "b"] {
        let node = json!({"metadata": {"name": name, "labels": {"rack": "1"}},
            "status": {"allocatable": {"cpu": "10", "memory": "10Gi", "pods": "110"}}});
        world.engine.node(name, Some(&object(&node)));
    }
    squeezed(&mut world, |pod| {
        pod["spec"]["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"] =
            json!([{"topologyKey": "rack", "labelSelector": {"matchLabels": {"app": "web"}}}]);
    });
    world.pass(HOUR);
    assert_eq!(world.moves, [""; 0]);
}

#[test]
fn a_pod_stays_if_its_controller_would_not_have_it_scheduled() {
    let pinned = json!({"metadata": {}, "spec": {"template": {"spec": {"nodeName": "a"}}}});
    for owner in [pinned, json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}})] {
        let mut world = crowded(json!({}), &[]);
        world.engine.surrounding(Surrounding::ReplicaSet, "ns", "web", Some(&object(&owner)), world.now);
        squeezed(&mut world, |_| {});
        world.pass(HOUR);
        assert_eq!(world.moves, [""; 0], "{owner}");
    }
}

#[test]
fn disruption_budgets_are_counted_as_by_the_eviction_api() {
    let mut world = crowded(json!({}), &["p", "q", "r", "s"]);
    budget(&mut world, "all", json!({}), 0);
    world.pass(HOUR);
    assert_eq!((world.moves.len(), world.engine.next_wakeup()), (0, None));
    // Two budgets select p, and the one disruption goes to q.
    budget(&mut world, "all", json!({}), 1);
    budget(&mut world, "p", json!({"matchLabels": {"app": "p"}}), 1);
    world.pass(60);
    assert_eq!(world.moves, ["q-2: a -> b"]);
}

#[test]
fn a_refused_eviction_is_retried_after_a_backoff() {
    let mut world = crowded(json!({"minAgeSeconds": 0}), &[]);
    world.refuses_evictions = true;
    squeezed(&mut world, |_| {});
    world.pass(60 + 299);
    assert_eq!(world.moves.len(), 1);
    world.refuses_evictions = false;
    world.pass(HOUR);
    assert_eq!([world.moves.len(), world.count("b")], [2, 1]);
}

#[test]
fn a_pass_evicts_a_limited_number_of_pods_and_one_of_each_workload() {
    for (apps, max_evictions, per_pass) in [(10, 2, 2), (1, 5, 1)] {
        let mut world = crowded(json!({"minAgeSeconds": 0, "maxEvictions": max_evictions}), &[]);
        (0..10).for_each(|i| _ = world.create(replica(&format!("w{}", i % apps), 0.9), Some("a")));
        world.pass(119);
        assert_eq!(world.moves.len(), per_pass);
        world.pass(1);
        assert_eq!(world.moves.len(), 2 * per_pass);
    }
}

#[test]
fn passes_of_limited_size_reach_every_pod() {
    let mut world = crowded(json!({"minAgeSeconds": 0, "maxPods": 4}), &[]);
    (0..10).for_each(|i| _ = world.create(replica(&format!("small{i}"), 0.01), Some("b")));
    squeezed(&mut world, |_| {});
    world.pass(0);
    let mut steps = 0;
    world.now = world.engine.next_wakeup().unwrap();
    while world.engine.cycle(world.now) {
        steps += 1;
    }
    assert_eq!(steps, 1 + 4 + 1);
    world.pass(119);
    assert_eq!(world.moves, [""; 0]);
    world.pass(1);
    assert_eq!(world.moves, ["web-12: a -> b"]);
}

#[test]
fn a_new_pod_interrupts_a_pass_and_the_move_is_confirmed_again() {
    let mut world = crowded(json!({"minAgeSeconds": 0}), &[]);
    squeezed(&mut world, |_| {});
    world.pass(0);
    world.now = world.engine.next_wakeup().unwrap();
    assert!(world.engine.cycle(world.now) && world.engine.cycle(world.now) && world.engine.is_rebalancing());
    world.create(replica("large", 9.0), None);
    world.pass(HOUR);
    assert_eq!([world.count("b"), world.moves.len()], [1, 0]);
}

#[test]
fn the_replacement_goes_to_the_target_although_the_terminating_pod_changes_the_scores() {
    let packing = json!({"scoringStrategy": {"type": "MostAllocated"}});
    let mut world =
        World::new(plugins(&[("NodeResourcesFit", 1, packing), ("Rebalancer", 1, json!({}))]), &["a", "b"]);
    world.stops_pods = false;
    world.create(replica("web", 4.0), Some("a"));
    let mut fixed = replica("fixed", 3.0);
    fixed["metadata"]["ownerReferences"] = json!([]);
    world.create(fixed, Some("b"));
    world.pass(400);
    assert_eq!(world.moves, ["web-1: a -> b"]);
    assert_eq!(world.pods["web-3"]["spec"]["nodeName"], "b");
}

#[test]
fn the_next_pass_waits_for_the_evicted_pod_but_not_forever() {
    let mut world = crowded(json!({"minAgeSeconds": 0, "maxEvictions": 1}), &["p", "q", "r", "s"]);
    world.stops_pods = false;
    world.pass(60 + 300);
    assert_eq!(world.moves.len(), 1);
    world.pass(60);
    assert_eq!(world.moves.len(), 2);
}

#[test]
fn a_workload_with_an_unready_pod_is_left_alone() {
    let mut world = crowded(json!({}), &["web"; 4]);
    world.set_ready("web-4", false);
    world.pass(HOUR);
    assert_eq!((world.moves.len(), world.engine.next_wakeup()), (0, None));
    world.set_ready("web-4", true);
    world.pass(HOUR);
    assert_eq!(world.count("b"), 2);
}

#[test]
fn a_workload_whose_pod_is_not_replaced_loses_no_second_pod() {
    let mut world = crowded(json!({}), &["web"; 4]);
    world.replaces_pods = false;
    world.pass(24 * HOUR);
    assert_eq!((world.moves.len(), world.engine.next_wakeup()), (1, None));
}

#[test]
fn a_node_on_which_a_replacement_does_not_start_gets_no_more_pods() {
    let mut world = crowded(json!({"maxEvictions": 1}), &["p", "q", "r", "s"]);
    world.starts_pods = false;
    world.pass(24 * HOUR);
    assert_eq!(world.moves, ["p-1: a -> b"]);
    world.set_ready("p-5", true);
    world.pass(60);
    assert_eq!(world.moves.len(), 2);
}

#[test]
fn a_dry_run_reports_moves_and_evicts_nothing() {
    let mut world = crowded(json!({"dryRun": true}), &[]);
    squeezed(&mut world, |_| {});
    world.pass(HOUR);
    assert_eq!(world.messages, ["Would move from node a to node b: the score is 455 instead of 405"]);
    assert_eq!((world.moves.len(), world.engine.next_wakeup()), (0, None));
}

//! Rebalancing comes to an end, also with measured load.

use super::HOUR;
use crate::cluster::cases;
use crate::world::{World, plugins, replica};
use proptest::prelude::*;
use serde_json::json;

fn load_aware() -> World {
    World::new(plugins(&[("NodeLoad", 3, json!({})), ("Rebalancer", 1, json!({}))]), &["a", "b"])
}

#[test]
fn a_pod_that_overloads_every_node_moves_once() {
    let mut world = load_aware();
    world.create(replica("hot", 0.1), Some("a"));
    for minute in 0..24 * 60 {
        for node in ["a", "b"] {
            world.measure(node, 80 * world.count(node) as i64 + minute % 7);
        }
        // Reloading the profile keeps the history of moves.
        if minute == 600 {
            world.set_plugins(plugins(&[
                ("NodeLoad", 3, json!({})),
                ("Rebalancer", 1, json!({"minGain": 5})),
            ]));
        }
        world.pass(60);
    }
    assert_eq!(world.moves, ["hot-1: a -> b"]);
}

#[test]
fn a_pod_is_not_counted_twice_on_its_own_node() {
    let mut world = load_aware();
    world.create(replica("web", 4.0), Some("a"));
    world.measure("a", 40);
    world.measure("b", 0);
    world.pass(HOUR);
    assert_eq!(world.moves, [""; 0]);
}

#[test]
fn a_node_keeps_its_pods_while_its_measurement_is_missing_or_predates_a_move() {
    let mut world = load_aware();
    for app in ["p", "p", "p"] {
        world.create(replica(app, 0.1), Some("a"));
    }
    world.measure("b", 0);
    world.pass(HOUR);
    assert_eq!(world.moves.len(), 0);
    world.measure("a", 90);
    world.pass(HOUR);
    assert_eq!(world.moves.len(), 1);
    world.measure("a", 90);
    world.pass(60);
    assert_eq!(world.moves.len(), 2);
}

proptest! {
    #![proptest_config(cases(24))]

    #[test]
    fn any_cluster_comes_to_rest_in_the_same_way_each_time(
        pods in prop::collection::vec((0..6_u8, 0..4_usize), 1..20),
        strategy in prop::sample::select(vec!["LeastAllocated", "MostAllocated"]),
    ) {
        let nodes = ["a", "b", "c", "d"];
        let run = || {
            let fit = ("NodeResourcesFit", 1, json!({"scoringStrategy": {"type": strategy}}));
            let mut world = World::new(plugins(&[fit, ("Rebalancer", 1, json!({"minGain": 1}))]), &nodes);
            for (app, node) in &pods {
                world.create(replica(&format!("w{app}"), 0.1 * f64::from(app + 1)), Some(nodes[*node]));
            }
            world.pass(24 * HOUR);
            world
        };
        let world = run();
        prop_assert_eq!(world.engine.next_wakeup(), None);
        prop_assert_eq!(nodes.iter().map(|node| world.count(node)).sum::<usize>(), pods.len());
        // Gains of 1, 2, 4 … up to 100.
        prop_assert!(world.moves.len() <= 7 * pods.len(), "{:?}", world.moves);
        prop_assert_eq!(world.moves, run().moves);
    }
}

//! The usage columns, and scoring by measured load.

use crate::world::{GI, World, plugins, replica};
use orlop_scheduler::columns::{UNMEASURED_CPU, UNMEASURED_MEMORY, UNMEASURED_PODS, USAGE_CPU};
use orlop_scheduler::engine::BindResult;
use serde_json::json;

fn load_aware(nodes: &[&str]) -> World {
    World::new(plugins(&[("NodeLoad", 3, json!({}))]), nodes)
}

fn cell(world: &World, column: usize, node: &str) -> i64 {
    world.engine.table().s64(column, world.engine.table().slot(node).unwrap())
}

#[test]
fn measured_load_outweighs_requests() {
    let mut world = load_aware(&["busy", "quiet"]);
    world.create(replica("idle", 3.0), Some("quiet"));
    world.measure("busy", 80);
    world.measure("quiet", 10);
    world.create(replica("web", 1.0), None);
    world.pass(0);
    assert_eq!([world.count("busy"), world.count("quiet")], [0, 2]);
}

#[test]
fn a_burst_is_spread_between_measurements_even_with_tiny_requests() {
    for cpu in [0.2, 0.001] {
        let mut world = load_aware(&["idle", "a", "b"]);
        for (node, percent) in [("idle", 0), ("a", 20), ("b", 20)] {
            world.measure(node, percent);
        }
        (0..40).for_each(|_| _ = world.create(replica("web", cpu), None));
        world.pass(0);
        let counts = ["idle", "a", "b"].map(|node| world.count(node));
        assert!((16..=21).contains(&counts[0]) && counts[1] >= 9 && counts[2] >= 9, "{cpu}: {counts:?}");
    }
}

#[test]
fn a_node_without_a_measurement_does_not_look_idle() {
    let mut world = load_aware(&["silent", "measured"]);
    world.measure("silent", 0);
    world.engine.node_usage("silent", None, world.now);
    world.measure("measured", 70);
    world.create(replica("web", 1.0), None);
    world.pass(0);
    assert_eq!(world.count("measured"), 1);
}

#[test]
fn without_any_measurement_the_other_plugins_decide() {
    let mut world = load_aware(&["a", "b"]);
    (0..4).for_each(|_| _ = world.create(replica("web", 1.0), None));
    world.pass(0);
    assert_eq!([world.count("a"), world.count("b")], [2, 2]);
}

#[test]
fn a_pod_is_unmeasured_until_a_measurement_a_minute_after_its_start() {
    let mut world = load_aware(&["a"]);
    world.starts_pods = false;
    world.create(replica("old", 1.0), Some("a"));
    let name = world.create(replica("new", 2.0), None);
    let unmeasured =
        |world: &World| [UNMEASURED_CPU, UNMEASURED_MEMORY, UNMEASURED_PODS].map(|c| cell(world, c, "a"));
    // A slow image pull.
    world.pass(600);
    world.measure("a", 10);
    assert_eq!(unmeasured(&world), [2000, 2 * GI, 1]);
    world.set_ready(&name, true);
    world.pass(59);
    world.measure("a", 20);
    world.pass(1);
    world.engine.node_usage("a", None, world.now);
    assert_eq!(unmeasured(&world), [2000, 2 * GI, 1]);
    world.measure("a", 30);
    assert_eq!(unmeasured(&world), [0, 0, 0]);
    world.set_ready(&name, false);
    assert_eq!(unmeasured(&world), [0, 0, 0]);
    assert_eq!(world.engine.next_wakeup(), None);
}

#[test]
fn an_unmeasured_pod_is_counted_only_where_it_is() {
    let mut world = load_aware(&["a"]);
    let name = world.create(replica("web", 1.0), None);
    let counts = |world: &World| ["a", "b"].map(|node| cell(world, UNMEASURED_PODS, node));
    assert!(world.engine.cycle(world.now));
    world.node("b", &json!({"unschedulable": true}));
    assert_eq!(counts(&world), [1, 0]);
    world.engine.bound(&name.as_str().into(), "a", BindResult::Failed("no".to_owned()), world.now);
    assert_eq!(counts(&world), [0, 0]);
    assert!(world.engine.cycle(world.now + std::time::Duration::from_secs(60)));
    assert_eq!(counts(&world), [1, 0]);
    world.update(&name, |pod| pod["spec"]["nodeName"] = json!("b"));
    assert_eq!(counts(&world), [0, 1]);
    world.delete(&name);
    assert_eq!(counts(&world), [0, 0]);
}

#[test]
fn a_new_node_does_not_inherit_a_measurement() {
    let mut world = load_aware(&["a"]);
    world.measure("a", 5);
    world.engine.node("a", None);
    world.measure("a", 5);
    world.node("b", &json!({}));
    assert_eq!(world.engine.table().slot("b"), Some(0));
    assert!(!world.engine.table().is_measured(0) && cell(&world, USAGE_CPU, "b") == 0);
}

#[test]
fn usage_is_tracked_only_while_a_plugin_reads_it() {
    let mut world = World::new(plugins(&[]), &["a"]);
    let state = |world: &mut World| {
        world.measure("a", 50);
        world.create(replica("web", 1.0), None);
        world.pass(0);
        (world.engine.reads_usage(), cell(world, USAGE_CPU, "a"), cell(world, UNMEASURED_PODS, "a"))
    };
    assert_eq!(state(&mut world), (false, 0, 0));
    world.set_plugins(plugins(&[("NodeLoad", 1, json!({}))]));
    assert_eq!(state(&mut world), (true, 5000, 1));
    world.set_plugins(plugins(&[]));
    assert_eq!(state(&mut world), (false, 0, 0));
}

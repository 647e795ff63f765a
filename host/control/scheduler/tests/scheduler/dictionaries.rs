//! The table's dictionaries follow the objects that exist, not all that ever did.

use crate::scripted::object;
use crate::world::{World, plugins, replica};
use orlop_scheduler::columns::ColumnSet;
use orlop_scheduler::framework::Delta;
use orlop_scheduler::table::MirrorState;
use serde_json::{Value, json};

/// Returns what a new plugin that reads every column receives.
fn full_sync(world: &World) -> Delta {
    world.engine.table().delta(ColumnSet::ALL, &mut MirrorState::default()).unwrap()
}

fn entries(world: &World) -> usize {
    full_sync(world).dictionaries.iter().map(|dictionary| dictionary.entries.len()).sum()
}

/// Adds a node whose label, zone, taint, image and feature all contain its name.
fn add_unique_node(world: &mut World, name: &str, resource: &str) {
    let node = json!({
        "metadata": {"name": name, "labels": {"pool": name, "topology.kubernetes.io/zone": name}},
        "spec": {"taints": [{"key": name, "effect": "NoSchedule"}]},
        "status": {
            "allocatable": {"cpu": "10", "memory": "10Gi", "pods": "110", resource: "2"},
            "images": [{"names": [format!("app:{name}")], "sizeBytes": 1}],
            "declaredFeatures": [name],
        },
    });
    world.engine.node(name, Some(&object(&node)));
}

/// Returns a pod that only that node admits.
fn pod_for(node: &str, resource: &str) -> Value {
    let mut pod = replica("app", 0.1);
    pod["spec"]["nodeSelector"] = json!({"pool": node});
    pod["spec"]["tolerations"] = json!([{"key": node, "operator": "Exists"}]);
    pod["spec"]["containers"][0]["resources"]["requests"][resource] = json!("1");
    pod
}

fn with_host_ips(ips: impl IntoIterator<Item = String>) -> Value {
    let mut pod = replica("app", 0.1);
    pod["spec"]["containers"][0]["ports"] =
        ips.into_iter().map(|ip| json!({"hostIP": ip, "hostPort": 80})).collect();
    pod
}

fn schedule(world: &mut World, pod: Value) -> Value {
    let name = world.create(pod, None);
    world.pass(1);
    world.pods[&name]["spec"]["nodeName"].clone()
}

#[test]
fn replaced_nodes_leave_no_entries_and_scheduling_stays_correct() {
    let mut world = World::new(plugins(&[]), &[]);
    for number in 0..2_000 {
        let name = format!("n{number}");
        add_unique_node(&mut world, &name, &format!("example.com/{name}"));
        world.engine.node(&format!("n{}", number - 3), None);
        if number == 50 {
            add_unique_node(&mut world, "stays", "example.com/gpu");
            assert_eq!(schedule(&mut world, pod_for("stays", "example.com/gpu")), "stays");
        } else if number % 20 == 0 {
            assert_eq!(schedule(&mut world, pod_for(&name, &format!("example.com/{name}"))), name);
        }
    }
    // Each node had seven entries. The resources of the 100 pods that remain are still in use.
    assert!(entries(&world) < 2_000, "{}", entries(&world));
    assert_eq!(schedule(&mut world, pod_for("stays", "example.com/gpu")), "stays");
    assert_eq!(
        schedule(&mut world, pod_for("stays", "example.com/gpu")),
        Value::Null,
        "both GPUs are in use"
    );
}

#[test]
fn deleted_pods_leave_no_host_ips_and_conflicts_are_still_found() {
    let mut world = World::new(plugins(&[]), &["a"]);
    let churn = |world: &mut World, first: u8| {
        for second in 0..50 {
            let name =
                world.create(with_host_ips((0..200).map(|last| format!("10.{first}.{second}.{last}"))), None);
            world.delete(&name);
        }
    };
    let on = |ip: &str| with_host_ips([ip.to_owned()]);
    churn(&mut world, 1);
    assert_eq!(schedule(&mut world, on("192.0.2.1")), "a");
    let waiting = world.create(on("192.0.2.2"), None);
    churn(&mut world, 2);
    assert!(entries(&world) < 5_000, "{}", entries(&world));
    world.pass(1);
    assert_eq!(world.pods[&waiting]["spec"]["nodeName"], "a");
    assert_eq!(schedule(&mut world, on("192.0.2.1")), Value::Null);
    assert_eq!(schedule(&mut world, on("192.0.2.2")), Value::Null);
    assert_eq!(schedule(&mut world, on("192.0.2.3")), "a");
}

#[test]
fn invented_resources_get_few_columns_and_are_still_accounted() {
    let mut world = World::new(plugins(&[]), &["a"]);
    let before = full_sync(&world).s64_columns.len();
    let mut pod = replica("app", 0.1);
    pod["spec"]["containers"][0]["resources"]["requests"] =
        (0..1_000).map(|n| (format!("example.com/r{n}"), "1")).collect();
    assert_eq!(schedule(&mut world, pod), Value::Null);
    assert_eq!(full_sync(&world).s64_columns.len() - before, 2 * 64);

    // These pods are placed before their node offers the resource, as when a device plugin starts late.
    let placed = [(); 3].map(|()| world.create(pod_for("b", "example.com/gpu"), Some("b")));
    world.delete(&placed[0]);
    let waiting = world.create(pod_for("b", "example.com/gpu"), None);
    world.pass(1);
    add_unique_node(&mut world, "b", "example.com/gpu");
    world.pass(20);
    assert_eq!(world.pods[&waiting]["spec"]["nodeName"], Value::Null, "both GPUs are in use");
    world.delete(&placed[1]);
    world.pass(20);
    assert_eq!(world.pods[&waiting]["spec"]["nodeName"], "b");
}

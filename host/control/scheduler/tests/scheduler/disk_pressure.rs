//! Placement while a node is low on disk.

use crate::world::{World, plugins, replica};
use serde_json::json;

#[test]
fn a_low_node_is_the_last_resort() {
    let mut pod = replica("web", 3.0);
    let selector = json!({"matchLabels": {"app": "web"}});
    let term = json!({"topologyKey": "kubernetes.io/hostname", "labelSelector": selector});
    pod["spec"]["affinity"]["podAntiAffinity"]["preferredDuringSchedulingIgnoredDuringExecution"] =
        json!([{"weight": 100, "podAffinityTerm": term}]);
    pod["spec"]["topologySpreadConstraints"] = json!([{
        "maxSkew": 1, "topologyKey": "kubernetes.io/hostname", "whenUnsatisfiable": "ScheduleAnyway",
        "labelSelector": selector,
    }]);

    let mut world = World::new(plugins(&[]), &["low", "other"]);
    let place = |world: &mut World| {
        world.create(pod.clone(), None);
        world.pass(0);
        [world.count("low"), world.count("other")]
    };
    place(&mut world);
    assert_eq!(place(&mut world), [1, 1]);

    let taint = json!({"key": "node.kubernetes.io/disk-pressure", "effect": "PreferNoSchedule"});
    world.node("low", &json!({"taints": [taint]}));
    assert_eq!(place(&mut world), [1, 2]);
    assert_eq!(place(&mut world), [1, 3]);
    assert_eq!(place(&mut world), [2, 3], "the other node is full");
}

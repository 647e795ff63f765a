//! The same nodes and pods as the scheduler holds them.

use orlop_apimachinery::Object;
use orlop_scheduler::pod::PodFacts;
use orlop_scheduler::profile::Profile;
use orlop_scheduler::table::{NodeFacts, NodeTable};
use orlop_testkit::shapes::{Shape, node};
use serde_json::{Value, json};
use std::sync::Arc;

/// A pod that gives every plugin something to do.
pub(crate) fn busy_pod() -> Value {
    let mut pod = Shape::Spread.pod(0, 0);
    let app = json!({"matchLabels": {"app": "kload-0"}});
    let spec = &mut pod["spec"];
    spec["tolerations"] = json!([{"key": "t", "operator": "Exists"}]);
    spec["containers"][0]["ports"] = json!([{"hostPort": 1000}]);
    spec["affinity"]["nodeAffinity"] = json!({
        "requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [
            {"matchExpressions": [{"key": "kload", "operator": "NotIn", "values": ["v"]}]},
        ]},
        "preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 1, "preference": {
            "matchExpressions": [{"key": "topology.kubernetes.io/zone", "operator": "In", "values": ["zone-3"]}],
        }}],
    });
    spec["affinity"]["podAntiAffinity"] = json!({
        "requiredDuringSchedulingIgnoredDuringExecution": [
            {"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"app": "other"}}},
        ],
        "preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 10, "podAffinityTerm":
            {"topologyKey": "topology.kubernetes.io/zone", "labelSelector": app},
        }],
    });
    spec["volumes"] = json!([{"name": "v", "gcePersistentDisk": {"pdName": "disk"}}]);
    pod
}

/// Builds a table of `nodes` nodes with `pods` pods each, from ten apps.
pub(crate) fn table(nodes: u32, pods: u32, profile: &Profile) -> NodeTable {
    let mut table = NodeTable::new();
    table.placed_mut().read(profile.plugins.placed_pod_fields().map(str::to_owned).collect());
    for i in 0..nodes {
        table.set_node(&format!("fake-{i:05}"), &NodeFacts::from_value(&node(i)).expect("a node"));
    }
    let apps: Vec<_> = (100..110).map(|app| PodFacts::from_value(Shape::Plain.pod(app, 0))).collect();
    let apps: Vec<_> = apps.iter().map(|facts| facts.footprint(&mut table)).collect();
    for (i, app) in (0..nodes * pods).zip(apps.iter().cycle()) {
        table.add_pod_at(i % nodes, app);
    }
    table
}

pub(crate) fn object(value: &Value) -> Arc<Object> {
    Arc::new(Object::from_value(value).expect("an object"))
}

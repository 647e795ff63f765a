use super::*;
use orlop_sdk::apimachinery::json::{items, text};
use orlop_sdk::controller::{now_text, serve};

const NOW: i64 = 1_800_000_000_000;
const HOUR: i64 = 3_600_000;

/// The inputs of a scan.
#[derive(Clone, Default)]
struct World {
    inputs: BTreeMap<&'static str, Vec<Value>>,
    memo: Value,
}

fn merged(mut base: Value, more: Value) -> Value {
    for (key, value) in more.as_object().into_iter().flatten() {
        base[key] =
            if base[key].is_object() { merged(base[key].take(), value.clone()) } else { value.clone() };
    }
    base
}

impl World {
    fn with(mut self, input: &'static str, object: Value) -> Self {
        self.inputs.entry(input).or_default().push(object);
        self
    }

    fn group(self, name: &str, spec: Value) -> Self {
        let usual = json!({ "maxSize": 5, "allocatable": { "cpu": "4", "memory": "8Gi" }, "template": { "cloud": "c" } });
        self.with("groups", json!({ "metadata": { "name": name, "uid": name }, "spec": merged(usual, spec) }))
    }

    fn instance(self, name: &str, phase: &str, age: i64) -> Self {
        let since = now_text(NOW - age);
        self.with("instances", json!({ "spec": { "cloud": "c" },
            "metadata": { "name": name, "creationTimestamp": since, "ownerReferences": [{ "uid": "g", "controller": true }] },
            "status": { "phase": phase, "nodeName": name, "lastTransitionTime": since, "message": "no quota" } }))
    }

    /// An Instance of the group `g`, with its node.
    fn node(self, name: &str, more: Value) -> Self {
        let node = json!({ "metadata": { "name": name, "labels": { "kubernetes.io/hostname": name } },
            "status": { "allocatable": { "cpu": "4", "memory": "8Gi", "pods": "110" },
                "conditions": [{ "type": "Ready", "status": "True" }] } });
        self.instance(name, "Running", HOUR).with("nodes", merged(node, more))
    }

    fn pod(self, node: &str, cpu: &str, more: Value) -> Self {
        let name = format!("p{}", self.inputs.get("pods").map_or(0, Vec::len));
        let mut pod = json!({
            "metadata": { "name": name, "uid": name, "namespace": "n", "labels": { "app": "a" },
                "ownerReferences": [{ "kind": "ReplicaSet", "controller": true }] },
            "spec": { "containers": [{ "resources": { "requests": { "cpu": cpu } } }] } });
        if node.is_empty() {
            pod["status"] = json!({ "conditions": [{ "type": "PodScheduled", "reason": "Unschedulable" }] });
            return self.with("pending", json!({})).with("pods", merged(pod, more));
        }
        pod["spec"]["nodeName"] = node.into();
        self.with("pods", merged(pod, more))
    }

    /// Runs a scan and returns its creations and deletions. Like the host, this passes pods only if they were
    /// requested.
    fn scan(&mut self, after: i64) -> Vec<String> {
        let mut inputs = self.inputs.clone();
        inputs.retain(|name, _| {
            self.memo["want"][0] == "pods" || !["pods", "volumes", "budgets"].contains(name)
        });
        let item = json!({ "key": { "name": "cluster" }, "inputs": inputs, "memo": self.memo });
        let request = json!({ "now": NOW + after, "items": [item] }).to_string();
        let answer = serve(&Autoscaler::new(b"{}").unwrap(), request.as_bytes()).unwrap();
        let plan = serde_json::from_slice::<Value>(&answer).unwrap()["plans"][0].take();
        assert!(plan["error"].is_null(), "{plan}");
        self.memo = plan["memo"].clone();
        if plan["afterMilliseconds"] == 1 {
            return self.scan(after);
        }
        let word = |write: &Value| match text(&write["op"]) {
            "create" => {
                Some(format!("{}{}", text(&write["body"]["metadata"]["generateName"]), write["count"]))
            }
            "delete" => Some(format!("delete {}", text(&write["name"]))),
            _ => None,
        };
        items(&plan["writes"]).filter_map(word).collect()
    }

    /// Returns the deletions after a long period without changes.
    fn in_the_end(mut self) -> Vec<String> {
        [self.scan(0), self.scan(599_000)].iter().for_each(|early| assert!(early.is_empty(), "{early:?}"));
        self.scan(600_000)
    }
}

const NOTHING: [&str; 0] = [];

fn one_group() -> World {
    World::default().group("g", json!({}))
}

fn waiting(world: World, count: usize, cpu: &str, more: &Value) -> World {
    (0..count).fold(world, |world, _| world.pod("", cpu, more.clone()))
}

#[test]
fn adds_as_many_nodes_as_the_pods_fill() {
    let plain = &json!({});
    assert_eq!(waiting(one_group(), 5, "1500m", plain).scan(0), ["g-3"]);
    assert_eq!(waiting(one_group(), 50, "3", plain).scan(0), ["g-5"], "maxSize");
    assert_eq!(waiting(one_group(), 1, "5", plain).scan(0), NOTHING, "no machine would take it");
    assert_eq!(
        waiting(one_group().instance("a", "Joining", 0), 3, "2", plain).scan(0),
        ["g-1"],
        "one is on its way"
    );
    assert_eq!(World::default().group("g", json!({ "minSize": 2 })).scan(0), ["g-2"]);
    let term = json!({ "topologyKey": "kubernetes.io/hostname", "labelSelector": { "matchLabels": { "app": "a" } } });
    let apart = json!({ "podAntiAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": [term] } });
    assert_eq!(waiting(one_group(), 3, "1m", &json!({ "spec": { "affinity": apart } })).scan(0), ["g-3"]);
    let daemon = json!({ "metadata": { "ownerReferences": [{ "kind": "DaemonSet", "controller": true }] } });
    let full = one_group().node("a", json!({})).pod("a", "1", daemon).pod("a", "3", json!({}));
    assert_eq!(waiting(full, 2, "2", plain).scan(0), ["g-2"], "DaemonSets take their share of each");
}

#[test]
fn the_smallest_suitable_group_grows() {
    let gpu = json!({ "template": { "labels": { "gpu": "yes" }, "taints": [{ "key": "gpu", "effect": "NoSchedule" }] } });
    let world = one_group().group("big", json!({ "allocatable": { "cpu": "16" } })).group("a-gpu", gpu);
    assert_eq!(world.clone().pod("", "1", json!({})).scan(0), ["g-1"]);
    assert_eq!(world.clone().pod("", "8", json!({})).scan(0), ["big-1"]);
    let mut spec = json!({ "spec": { "nodeSelector": { "gpu": "yes" } } });
    assert_eq!(world.clone().pod("", "1", spec.clone()).scan(0), NOTHING);
    spec["spec"]["tolerations"] = json!([{ "key": "gpu", "operator": "Exists" }]);
    assert_eq!(world.pod("", "1", spec).scan(0), ["a-gpu-1"]);
}

#[test]
fn a_pod_that_avoids_an_empty_node_triggers_no_scale_up() {
    assert_eq!(one_group().node("a", json!({})).pod("", "1", json!({})).in_the_end(), NOTHING);
}

#[test]
fn a_failed_instance_is_abandoned_for_another_group() {
    let world = one_group().group("big", json!({ "allocatable": { "cpu": "16" } })).pod("", "1", json!({}));
    assert_eq!(world.clone().instance("a", "Failed", 30_000).scan(0), NOTHING);
    assert_eq!(world.clone().instance("a", "Failed", 61_000).scan(0), ["delete a", "big-1"]);
    let mut late = one_group().pod("", "1", json!({})).instance("a", "Joining", HOUR);
    assert_eq!(late.scan(0), ["delete a"]);
    late.inputs.remove("instances");
    assert_eq!((late.scan(299_000), late.scan(301_000)), (vec![], vec!["g-1".to_owned()]));
}

#[test]
fn idle_nodes_are_removed_down_to_the_minimum() {
    let three = |spec| {
        ["a", "b", "c"].iter().fold(World::default().group("g", spec), |w, name| w.node(name, json!({})))
    };
    assert_eq!(three(json!({ "minSize": 1 })).in_the_end(), ["delete a", "delete b"]);
    assert_eq!(three(json!({ "maxSize": 2 })).scan(0), ["delete a"]);
    let light = ["a", "b", "c"].iter().fold(three(json!({})), |world, node| world.pod(node, "1", json!({})));
    assert_eq!(light.in_the_end(), ["delete a"], "one at a time, as each may be where the other's pods go");
    let kept = json!({ "metadata": { "annotations": { "cluster-autoscaler.kubernetes.io/scale-down-disabled": "true" } } });
    assert_eq!(one_group().node("a", kept).in_the_end(), NOTHING);
    let dead =
        json!({ "status": { "conditions": [{ "type": "Ready", "lastTransitionTime": now_text(NOW) }] } });
    let mut broken = World::default().group("g", json!({ "minSize": 1 })).node("a", dead);
    assert_eq!((broken.scan(0), broken.scan(HOUR)), (vec![], vec!["delete a".to_owned()]));
}

#[test]
fn a_node_with_an_unmovable_pod_is_kept() {
    let two = || one_group().node("a", json!({})).node("b", json!({})).pod("b", "2500m", json!({}));
    assert_eq!(two().pod("a", "1", json!({})).in_the_end(), ["delete a"]);
    assert_eq!(two().pod("a", "1600m", json!({})).in_the_end(), NOTHING, "no room");
    assert_eq!(
        two().pod("a", "800m", json!({})).pod("a", "800m", json!({})).in_the_end(),
        NOTHING,
        "room for one"
    );
    for more in [
        json!({ "metadata": { "ownerReferences": [] } }),
        json!({ "metadata": { "annotations": { "cluster-autoscaler.kubernetes.io/safe-to-evict": "false" } } }),
        json!({ "spec": { "volumes": [{ "emptyDir": {} }] } }),
        json!({ "spec": { "resourceClaims": [{ "name": "gpu" }] } }),
        json!({ "spec": { "nodeSelector": { "kubernetes.io/hostname": "a" } } }),
        json!({ "spec": { "topologySpreadConstraints": [{ "whenUnsatisfiable": "DoNotSchedule" }] } }),
    ] {
        assert_eq!(two().pod("a", "1", more.clone()).in_the_end(), NOTHING, "{more}");
    }
    let budget = json!({ "metadata": { "namespace": "n" }, "spec": { "selector": {} }, "status": { "disruptionsAllowed": 0 } });
    assert_eq!(two().pod("a", "1", json!({})).with("budgets", budget).in_the_end(), NOTHING);
    let here = json!({ "matchExpressions": [{ "key": "kubernetes.io/hostname", "operator": "In", "values": ["a"] }] });
    let volume = json!({ "status": { "phase": "Bound" }, "spec": { "claimRef": { "namespace": "n", "name": "data" },
        "nodeAffinity": { "required": { "nodeSelectorTerms": [here] } } } });
    let user = json!({ "spec": { "volumes": [{ "persistentVolumeClaim": { "claimName": "data" } }] } });
    assert_eq!(two().pod("a", "1", user).with("volumes", volume.clone()).in_the_end(), NOTHING);
    assert_eq!(two().with("volumes", volume).in_the_end(), NOTHING, "its data would go with it");
}

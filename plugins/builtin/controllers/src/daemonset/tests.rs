//! Plans for a DaemonSet, its pods and nodes.

mod rollouts;

use crate::daemonset::DaemonSet;
use orlop_sdk::controller::serve;
use orlop_sdk::serde_json::{self, Value, json};

/// 1970-01-01T00:10:00Z
const NOW: i64 = 600_000;

/// The input of a plan: a DaemonSet `log`, its current revision `log-new`, and related objects.
struct World {
    set: Value,
    inputs: Value,
    rest: Value,
}

impl World {
    fn new() -> Self {
        let template = json!({"metadata": {"labels": {"app": "log"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
        Self {
            set: json!({"metadata": {"name": "log", "namespace": "d", "uid": "set", "generation": 3, "resourceVersion": "9",
                "annotations": {"deprecated.daemonset.template.generation": "2", "kubernetes.io/change-cause": "why"}},
                "spec": {"selector": {"matchLabels": {"app": "log"}}, "template": template, "revisionHistoryLimit": 10,
                    "updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": 1, "maxSurge": 0}}}}),
            inputs: json!({"revisions": [revision("new", 2, "i")], "nodes": [node("a"), node("b"), node("c")]}),
            rest: json!({}),
        }
    }

    fn with(mut self, pods: Value) -> Self {
        self.inputs["pods"] = pods;
        self
    }

    fn plan(&self) -> Value {
        let mut item =
            json!({"key": {"namespace": "d", "name": "log"}, "object": self.set, "inputs": self.inputs});
        for (key, value) in self.rest.as_object().unwrap() {
            item[key] = value.clone();
        }
        let request = json!({"now": NOW, "items": [item]});
        let answer = serve(&DaemonSet, request.to_string().as_bytes()).unwrap();
        serde_json::from_slice::<Value>(&answer).unwrap()["plans"][0].clone()
    }
}

fn owner() -> Value {
    json!([{"apiVersion": "apps/v1", "kind": "DaemonSet", "name": "log", "uid": "set", "controller": true}])
}

fn revision(hash: &str, number: i64, image: &str) -> Value {
    json!({"metadata": {"name": format!("log-{hash}"), "namespace": "d", "uid": hash, "ownerReferences": owner(),
            "labels": {"app": "log", "controller-revision-hash": hash}}, "revision": number,
        "data": {"spec": {"template": {"$patch": "replace", "metadata": {"labels": {"app": "log"}},
            "spec": {"containers": [{"name": "c", "image": image}]}}}}})
}

fn node(name: &str) -> Value {
    json!({"metadata": {"name": name, "labels": {"kubernetes.io/hostname": name}}})
}

/// A pod on the node after which it is named, ready for five minutes.
fn pod(name: &str, hash: &str) -> Value {
    let node = name.split('-').next().unwrap();
    json!({"metadata": {"name": name, "namespace": "d", "uid": name, "ownerReferences": owner(),
            "creationTimestamp": "1970-01-01T00:04:00Z", "labels": {"app": "log", "controller-revision-hash": hash}},
        "spec": {"nodeName": node},
        "status": {"phase": "Running", "conditions": [
            {"type": "Ready", "status": "True", "lastTransitionTime": "1970-01-01T00:05:00Z"}]}})
}

fn unready(mut pod: Value) -> Value {
    pod["status"]["conditions"][0]["status"] = json!("False");
    pod
}

/// Summarizes pod creations as `+node` and deletions as `-pod`.
fn steps(plan: &Value) -> Vec<String> {
    let writes = plan["writes"].as_array().into_iter().flatten().filter(|w| w["resource"] == "pods");
    let step = |w: &Value| match w["op"].as_str().unwrap() {
        "create" => {
            let at = "/body/spec/affinity/nodeAffinity/requiredDuringSchedulingIgnoredDuringExecution";
            let terms = w.pointer(at).unwrap()["nodeSelectorTerms"].clone();
            let name = terms[0]["matchFields"][0]["values"][0].as_str().unwrap().to_owned();
            assert_eq!(
                terms,
                json!([{"matchFields": [{"key": "metadata.name", "operator": "In", "values": [name]}]}])
            );
            format!("+{name}")
        }
        "delete" => format!("-{}", w["name"].as_str().unwrap()),
        op => format!("{op} {}", w["name"].as_str().unwrap()),
    };
    writes.map(step).collect()
}

fn write<'p>(plan: &'p Value, resource: &str) -> &'p Value {
    let all = plan["writes"].as_array().unwrap();
    all.iter().find(|w| w["resource"] == resource).unwrap_or(&Value::Null)
}

#[test]
fn a_new_set_gets_a_revision_and_a_pod_on_every_node() {
    let mut world = World::new();
    world.inputs["revisions"] = json!([]);
    let plan = world.plan();
    assert_eq!(steps(&plan), ["+a", "+b", "+c"]);
    let made = write(&plan, "controllerrevisions");
    let revision = &made["body"];
    let hash = revision["metadata"]["labels"]["controller-revision-hash"].as_str().unwrap();
    assert_eq!(revision["metadata"]["name"], format!("log-{hash}"));
    assert_eq!(revision["metadata"]["annotations"]["kubernetes.io/change-cause"], "why");
    assert_eq!(
        (&revision["revision"], &revision["data"]["spec"]["template"]["$patch"]),
        (&json!(1), &json!("replace"))
    );
    let pod = &write(&plan, "pods")["body"];
    assert_eq!(pod["metadata"]["generateName"], "log-");
    let labels = json!({"app": "log", "controller-revision-hash": hash, "pod-template-generation": "2"});
    assert_eq!(pod["metadata"]["labels"], labels);
    let tolerated: Vec<&str> = pod["spec"]["tolerations"]
        .as_array()
        .unwrap()
        .iter()
        .map(|t| t["key"].as_str().unwrap().strip_prefix("node.kubernetes.io/").unwrap())
        .collect();
    let all =
        ["not-ready", "unreachable", "disk-pressure", "memory-pressure", "pid-pressure", "unschedulable"];
    assert_eq!(tolerated, all);
}

#[test]
fn pods_respect_node_labels_and_taints() {
    let mut world = World::new();
    let taint = |key: &str, effect: &str| json!({"taints": [{"key": key, "effect": effect}]});
    world.inputs["nodes"][0]["spec"] = taint("node.kubernetes.io/unschedulable", "NoSchedule");
    world.inputs["nodes"][1]["spec"] = taint("mine", "NoSchedule");
    world.inputs["nodes"][2]["spec"] = taint("mine", "NoExecute");
    assert_eq!(steps(&world.plan()), ["+a"]);
    // A running pod survives NoSchedule, but is deleted for NoExecute.
    let world = world.with(json!([pod("a-1", "new"), pod("b-1", "new"), pod("c-1", "new")]));
    let plan = world.plan();
    assert_eq!(steps(&plan), ["-c-1"]);
    let mut world = World::new();
    world.set["spec"]["template"]["spec"]["nodeSelector"] = json!({"kubernetes.io/hostname": "b"});
    assert_eq!(steps(&world.plan()), ["+b"]);
    let terms = json!({"nodeSelectorTerms": [{"matchExpressions": [
        {"key": "kubernetes.io/hostname", "operator": "NotIn", "values": ["b"]}]}]});
    world.set["spec"]["template"]["spec"] = json!({"hostNetwork": true, "affinity": {"nodeAffinity": {
        "requiredDuringSchedulingIgnoredDuringExecution": terms}}});
    assert_eq!(steps(&world.plan()), ["+a", "+c"]);
    let tolerations = write(&world.plan(), "pods")["body"]["spec"]["tolerations"].clone();
    assert_eq!(tolerations[6]["key"], "node.kubernetes.io/network-unavailable");
}

#[test]
fn the_status_counts_nodes() {
    let mut world =
        World::new().with(json!([pod("a-1", "new"), unready(pod("b-1", "new")), pod("x-1", "new")]));
    world.set["spec"]["minReadySeconds"] = json!(400);
    world.inputs["nodes"][2] =
        json!({"metadata": {"name": "x"}, "spec": {"taints": [{"key": "k", "effect": "NoSchedule"}]}});
    let plan = world.plan();
    let status = &write(&plan, "daemonsets")["body"]["status"];
    assert_eq!(
        status,
        &json!({"desiredNumberScheduled": 2, "currentNumberScheduled": 2, "numberMisscheduled": 1, "numberReady": 1,
            "updatedNumberScheduled": 2, "numberAvailable": null, "numberUnavailable": 2, "observedGeneration": 3,
            "collisionCount": null})
    );
    assert_eq!(plan["afterMilliseconds"], 100_000);
    world.set["status"] = status.clone();
    world.set["status"]["numberAvailable"] = json!(0);
    assert_eq!(world.plan()["writes"], Value::Null);
}

#[test]
fn failed_pods_are_replaced_with_backoff() {
    let mut failed = pod("a-1", "new");
    failed["status"]["phase"] = json!("Failed");
    let mut world = World::new().with(json!([failed, pod("b-1", "new"), pod("c-1", "new")]));
    let plan = world.plan();
    assert_eq!(steps(&plan), ["-a-1"]);
    assert_eq!(
        plan["writes"][0]["event"],
        json!({"type": "Warning", "reason": "FailedDaemonPod",
            "message": "Found failed daemon pod d/a-1 on node a, will try to kill it"})
    );
    world.rest["memo"] = plan["memo"].clone();
    let plan = world.plan();
    assert_eq!((steps(&plan), &plan["afterMilliseconds"]), (Vec::new(), &json!(1000)));
    assert_eq!(plan["memo"], world.rest["memo"]);
    // The status belongs to an older generation.
    world.set["status"] = json!({"observedGeneration": 3});
    assert_eq!(steps(&world.plan()), ["-a-1"]);
    world.inputs["pods"][0]["status"]["phase"] = json!("Succeeded");
    assert_eq!(world.plan()["writes"][0]["event"]["reason"], "SucceededDaemonPod");
}

#[test]
fn pods_are_adopted_released_and_deleted_with_their_node() {
    let mut orphan = pod("a-1", "new");
    orphan["metadata"]["ownerReferences"] = json!([]);
    let mut stranger = pod("b-1", "new");
    stranger["metadata"]["labels"] = json!({"app": "other"});
    let mut waiting = pod("gone-1", "new");
    waiting["spec"] = json!({"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution":
        {"nodeSelectorTerms": [{"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["gone"]}]}]}}}});
    let mut world = World::new().with(json!([stranger, waiting, pod("c-1", "new")]));
    world.inputs["orphans"] = json!([orphan]);
    let plan = world.plan();
    assert_eq!(steps(&plan), ["patch b-1", "patch a-1", "-gone-1", "+b"]);
    assert_eq!(plan["writes"][0]["body"], json!({"metadata": {"ownerReferences": null}}));
    assert_eq!(plan["writes"][1]["body"]["metadata"]["ownerReferences"][0]["uid"], "set");
}

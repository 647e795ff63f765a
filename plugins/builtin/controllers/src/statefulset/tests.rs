//! Plans for a StatefulSet, its pods and claims.

mod claims;
mod rollouts;

use crate::statefulset::StatefulSet;
use orlop_sdk::controller::serve;
use orlop_sdk::serde_json::{self, Value, json};

/// 1970-01-01T00:10:00Z
const NOW: i64 = 600_000;

/// The input of a plan: a StatefulSet `db` with three replicas, its rolled-out revision `db-new`, and related objects.
struct World {
    set: Value,
    inputs: Value,
    rest: Value,
}

impl World {
    fn new(pods: &[Value]) -> Self {
        let template = json!({"metadata": {"labels": {"app": "db"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
        Self {
            set: json!({"metadata": {"name": "db", "namespace": "d", "uid": "set", "generation": 3, "resourceVersion": "9"},
                "spec": {"replicas": 3, "serviceName": "peers", "selector": {"matchLabels": {"app": "db"}}, "template": template,
                    "podManagementPolicy": "OrderedReady", "revisionHistoryLimit": 10,
                    "updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {"partition": 0}}},
                "status": {"currentRevision": "db-new", "updateRevision": "db-new"}}),
            inputs: json!({"revisions": [revision("new", 2, "i")], "pods": pods}),
            rest: json!({}),
        }
    }

    fn parallel(mut self) -> Self {
        self.set["spec"]["podManagementPolicy"] = json!("Parallel");
        self
    }

    fn plan(&self) -> Value {
        let mut item =
            json!({"key": {"namespace": "d", "name": "db"}, "object": self.set, "inputs": self.inputs});
        for (key, value) in self.rest.as_object().unwrap() {
            item[key] = value.clone();
        }
        let request = json!({"now": NOW, "items": [item]});
        let answer = serve(&StatefulSet, request.to_string().as_bytes()).unwrap();
        serde_json::from_slice::<Value>(&answer).unwrap()["plans"][0].clone()
    }

    /// Summarizes the writes to pods and PVCs as `+name`, `-name` or `~name`.
    fn steps(&self) -> Vec<String> {
        let plan = self.plan();
        let writes = plan["writes"].as_array().into_iter().flatten();
        let step = |w: &Value| match w["op"].as_str().unwrap() {
            "create" => format!("+{}", w["body"]["metadata"]["name"].as_str().unwrap()),
            "delete" => format!("-{}", w["name"].as_str().unwrap()),
            _ => format!("~{}", w["name"].as_str().unwrap()),
        };
        writes
            .filter(|w| w["resource"] == "pods" || w["resource"] == "persistentvolumeclaims")
            .map(step)
            .collect()
    }
}

fn owner() -> Value {
    json!([{"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "db", "uid": "set", "controller": true,
        "blockOwnerDeletion": true}])
}

fn revision(hash: &str, number: i64, image: &str) -> Value {
    json!({"metadata": {"name": format!("db-{hash}"), "namespace": "d", "uid": hash, "ownerReferences": owner(),
            "labels": {"app": "db"}}, "revision": number,
        "data": {"spec": {"template": {"$patch": "replace", "metadata": {"labels": {"app": "db"}},
            "spec": {"containers": [{"name": "c", "image": image}]}}}}})
}

/// A pod that is ready for five minutes.
fn pod(ordinal: i64, revision: &str) -> Value {
    let name = format!("db-{ordinal}");
    json!({"metadata": {"name": name, "namespace": "d", "uid": name, "ownerReferences": owner(), "labels": {"app": "db",
            "controller-revision-hash": format!("db-{revision}"), "statefulset.kubernetes.io/pod-name": name,
            "apps.kubernetes.io/pod-index": ordinal.to_string()}},
        "status": {"phase": "Running", "conditions": [
            {"type": "Ready", "status": "True", "lastTransitionTime": "1970-01-01T00:05:00Z"}]}})
}

fn unready(mut pod: Value) -> Value {
    pod["status"]["conditions"][0]["status"] = json!("False");
    pod
}

fn going(mut pod: Value) -> Value {
    pod["metadata"]["deletionTimestamp"] = json!("1970-01-01T00:10:00Z");
    pod
}

fn write<'p>(plan: &'p Value, resource: &str) -> &'p Value {
    let all = plan["writes"].as_array().unwrap();
    all.iter().find(|w| w["resource"] == resource).unwrap_or(&Value::Null)
}

#[test]
fn the_first_pod_of_a_new_set_has_its_identity() {
    let mut world = World::new(&[]);
    world.inputs["revisions"] = json!([]);
    world.set.as_object_mut().unwrap().remove("status");
    let plan = world.plan();
    let revision = write(&plan, "controllerrevisions")["body"].clone();
    let name = revision["metadata"]["name"].as_str().unwrap();
    assert_eq!(
        name,
        format!("db-{}", revision["metadata"]["labels"]["controller.kubernetes.io/hash"].as_str().unwrap())
    );
    let made = write(&plan, "pods");
    assert_eq!(
        made["body"]["metadata"],
        json!({"name": "db-0", "generateName": "db-", "ownerReferences": owner(), "labels": {"app": "db",
            "controller-revision-hash": name, "statefulset.kubernetes.io/pod-name": "db-0", "apps.kubernetes.io/pod-index": "0"}})
    );
    assert_eq!(
        (&made["body"]["spec"]["hostname"], &made["body"]["spec"]["subdomain"]),
        (&json!("db-0"), &json!("peers"))
    );
    assert_eq!(made["event"]["message"], "create Pod db-0 in StatefulSet db successful");
    assert_eq!(made["failureEvent"]["reason"], "FailedCreate");
    // The revision is in the status before any of its pods exist.
    let status = &write(&plan, "statefulsets")["body"]["status"];
    assert_eq!((&status["currentRevision"], &status["updateRevision"]), (&json!(name), &json!(name)));
    assert_eq!(
        (&status["replicas"], &status["availableReplicas"], &status["readyReplicas"]),
        (&json!(0), &json!(0), &Value::Null)
    );
}

#[test]
fn an_ordered_set_grows_and_shrinks_one_by_one() {
    let steps = |pods: &[Value]| World::new(pods).steps();
    let at = |ordinal| pod(ordinal, "new");
    assert_eq!(steps(&[]), ["+db-0"]);
    assert_eq!(steps(&[unready(at(0))]), [""; 0]);
    assert_eq!(steps(&[at(0)]), ["+db-1"]);
    assert_eq!(steps(&[at(0), at(2)]), ["+db-1"]);
    assert_eq!(steps(&[at(0), going(at(1)), at(2)]), [""; 0]);
    assert_eq!(steps(&[at(0), at(1), at(2), at(3), at(4)]), ["-db-4"]);
    assert_eq!(steps(&[at(0), at(1), at(2), at(3), going(at(4))]), [""; 0]);
    assert_eq!(steps(&[at(0), unready(at(1)), at(2), at(3)]), [""; 0]);
    // The lowest unavailable surplus pod does not block the scale-down.
    assert_eq!(steps(&[at(0), at(1), at(2), at(3), unready(at(4))]), ["-db-4"]);
    assert_eq!(steps(&[at(0), at(1), at(2), unready(at(3)), unready(at(4))]), [""; 0]);
    let mut world = World::new(&[at(0), at(1), at(2)]);
    world.set["spec"]["ordinals"] = json!({"start": 2});
    assert_eq!(world.steps(), ["+db-3"]);
}

#[test]
fn a_parallel_set_does_not_wait() {
    let steps = |pods: &[Value]| World::new(pods).parallel().steps();
    let at = |ordinal| pod(ordinal, "new");
    assert_eq!(steps(&[]), ["+db-0", "+db-1", "+db-2"]);
    assert_eq!(steps(&[unready(at(1)), at(3), going(at(4)), at(5)]), ["-db-5", "-db-3", "+db-0", "+db-2"]);
    let mut many = World::new(&[at(1_999_999_999)]).parallel();
    many.set["spec"]["replicas"] = json!(2_000_000_000);
    assert_eq!(many.steps().len(), 500);
}

#[test]
fn terminated_pods_are_recreated_and_lost_labels_are_restored() {
    for phase in ["Failed", "Succeeded"] {
        let mut over = pod(1, "new");
        over["status"]["phase"] = json!(phase);
        assert_eq!(World::new(&[pod(0, "new"), over.clone(), pod(2, "new")]).steps(), ["-db-1"]);
        assert_eq!(World::new(&[pod(0, "new"), going(over)]).steps(), [""; 0]);
    }
    let mut bare = pod(1, "new");
    bare["metadata"]["labels"].as_object_mut().unwrap().remove("statefulset.kubernetes.io/pod-name");
    let plan = World::new(&[pod(0, "new"), bare, pod(2, "new")]).plan();
    let patch = write(&plan, "pods");
    assert_eq!(
        patch["body"],
        json!({"metadata": {"labels": {"statefulset.kubernetes.io/pod-name": "db-1"}}})
    );
    assert_eq!(patch["event"]["reason"], "SuccessfulUpdate");
}

#[test]
fn only_pods_with_names_of_the_set_belong_to_it() {
    let mut orphans = [pod(1, "new"), pod(7, "new"), pod(8, "new")];
    orphans[1]["metadata"]["name"] = json!("db-07");
    orphans[2]["metadata"]["name"] = json!("db-x-1");
    for orphan in &mut orphans {
        orphan["metadata"]["ownerReferences"] = json!([]);
    }
    let mut foreign = pod(2, "new");
    foreign["metadata"]["name"] = json!("other-2");
    let mut world = World::new(&[pod(0, "new"), foreign]);
    world.inputs["orphans"] = json!(orphans);
    assert_eq!(world.steps(), ["~other-2", "~db-1", "+db-2"]);
}

#[test]
fn the_status_counts_and_waits_for_pods_to_be_available() {
    let mut world = World::new(&[pod(0, "new"), unready(pod(1, "new")), going(pod(2, "new"))]);
    world.set["spec"]["minReadySeconds"] = json!(310);
    let plan = world.plan();
    let status = write(&plan, "statefulsets")["body"]["status"].clone();
    assert_eq!(
        status,
        json!({"observedGeneration": 3, "replicas": 3, "readyReplicas": 2, "currentReplicas": 2, "updatedReplicas": 2,
            "availableReplicas": 0, "currentRevision": "db-new", "updateRevision": "db-new", "collisionCount": 0})
    );
    assert_eq!(plan["afterMilliseconds"], 10_000);
    world.set["status"] = status;
    assert_eq!(world.plan()["writes"], Value::Null);
    world.set["metadata"]["deletionTimestamp"] = json!("1970-01-01T00:10:00Z");
    world.inputs["pods"] = json!([]);
    assert_eq!(world.steps(), [""; 0]);
}

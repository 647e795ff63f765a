//! DaemonSets and StatefulSets.

use crate::harness::{Cluster, plugin, value};
use orlop_apimachinery::{Gvr, Status};
use orlop_builtin_controllers::daemonset::DaemonSet;
use orlop_builtin_controllers::statefulset::StatefulSet;
use orlop_testkit::Verb;
use orlop_types::resources::{
    CONTROLLER_REVISIONS, DAEMON_SETS, NODES, PERSISTENT_VOLUME_CLAIMS, PODS, STATEFUL_SETS,
};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::sync::Arc;

fn start() -> Cluster {
    Cluster::start(vec![
        plugin::<DaemonSet>(orlop_builtin_controllers::daemonset::MANIFEST, "{}"),
        plugin::<StatefulSet>(orlop_builtin_controllers::statefulset::MANIFEST, "{}"),
    ])
}

fn set(kind: &str, name: &str, more: Value) -> Value {
    let mut set = json!({"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name, "namespace": "default"},
        "spec": {"selector": {"matchLabels": {"app": name}}, "revisionHistoryLimit": 10,
            "template": {"metadata": {"labels": {"app": name}}, "spec": {"containers": [{"name": "c", "image": "a"}]}}}});
    for (key, value) in more.as_object().unwrap() {
        set["spec"][key] = value.clone();
    }
    set
}

fn set_image(cluster: &Cluster, gvr: &Gvr, name: &str, image: &str) {
    let change = |set: &mut Value| set["spec"]["template"]["spec"]["containers"][0]["image"] = json!(image);
    cluster.api.modify(gvr, "default", name, change).unwrap();
}

/// Each pod as `name or node`, then its image.
fn pods(cluster: &Cluster, by: &str) -> Vec<String> {
    let text = |p: &Value, at: &str| p.pointer(at).and_then(Value::as_str).unwrap_or_default().to_owned();
    let mut all: Vec<String> = cluster
        .pods()
        .iter()
        .map(|p| format!("{} {}", text(p, by), text(p, "/spec/containers/0/image")))
        .collect();
    all.sort();
    all
}

fn revisions(cluster: &Cluster) -> Vec<i64> {
    let mut all: Vec<i64> = cluster
        .api
        .peek_all(&CONTROLLER_REVISIONS)
        .iter()
        .map(|r| r.to_value()["revision"].as_i64().unwrap())
        .collect();
    all.sort_unstable();
    all
}

#[tokio::test]
async fn a_daemonset_follows_the_nodes_and_rolls_out_and_back() {
    let cluster = start();
    for name in ["n1", "n2"] {
        cluster.api.put(&NODES, json!({"metadata": {"name": name}})).unwrap();
    }
    let strategy = json!({"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": 1, "maxSurge": 0}});
    cluster.api.put(&DAEMON_SETS, set("DaemonSet", "log", json!({"updateStrategy": strategy}))).unwrap();
    let is = |wanted: &'static [&'static str]| {
        let cluster = &cluster;
        move || {
            let set = value(cluster.api.peek(&DAEMON_SETS, "default", "log"));
            let status = &set["status"];
            status["observedGeneration"] == set["metadata"]["generation"]
                && ["desiredNumberScheduled", "updatedNumberScheduled", "numberAvailable"]
                    .iter()
                    .all(|field| status[*field] == wanted.len())
                && pods(cluster, "/spec/nodeName") == wanted
        }
    };
    cluster.until("both nodes have a pod", is(&["n1 a", "n2 a"])).await;
    cluster.api.put(&NODES, json!({"metadata": {"name": "n3"}})).unwrap();
    cluster.until("the third node has one", is(&["n1 a", "n2 a", "n3 a"])).await;
    set_image(&cluster, &DAEMON_SETS, "log", "b");
    cluster.until("b is rolled out", is(&["n1 b", "n2 b", "n3 b"])).await;
    assert_eq!(revisions(&cluster), [1, 2]);
    set_image(&cluster, &DAEMON_SETS, "log", "a");
    cluster.until("a is back", is(&["n1 a", "n2 a", "n3 a"])).await;
    assert_eq!(revisions(&cluster), [2, 3]);
    let taint = json!({"taints": [{"key": "k", "effect": "NoExecute"}]});
    cluster.api.modify(&NODES, "", "n2", |node| node["spec"] = taint);
    cluster.until("a tainted node has none", is(&["n1 a", "n3 a"])).await;
    cluster.stop().await;
}

/// Records the writes to pods and claims.
fn note(cluster: &Cluster) -> Arc<Mutex<Vec<String>>> {
    let notes = Arc::new(Mutex::new(Vec::new()));
    let log = notes.clone();
    cluster.api.intercept(move |call| {
        if call.gvr == PODS || call.gvr == PERSISTENT_VOLUME_CLAIMS {
            match call.verb {
                Verb::Create => {
                    log.lock().push(format!("+{}", call.body["metadata"]["name"].as_str().unwrap()))
                }
                Verb::Delete => log.lock().push(format!("-{}", call.name)),
                _ => {}
            }
        }
        Ok(())
    });
    notes
}

#[tokio::test]
async fn a_statefulset_grows_rolls_and_shrinks_in_order() {
    let cluster = start();
    let notes = note(&cluster);
    let done = || {
        let mut done = std::mem::take(&mut *notes.lock());
        // The controller requests a deletion, and the node completes it.
        done.dedup();
        done
    };
    let more = json!({"replicas": 3, "serviceName": "db", "podManagementPolicy": "OrderedReady",
        "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": {"accessModes": ["ReadWriteOnce"]}}],
        "updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {"partition": 0}}});
    cluster.api.put(&STATEFUL_SETS, set("StatefulSet", "db", more)).unwrap();
    let is = |wanted: &'static [&'static str], rolled_out: bool| {
        let cluster = &cluster;
        move || {
            let set = value(cluster.api.peek(&STATEFUL_SETS, "default", "db"));
            let status = &set["status"];
            status["observedGeneration"] == set["metadata"]["generation"]
                && status["availableReplicas"] == wanted.len()
                && (status["currentRevision"] == status["updateRevision"]) == rolled_out
                && pods(cluster, "/metadata/name") == wanted
        }
    };
    cluster.until("three pods serve", is(&["db-0 a", "db-1 a", "db-2 a"], true)).await;
    assert_eq!(done(), ["+data-db-0", "+db-0", "+data-db-1", "+db-1", "+data-db-2", "+db-2"]);

    let partition = |partition: i64| {
        cluster.api.modify(&STATEFUL_SETS, "default", "db", |set| {
            set["spec"]["updateStrategy"]["rollingUpdate"]["partition"] = json!(partition);
        });
    };
    partition(2);
    set_image(&cluster, &STATEFUL_SETS, "db", "b");
    cluster.until("the last one is new", is(&["db-0 a", "db-1 a", "db-2 b"], false)).await;
    partition(0);
    cluster.until("all are new", is(&["db-0 b", "db-1 b", "db-2 b"], true)).await;
    assert_eq!(done(), ["-db-2", "+db-2", "-db-1", "+db-1", "-db-0", "+db-0"]);

    cluster.api.modify(&STATEFUL_SETS, "default", "db", |set| set["spec"]["replicas"] = json!(1));
    cluster.until("one is left", is(&["db-0 b"], true)).await;
    assert_eq!(done(), ["-db-2", "-db-1"]);
    assert_eq!(cluster.api.peek_all(&PERSISTENT_VOLUME_CLAIMS).len(), 3, "claims outlive their pods");
    cluster.api.pass();
    cluster.stop().await;
}

#[tokio::test]
async fn a_revision_name_collision_is_resolved() {
    let cluster = start();
    let taken = Arc::new(Mutex::new(Vec::<String>::new()));
    let names = taken.clone();
    cluster.api.intercept(move |call| {
        if call.gvr != CONTROLLER_REVISIONS || call.verb != Verb::Create {
            return Ok(());
        }
        let name = call.body["metadata"]["name"].as_str().unwrap();
        let mut names = names.lock();
        // One for each of the sets.
        if names.len() < 2 && !names.iter().any(|n| n[..3] == name[..3]) {
            names.push(name.to_owned());
        }
        if names.iter().any(|n| n == name) {
            Err(Status::already_exists(&CONTROLLER_REVISIONS, name).into())
        } else {
            Ok(())
        }
    });
    cluster.api.put(&NODES, json!({"metadata": {"name": "n1"}})).unwrap();
    cluster.api.put(&DAEMON_SETS, set("DaemonSet", "log", json!({}))).unwrap();
    cluster.api.put(&STATEFUL_SETS, set("StatefulSet", "db0", json!({"replicas": 1}))).unwrap();
    cluster
        .until("both have a pod and a collision", || {
            let count = |gvr: &Gvr, name: &str| {
                value(cluster.api.peek(gvr, "default", name))["status"]["collisionCount"].clone()
            };
            cluster.pods().len() == 2 && count(&DAEMON_SETS, "log") == 1 && count(&STATEFUL_SETS, "db0") == 1
        })
        .await;
    assert_eq!(taken.lock().len(), 2);
    cluster.api.pass();
    cluster.stop().await;
}

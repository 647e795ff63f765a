//! Inheriting, collecting and adopting children.

use crate::field_managers::edit;
use crate::harness::Cluster;
use crate::scripted::{FINALIZER, Scripted, child, start};
use orlop_apimachinery::Status;
use orlop_apimachinery::json::{list, text};
use orlop_controller_manager::{ControllerSpec, Declaration};
use orlop_queries::DeclaredQueries;
use orlop_testkit::{MemoryApi, Verb};
use orlop_types::resources::DEPLOYMENTS;
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

const COPY: &str = "configmaps/other/copy";
const PASSWORD: &str = "secrets/other/password";
const REFERENCE: &str = "/metadata/annotations/orlop.dev~1owner-reference";
const OWNER: &str = "/metadata/annotations/orlop.dev~1owner";

fn spec() -> ControllerSpec {
    let spec = Scripted::handler("v1").spec();
    ControllerSpec { user: "system:plugin:sample".into(), uid: "plugin-uid".into(), ..spec }
}

fn elsewhere(kind: &str, name: &str) -> Value {
    child(kind, name, json!({"metadata": {"namespace": "other"}}))
}

/// A handler that adopts all of its kinds.
fn adopter() -> Scripted {
    let mut plugin = Scripted::handler("v1");
    for owned in &mut plugin.declaration.owns {
        owned.adopt = true;
    }
    plugin
}

fn adopting_spec() -> ControllerSpec {
    ControllerSpec { user: "system:plugin:sample".into(), uid: "plugin-uid".into(), ..adopter().spec() }
}

fn both_children() -> Value {
    json!({"children": [elsewhere("ConfigMap", "copy"), elsewhere("Secret", "password")]})
}

/// Starts a cluster in which `primary` has a ConfigMap and a Secret in another namespace.
async fn with_children(primary: &str) -> Cluster {
    let cluster = start(MemoryApi::new(), vec![spec()]);
    cluster.script(primary, &[], both_children());
    cluster.until("the copy is marked", || cluster.get(COPY, REFERENCE).is_string()).await;
    cluster
}

impl Cluster {
    pub(crate) async fn disable(&self) {
        self.manager.remove("scripted");
        self.until("it has stopped", || !self.manager.status()["scripted"].running).await;
    }

    /// Creates an object as another field manager. Only an object that has a manager is tracked.
    fn install(&self, at: &str, fields: &Value) {
        self.set(at, json!({}));
        let mut object = self.get(at, "");
        let creator = json!({"manager": "user", "operation": "Update", "apiVersion": "v1", "fieldsType": "FieldsV1",
            "fieldsV1": {"f:metadata": {"f:generateName": {}}}});
        object["metadata"]["managedFields"] = json!([creator]);
        edit(&mut object, fields);
        self.set(at, object);
    }

    /// Replaces an object with a backup of itself, which gives it another UID.
    async fn restore(&self, at: &str) {
        let mut backup = self.get(at, "");
        orlop_apimachinery::patch::merge_patch(
            &mut backup,
            &json!({"metadata": {"uid": null, "resourceVersion": null}}),
        );
        self.delete(at).await;
        self.set(at, backup);
    }
}

#[tokio::test]
async fn a_primary_that_is_deleted_while_the_plugin_is_disabled_takes_its_children_but_no_data() {
    let cluster = with_children("deployments/a").await;
    cluster.disable().await;
    cluster.delete("deployments/a").await;

    cluster.manager.apply(ControllerSpec { user: "system:plugin:other".into(), ..spec() });
    cluster.drain().await;
    assert!(cluster.exists(COPY));

    cluster.manager.apply(spec());
    cluster.until("the copy is deleted", || !cluster.exists(COPY)).await;
    cluster.drain().await;
    assert!(cluster.exists(PASSWORD));
    cluster.stop().await;
}

#[tokio::test]
async fn restored_children_wait_for_their_primary_and_pass_to_it() {
    let cluster = with_children("deployments/a").await;
    cluster.disable().await;
    cluster.delete("deployments/a").await;
    cluster.restore(COPY).await;
    cluster.restore(PASSWORD).await;
    let uids = [COPY, PASSWORD].map(|at| cluster.get(at, "/metadata/uid"));

    cluster.manager.apply(spec());
    cluster.drain().await;
    let mut plan = both_children();
    plan["status"]["done"] = true.into();
    cluster.script("deployments/a", &[], plan);
    cluster.becomes("deployments/a", "/status/done", true).await;
    assert_eq!([COPY, PASSWORD].map(|at| cluster.get(at, "/metadata/uid")), uids);
    assert_eq!(cluster.events("ReconcileFailed"), [Value::Null; 0]);

    cluster.delete("deployments/a").await;
    cluster.until("the copy is deleted", || !cluster.exists(COPY)).await;
    cluster.stop().await;
}

#[tokio::test]
async fn children_of_another_scope_are_inherited_and_deleted() {
    let kind = |resource, kind| json!({"apiVersion": "v1", "resource": resource, "kind": kind});
    let section = json!({
        "name": "scripted",
        "primaries": [kind("nodes", "Node"), kind("pods", "Pod")],
        "owns": [kind("secrets", "Secret"), kind("persistentvolumes", "PersistentVolume")],
    });
    let declaration = Declaration::parse(&section).unwrap().for_handler(DeclaredQueries::default()).unwrap();
    let plugin = Scripted { declaration, ..Scripted::handler("v1") };
    let cluster = plugin.start();

    let plan = json!({"children": [elsewhere("Secret", "password")], "status": {"done": true}});
    for _ in 0..2 {
        cluster.script("nodes/tenant", &[], plan.clone());
        cluster.becomes("nodes/tenant", "/status/done", true).await;
        cluster.delete("nodes/tenant").await;
    }
    assert_eq!(plugin.decisions("tenant").pop().unwrap()["children"][0]["metadata"]["name"], "password");

    let prunable = json!({"metadata": {"annotations": {"orlop.dev/prune": "true"}}});
    cluster.script("pods/p", &[], json!({"children": [child("PersistentVolume", "v", prunable)]}));
    cluster.until("it is marked", || cluster.get("persistentvolumes/v", REFERENCE).is_string()).await;
    cluster.disable().await;
    cluster.delete("pods/p").await;
    cluster.manager.apply(plugin.spec());
    cluster.until("it is deleted", || !cluster.exists("persistentvolumes/v")).await;
    cluster.stop().await;
}

#[tokio::test]
async fn orphaned_children_survive_a_restart() {
    let cluster = with_children("statefulsets/s").await;
    cluster.set("statefulsets/s", json!({"metadata": {"finalizers": ["orphan", FINALIZER]}}));
    cluster.delete("statefulsets/s").await;
    cluster.set("statefulsets/s", json!({"metadata": {"finalizers": [FINALIZER]}}));
    cluster.becomes(COPY, REFERENCE, Value::Null).await;
    cluster.until("the primary is gone", || !cluster.exists("statefulsets/s")).await;

    cluster.manager.apply(spec());
    cluster.drain().await;
    assert!(cluster.exists(COPY));
    cluster.stop().await;
}

#[tokio::test]
async fn nothing_is_deleted_while_the_primary_cannot_be_read() {
    let cluster = with_children("deployments/a").await;
    cluster.disable().await;
    cluster.delete("deployments/a").await;

    let confined = ControllerSpec { namespaces: Some(["other".to_owned()].into()), ..spec() };
    cluster.manager.apply(confined);
    cluster.script("deployments/other/b", &[], json!({"status": {"done": true}}));
    cluster.becomes("deployments/other/b", "/status/done", true).await;
    cluster.disable().await;

    let reads = Arc::new(AtomicUsize::new(0));
    let counted = reads.clone();
    cluster.api.intercept(move |call| {
        if call.verb != Verb::List || call.gvr != DEPLOYMENTS || call.namespace != "default" {
            return Ok(());
        }
        let is_even = counted.fetch_add(1, Ordering::Relaxed).is_multiple_of(2);
        let status =
            if is_even { Status::not_found(&call.gvr, "") } else { Status::forbidden(&call.gvr, "", "no") };
        Err(status.into())
    });
    cluster.manager.apply(spec());
    cluster.until("it has retried", || reads.load(Ordering::Relaxed) > 2).await;
    assert!(cluster.exists(COPY));

    cluster.api.pass();
    cluster.until("the copy is deleted", || !cluster.exists(COPY)).await;
    cluster.stop().await;
}

#[tokio::test]
async fn marks_that_were_made_without_a_uid_are_invalid_in_another_namespace() {
    let cluster = with_children("deployments/a").await;
    cluster.disable().await;
    cluster.delete("deployments/a").await;

    // The marks differ from valid ones only in the two UIDs.
    cluster.script("deployments/a", &[], both_children());
    cluster.manager.apply(ControllerSpec { uid: "another-uid".into(), ..spec() });
    cluster.await_event("ReconcileFailed", "already exists").await;

    cluster.manager.apply(ControllerSpec { uid: "another-uid".into(), ..adopting_spec() });
    cluster.script("deployments/a", &[], json!({"status": {"observedGeneration": 7}}));
    cluster.becomes("deployments/a", "/status/observedGeneration", 7).await;
    cluster.stop().await;
}

#[tokio::test]
async fn stored_annotations_stay_valid() {
    // As every release stores them for this UID, and expects them after a rollback.
    let uid = "00000000-0000-4000-8000-000000000001";
    let stored = [
        ("configmaps/local", "deployments.apps/default/a/b77d9cd9648922042842946f640558ed"),
        (COPY, "deployments.apps/default/a/bc2fa6ef3a38e61241c734fcfc501372"),
        ("configmaps/other/orphan", "deployments.apps/default/b/c5b358d59f1ee0225d5a31fe676744f9"),
    ];
    let cluster = start(MemoryApi::new(), Vec::new());
    let children = [child("ConfigMap", "local", json!({})), elsewhere("ConfigMap", "copy")];
    cluster.script("deployments/a", &[], json!({"children": children}));
    assert_eq!(cluster.get("deployments/a", "/metadata/uid"), uid);
    for (at, annotation) in stored {
        cluster.set(at, json!({"metadata": {"annotations": {"orlop.dev/owner": annotation}}}));
    }

    cluster.manager.apply(spec());
    cluster.becomes("configmaps/local", "/metadata/ownerReferences/0/name", "a").await;
    cluster.until("the copy is marked", || cluster.get(COPY, REFERENCE).is_string()).await;
    cluster.drain().await;
    assert_eq!(stored.map(|(at, _)| cluster.get(at, OWNER)), stored.map(|(_, annotation)| annotation));
    cluster.stop().await;
}

#[tokio::test]
async fn an_adopted_secret_is_seen_before_it_is_applied() {
    let plugin = adopter();
    let cluster = plugin.start();
    cluster.set("deployments/a", json!({"spec": {"plan": {}}}));
    plugin.decided(&cluster, "a", 1).await;
    let uid = cluster.get("deployments/a", "/metadata/uid");
    let reference =
        json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "a", "uid": uid, "controller": true});
    cluster.install(
        "secrets/s",
        &json!({"metadata": {"ownerReferences": [reference]}, "data": {"password": "old"}}),
    );
    cluster.drain().await;

    let children = [child("Secret", "s", json!({"data": {"password": "SEED"}}))];
    cluster.script("deployments/a", &[], json!({"children": children}));

    let seen = plugin.decided(&cluster, "a", 3).await["children"].take();
    assert_eq!(list(&seen).len(), 1, "{seen}");
    assert_eq!(seen[0]["data"]["password"], "old");
    assert!(seen[0]["metadata"]["ownerReferences"].is_null());
    cluster.stop().await;
}

#[tokio::test]
async fn adoption_takes_the_fields_that_the_handler_sets() {
    let cluster = start(MemoryApi::new(), vec![adopting_spec()]);
    let port = |name: &str, port: u16| json!({"name": name, "port": port, "protocol": "TCP"});
    let labels = json!({"shared": "x", "theirs": "x"});
    let ports = [port("http", 80), port("metrics", 90), port("theirs", 99)];
    cluster.install("services/web", &json!({"metadata": {"labels": labels}, "spec": {"ports": ports}}));
    cluster.install("configmaps/c", &json!({"data": {"a": "b"}}));
    let uid = cluster.get("services/web", "/metadata/uid");

    let fields = json!({"metadata": {"labels": {"shared": "x"}}, "spec": {"ports": ports[..2]}});
    let children = [child("Service", "web", fields), child("ConfigMap", "c", json!({"data": {"a": "b"}}))];
    cluster.script("deployments/a", &[], json!({"children": children}));
    for at in ["services/web", "configmaps/c"] {
        cluster.becomes(at, "/metadata/ownerReferences/0/name", "a").await;
    }

    let fewer = child("Service", "web", json!({"spec": {"ports": ports[..1]}}));
    cluster.script("deployments/a", &[], json!({"children": [fewer]}));
    cluster.becomes("services/web", "/metadata/labels", json!({"theirs": "x"})).await;
    assert_eq!(cluster.get("services/web", "/spec/ports"), json!([ports[0], ports[2]]));
    assert_eq!(cluster.get("services/web", "/metadata/uid"), uid);
    cluster.until("the ConfigMap is pruned", || !cluster.exists("configmaps/c")).await;
    cluster.stop().await;
}

#[tokio::test]
async fn adoption_spares_the_objects_of_other_owners() {
    let cluster = start(MemoryApi::new(), vec![adopting_spec()]);
    let plan = |name| json!({"children": [child("Secret", name, json!({}))]});
    let reference = json!({"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": "u", "controller": true});
    cluster.install("secrets/controlled", &json!({"metadata": {"ownerReferences": [reference]}}));
    cluster.script("deployments/c", &[], plan("controlled"));
    cluster.await_event("ReconcileFailed", "is controlled by the Pod p").await;
    assert!(cluster.get("secrets/controlled", OWNER).is_null());

    let primary_of_secret = || text(&cluster.get("secrets/s", OWNER)).split('/').nth(2).map(str::to_owned);
    cluster.script("deployments/a", &[], plan("s"));
    cluster.until("it exists", || cluster.exists("secrets/s")).await;
    cluster.script("deployments/b", &[], plan("s"));
    cluster.await_event("ReconcileFailed", "is marked as a child of another").await;
    assert_eq!(primary_of_secret().unwrap(), "a");

    cluster.stop().await;
}

#[tokio::test]
async fn a_renamed_plugin_adopts_the_children_of_the_same_primary_once_the_old_plugin_is_deleted() {
    let cluster = start(MemoryApi::new(), vec![spec()]);
    cluster.set("plugins/sample", json!({}));
    let plan = |data: Value| {
        let copy = child("ConfigMap", "copy", json!({"metadata": {"namespace": "other"}, "data": data}));
        json!({"children": [child("ConfigMap", "local", json!({"data": data})), copy]})
    };
    cluster.script("deployments/a", &[], plan(json!({"kept": "a", "dropped": "b"})));
    cluster.until("the copy is marked", || cluster.get(COPY, REFERENCE).is_string()).await;
    let both = |pointer| ["configmaps/local", COPY].map(|at| cluster.get(at, pointer));
    let uids = both("/metadata/uid");
    let marks = both(OWNER);

    cluster.disable().await;
    cluster.script("deployments/a", &[], plan(json!({"kept": "a"})));
    let renamed =
        || ControllerSpec { user: "system:plugin:new".into(), uid: "new-uid".into(), ..adopting_spec() };
    cluster.manager.apply(renamed());
    cluster.await_event("ReconcileFailed", "run `orlop plugin delete sample`").await;
    assert_eq!(both(OWNER), marks);

    cluster.disable().await;
    cluster.delete("plugins/sample").await;
    cluster.script("deployments/a", &[], json!({"children": null}));
    cluster.script("deployments/b", &[], plan(json!({})));
    cluster.manager.apply(renamed());
    cluster.await_event("ReconcileFailed", "is marked as a child of another").await;
    assert_eq!(both(OWNER), marks);

    cluster.script("deployments/a", &[], plan(json!({"kept": "a"})));
    for at in ["configmaps/local", COPY] {
        cluster.becomes(at, "/data", json!({"kept": "a"})).await;
    }
    assert_eq!(both("/metadata/uid"), uids);
    assert_eq!(cluster.get("configmaps/local", "/metadata/ownerReferences/0/name"), "a");
    cluster.stop().await;
}

#[tokio::test]
async fn only_a_kind_that_is_declared_for_adoption_is_adopted() {
    let mut plugin = adopter();
    for owned in &mut plugin.declaration.owns {
        owned.adopt = owned.kind == "ConfigMap";
    }
    let cluster = plugin.start();
    cluster.install("services/shop", &json!({"spec": {"type": "ClusterIP"}}));
    cluster.install("configmaps/shop", &json!({"data": {"a": "b"}}));

    let children = ["Service", "ConfigMap"].map(|kind| child(kind, "shop", json!({})));
    cluster.script("deployments/a", &[], json!({"children": children}));
    cluster.await_event("ReconcileFailed", "declares the kind with `adopting`").await;
    assert!(cluster.get("services/shop", OWNER).is_null());
    assert!(cluster.get("configmaps/shop", OWNER).is_string());
    cluster.stop().await;
}

#[tokio::test]
async fn an_adopted_object_that_was_never_applied_is_released_instead_of_deleted() {
    let cluster = start(MemoryApi::new(), vec![adopting_spec()]);
    cluster.install("services/web", &json!({"spec": {"type": "ClusterIP"}}));
    cluster.install("services/other/web", &json!({"spec": {"type": "ClusterIP"}}));

    // An apply reaches the in-memory API as an update.
    cluster.api.intercept(|call| {
        if call.verb == Verb::Update && call.name == "web" {
            return Err(Status::forbidden(&call.gvr, "web", "rejected").into());
        }
        Ok(())
    });
    cluster.script("deployments/a", &[], json!({"children": [child("Service", "web", json!({}))]}));
    cluster.script("deployments/b", &[], json!({"children": [elsewhere("Service", "web")]}));
    for name in ["default/web", "other/web"] {
        cluster.await_event("ReconcileFailed", &format!("cannot patch services {name}")).await;
    }

    cluster.disable().await;
    cluster.api.pass();
    cluster.script("deployments/a", &[], json!({"children": []}));
    cluster.script("deployments/b", &[], json!({"children": null, "status": {"done": true}}));
    cluster.manager.apply(adopting_spec());
    cluster.becomes("deployments/b", "/status/done", true).await;
    cluster.delete("deployments/b").await;

    for at in ["services/web", "services/other/web"] {
        cluster.becomes(at, OWNER, Value::Null).await;
        assert!(cluster.exists(at), "{at}");
        assert!(cluster.get(at, "/metadata/ownerReferences").is_null(), "{at}");
    }
    cluster.stop().await;
}

#[tokio::test]
async fn a_rejected_adoption_takes_no_fields_and_ends_with_its_primary() {
    let cluster = start(MemoryApi::new(), vec![adopting_spec()]);
    cluster.api.intercept(|call| {
        if call.verb == Verb::Update && call.body["metadata"]["labels"]["rejected"].is_string() {
            return Err(Status::forbidden(&call.gvr, &call.name, "rejected").into());
        }
        Ok(())
    });

    for name in ["running", "disabled"] {
        let primary = format!("deployments/{name}");
        let at = format!("services/{name}");
        cluster.install(&at, &json!({"spec": {"type": "ClusterIP"}}));
        let managers = cluster.get(&at, "/metadata/managedFields");
        let fields = json!({"metadata": {"labels": {"rejected": "yes"}}, "spec": {"type": "ClusterIP"}});
        cluster.script(&primary, &[], json!({"children": [child("Service", name, fields)]}));
        cluster.await_event("ReconcileFailed", &format!("cannot patch services default/{name}")).await;

        if name == "disabled" {
            cluster.disable().await;
            cluster.delete(&primary).await;
            cluster.manager.apply(adopting_spec());
        } else {
            cluster.delete(&primary).await;
        }
        cluster.becomes(&at, "/metadata/annotations", json!({})).await;
        assert_eq!(cluster.get(&at, "/metadata/managedFields"), managers);

        cluster.script("deployments/next", &[], json!({"children": [child("Service", name, json!({}))]}));
        cluster.becomes(&at, "/metadata/ownerReferences/0/name", "next").await;
        cluster.becomes(&at, "/metadata/annotations/orlop.dev~1adopting", Value::Null).await;
    }
    cluster.stop().await;
}

#[tokio::test]
async fn a_new_owner_reference_blocks_the_deletion_if_the_plugin_may_set_that() {
    const BLOCKS: &str = "/metadata/ownerReferences/0/blockOwnerDeletion";
    let cluster = start(MemoryApi::new(), vec![adopting_spec()]);
    cluster.install("services/adopted", &json!({}));
    cluster.api.intercept(|call| {
        if call.name != "allowed" && call.body.pointer(BLOCKS).is_some() {
            return Err(Status::forbidden(&call.gvr, &call.name, "cannot set blockOwnerDeletion").into());
        }
        Ok(())
    });

    let names = ["allowed", "created", "adopted"];
    for version in ["1", "2"] {
        let children =
            names.map(|name| child("Service", name, json!({"metadata": {"labels": {"v": version}}})));
        cluster.script("deployments/a", &[], json!({"children": children}));
        for name in names {
            let at = format!("services/{name}");
            cluster.becomes(&at, "/metadata/labels/v", version).await;
            assert_eq!(cluster.get(&at, "/metadata/ownerReferences/0/name"), "a");
            assert_eq!(cluster.get(&at, BLOCKS) == true, name == "allowed", "{name}");
        }
    }
    cluster.stop().await;
}

#[tokio::test]
async fn an_owner_reference_of_the_handler_is_reported() {
    let cluster = start(MemoryApi::new(), vec![spec()]);
    cluster.script("deployments/a", &[], json!({}));
    let owned_by = |name: &str, uid: Value| {
        let reference = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": name, "uid": uid});
        child("Secret", name, json!({"metadata": {"ownerReferences": [reference]}}))
    };

    let children = [owned_by("a", cluster.get("deployments/a", "/metadata/uid")), owned_by("b", "u".into())];
    cluster.script("deployments/a", &[], json!({"children": children}));
    cluster.await_event("OwnerReferenceDropped", "secrets default/b to the Deployment b").await;
    cluster.until("it exists", || cluster.exists("secrets/b")).await;
    assert!(cluster.get("secrets/b", "/metadata/ownerReferences").is_null());
    cluster.stop().await;
}

#[tokio::test]
async fn a_retained_child_waits_for_the_primary_with_its_name() {
    let cluster = start(MemoryApi::new(), vec![adopting_spec()]);
    let plan = json!({"children": [elsewhere("Secret", "password")], "status": {"observedGeneration": 7}});
    cluster.script("deployments/a", &[], plan.clone());
    cluster.becomes("deployments/a", "/status/observedGeneration", 7).await;
    cluster.delete("deployments/a").await;
    let mark = cluster.get(PASSWORD, OWNER);

    cluster.script("deployments/other/a", &[], plan.clone());
    cluster.await_event("ReconcileFailed", "is marked as a child of another").await;
    assert_eq!(cluster.get(PASSWORD, OWNER), mark);

    cluster.script("deployments/a", &[], plan);
    cluster.becomes("deployments/a", "/status/observedGeneration", 7).await;
    cluster.stop().await;
}

#[tokio::test]
async fn the_decision_that_adopts_a_child_applies_and_prunes_the_others() {
    let cluster = start(MemoryApi::new(), vec![adopting_spec()]);
    cluster.script("deployments/a", &[], json!({"children": [child("Service", "old", json!({}))]}));
    cluster.until("it exists", || cluster.exists("services/old")).await;
    cluster.install(COPY, &json!({"metadata": {"labels": {"a": "b"}}}));
    cluster.drain().await;

    let writes = cluster.record_writes();
    let children = [elsewhere("ConfigMap", "copy"), child("ConfigMap", "new", json!({}))];
    cluster.script("deployments/a", &[], json!({"children": children}));
    cluster.until("the copy is applied", || cluster.get(COPY, REFERENCE).is_string()).await;
    assert_eq!(writes.lock()[..4], ["copy", "new", "old", "copy"]);
    cluster.stop().await;
}

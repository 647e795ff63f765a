//! Plugin names, and objects that are recreated.

use super::*;
use orlop_plugin::Manifest;
use orlop_plugin_fixtures::scheduler as fixture;
use orlop_plugin_set::names::Names;
use orlop_types::resources::PLUGIN_REVISIONS;

fn sorter() -> Vec<u8> {
    fixture::build(&fixture::manifest(r#"{"hooks": ["filter"]}"#), &fixture::OPTIONAL, &[])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_name_of_a_built_in_plugin_is_reserved() {
    let builtins: Builtins = Box::leak(Box::new([("sorter", leak(sorter()))]));
    let api = used_api();
    let spec = json!({ "source": { "inline": STANDARD.encode(sorter()) } });
    let object = json!({ "apiVersion": "orlop.dev/v1", "kind": "Plugin",
        "metadata": { "name": "mine", "generation": 1 }, "spec": spec });
    api.put(&PLUGINS, object).unwrap();
    let cluster = Cluster::start_with(api, builtins, Arc::new(orlop_plugin_set::access::GrantsOnly)).await;
    cluster.manager.complete().wait_for(|c| *c).await.unwrap();
    assert!(cluster.active("sorter").is_some_and(|p| p.builtin));
    assert!(cluster.active("mine").is_none());
    cluster.await_message("mine", "the name Fixture is taken by the plugin \"sorter\"").await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_freed_name_goes_to_the_plugin_that_waits_for_it() {
    let cluster = Cluster::start(used_api()).await;
    cluster.put("mine", &admission::plugin("Mine", admission::ALLOW));
    cluster.until("mine", "Active").await;
    cluster.put("other", &admission::plugin("Mine", admission::DENY));
    cluster.await_message("other", "is taken by the plugin \"mine\"").await;
    // It must not run, or it would see the policy's configuration for that name.
    let conditions = cluster.status("other", "conditions");
    let was_compiled = conditions.as_array().unwrap().iter().any(|c| c["type"] == "Compiled");
    assert!(!was_compiled, "{conditions}");
    cluster.delete("mine").await;
    cluster.until("other", "Active").await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stored_object_with_the_name_of_another_manifest_is_refused() {
    let api = used_api();
    let old = Cluster::start(api.clone()).await;
    old.put("other", &admission::plugin("mine", admission::ALLOW));
    old.active_revision("other", 1).await;
    old.stop().await;

    let spec = json!({ "source": rollouts::inline(&admission::plugin("Mine", admission::ALLOW)) });
    let status = json!({ "plugin": "Mine", "kind": "admission", "activeRevision": 1 });
    let metadata = json!({ "name": "mine", "generation": 1 });
    api.put(&PLUGINS, json!({ "metadata": metadata, "spec": spec, "status": status })).unwrap();

    let stored = api.peek_all(&PLUGINS);
    let check = |object| orlop_plugin_set::names::check_stored(&[], object, stored.iter().map(Arc::as_ref));
    assert!(check("mine").is_err() && check("other").is_ok());

    let new = Cluster::restart(&api, builtins()).await;
    new.await_message("mine", "the object name mine is taken by the plugin \"other\"").await;
    assert!(new.active("mine").is_none() && new.active("other").is_some());

    new.delete("other").await;
    new.until("mine", "Active").await;
    new.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn controller_names_are_unique() {
    let file = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../../tests/fixtures/frozen/root-ca-certificate-publisher.wasm.gz"
    );
    let module = orlop_plugin_set::object::unpack(std::fs::read(file).unwrap()).unwrap();
    let builtins: Builtins = Box::leak(Box::new([("publisher", leak(module))]));
    let cluster =
        Cluster::start_with(used_api(), builtins, Arc::new(orlop_plugin_set::access::GrantsOnly)).await;
    let names = |controller: &str| {
        let watch = json!({ "apiVersion": "v1", "resource": "pods", "keys": [{ "by": "self" }] });
        let manifest = json!({ "manifestVersion": 1, "name": "mine", "kind": "controller",
            "world": "orlop:controller/controller@1.0.0",
            "controller": { "name": controller, "watches": [watch] } });
        Names::of(&Manifest::parse(manifest.to_string().as_bytes()).unwrap())
    };
    let check = |controller: &str| cluster.manager.stager.names.check("mine", &names(controller));
    let error = check("root-ca-certificate-publisher-controller").unwrap_err();
    assert_eq!(error.reason().as_str(), "NotAllowed");
    let words =
        "the controller name root-ca-certificate-publisher-controller is taken by the plugin \"publisher\"";
    assert!(error.to_string().contains(words), "{error}");
    assert!(check("my-controller").is_ok());
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recreated_object_gets_its_full_status() {
    let cluster = Cluster::start(used_api()).await;
    cluster.active_revision("good", 1).await;
    let uid = || cluster.api.peek(&PLUGINS, "", "good").map(|o| o.uid().to_owned());
    let before = uid();
    cluster.delete("good").await;
    eventually("it is made again", || uid().is_some_and(|uid| Some(uid) != before)).await.unwrap();
    cluster.until("good", "Active").await;
    let owner = |name: &str| cluster.revision(name)["metadata"]["ownerReferences"][0]["uid"].clone();
    eventually("its record is its own", || {
        let number = cluster.status("good", "activeRevision").as_u64().unwrap_or(0);
        owner(&format!("good-{number}")) == json!(uid())
    })
    .await
    .unwrap();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_record_belongs_to_one_object() {
    let cluster = Cluster::start(used_api()).await;
    let wasm = admission::plugin("Mine", admission::ALLOW);
    cluster.put("mine", &wasm);
    cluster.active_revision("mine", 1).await;
    cluster.delete("mine").await;
    // Recreate it immediately, so that the manager may see only one change.
    cluster.put("mine", &wasm);
    cluster.active_revision("mine", 2).await;
    let uid = cluster.api.peek(&PLUGINS, "", "mine").unwrap().uid().to_owned();
    assert_eq!(cluster.revision("mine-2")["metadata"]["ownerReferences"][0]["uid"], json!(uid));
    // Garbage collection deletes the old revision.
    let at = ResourceRef::new(&PLUGIN_REVISIONS, "", "mine-1");
    cluster.api.client().delete(at, &orlop_client::DeleteOptions::default()).await.unwrap();
    assert_eq!(cluster.active("mine").unwrap().number(), 2);
    cluster.stop().await;
}

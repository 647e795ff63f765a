//! What a module declares beside its code: CRDs, finalizers and metrics.

use super::rollouts::inline;
use super::*;
use orlop_plugin_fixtures::controller::widgets;
use orlop_plugin_set::access::crd_permission;
use orlop_types::resources::CUSTOM_RESOURCE_DEFINITIONS;

const NAME: &str = "widgets.example.org";

fn spec(field: &str) -> Value {
    let widget_rule = json!({ "apiGroups": ["example.org"], "resources": ["widgets"], "verbs": ["*"] });
    json!({ "source": inline(&widgets(field)), "grants": [widget_rule, crd_permission()] })
}

async fn start() -> Cluster {
    let api = used_api();
    api.serve(vec![MemoryApi::describe(
        &orlop_apimachinery::Gvr::new("example.org", "v1", "widgets"),
        "Widget",
        true,
    )]);
    Cluster::start(api).await
}

fn fields(cluster: &Cluster) -> String {
    let crd = cluster.api.peek(&CUSTOM_RESOURCE_DEFINITIONS, "", NAME).unwrap().to_value();
    let properties =
        crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"].as_object().unwrap();
    BTreeSet::from_iter(properties.keys().cloned()).into_iter().collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_crd_only_grows_and_outlives_its_plugin() {
    let cluster = start().await;
    cluster.apply("mine", spec("a"));
    cluster.active_revision("mine", 1).await;

    let mut update = spec("b");
    update["rollout"] = json!({ "shadow": {}, "paused": true });
    cluster.apply("mine", update);
    cluster.until("mine", "Shadow").await;
    assert_eq!(fields(&cluster), "a");

    cluster.apply("mine", spec("b"));
    cluster.active_revision("mine", 2).await;
    assert_eq!(fields(&cluster), "ab");

    let before = cluster.api.peek(&CUSTOM_RESOURCE_DEFINITIONS, "", NAME).unwrap().to_value();
    cluster.apply("mine", json!({ "revision": 1 }));
    cluster.active_revision("mine", 1).await;
    cluster.apply("mine", json!({ "enabled": false }));
    cluster.until("mine", "Disabled").await;
    assert_eq!(cluster.status("mine", "finalizers")[0]["name"], "example.org/cleanup");

    // To another plugin, the CRD is foreign.
    cluster.delete("mine").await;
    cluster.apply("other", spec("c"));
    cluster.await_message("other", "does not belong to this plugin, and cannot store v1.c").await;
    cluster.apply("other", spec("b"));
    cluster.until("other", "Active").await;
    assert_eq!(cluster.api.peek(&CUSTOM_RESOURCE_DEFINITIONS, "", NAME).unwrap().to_value(), before);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wildcard_in_one_namespace_does_not_install_a_crd() {
    let cluster = start().await;
    let mut confined = spec("a");
    confined["namespaces"] = json!(["default"]);
    confined["grants"][1]["apiGroups"] = json!(["*"]);

    cluster.apply("mine", confined);
    cluster.await_message("mine", "may not create CRDs").await;
    assert!(cluster.api.peek(&CUSTOM_RESOURCE_DEFINITIONS, "", NAME).is_none());
    assert!(cluster.status("mine", "needs").as_array().unwrap().contains(&json!(crd_permission())));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_counter_survives_a_reload_but_not_the_plugin() {
    let cluster = start().await;
    for (number, field) in [(1, "a"), (2, "b")] {
        cluster.apply("mine", spec(field));
        cluster.active_revision("mine", number).await;
        let sample = orlop_plugin::Sample { metric: 0, labels: Vec::new(), value: 2.0 };
        cluster.active("mine").unwrap().record_samples(vec![sample]);
    }
    assert!(cluster.manager.metrics().contains("orlop_plugin_custom_widgets_total{plugin=\"mine\"} 4\n"));

    cluster.delete("mine").await;
    eventually("the metric is gone", || !cluster.manager.metrics().contains("_custom_")).await.unwrap();
    cluster.stop().await;
}

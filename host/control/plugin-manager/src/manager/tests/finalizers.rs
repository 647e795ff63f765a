//! Finalizers that no active revision handles.

use super::masters::{elect, join, leader};
use super::rollouts::inline;
use super::*;
use orlop_apimachinery::Gvr;
use orlop_apimachinery::json::{items, text};
use orlop_plugin_fixtures::controller::widgets_with_finalizer;
use orlop_plugin_set::access::crd_permission;

static WIDGETS: Gvr = Gvr::new("example.org", "v1", "widgets");
const CLEANUP: &str = "example.org/cleanup";
const FOREIGN: &str = "example.org/foreign";

fn spec(finalizer: &str) -> Value {
    let widget_rule = json!({ "apiGroups": ["example.org"], "resources": ["widgets"], "verbs": ["*"] });
    json!({ "source": inline(&widgets_with_finalizer("a", finalizer)), "grants": [widget_rule, crd_permission()] })
}

fn with_policy(mut spec: Value, policy: &str) -> Value {
    spec["strandedFinalizers"] = json!({ CLEANUP: policy });
    spec
}

async fn start() -> Cluster {
    let cluster = leader().await;
    cluster.api.serve(vec![MemoryApi::describe(&WIDGETS, "Widget", true)]);
    cluster
}

impl Cluster {
    fn add_widget(&self, namespace: &str) {
        let metadata = json!({ "name": "w", "namespace": namespace, "finalizers": [CLEANUP, FOREIGN] });
        let widget = json!({ "apiVersion": "example.org/v1", "kind": "Widget", "metadata": metadata });
        self.api.put(&WIDGETS, widget).unwrap();
    }

    fn widget_finalizers(&self, namespace: &str) -> Value {
        self.api.peek(&WIDGETS, namespace, "w").unwrap().value_at("metadata.finalizers")
    }

    fn stranded(&self) -> Option<String> {
        let conditions = self.status("mine", "conditions");
        let condition = items(&conditions).find(|it| it["type"] == "FinalizersHandled")?;
        Some(text(&condition["message"]).to_owned())
    }

    async fn await_stranded(&self, words: &str) {
        let reported = eventually(words, || self.stranded().is_some_and(|it| it.contains(words))).await;
        assert!(reported.is_ok(), "{words}: {:?}", self.stranded());
    }

    async fn await_nothing_stranded(&self) {
        eventually("no finalizer is stranded", || self.stranded().is_none()).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_update_that_strands_a_finalizer_is_refused_by_every_leader() {
    let first = start().await;
    let second = join(&first.api, "m2").await;
    first.apply("mine", spec(CLEANUP));
    first.active_revision("mine", 1).await;
    first.add_widget("default");

    first.apply("mine", spec("example.org/renamed"));
    first.await_message("mine", "drops the finalizer example.org/cleanup, which is on 1 object").await;
    first.stop().await;
    elect(&second.api, "m2");
    let restarted = Cluster::start_as("m1", second.api.clone()).await;
    second.await_message("mine", "(on master m2)").await;
    assert_eq!(second.status("mine", "state"), "Refused");
    assert_eq!(second.active("mine").unwrap().number(), 1);

    second.apply("mine", with_policy(spec("example.org/renamed"), "Keep"));
    second.active_revision("mine", 2).await;
    assert_eq!(second.stranded(), None);
    assert_eq!(second.widget_finalizers("default"), json!([CLEANUP, FOREIGN]));

    // No object has the renamed finalizer.
    second.apply("mine", with_policy(spec(""), "Remove"));
    second.active_revision("mine", 3).await;
    second.await_nothing_stranded().await;
    assert_eq!(second.widget_finalizers("default"), json!([FOREIGN]));
    second.stop().await;
    restarted.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_automatic_rollback_reports_the_finalizer_of_the_failed_revision() {
    let cluster = start().await;
    cluster.apply("mine", spec(""));
    cluster.active_revision("mine", 1).await;
    cluster.apply("mine", spec(CLEANUP));
    cluster.active_revision("mine", 2).await;
    cluster.add_widget("default");

    cluster.fail("mine");
    cluster.until("mine", "RolledBack").await;
    cluster.await_stranded("1 object of widgets.example.org; `orlop plugin finalizers mine --remove").await;

    cluster.apply("mine", with_policy(spec(CLEANUP), "Remove"));
    cluster.await_nothing_stranded().await;
    assert_eq!(cluster.status("mine", "state"), "RolledBack");
    assert_eq!(cluster.widget_finalizers("default"), json!([FOREIGN]));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_finalizer_is_removed_only_in_the_namespaces_that_a_running_plugin_has_left() {
    let cluster = start().await;
    let confined = |namespaces: &[&str]| {
        let mut spec = spec(CLEANUP);
        spec["namespaces"] = json!(namespaces);
        spec
    };
    cluster.apply("mine", confined(&["kept", "left"]));
    cluster.active_revision("mine", 1).await;
    for namespace in ["kept", "left", "foreign"] {
        cluster.add_widget(namespace);
    }

    cluster.apply("mine", confined(&["kept"]));
    cluster.active_revision("mine", 2).await;
    cluster.await_stranded("1 object").await;

    let mut spec = with_policy(confined(&["kept"]), "Remove");
    cluster.apply("mine", spec.clone());
    cluster.await_nothing_stranded().await;
    assert_eq!(cluster.widget_finalizers("left"), json!([FOREIGN]));

    spec["enabled"] = false.into();
    cluster.apply("mine", spec);
    cluster.await_stranded("1 object of widgets.example.org; activate the plugin again").await;
    for namespace in ["kept", "foreign"] {
        assert_eq!(cluster.widget_finalizers(namespace), json!([CLEANUP, FOREIGN]));
    }
    cluster.stop().await;
}

//! Controllers that are confined to some namespaces.

use crate::broken::{declared, plans};
use crate::queries::pods;
use crate::scripted::{Scripted, child, delete, start};
use crate::stopping::everything;
use orlop_apimachinery::json::{list, text};
use orlop_controller_manager::ControllerSpec;
use orlop_testkit::MemoryApi;
use serde_json::{Value, json};

fn confined(spec: ControllerSpec, namespaces: &[&str]) -> Vec<ControllerSpec> {
    vec![ControllerSpec { namespaces: Some(namespaces.iter().map(|it| (*it).to_owned()).collect()), ..spec }]
}

#[tokio::test]
async fn nothing_of_another_namespace_is_sent_or_written() {
    for namespaces in [&["default"][..], &["default", "second"]] {
        let plugin = Scripted::handler("v1");
        let cluster = start(MemoryApi::new(), confined(plugin.spec(), namespaces));
        for at in ["pods/p", "pods/other/p", "namespaces/default", "namespaces/other", "statefulsets/other/s"]
        {
            cluster.set(at, json!({}));
        }

        let queries = [
            pods("list", json!({})),
            pods("list", json!({"resource": "namespaces", "namespace": "unused"})),
            pods("list", json!({"namespace": "other"})),
            pods("get", json!({"resource": "namespaces", "name": "other"})),
        ];
        let copy = child("ConfigMap", "copy", json!({"metadata": {"namespace": "other"}}));
        cluster.script("deployments/a", &queries, json!({"children": [copy]}));
        cluster.script("deployments/b", &[delete("v1", "namespaces", "other")], json!({}));
        cluster.await_event("ReconcileFailed", "\"copy\" is forbidden: it is outside").await;
        cluster.await_event("ReconcileFailed", "\"other\" is forbidden: it is outside").await;

        let answers = plugin.decisions("a").remove(0)["answers"].take();
        assert_eq!([0, 1].map(|i| list(&answers[i]["result"]).len()), [1, 1]);
        assert!([2, 3].iter().all(|i| text(&answers[i]["error"]).contains("spec.namespaces")), "{answers}");
        assert!(plugin.decisions("s").is_empty());
        cluster.stop().await;
    }
}

#[tokio::test]
async fn watches_and_inputs_are_confined() {
    let declaration = json!({"name": "census", "batch": 1,
        "watches": [{"apiVersion": "v1", "resource": "pods", "keys": [{"by": "fixed", "name": "all"}]}],
        "inputs": [{"name": "pods", "apiVersion": "v1", "resource": "pods", "by": "all"}]});
    let census = declared(&declaration, everything(), |request| {
        let pods = list(&request["items"][0]["inputs"]["pods"]).iter();
        let data: Value = pods.map(|pod| (text(&pod["metadata"]["name"]), "")).collect();
        let patch = json!({"op": "patch", "apiVersion": "v1", "resource": "configmaps", "namespace": "default",
            "name": "seen", "body": {"data": data}});
        Ok(plans(request, &json!({"writes": [patch]})))
    });
    let cluster = start(MemoryApi::new(), confined(census, &["default", "second"]));
    cluster.set("configmaps/seen", json!({}));

    for name in ["listed", "watched"] {
        cluster.set(&format!("pods/other/hidden-{name}"), json!({}));
        cluster.set(&format!("pods/second/{name}"), json!({}));
        cluster.becomes("configmaps/seen", &format!("/data/{name}"), "").await;
    }
    assert_eq!(cluster.get("configmaps/seen", "/data"), json!({"listed": "", "watched": ""}));
    cluster.stop().await;
}

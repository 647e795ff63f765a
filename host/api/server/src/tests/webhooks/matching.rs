//! Which requests webhooks receive, and in which version.

use super::*;
use crate::tests::streams::{WEBSOCKET, bound_pod};

#[test]
fn selectors_choose_among_what_rules_match() {
    run(async {
        let f = start().await;
        let mock = mock(|_, request| allow(request)).await;
        let mut by_object = mock.hook("/object", &["*"], &["configmaps"]);
        by_object["objectSelector"] = json!({"matchLabels": {"watch": "yes"}});
        let mut by_namespace = mock.hook("/namespace", &["*"], &["configmaps", "namespaces", "nodes"]);
        by_namespace["namespaceSelector"] = json!({"matchLabels": {"team": "a"}});
        configure(&f, VALIDATING, "a", json!([by_object, by_namespace])).await;
        let count = || mock.asked().len();

        f.post(MAPS, &config_map("plain", json!({}), "1")).await.ok();
        assert_eq!(count(), 0);
        f.post(MAPS, &config_map("labelled", json!({"watch": "yes"}), "1")).await.ok();
        assert_eq!(count(), 1);
        // The labels of the old object match as well.
        let unlabelled = json!({"metadata": {"labels": null}});
        f.patch(&format!("{MAPS}/labelled"), "merge-patch+json", &unlabelled).await.ok();
        assert_eq!(count(), 1);

        let namespace = json!({"metadata": {"name": "a", "labels": {"team": "a"}}});
        f.post("/api/v1/namespaces", &namespace).await.ok();
        assert_eq!(mock.asked()[0]["namespace"], "a");
        f.post("/api/v1/namespaces/a/configmaps", &config_map("m", json!({}), "1")).await.ok();
        assert_eq!(count(), 1);
        f.post("/api/v1/namespaces", &json!({"metadata": {"name": "b"}})).await.ok();
        assert_eq!(count(), 0);
        // Cluster-scoped objects match every namespace selector.
        f.post("/api/v1/nodes", &json!({"metadata": {"name": "n"}})).await.ok();
        assert_eq!(count(), 1);
    });
}

#[test]
fn equivalent_versions_are_converted_to_the_version_in_the_rule() {
    run(async {
        let f = start().await;
        let schema =
            json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
        let version = |name: &str, storage: bool| json!({"name": name, "served": true, "storage": storage, "schema": schema});
        let definition = json!({"metadata": {"name": "crontabs.stable.test"}, "spec": {"group": "stable.test",
            "scope": "Namespaced", "names": {"plural": "crontabs", "kind": "CronTab"},
            "versions": [version("v1", true), version("v2", false)]}});
        f.post("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", &definition).await.ok();
        let at = |version: &str| format!("/apis/stable.test/{version}/namespaces/default/crontabs");
        let served = async {
            while f.get(&at("v2")).await.code != 200 {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(TIMEOUT, served).await.unwrap();

        let mock = mock(|_, request| {
            patch(
                request,
                json!([{"op": "add", "path": "/seenAs", "value": request["object"]["apiVersion"]}]),
            )
        })
        .await;
        let hook = |policy: &str| {
            let mut hook = mock.hook("/a", &["CREATE"], &["crontabs"]);
            hook["rules"][0]["apiVersions"] = json!(["v1"]);
            hook["matchPolicy"] = policy.into();
            json!([hook])
        };
        configure(&f, MUTATING, "a", hook("Equivalent")).await;
        let made = f.post(&at("v2"), &json!({"metadata": {"name": "a"}, "own": 1})).await.ok();
        assert_eq!(
            (&made["apiVersion"], &made["seenAs"], &made["own"]),
            (&json!("stable.test/v2"), &json!("stable.test/v1"), &json!(1))
        );
        let asked = &mock.asked()[0];
        assert_eq!(
            (&asked["kind"]["version"], &asked["requestKind"]["version"]),
            (&json!("v1"), &json!("v2"))
        );
        f.delete(&format!("{MUTATING}/a"), None).await.ok();
        configure(&f, MUTATING, "a", hook("Exact")).await;
        let made = f.post(&at("v2"), &json!({"metadata": {"name": "b"}})).await.ok();
        assert_eq!((made.get("seenAs"), mock.asked().len()), (None, 0));
    });
}

#[test]
fn connect_requests_can_be_denied_based_on_their_options() {
    run(async {
        let f = start().await;
        bound_pod(&f).await;
        let mock = mock(|_, request| deny(request, json!({"message": "not here"}))).await;
        configure(&f, VALIDATING, "a", json!([mock.hook("/a", &["CONNECT"], &["pods/attach"])])).await;
        let path = |stream: &str| format!("{PODS}/p/{stream}?container=c&stdin=true&command=sh&tty=1");
        let refused = f.call(Caller::Admin, "GET", &path("attach"), &WEBSOCKET, "").await;
        assert_eq!(refused.refused(400), "admission webhook \"a.hooks.test\" denied the request: not here");
        let asked = &mock.asked()[0];
        let options = json!({"apiVersion": "v1", "kind": "PodAttachOptions", "container": "c", "stdin": true, "tty": true});
        assert_eq!((&asked["object"], &asked["subResource"]), (&options, &json!("attach")));
        assert_eq!(f.send(Caller::Admin, "GET", &path("exec"), &WEBSOCKET, "").await.status().as_u16(), 101);
    });
}

#[test]
fn a_subresource_is_reviewed_as_the_object_sent_to_it() {
    run(async {
        let f = start().await;
        f.post(DEPLOYMENTS, &deployment("d")).await.ok();
        f.post("/api/v1/nodes", &json!({"metadata": {"name": "n"}})).await.ok();
        f.post(PODS, &pod("p")).await.ok();
        let mock = mock(|_, request| match request["subResource"].as_str() {
            Some("scale") => patch(request, json!([{"op": "replace", "path": "/spec/replicas", "value": 7}])),
            _ => patch(request, json!([{"op": "add", "path": "/metadata/labels", "value": {"zone": "z"}}])),
        })
        .await;
        let hook = mock.hook("/a", &["*"], &["*/scale", "pods/binding"]);
        configure(&f, MUTATING, "a", json!([hook])).await;
        let scale = json!({"spec": {"replicas": 3}});
        let scaled = f.patch(&format!("{DEPLOYMENTS}/d/scale"), "merge-patch+json", &scale).await.ok();
        assert_eq!(scaled["spec"]["replicas"], 7);
        let asked = &mock.asked()[0];
        assert_eq!((&asked["kind"]["kind"], &asked["object"]["kind"]), (&json!("Scale"), &json!("Scale")));
        assert_eq!(
            (&asked["object"]["spec"]["replicas"], &asked["oldObject"]["spec"]["replicas"]),
            (&json!(3), &json!(1))
        );

        let binding = json!({"apiVersion": "v1", "kind": "Binding", "metadata": {"name": "p"}, "target": {"kind": "Node", "name": "n"}});
        f.post(&format!("{PODS}/p/binding"), &binding).await.ok();
        let asked = mock.asked();
        assert_eq!((asked.len(), &asked[0]["object"]["target"]["name"]), (1, &json!("n")));
        let bound = f.get(&format!("{PODS}/p")).await.ok();
        assert_eq!(
            (&bound["spec"]["nodeName"], &bound["metadata"]["labels"]["zone"]),
            (&json!("n"), &json!("z"))
        );
    });
}

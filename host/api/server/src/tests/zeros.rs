//! Zero and absent values, which Go clients cannot distinguish.

use super::*;
use orlop_admission::target::Target;

fn spec() -> Value {
    json!({"hostNetwork": false, "enableServiceLinks": false, "dnsPolicy": "",
        "containers": [{"name": "c", "image": "i", "stdin": false, "env": [{"name": "A", "value": ""}]}]})
}

#[test]
fn an_explicit_zero_is_not_a_change() {
    run(async {
        let f = start().await;
        let at = "/api/v1/namespaces/default/pods/p";
        let body =
            json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}, "spec": spec()}).to_string();
        let patch = async |kind| {
            f.call(
                Caller::Admin,
                "PATCH",
                &format!("{at}?fieldManager=m"),
                &[("content-type", kind)],
                body.clone(),
            )
            .await
            .ok()
        };
        let made = patch("application/apply-patch+yaml").await;
        assert_eq!(made["spec"]["containers"][0]["env"], json!([{"name": "A"}]));
        assert_eq!(made["spec"].get("hostNetwork"), None);
        assert_eq!(made["spec"]["enableServiceLinks"], false, "Go has a pointer here");
        assert_eq!(patch("application/apply-patch+yaml").await, made);
        assert_eq!(patch("application/strategic-merge-patch+json").await, made);
        assert_eq!(f.call(Caller::Admin, "DELETE", at, &[], "").await.ok()["kind"], "Pod");
    });
}

#[test]
fn templates_of_the_first_release_stay_equal_to_their_copies() {
    run(async {
        let f = start().await;
        let server = &f.server;
        let labels = json!({"a": "b"});
        let spec = json!({"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": spec()}});
        let old = json!({"apiVersion": "apps/v1", "kind": "Deployment", "spec": spec,
            "metadata": {"name": "d", "namespace": "default", "uid": "u", "generation": 1}});
        let row = orlop_registry::find("apps", "v1", "deployments").unwrap();
        server
            .loopback
            .rest
            .writer
            .transactions
            .put_raw(&Target { row, namespace: "default", name: "d", subresource: None }, &old, 0)
            .await
            .unwrap();
        let at = "/apis/apps/v1/namespaces/default/deployments/d";
        let stored = f.call(Caller::Admin, "GET", at, &[("user-agent", "orlop")], "").await.ok();
        assert_eq!(stored["spec"], spec);
        // A server normalizes the stored templates when it starts.
        f.second().await;
        server.cache.wait_current().await.unwrap();
        let set = f
            .post(
                "/apis/apps/v1/namespaces/default/replicasets",
                &json!({"metadata": {"name": "r"}, "spec": spec}),
            )
            .await
            .ok();
        let now = f.get(at).await.ok();
        assert_eq!(
            (&now["spec"]["template"], &now["metadata"]["generation"]),
            (&set["spec"]["template"], &json!(1))
        );
    });
}

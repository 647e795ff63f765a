//! Zero and absent values, which Go clients cannot distinguish.

use super::*;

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

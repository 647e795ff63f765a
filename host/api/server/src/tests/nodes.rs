//! What a node's credentials can read and claim.

use super::*;
use orlop_types::resources;

const NODES: &str = "/api/v1/nodes";
const AGENT: [(&str, &str); 1] = [("user-agent", "orlop-agent/0.5.0")];

/// Creates the nodes `n1`, which is [`Caller::Node`], and `n2`, each with a pod of the same name. Private fields
/// contain `private`.
async fn two_nodes() -> Fixture {
    let f = start().await;
    for name in ["n1", "n2"] {
        let metadata = json!({"name": name, "labels": {"app": "web"}, "annotations": {"a": "private"}});
        let status = json!({"addresses": [{"type": "InternalIP", "address": "192.0.2.7"}], "nodeInfo": {"bootID": "private"}});
        let spec = json!({"podCIDR": "10.244.1.0/24", "providerID": "private"});
        f.post(NODES, &json!({"metadata": metadata, "spec": spec, "status": status})).await.ok();
        let container = json!({"name": "private", "image": "private", "env": [{"name": "A", "value": "private"}],
            "ports": [{"containerPort": 80, "name": "http"}, {"containerPort": 81}]});
        f.post(PODS, &json!({"metadata": metadata, "spec": {"nodeName": name, "containers": [container]}}))
            .await
            .ok();
    }
    // The authorizer reads the cache, and a GET waits until the cache is current.
    f.get(PODS).await.ok();
    f
}

#[test]
fn a_node_reads_only_its_own_pods_and_its_own_node() {
    run(async {
        let f = two_nodes().await;
        for (path, code) in [
            ("nodes/n1", 200),
            ("nodes?fieldSelector=metadata.name=n1", 200),
            ("namespaces/default/pods/n1", 200),
            ("pods?fieldSelector=spec.nodeName=n1,status.phase!=Failed", 200),
            ("nodes/n2", 403),
            ("nodes?fieldSelector=metadata.name!=n1", 403),
            ("watch/nodes/n2?fieldSelector=metadata.name=n1", 403),
            ("namespaces/default/pods/n2", 403),
            ("namespaces/default/pods/n2?fieldSelector=spec.nodeName=n1", 403),
            ("namespaces/default/pods?fieldSelector=metadata.name=n2", 403),
            ("pods?fieldSelector=spec.nodeName=n2", 403),
            ("pods?fieldSelector=spec.nodeName!=n1&watch=1", 403),
            ("pods?fieldSelector=spec.nodeName=n2&fieldSelector=spec.nodeName=n1", 403),
            ("pods?fieldSelector=spec.serviceAccountName=guess", 403),
            ("nodes?labelSelector=app=web", 403),
        ] {
            for headers in [&AGENT[..], &[]] {
                assert_eq!(
                    f.call(Caller::Node, "GET", &format!("/api/v1/{path}"), headers, "").await.code,
                    code,
                    "{path}"
                );
            }
        }
        for path in [NODES, PODS, "/api/v1/pods?watch=1"] {
            f.call(Caller::Node, "GET", path, &[], "").await.refused(403);
        }
        f.call(Caller::Nobody, "GET", PODS, &AGENT, "").await.refused(403);
        f.call(Caller::Node, "DELETE", &format!("{NODES}/n1"), &AGENT, "").await.refused(403);
        for (node, allowed) in [("n1", true), ("n2", false)] {
            let selector =
                json!({"requirements": [{"key": "spec.nodeName", "operator": "In", "values": [node]}]});
            let review = json!({"spec": {"user": "system:node:n1", "groups": ["system:nodes"],
                "resourceAttributes": {"verb": "list", "resource": "pods", "fieldSelector": selector}}});
            let answer = f.post("/apis/authorization.k8s.io/v1/subjectaccessreviews", &review).await.ok();
            assert_eq!(answer["status"]["allowed"], allowed);
        }
    });
}

#[test]
fn a_node_that_changes_a_deleted_pod_gets_not_found() {
    run(async {
        let f = two_nodes().await;
        for (method, subresource, kind, body) in [
            ("DELETE", "", "application/json", "{}"),
            ("PATCH", "/status", "application/merge-patch+json", "{}"),
            ("PUT", "/status", "application/json", "{}"),
            ("POST", "/eviction", "application/json", "{}"),
        ] {
            let code = async |caller, pod: &str| {
                let path = format!("{PODS}/{pod}{subresource}");
                f.call(caller, method, &path, &[("content-type", kind)], body).await.code
            };
            assert_eq!(code(Caller::Node, "deleted").await, 404, "{method} {subresource}");
            assert_eq!(code(Caller::Node, "n2").await, 403, "{method} {subresource}");
            assert_eq!(code(Caller::Nobody, "deleted").await, 403, "{method} {subresource}");
        }
        f.call(Caller::Node, "GET", &format!("{PODS}/deleted"), &[], "").await.refused(403);

        let local = f.server.loopback(orlop_apimachinery::UserInfo::new("system:node:n1", ["system:nodes"]));
        let gvr = resources::PODS.clone();
        let at = orlop_client::ResourceRef::new(&gvr, "default", "deleted");
        assert!(local.delete(at, &orlop_client::DeleteOptions::default()).await.unwrap_err().is_not_found());
    });
}

#[test]
fn an_agent_gets_the_network_fields_of_all_pods_and_nodes() {
    run(async {
        let f = two_nodes().await;
        let nodes = f.call(Caller::Node, "GET", NODES, &AGENT, "").await.ok();
        assert_eq!(nodes["items"][1]["spec"]["podCIDR"], "10.244.1.0/24");
        assert_eq!(
            nodes["items"][1]["status"],
            json!({"addresses": [{"type": "InternalIP", "address": "192.0.2.7"}]})
        );
        for accept in [
            "application/yaml",
            "application/vnd.kubernetes.protobuf",
            "application/json;as=Table;v=v1;g=meta.k8s.io",
        ] {
            for path in [NODES, PODS] {
                let path = format!("{path}?includeObject=Object&limit=1");
                let list = f.call(Caller::Node, "GET", &path, &[AGENT[0], ("accept", accept)], "").await;
                assert!(list.code == 200 && !list.text.contains("private"), "{}", list.text);
            }
        }

        let response = f.send(Caller::Node, "GET", "/api/v1/pods?watch=1", &AGENT, "").await;
        let mut events = Events { code: 200, body: response.into_body(), buffer: Vec::new() };
        let status = json!({"status": {"podIP": "10.244.1.2", "message": "private"}});
        f.patch(&format!("{PODS}/n2/status"), "merge-patch+json", &status).await.ok();
        f.delete(&format!("{PODS}/n2?gracePeriodSeconds=0"), None).await.ok();
        for kind in ["ADDED", "ADDED", "MODIFIED", "DELETED"] {
            let event = events.next().await.unwrap();
            assert!(event["type"] == kind && !event.to_string().contains("private"), "{event}");
            let pod = &event["object"];
            assert_eq!(pod["metadata"]["labels"], json!({"app": "web"}));
            let port = json!({"containerPort": 80, "name": "http", "protocol": "TCP"});
            assert_eq!(pod["spec"]["containers"], json!([{"ports": [port]}]));
            assert_eq!(pod["status"]["podIP"] == "10.244.1.2", kind != "ADDED");
        }

        // The node of a master is a client in the same process.
        let local = f.server.loopback(orlop_apimachinery::UserInfo::new("system:node:n1", ["system:nodes"]));
        let gvr = resources::NODES.clone();
        let list = local.list(&gvr, &orlop_client::ListOptions::default()).await.unwrap();
        assert_eq!(list.items[1].to_value(), nodes["items"][1]);
    });
}

#[test]
fn an_orlop_node_must_present_its_own_serving_certificate() {
    run(async {
        let f = start().await;
        streams::bound_pod(&f).await;
        // `n2` reports the address of `n1`, whose certificate is then not the one that is expected.
        let status = f.get(&format!("{NODES}/n1")).await.ok()["status"].clone();
        f.post(NODES, &json!({"metadata": {"name": "n2"}, "status": status})).await.ok();
        let reaches = async |node: &str| f.get(&format!("{NODES}/{node}/proxy/healthz")).await;
        let kubelet = reaches("n2").await;
        assert!(
            kubelet.code >= 500 && kubelet.text.contains("belongs to system:node:n1"),
            "{}",
            kubelet.text
        );
        let version = json!({"status": {"nodeInfo": {"kubeletVersion": "v1.36.0+orlop-0.4.0"}}});
        for node in ["n1", "n2"] {
            f.patch(&format!("{NODES}/{node}/status"), "merge-patch+json", &version).await.ok();
        }
        assert_eq!(reaches("n1").await.code, 200);
        let refused = reaches("n2").await;
        assert!(refused.code >= 500 && refused.text.contains("certificate"), "{}", refused.text);

        for (version, code) in
            [(json!("v1.36.0"), 403), (Value::Null, 403), (json!("v1.36.0+orlop-0.5.0"), 200)]
        {
            let patch = json!({"status": {"nodeInfo": {"kubeletVersion": version}}}).to_string();
            let headers = [("content-type", "application/merge-patch+json")];
            assert_eq!(
                f.call(Caller::Node, "PATCH", &format!("{NODES}/n1/status"), &headers, patch).await.code,
                code
            );
        }
    });
}

#[test]
fn a_node_reads_only_its_own_volume_attachments_and_gains_nothing_from_mirror_pods() {
    run(async {
        let f = start().await;
        let read = async |path: &str| {
            f.settled().await;
            f.call(Caller::Node, "GET", path, &[], "").await.code
        };

        let attachments = "/apis/storage.k8s.io/v1/volumeattachments";
        for (node, code) in [("n1", 200), ("n2", 403)] {
            let spec =
                json!({"attacher": "a.test", "nodeName": node, "source": {"persistentVolumeName": "v"}});
            f.post(attachments, &json!({"metadata": {"name": node}, "spec": spec})).await.ok();
            assert_eq!(read(&format!("{attachments}/{node}")).await, code);
        }

        for (name, annotation) in [("mirror", "kubernetes.io/config.mirror"), ("plain", "other")] {
            let mut pod = pod(name);
            pod["metadata"]["annotations"] = json!({annotation: "x"});
            pod["spec"]["nodeName"] = "n1".into();
            f.post(PODS, &pod).await.ok();
            assert_eq!(
                read("/api/v1/namespaces/default/serviceaccounts/default").await == 403,
                name == "mirror"
            );
        }
    });
}

#[test]
fn a_node_cannot_claim_the_pod_addresses_of_another() {
    use orlop_client::{PatchType, ResourceRef, WriteOptions};
    run(async {
        let f = start().await;
        let spec = json!({"podCIDR": "10.244.1.0/24", "podCIDRs": ["10.244.1.0/24", "fd00:1::/64"]});
        f.post(NODES, &json!({"metadata": {"name": "n2"}, "spec": spec})).await.ok();
        let node = f.server.loopback(orlop_apimachinery::UserInfo::new("system:node:n1", ["system:nodes"]));
        let (gvr, options) = (resources::NODES.clone(), WriteOptions::default());
        let body = |cidrs: &[&str]| {
            let spec = json!({"podCIDR": cidrs.first(), "podCIDRs": cidrs});
            Bytes::from(json!({"metadata": {"name": "n1"}, "spec": spec}).to_string())
        };
        let create = |cidrs| node.create(ResourceRef::new(&gvr, "", ""), body(cidrs), &options);
        let patch =
            |cidrs| node.patch(ResourceRef::new(&gvr, "", "n1"), PatchType::Merge, body(cidrs), &options);
        let taken: [&[&str]; 3] =
            [&["10.244.1.128/25"], &["10.244.0.0/16"], &["10.244.2.0/24", "fd00:1::/80"]];
        for cidrs in taken {
            assert!(create(cidrs).await.unwrap_err().to_string().contains("of the node n2"), "{cidrs:?}");
        }
        create(&[]).await.unwrap();
        for cidrs in taken {
            assert!(patch(cidrs).await.unwrap_err().to_string().contains("of the node n2"), "{cidrs:?}");
        }
        patch(&["10.244.2.0/24", "fd00:2::/64"]).await.unwrap();
    });
}

//! Joining nodes: their certificates and pod CIDRs.

use crate::harness::{Cluster, plugin, value};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use orlop_builtin_controllers::certificatesigningrequest_approving::Approver;
use orlop_builtin_controllers::node_ipam::NodeIpam;
use orlop_testkit::MemoryApi;
use orlop_types::resources::{CERTIFICATE_SIGNING_REQUESTS, CONFIG_MAPS, LEASES, NODES};
use serde_json::json;
use std::collections::BTreeSet;

/// For `O=system:nodes, CN=system:node:joins`.
const REQUEST: &str = "\
-----BEGIN CERTIFICATE REQUEST-----
MIHvMIGVAgEAMDMxFTATBgNVBAoMDHN5c3RlbTpub2RlczEaMBgGA1UEAwwRc3lz
dGVtOm5vZGU6am9pbnMwWTATBgcqhkjOPQIBBggqhkjOPQMBBwNCAAR47s0K/jC+
QbK4KHQNKYHmVFDkPEU17q053wLrS1Wqk5fmEXevygVE2epRjbhxYrr9xNpM+mOU
+/LGiVtDg+x7oAAwCgYIKoZIzj0EAwIDSQAwRgIhAI0DqUJDYQgnXu3q38EYCfsK
u31s19bQJteghNh5kSeOAiEA5xSghMop7qYJp7/4NIJ3iECV01RgOccNfmuGGSVJ
INM=
-----END CERTIFICATE REQUEST-----
";

/// For the same subject, with the names `joins` and `192.0.2.7`.
const SERVING_REQUEST: &str = "\
-----BEGIN CERTIFICATE REQUEST-----
MIIBGDCBvgIBADAzMRUwEwYDVQQKDAxzeXN0ZW06bm9kZXMxGjAYBgNVBAMMEXN5
c3RlbTpub2RlOmpvaW5zMFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEEvJKleRV
Es0dv2BkWbSRFP/szR2qYZ11EVVivbgSONtGHYFqu6myhs4C4HfYnhSpy8HrbzdA
HPb3Rupu5FEbGKApMCcGCSqGSIb3DQEJDjEaMBgwFgYDVR0RBA8wDYIFam9pbnOH
BMAAAgcwCgYIKoZIzj0EAwIDSQAwRgIhALqpMfCBNrSfRpMOKxwRnwT7ItfeysDu
+NnJDBfLwWHfAiEA1R5BvwW6ZFyr3vb1oziJMv9wC/rBO/uvKrzoI0gBFWk=
-----END CERTIFICATE REQUEST-----
";

#[tokio::test]
async fn concurrent_nodes_each_get_a_cidr() {
    let api = MemoryApi::new();
    api.put(&NODES, json!({"metadata": {"name": "first"}, "spec": {"podCIDR": "10.244.0.0/24"}})).unwrap();
    let specs = vec![plugin::<NodeIpam>(orlop_builtin_controllers::node_ipam::MANIFEST, "{}")];
    let cluster = Cluster::over(api, specs, false);
    for i in 0..255 {
        cluster.api.put(&NODES, json!({"metadata": {"name": format!("n{i}")}})).unwrap();
        // Their agents write at the same time.
        cluster.api.modify(&NODES, "", &format!("n{}", i / 2), |node| node["status"] = json!({"seen": i}));
    }
    let ranges = || -> BTreeSet<String> {
        let nodes = cluster.api.peek_all(&NODES);
        let range = |node: serde_json::Value| node["spec"]["podCIDR"].as_str().map(str::to_owned);
        nodes.iter().filter_map(|node| range(node.to_value())).collect()
    };
    cluster.until("every node has its own", || ranges().len() == 256).await;
    cluster.api.put(&NODES, json!({"metadata": {"name": "too-many"}})).unwrap();
    cluster.until("the last one is told", || !cluster.events("CIDRNotAvailable").is_empty()).await;
    let gone = orlop_client::ResourceRef::new(&NODES, "", "n7");
    orlop_client::ApiClient::delete(&cluster.api, gone, &orlop_client::DeleteOptions::default())
        .await
        .unwrap();
    cluster
        .until("it gets what became free", || {
            value(cluster.api.peek(&NODES, "", "too-many"))["spec"]["podCIDR"].is_string()
        })
        .await;
    cluster.stop().await;
}

#[tokio::test]
async fn a_token_is_for_a_new_node_and_not_for_one_that_exists() {
    let manifest = orlop_builtin_controllers::certificatesigningrequest_approving::MANIFEST;
    let cluster = Cluster::over(MemoryApi::new(), vec![plugin::<Approver>(manifest, "{}")], false);
    let ask = |name: &str| {
        let spec = json!({
            "signerName": "kubernetes.io/kube-apiserver-client-kubelet", "request": STANDARD.encode(REQUEST),
            "usages": ["digital signature", "client auth"], "username": "system:bootstrap:abcdef",
            "groups": ["system:bootstrappers", "system:authenticated"],
        });
        cluster
            .api
            .put(&CERTIFICATE_SIGNING_REQUESTS, json!({"metadata": {"name": name}, "spec": spec}))
            .unwrap();
    };
    let answer = |name: &str| {
        let csr = value(cluster.api.peek(&CERTIFICATE_SIGNING_REQUESTS, "", name));
        csr["status"]["conditions"][0]["type"].as_str().unwrap_or_default().to_owned()
    };
    ask("new");
    cluster.until("a new node is let in", || answer("new") == "Approved").await;
    cluster.api.put(&NODES, json!({"metadata": {"name": "joins"}})).unwrap();
    ask("again");
    cluster.until("the second request is denied", || answer("again") == "Denied").await;
    cluster.stop().await;
}

/// Returns an API in which the node `joins` has asked for a serving certificate.
fn with_serving_request() -> MemoryApi {
    let api = MemoryApi::new();
    let info = json!({"metadata": {"namespace": "kube-public", "name": "cluster-info"}, "data": {"network": "vxlan"}});
    api.put(&CONFIG_MAPS, info).unwrap();
    let spec = json!({
        "signerName": "kubernetes.io/kubelet-serving", "request": STANDARD.encode(SERVING_REQUEST),
        "usages": ["digital signature", "server auth"], "username": "system:node:joins", "groups": ["system:nodes"],
    });
    api.put(&CERTIFICATE_SIGNING_REQUESTS, json!({"metadata": {"name": "serving"}, "spec": spec})).unwrap();
    api
}

#[tokio::test]
async fn a_serving_certificate_waits_until_no_other_node_has_its_address() {
    let api = with_serving_request();
    let status = |address: &str| json!({"addresses": [{"type": "InternalIP", "address": address}]});
    for name in ["joins", "other"] {
        api.put(&NODES, json!({"metadata": {"name": name}, "status": status("192.0.2.7")})).unwrap();
    }
    let manifest = orlop_builtin_controllers::certificatesigningrequest_approving::MANIFEST;
    let cluster = Cluster::over(api, vec![plugin::<Approver>(manifest, "{}")], false);
    let is_approved = || {
        value(cluster.api.peek(&CERTIFICATE_SIGNING_REQUESTS, "", "serving"))["status"]["conditions"][0]["type"]
            == "Approved"
    };
    cluster
        .fast_forward_until("an Event says why it waits", || !cluster.events("NotApproved").is_empty())
        .await;
    assert!(
        !is_approved()
            && format!("{:?}", cluster.events("NotApproved")).contains("also an address of node other")
    );
    cluster.api.modify(&NODES, "", "other", |node| node["status"] = status("192.0.2.8"));
    cluster.fast_forward_until("it is approved", is_approved).await;
    cluster.stop().await;
}

#[tokio::test]
async fn a_node_gets_no_serving_certificate_for_an_alias_of_the_api_server() {
    for aliases in ["api.example.com,joins", "192.0.2.7"] {
        let api = with_serving_request();
        let master = json!({"namespace": "kube-system", "name": "apiserver-1", "annotations": {"orlop.dev/aliases": aliases}});
        api.put(&LEASES, json!({"metadata": master})).unwrap();
        let status = json!({"addresses": [{"type": "InternalIP", "address": "192.0.2.7"}]});
        api.put(&NODES, json!({"metadata": {"name": "joins"}, "status": status})).unwrap();
        let manifest = orlop_builtin_controllers::certificatesigningrequest_approving::MANIFEST;
        let cluster = Cluster::over(api, vec![plugin::<Approver>(manifest, "{}")], false);
        cluster
            .fast_forward_until("an Event says why", || {
                format!("{:?}", cluster.events("NotApproved")).contains("--tls-san")
            })
            .await;
        assert!(
            value(cluster.api.peek(&CERTIFICATE_SIGNING_REQUESTS, "", "serving"))["status"]["conditions"][0]
                .is_null()
        );
        cluster.stop().await;
    }
}

//! Tests the approval policy.

use super::*;
use crate::certificatesigningrequest_approving::Approver;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use orlop_sdk::controller::serve;
use rcgen::{CertificateParams, DnType, KeyPair, SanType};
use serde_json::Value;

/// Builds a PKCS#10 request with this subject and these alternative names.
fn pkcs10(common_name: &str, organization: &str, names: Vec<SanType>) -> String {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.distinguished_name.push(DnType::OrganizationName, organization);
    params.subject_alt_names = names;
    let request = params.serialize_request(&KeyPair::generate().unwrap()).unwrap();
    STANDARD.encode(request.pem().unwrap())
}

fn csr(signer: &str, purpose: &str, username: &str, group: &str, request: &str) -> Value {
    json!({"metadata": {"name": "csr-1", "uid": "u", "resourceVersion": "5"},
        "spec": {"signerName": signer, "usages": ["digital signature", purpose], "username": username,
            "groups": [group, "system:authenticated"], "request": request}})
}

fn ask(csr: &Value, node: &Value, memo: &Value, seconds: i64) -> Value {
    let nodes = if node.is_null() { json!([]) } else { json!([node]) };
    let info = json!({"service-cidr": "10.96.0.0/16,fd00:96::/112", "cluster-cidr": "10.244.0.0/16", "network": "vxlan",
        "virtual-ip": "10.0.0.100", "cluster-domain": "corp.example"});
    let peer = json!({"metadata": {"name": "n2"}, "status": {"addresses": [{"address": "10.0.0.8"}, {"address": "fd00::8"}]}});
    let inputs = json!({
        "node": nodes,
        "peers": [peer],
        "public": [{"metadata": {"name": "other"}}, {"metadata": {"name": "cluster-info"}, "data": info}],
        "leases": [{"metadata": {"annotations": {"orlop.dev/address": "10.0.0.1"}}}],
        "serviceCIDRs": [{"spec": {"cidrs": ["10.97.0.0/24"]}}],
        "pools": [{"spec": {"addresses": ["10.0.0.240-10.0.0.250"]}}],
        "loadBalancers": [{"status": {"loadBalancer": {"ingress": [{"ip": "10.0.0.200"}]}}}],
    });
    let request = json!({"now": seconds * 1000,
        "items": [{"key": {"name": "csr-1"}, "object": csr, "inputs": inputs, "memo": memo}]});
    let answer = serve(&Approver, request.to_string().as_bytes()).unwrap();
    serde_json::from_slice::<Value>(&answer).unwrap()["plans"][0].clone()
}

/// Returns the type and message of the condition that is set once the node is known, or empty strings if none is.
fn decision(csr: &Value, node: &Value) -> (String, String) {
    let mut plan = ask(csr, &Value::Null, &Value::Null, 100);
    if !plan["memo"].is_null() {
        assert!(plan["writes"].is_null(), "{plan}");
        plan = ask(csr, node, &plan["memo"], 100);
    }
    let write = &plan["writes"][0];
    if write.is_null() {
        return Default::default();
    }
    assert_eq!(
        (write["subresource"].as_str(), write["resourceVersion"].as_str()),
        (Some("approval"), Some("5"))
    );
    let condition = &write["body"]["status"]["conditions"][0];
    assert_eq!(
        (condition["status"].as_str(), condition["lastUpdateTime"].as_str()),
        (Some("True"), Some("1970-01-01T00:01:40Z"))
    );
    let text = |field: &str| condition[field].as_str().unwrap().to_owned();
    (text("type"), text("message"))
}

fn name(name: &str) -> SanType {
    SanType::DnsName(name.try_into().unwrap())
}

fn address(address: &str) -> SanType {
    SanType::IpAddress(address.parse().unwrap())
}

#[test]
fn client_certificates_for_joining_and_renewing_nodes() {
    let request = pkcs10("system:node:n1", NODES, Vec::new());
    let joins = csr(CLIENT, "client auth", "system:bootstrap:abcdef", BOOTSTRAPPERS, &request);
    assert_eq!(decision(&joins, &Value::Null).0, "Approved");
    let (kind, message) = decision(&joins, &json!({"metadata": {"name": "n1"}}));
    assert_eq!(kind, "Denied");
    assert_eq!(
        message,
        "a node called n1 exists; choose another --node-name, or remove the old node with \"kubectl delete node n1\""
    );
    let renews = csr(CLIENT, "client auth", "system:node:n1", NODES, &request);
    assert_eq!(decision(&renews, &json!({"metadata": {"name": "n1"}})).0, "Approved");
}

#[test]
fn unrecognized_requests_are_left_pending() {
    let none = (String::new(), String::new());
    let good = pkcs10("system:node:n1", NODES, Vec::new());
    let by = |username: &str, group: &str| csr(CLIENT, "client auth", username, group, &good);
    assert_eq!(decision(&by("system:node:n2", NODES), &Value::Null), none, "another node");
    assert_eq!(decision(&by("system:node:n1", "people"), &Value::Null), none, "only called like a node");
    assert_eq!(decision(&by("alice", "people"), &Value::Null), none);
    for (common_name, organization, names) in [
        ("system:node:", NODES, vec![]),
        ("n1", NODES, vec![]),
        ("system:node:n1", "system:masters", vec![]),
        ("system:node:n1", NODES, vec![name("n1")]),
        ("system:node:n1", NODES, vec![SanType::URI("spiffe://x".try_into().unwrap())]),
    ] {
        let request = pkcs10(common_name, organization, names);
        let csr = csr(CLIENT, "client auth", "system:bootstrap:abcdef", BOOTSTRAPPERS, &request);
        assert_eq!(decision(&csr, &Value::Null), none, "{common_name} {organization}");
    }
    let change = |change: fn(&mut Value)| {
        let mut csr = by("system:bootstrap:abcdef", BOOTSTRAPPERS);
        change(&mut csr);
        decision(&csr, &Value::Null)
    };
    assert_eq!(change(|csr| csr["spec"]["usages"] = json!(["client auth"])), none);
    assert_eq!(
        change(|csr| csr["spec"]["usages"] = json!(["digital signature", "client auth", "cert sign"])),
        none
    );
    assert_eq!(change(|csr| csr["spec"]["signerName"] = json!("kubernetes.io/kube-apiserver-client")), none);
    assert_eq!(change(|csr| csr["spec"]["request"] = json!("bm90aGluZw==")), none);
    assert_eq!(change(|csr| csr["spec"]["request"] = json!("A".repeat(1 << 20))), none);
    assert_eq!(
        change(|csr| csr["status"] = json!({"conditions": [{"type": "Denied", "status": "True"}]})),
        none
    );
    assert_eq!(
        change(|csr| csr["spec"]["usages"] = json!(["key encipherment", "client auth", "digital signature"]))
            .0,
        "Approved"
    );
}

#[test]
fn serving_certificates_cover_only_the_nodes_own_names() {
    let node = json!({"status": {"addresses": [
        {"type": "InternalIP", "address": "10.0.0.7"}, {"type": "Hostname", "address": "N1.example"}]}});
    let ask_for = |names: Vec<SanType>| {
        let request = pkcs10("system:node:n1", NODES, names);
        csr(SERVING, "server auth", "system:node:n1", NODES, &request)
    };
    let all = vec![name("n1"), address("10.0.0.7")];
    assert_eq!(decision(&ask_for(all.clone()), &node).0, "Approved");
    let none = (String::new(), String::new());
    assert_eq!(decision(&ask_for(Vec::new()), &node), none);
    let mut foreign = all.clone();
    foreign.push(address("10.0.0.1"));
    assert_eq!(decision(&ask_for(foreign.clone()), &node), none);
    for other in ["kubernetes.default", "n1.example", "localhost", "n2"] {
        assert_eq!(decision(&ask_for(vec![name(other)]), &node), none, "{other}");
    }
    let mut of_another = ask_for(all.clone());
    of_another["spec"]["username"] = json!("system:node:n2");
    assert_eq!(decision(&of_another, &node), none);

    // The request waits if the node has not reported its addresses yet.
    let early = ask(&ask_for(all.clone()), &Value::Null, &Value::Null, 0);
    let early = ask(&ask_for(all.clone()), &Value::Null, &early["memo"], 0);
    assert_eq!(early["afterMilliseconds"], 100);
    assert_eq!(ask(&ask_for(all), &node, &early["memo"], 1)["writes"][0]["subresource"], "approval");
    let late = ask(&ask_for(foreign.clone()), &node, &early["memo"], 12);
    assert_eq!(late["afterMilliseconds"], 12_000);
    assert_eq!(
        late["writes"][0]["event"]["message"],
        "not approved: it asks for 10.0.0.1, which is not an InternalIP of node n1; to issue this certificate anyway, run: \
         kubectl certificate approve csr-1"
    );
    assert!(ask(&ask_for(foreign), &node, &late["memo"], 60)["writes"].is_null(), "told once");
}

/// Whether a node gets a certificate for its name and for an address that it reports as `reported`.
fn is_approved(node_name: &str, reported: &str) -> bool {
    let user = format!("system:node:{node_name}");
    let request = pkcs10(&user, NODES, vec![name(node_name), address(reported)]);
    let node = json!({"status": {"addresses": [{"type": "InternalIP", "address": reported}]}});
    decision(&csr(SERVING, "server auth", &user, NODES, &request), &node).0 == "Approved"
}

#[test]
fn reporting_an_address_of_something_else_does_not_get_a_certificate_for_it() {
    for own in ["10.0.0.7", "192.0.2.7", "fd00::7"] {
        assert!(is_approved("n1", own), "{own}");
    }
    let api = ["10.0.0.1", "::ffff:10.0.0.1", "10.0.0.100", "127.0.0.1", "::1", "0.0.0.0"];
    let services = ["10.96.0.1", "10.96.3.4", "fd00:96::1", "10.97.0.9", "10.0.0.241", "10.0.0.200"];
    for other in api.into_iter().chain(services).chain(["10.244.1.2", "10.0.0.8", "fd00::8", "fd00:0::9"]) {
        assert!(!is_approved("n1", other), "{other}");
    }
}

#[test]
fn a_node_that_is_named_like_the_api_or_a_service_gets_no_certificate() {
    for ordinary in ["n1", "n1.corp.example", "svc", "a.svc", "a.b.svc.other.example"] {
        assert!(is_approved(ordinary, "10.0.0.7"), "{ordinary}");
    }
    for reserved in [
        "localhost",
        "kubernetes",
        "kubernetes.default",
        "kubernetes.default.svc",
        "hook.team.svc.corp.example",
    ] {
        assert!(!is_approved(reserved, "10.0.0.7"), "{reserved}");
    }
}

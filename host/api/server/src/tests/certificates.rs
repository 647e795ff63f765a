//! Requesting, approving and signing CertificateSigningRequests, and the types for Service IPs.

use super::*;
use base64::Engine;
use rcgen::{CertificateParams, DnType, KeyPair};

const REQUESTS: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
const CLIENT: &str = "kubernetes.io/kube-apiserver-client";
const PATCH: &str = "merge-patch+json";

fn encoded(pem: &str) -> String {
    base64::engine::general_purpose::STANDARD.encode(pem)
}

fn request(name: &str, organization: &str, signer: &str) -> Value {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, "jane");
    params.distinguished_name.push(DnType::OrganizationName, organization);
    let pem = params.serialize_request(&KeyPair::generate().unwrap()).unwrap().pem().unwrap();
    json!({"metadata": {"name": name}, "spec": {"request": encoded(&pem), "signerName": signer,
        "usages": ["client auth"], "expirationSeconds": 3600, "username": "somebody-else"}})
}

fn condition(kind: &str) -> Value {
    json!({"status": {"conditions": [{"type": kind, "status": "True", "reason": "Tried"}]}})
}

#[test]
fn a_csr_records_its_author_and_needs_permission_to_approve() {
    run(async {
        let f = start().await;
        let made = f.post(REQUESTS, &request("jane", "staff", CLIENT)).await.ok();
        assert_eq!(made["spec"]["username"], "kubernetes-admin");
        assert_eq!(made["status"], json!({}));
        let path = format!("{REQUESTS}/jane");
        let changed = f.patch(&path, PATCH, &json!({"spec": {"signerName": "a.b/c"}})).await.ok();
        assert_eq!(changed["spec"]["signerName"], CLIENT);

        // Permission to write the subresource is not enough to approve.
        let approval = format!("{path}/approval");
        let role = json!({"metadata": {"name": "approver"}, "rules": [{"verbs": ["*"],
            "apiGroups": ["certificates.k8s.io"], "resources": ["certificatesigningrequests/approval"]}]});
        f.post("/apis/rbac.authorization.k8s.io/v1/clusterroles", &role).await.ok();
        let binding = json!({"metadata": {"name": "joe"}, "subjects": [{"kind": "User", "name": "joe"}],
            "roleRef": {"kind": "ClusterRole", "name": "approver"}});
        f.post("/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", &binding).await.ok();
        f.server.cache.wait_current().await.unwrap();
        let headers = [("impersonate-user", "joe"), ("content-type", "application/merge-patch+json")];
        let body = condition("Approved").to_string();
        let words = f.call(Caller::Admin, "PATCH", &approval, &headers, body).await.refused(403);
        assert!(
            words.ends_with(&format!("not permitted to approve requests with signerName {CLIENT:?}")),
            "{words}"
        );

        let approved = f.patch(&approval, PATCH, &condition("Approved")).await.ok();
        let decision = &approved["status"]["conditions"][0];
        assert!(decision["lastUpdateTime"].is_string() && decision["lastTransitionTime"].is_string());
        let words = f.patch(&approval, PATCH, &condition("Denied")).await.refused(422);
        assert!(words.contains("may not remove a condition of type \"Approved\""), "{words}");

        let status = format!("{path}/status");
        let words = f
            .patch(&status, PATCH, &json!({"status": {"certificate": encoded("no PEM")}}))
            .await
            .refused(422);
        assert!(words.contains("must contain at least one CERTIFICATE PEM block"), "{words}");
        let signed = json!({"status": {"certificate": encoded(&f.pki.ca.certificate)}});
        f.patch(&status, PATCH, &signed).await.ok();
        let table = [("accept", "application/json;as=Table;g=meta.k8s.io;v=v1")];
        let table = f.call(Caller::Admin, "GET", REQUESTS, &table, "").await.ok();
        let cells = table["rows"][0]["cells"].as_array().unwrap();
        assert_eq!(cells[2..], [CLIENT, "kubernetes-admin", "60m", "Approved,Issued"]);
    });
}

#[test]
fn dangerous_and_forged_csrs_are_rejected() {
    run(async {
        let f = start().await;
        let words = f.post(REQUESTS, &request("m", "system:masters", CLIENT)).await.refused(403);
        assert!(words.contains("signer with system:masters group is not allowed"), "{words}");
        let mut wrong = request("w", "staff", "nodomain/x");
        wrong["spec"]["usages"] = json!(["client auth", "client auth", "flying"]);
        let words = f.post(REQUESTS, &wrong).await.refused(422);
        for part in
            ["at least two segments", "Duplicate value: \"client auth\"", "Unsupported value: \"flying\""]
        {
            assert!(words.contains(part), "{part}: {words}");
        }
        // Signed by a different key than the one that it contains.
        let mut forged = request("f", "staff", CLIENT);
        let text = forged["spec"]["request"].as_str().unwrap();
        let pem = base64::engine::general_purpose::STANDARD.decode(text).unwrap();
        let mut pem = x509_parser::pem::Pem::iter_from_buffer(&pem).next().unwrap().unwrap();
        let place = pem.contents.windows(4).position(|w| w == b"jane").unwrap();
        pem.contents[place] = b'J';
        let body = base64::engine::general_purpose::STANDARD.encode(&pem.contents);
        let text =
            format!("-----BEGIN CERTIFICATE REQUEST-----\n{body}\n-----END CERTIFICATE REQUEST-----\n");
        forged["spec"]["request"] = encoded(&text).into();
        let words = f.post(REQUESTS, &forged).await.refused(422);
        assert!(words.contains("not signed by its own key"), "{words}");
    });
}

#[test]
fn service_cidrs_and_ip_addresses_are_immutable() {
    run(async {
        let f = start().await;
        let ranges = "/apis/networking.k8s.io/v1/servicecidrs";
        let range = |cidrs: Value| json!({"metadata": {"name": "more"}, "spec": {"cidrs": cidrs}});
        f.post(ranges, &range(json!([]))).await.refused(422);
        f.post(ranges, &range(json!(["10.9.0.0/16", "10.8.0.0/16"]))).await.refused(422);
        f.post(ranges, &range(json!(["10.9.0.0/16"]))).await.ok();
        let path = format!("{ranges}/more");
        let spec = |cidrs: Value| json!({"spec": {"cidrs": cidrs}});
        f.patch(&path, PATCH, &spec(json!(["10.8.0.0/16"]))).await.refused(422);
        f.patch(&path, PATCH, &spec(json!(["10.9.0.0/16", "fd00::/112"]))).await.ok();

        let addresses = "/apis/networking.k8s.io/v1/ipaddresses";
        let address = |name: &str| {
            json!({"metadata": {"name": name}, "spec": {"parentRef":
            {"resource": "services", "namespace": "default", "name": "web"}}})
        };
        f.post(addresses, &address("010.9.0.1")).await.refused(422);
        f.post(addresses, &address("10.9.0.1")).await.ok();
        f.post(addresses, &address("10.9.0.1")).await.refused(409);
        f.post(addresses, &address("fd00::1")).await.ok();
        let other = json!({"spec": {"parentRef": {"name": "api"}}});
        f.patch(&format!("{addresses}/10.9.0.1"), PATCH, &other).await.refused(422);
    });
}

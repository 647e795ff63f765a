//! Gateway API, whose types are installed while the node runs.

use crate::traffic::{Site, certificate};
use anyhow::{Result, ensure};
use orlop_tests::{Cluster, wait_for_crds};
use serde_json::{Value, json};

const GROUP: &str = "gateway.networking.k8s.io";

/// Returns the CRDs of Gateway API, without their schemas.
pub(super) fn definitions() -> Value {
    let mut all = Vec::new();
    for (kind, plural) in [
        ("GatewayClass", "gatewayclasses"),
        ("Gateway", "gateways"),
        ("HTTPRoute", "httproutes"),
        ("ReferenceGrant", "referencegrants"),
    ] {
        let schema =
            json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
        let version = |name| json!({"name": name, "served": true, "storage": name == "v1", "schema": schema, "subresources": {"status": {}}});
        let scope = if kind == "GatewayClass" { "Cluster" } else { "Namespaced" };
        let metadata = json!({"name": format!("{plural}.{GROUP}"), "annotations": {"api-approved.kubernetes.io": "unapproved"}});
        let versions = ["v1", "v1beta1"].map(version);
        let spec = json!({"group": GROUP, "scope": scope, "names": {"kind": kind, "plural": plural}, "versions": versions});
        all.push(json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": metadata, "spec": spec}));
    }
    json!({"apiVersion": "v1", "kind": "List", "items": all})
}

fn install(s: &Site<'_>) -> Result<()> {
    s.c.apply(&definitions().to_string())?;
    wait_for_crds(|args| s.c.kubectl(args))
}

pub(super) fn routes_match_filter_and_report_errors(c: &Cluster) -> Result<()> {
    let s = Site::start(c)?;
    let namespace = c.namespace();
    install(&s)?;
    let apply = |kind, namespace, spec: Value| {
        s.apply(&format!("{GROUP}/v1 {kind}"), &json!({"name": "it", "namespace": namespace}), &spec)
    };
    s.shell(&certificate("a", "a.test"), "made")?;
    s.secret("a", "a", "a")?;
    apply("GatewayClass", "", json!({"controllerName": "orlop.dev/ingress"}))?;
    let listeners = json!([
        {"name": "plain", "port": 8080, "protocol": "HTTP", "hostname": "*.test", "allowedRoutes": {"namespaces": {"from": "All"}}},
        {"name": "safe", "port": 443, "protocol": "HTTPS", "tls": {"certificateRefs": [{"name": "a"}]}},
    ]);
    apply("Gateway", namespace, json!({"gatewayClassName": "it", "listeners": listeners}))?;
    let to = |name, weight| json!({"name": name, "namespace": namespace, "port": 80, "weight": weight});
    let filters = json!([
        {"type": "URLRewrite", "urlRewrite": {"path": {"replacePrefixMatch": "/"}}},
        {"type": "RequestHeaderModifier", "requestHeaderModifier": {"set": [{"name": "tier", "value": "set"}]}},
    ]);
    let moved = json!({"type": "RequestRedirect", "requestRedirect": {"hostname": "new.test"}});
    let rules = json!([
        {"backendRefs": [to("one", 1), to("two", 1), to("grpc", 0)], "timeouts": {"request": "2s"}},
        {"matches": [{"path": {"value": "/api"}, "headers": [{"name": "Tier", "value": "gold"}]}], "filters": filters, "backendRefs": [to("two", 1)]},
        {"matches": [{"queryParams": [{"name": "old", "value": "1"}]}], "filters": [moved]},
    ]);
    apply(
        "HTTPRoute",
        namespace,
        json!({"parentRefs": [{"name": "it"}], "hostnames": ["a.test"], "rules": rules}),
    )?;
    ensure!(
        s.curl("--cacert a.crt https://a.test/api/x -H tier:gold", r#"9002,"path":"/x""#)?
            .contains(r#""tier":"set""#)
    );
    let said = s.curl("'a.test:8080/[1-40]'", "9001")?;
    ensure!(said.contains("9002") && said.matches("200 OK").count() == 40, "{said}");
    s.curl("a.test:8080/x?old=1", "location: http://new.test:8080/x?old=1")?;
    s.curl("a.test:8080/silent", " 504 ")?;

    let parents = ["plain", "safe", "none"]
        .map(|section| json!({"name": "it", "namespace": namespace, "sectionName": section}));
    apply(
        "HTTPRoute",
        "kube-public",
        json!({"parentRefs": parents, "rules": [{"backendRefs": [to("one", 1)]}]}),
    )?;
    let route = ["httproute", "it", "-n", "kube-public"];
    c.wait_for(
        &route,
        "{.status.parents[*].conditions[0].reason}",
        "Accepted NotAllowedByListeners NoMatchingParent",
    )?;
    c.wait_for(&route, "{.status.parents[0].conditions[1].reason}", "RefNotPermitted")?;
    s.curl("x.y.test:8080", " 500 ")?;
    let from = json!([{"group": GROUP, "kind": "HTTPRoute", "namespace": "kube-public"}]);
    apply("ReferenceGrant", namespace, json!({"from": from, "to": [{"kind": "Service"}]}))?;
    s.curl("x.y.test:8080", "9001")?;
    c.wait_for(&["gateway", "it"], "{.status.conditions[*].status} {..attachedRoutes}", "True True 2 1")?;
    c.kubectl(&["delete", "gateway", "it"]).map(drop)
}

//! Ingresses on one node.

use crate::traffic::{Site, certificate};
use anyhow::{Result, ensure};
use orlop_tests::{Cluster, binary};
use serde_json::{Value, json};

const INGRESS: &str = "networking.k8s.io/v1 Ingress";

fn to(service: &str) -> Value {
    json!({"service": {"name": service, "port": {"name": "web"}}})
}

fn rule(host: &str, path: &str, service: &str) -> Value {
    json!({"host": host, "http": {"paths": [{"path": path, "pathType": "Prefix", "backend": to(service)}]}})
}

/// The node serves no Ingress after this case.
pub(super) fn requests_of_all_kinds_pass(c: &Cluster) -> Result<()> {
    let s = Site::start(c)?;
    let namespace = c.namespace();
    s.curl("a.test", "Failed to connect")?;
    let rules = [
        rule("a.test", "/", "one"),
        rule("a.test", "/two", "two"),
        rule("a.test", "/pkg.Api", "grpc"),
        rule("b.test", "/", "none"),
    ];
    s.apply(
        INGRESS,
        &json!({"name": "a", "annotations": {"orlop.dev/timeout": "2s"}}),
        &json!({ "rules": rules }),
    )?;
    s.curl("A.test:80/two/x?q=1", r#""port":9002,"path":"/two/x?q=1""#)?;
    let said =
        s.curl("a.test/twofold -H 'X-Forwarded-For: forged' -H 'Connection: hop' -H 'hop: forged'", "9001")?;
    ensure!(said.contains(r#""x-forwarded-for":"127.0.0.1""#) && !said.contains("forged"), "{said}");
    for (line, status) in [
        ("c.test", " 404 "),
        ("b.test", " 500 "),
        ("a.test/silent", " 504 "),
        ("--path-as-is a.test/two/../x", " 400 "),
    ] {
        s.curl(line, status)?;
    }
    c.wait_for(&["ingress", "a"], "{..ip}", &c.netns().address().to_string())?;

    // An upload that takes longer than the timeout is not interrupted.
    s.curl(
        "a.test -T - < <(for i in 1 2 3 4; do head -c 25000000 /dev/zero; sleep 1; done)",
        r#""bytes":100000000"#,
    )?;
    s.curl(
        "--http2-prior-knowledge a.test/pkg.Api/Call -H 'content-type: application/grpc' -d x",
        "grpc-status: 0",
    )?;
    let socket = r"exec 3<>/dev/tcp/127.0.0.1/80
        printf 'GET / HTTP/1.1\r\nHost: a.test\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n' >&3
        read -t 5 <&3; echo frames >&3; timeout 5 grep -m1 frames <&3";
    s.shell(socket, "frames")?;

    s.endpoint("one", 9)?;
    ensure!(
        s.curl("-d x 'a.test/[1-20]'", "/20")?.matches("200 OK").count() == 20,
        "a dead endpoint is passed over"
    );
    c.kubectl(&["delete", "endpointslice", "p9002"])?;
    s.curl("a.test/two", " 503 ")?;
    s.apply(
        INGRESS,
        &json!({"name": "b"}),
        &json!({"defaultBackend": to("one"), "rules": [rule("a.test", "/two", "one")]}),
    )?;
    s.curl("c.test", "9001")?;
    s.shell(
        "kubectl describe ingress b",
        &format!("a.test/two is served by the older Ingress {namespace}/a"),
    )?;
    s.shell("kubectl describe ingress a", &format!("{namespace}/none does not exist"))?;
    s.shell(
        "kubectl get --raw /api/v1/nodes/node-1/proxy/metrics",
        &format!(r#"route="Ingress {namespace}/a",code="1xx"}} 1"#),
    )?;

    c.kubectl(&[
        "annotate",
        "ingressclass",
        "orlop",
        "orlop.dev/proxy-protocol-from=127.0.0.0/8",
        "orlop.dev/access-log=true",
    ])?;
    s.shell(r"exec 3<>/dev/tcp/127.0.0.1/80; printf 'PROXY TCP4 192.0.2.7 192.0.2.1 5 80\r\nGET /x?secret HTTP/1.0\r\n\r\n' >&3; cat <&3", "192.0.2.7")?;
    ensure!(!s.shell("grep access orlop.log", "192.0.2.7")?.contains("secret"));
    c.kubectl(&["annotate", "ingressclass", "orlop", "orlop.dev/node-selector=edge"])?;
    s.curl("a.test", "Failed to connect").map(drop)
}

pub(super) fn certificates_are_chosen_by_name_and_renewed(c: &Cluster) -> Result<()> {
    let s = Site::start(c)?;
    let namespace = c.namespace();
    for (file, host) in [("a", "a.test"), ("b", "*.b.test"), ("new", "a.test")] {
        s.shell(&certificate(file, host), "made")?;
    }
    let tls = json!([{"hosts": ["a.test"], "secretName": "a"}, {"hosts": ["*.b.test"], "secretName": "b"}]);
    let metadata = json!({"name": "a", "annotations": {"orlop.dev/redirect-to-https": "true"}});
    s.apply(
        INGRESS,
        &metadata,
        &json!({"tls": tls, "rules": [rule("a.test", "/", "one"), rule("*.b.test", "/", "two")]}),
    )?;
    s.shell("kubectl describe ingress a", &format!("Secret {namespace}/a does not exist"))?;
    s.secret("a", "a", "a")?;
    s.secret("b", "b", "b")?;
    let said = s.curl("--cacert a.crt -L a.test/x", r#""x-forwarded-proto":"https""#)?;
    ensure!(said.contains(" 308 ") && said.contains("HTTP/2 200"), "{said}");
    s.curl("--cacert b.crt https://x.b.test", "9002")?;
    s.secret("a", "new", "a")?;
    s.shell("kubectl describe ingress a", "does not match its first certificate")?;
    s.curl("--cacert a.crt https://a.test", "9001")?;
    s.secret("a", "new", "new")?;
    s.curl("--cacert new.crt https://a.test", "9001")?;

    let may = "kubectl auth can-i watch secret/a --as system:node:other --as-group system:nodes";
    s.shell(may, "yes")?;
    c.kubectl(&["patch", "ingress", "a", "-p", r#"{"spec": {"ingressClassName": "other"}}"#])?;
    s.shell(may, "no")?;
    c.wait_for(&["ingress", "a"], "{.status.loadBalancer}", "{}")
}

pub(super) fn a_host_stays_with_its_namespace(c: &Cluster) -> Result<()> {
    let s = Site::start(c)?;
    let namespace = c.namespace();
    let apply = |namespace: &str, annotations: Value, rule: Value| {
        let metadata = json!({"name": "shop", "namespace": namespace, "annotations": annotations});
        s.apply(INGRESS, &metadata, &json!({ "rules": [rule] }))
    };
    let has_claimed = |namespace, hosts| {
        c.wait_for(&["namespace", namespace], r"{.metadata.annotations.orlop\.dev/claimed-hosts}", hosts)
    };

    // The other namespace has the older Ingress, and no Service.
    apply("kube-public", json!({}), rule("trial.test", "/", "one"))?;
    has_claimed("kube-public", "trial.test")?;
    apply(namespace, json!({}), rule("shop.test", "/", "one"))?;
    has_claimed(namespace, "shop.test")?;
    apply("kube-public", json!({}), rule("shop.test", "/orders", "one"))?;
    s.shell(
        "kubectl describe ingress shop -n kube-public",
        &format!("belongs to the namespace {namespace}"),
    )?;
    ensure!(s.curl("shop.test/orders", "HTTP/1.1")?.contains("9001"));
    let findings = c.command(binary()?).args(["doctor", "--json"]).output()?.stdout;
    ensure!(String::from_utf8_lossy(&findings).contains("route-refused"));

    apply(namespace, json!({"orlop.dev/share-hosts-with": "kube-public"}), rule("shop.test", "/", "one"))?;
    s.curl("shop.test/orders", " 500 ")?;

    c.kubectl(&["delete", "ingress", "shop", "-n", "kube-public"])?;
    c.kubectl(&["delete", "ingress", "shop"])?;
    has_claimed(namespace, "")
}

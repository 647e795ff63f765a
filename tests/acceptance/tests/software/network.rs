//! Programs that serve or route traffic.

use crate::software::images::conda_bin;
use crate::software::namespace::{Namespace, expect, manifest};
use anyhow::Result;
use orlop_tests::succeed;

/// Unprivileged and with a read-only root file system, nginx serves a ConfigMap as it changes, proxies to a Service by name,
/// and logs through `/dev/stdout`.
pub(crate) fn nginx(ns: &Namespace<'_>) -> Result<()> {
    let url = format!("http://{}", ns.service_ip("web")?);
    ns.serves(&[&url], "first page")?;
    ns.serves(&[&format!("{url}/proxied")], "first page")?;
    ns.kubectl(&["patch", "configmap", "pages", "-p", r#"{"data": {"index.html": "second page"}}"#])?;
    ns.serves(&[&url], "second page")?;
    expect("GET /proxied", || ns.try_kubectl(&["logs", "deployment/web"])).map(drop)
}

/// Traefik routes an Ingress of its class, terminates TLS with a Secret, follows the endpoints and writes the status.
pub(crate) fn traefik(ns: &Namespace<'_>) -> Result<()> {
    let (key, certificate) = (ns.cluster.dir().join("shop.key"), ns.cluster.dir().join("shop.crt"));
    let mut openssl = ns.cluster.command("openssl");
    openssl.args(["req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]);
    openssl.args(["-subj", "/CN=shop.example", "-addext", "subjectAltName=DNS:shop.example"]);
    succeed(openssl.arg("-keyout").arg(&key).arg("-out").arg(&certificate))?;
    let (key, certificate) = (key.to_string_lossy(), certificate.to_string_lossy());
    ns.kubectl(&["create", "secret", "tls", "shop", "--key", &key, "--cert", &certificate])?;

    let ip = ns.service_ip("traefik")?;
    let route = format!("shop.example:443:{ip}");
    let request = ["--resolve", &route, "--cacert", &certificate, "https://shop.example/"];
    ns.serves(&request, "shop-0 over https")?;
    ns.serves(&["--header", "Host: other.example", &format!("http://{ip}/")], "404 page not found")?;
    ns.kubectl(&["scale", "statefulset/shop", "--replicas=2"])?;
    ns.serves(&request, "shop-1 over https")?;
    ns.wait_for("ingress/shop", "{.status.loadBalancer.ingress[0].ip}", "192.0.2.1")
}

/// Helm installs CoreDNS as the cluster's DNS, under either name of its Service. The built-in DNS returns afterwards.
pub(crate) fn coredns(ns: &Namespace<'_>) -> Result<()> {
    let helm = |args: &[&str]| {
        succeed(ns.cluster.command(conda_bin()?.join("helm")).args(["--namespace", "kube-system"]).args(args))
    };
    ns.wait_for("pod/client", "{.status.phase}", "Running")?;
    let (service, pod) = (ns.service_ip("client")?, ns.get("pod/client", "{.status.podIP}")?);
    let resolves = |query: &str, wanted: &str| ns.prints("client", &format!("host -W 2 {query}"), wanted);
    for name in ["kube-dns", "coredns"] {
        let chart = manifest("coredns-chart");
        helm(&["install", "coredns", &chart.to_string_lossy(), "--set", &format!("serviceName={name}")])?;
        // Only CoreDNS has this name.
        resolves("-t A marker.example", "192.0.2.53")?;
        resolves("-T -t A marker.example", "192.0.2.53")?;
        resolves("-t A client", &service)?;
        resolves("-t A client.headless", &pod)?;
        resolves("-t SRV _http._tcp.client.coredns.svc.cluster.local", "80 client.coredns.svc")?;
        resolves(&service, "client.coredns.svc.cluster.local")?;
        helm(&["uninstall", "coredns", "--wait"])?;
        resolves("-t A kube-dns.kube-system", "10.96.0.10")?;
    }
    Ok(())
}

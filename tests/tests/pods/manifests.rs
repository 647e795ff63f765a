//! Static pods from HTTP sources.

use super::{of_node, runs, sh, sleeper, told};
use anyhow::{Result, ensure};
use orlop_tests::{Cluster, Driver, eventually};
use std::fs;

const AT: &str = "/api/v1/nodes/node-1/proxy/manifests";

#[test]
fn pushed_and_fetched_pods_outlive_their_sources() -> Result<()> {
    let mut c = Cluster::on(Driver::Runc, &["--manifest-url=http://127.0.0.1:8099/pods.yaml"])?;
    told(&c, "cannot use --manifest-url")?;
    let (site, file) = (c.dir().join("pods.yaml"), c.dir().join("push.yaml").display().to_string());
    fs::write(&site, [sleeper("a", "", "", "true"), sleeper("b", "", "", "true")].join("---\n"))?;
    // The posted pod serves the manifests of the others.
    let spec = format!("hostNetwork: true\nvolumes: [{{name: v, hostPath: {{path: {}}}}}]", site.display());
    let web = sleeper(
        "web",
        &spec,
        "volumeMounts: [{name: v, mountPath: /v/pods.yaml}]",
        "httpd -p 127.0.0.1:8099 -h /v",
    );
    for (text, is_good) in [
        ("kind: [", false),
        (&web.replace("  name: web", "  name: web\n  namespace: ../x"), false),
        (&web, true),
    ] {
        fs::write(&file, text)?;
        let answer = c.try_kubectl(&["create", "--raw", AT, "-f", &file])?;
        ensure!(answer.success == is_good, "{text}: {answer:?}");
    }
    runs(&c, "web-node-1")?;
    ensure!(of_node(&c, "manifests")?.contains("httpd"));
    // The node fetches the URL immediately at every start.
    c.kill().and_then(|()| c.restart())?;
    runs(&c, "a-node-1").and_then(|()| runs(&c, "b-node-1"))?;
    sh(&c, "a-node-1", "touch /same")?;
    fs::write(&site, sleeper("a", "", "", "true"))?;
    c.kill().and_then(|()| c.restart())?;
    c.wait_for(&["pods"], "{.items[*].metadata.name}", "a-node-1 web-node-1")?;
    c.kubectl(&["delete", "--raw", &format!("{AT}/default/web")])?;
    c.wait_for(&["pods"], "{.items[*].metadata.name}", "a-node-1")?;
    c.kill().and_then(|()| c.restart())?;
    eventually("the same container", || Ok(sh(&c, "a-node-1", "ls /same").ok())).map(drop)
}

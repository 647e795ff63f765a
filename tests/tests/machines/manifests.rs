//! The directory of cluster manifests.

use anyhow::{Result, ensure};
use orlop_tests::{Machines, eventually};
use std::fs;

/// The objects are in an order in which one `kubectl apply` fails.
const APP: &str = "
{apiVersion: example.com/v1, kind: Widget, metadata: {name: w, namespace: app}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: settings, namespace: app}, data: {a: '1', b: '1'}}
---
{apiVersion: v1, kind: Namespace, metadata: {name: app}}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: widgets, kind: Widget}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
";

/// Its preferred version cannot be listed, because the webhook does not exist.
const UNCONVERTIBLE: &str = "
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: gadgets.example.org}
spec:
  group: example.org
  scope: Cluster
  names: {plural: gadgets, kind: Gadget}
  versions:
  - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}
  - {name: v2, served: true, storage: false, schema: {openAPIV3Schema: {type: object}}}
  conversion:
    strategy: Webhook
    webhook: {conversionReviewVersions: [v1], clientConfig: {service: {namespace: default, name: absent}}}
---
{apiVersion: example.org/v1, kind: Gadget, metadata: {name: g}}
";

fn map(name: &str) -> String {
    format!("{{apiVersion: v1, kind: ConfigMap, metadata: {{name: {name}, labels: {{from: file}}}}}}\n---\n")
}

#[test]
fn manifests_are_applied_updated_and_pruned() -> Result<()> {
    let mut m = Machines::new(2, 0)?;
    let [first, second] = [0, 1].map(|at| m.data(at).join("cluster-manifests"));
    [&first, &second].into_iter().try_for_each(fs::create_dir)?;
    fs::write(first.join("app.yaml"), APP)?;
    fs::write(second.join("shared.yaml"), map("shared"))?;
    m.bootstrap()?;
    m.join_master(1)?;
    m.kubectl(0, &["create", "configmap", "existing"])?;
    fs::write(first.join("maps.yaml"), ["existing", "own", "shared"].map(map).concat())?;
    let maps = |m: &Machines, wanted| {
        m.wait_for(0, &["configmaps", "-l", "from=file"], "{.items[*].metadata.name}", wanted)
    };
    let listed = |m: &Machines, master: &str, name: &str, wanted: bool| {
        let path = format!("jsonpath={{.data.objects\\.{master}}}");
        eventually("the inventory", || {
            let all =
                m.kubectl(0, &["get", "-n", "kube-system", "configmap", "orlop-manifests", "-o", &path])?;
            Ok((all.contains(name) == wanted).then_some(()))
        })
    };
    m.wait_for(0, &["-n", "app", "widgets.example.com", "w"], "{.metadata.name}", "w")?;
    maps(&m, "existing own shared")?;
    listed(&m, "master-2", "shared", true)?;

    // Invalid files are reported and stop pruning, while the others are still applied.
    let secret = "{apiVersion: v1, kind: Secret, metadata: {name: s}, stringData: {password: 271828}}";
    fs::write(first.join("bad.yaml"), "kind: [")?;
    fs::write(first.join("secret.yaml"), secret)?;
    fs::remove_file(first.join("maps.yaml"))?;
    fs::write(first.join("app.yaml"), APP.replace("{a: '1', b: '1'}", "{a: '2'}"))?;
    m.wait_for(0, &["-n", "app", "configmap", "settings"], "{.data}", r#"{"a":"2"}"#)?;
    let report = eventually("the doctor's findings", || {
        Ok(Some(m.orlop(0, &["doctor"])?.stdout).filter(|report| report.contains("secret.yaml: line")))
    })?;
    ensure!(report.contains("manifest-failing") && report.contains("bad.yaml: yaml:"), "{report}");
    ensure!(!report.contains("271828") && !m.log_tail(0).contains("271828"), "{report}");
    maps(&m, "existing own shared")?;

    // Pruning survives a restart. It spares what another master lists, and what was there before.
    m.kill(0)?;
    ["bad.yaml", "secret.yaml"].into_iter().try_for_each(|name| fs::remove_file(first.join(name)))?;
    m.restart(&[0])?;
    listed(&m, "master-1", "own", false)?;
    maps(&m, "existing shared")?;
    fs::remove_file(second.join("shared.yaml"))?;
    maps(&m, "existing")?;
    ensure!(!m.orlop(0, &["doctor"])?.stdout.contains("manifest-failing"));

    // What may hold data is kept and reported, even if the Namespace around it opts in.
    let is_reported =
        |text: &str| eventually(text, || Ok(m.orlop(0, &["doctor"])?.stdout.contains(text).then_some(())));
    m.kubectl(0, &["annotate", "namespace", "app", "orlop.dev/prune=true"])?;
    fs::write(first.join("app.yaml"), map("last"))?;
    is_reported("Namespace app is kept: it would be deleted together with Widget app/w")?;
    m.wait_for(0, &["-n", "app", "configmaps"], "{.items[*].metadata.name}", "kube-root-ca.crt")?;
    listed(&m, "master-1", "Widget", false)?;

    m.kubectl(0, &["annotate", "-n", "app", "widgets.example.com", "w", "orlop.dev/prune=true"])?;
    m.wait_for(0, &["namespaces", "--field-selector=metadata.name=app"], "{.items}", "[]")?;

    // A broken conversion webhook does not stop the pruning of other objects.
    fs::write(first.join("gadgets.yaml"), map("unrelated") + UNCONVERTIBLE)?;
    m.wait_for(0, &["gadgets.v1.example.org", "g"], "{.metadata.name}", "g")?;
    fs::write(first.join("gadgets.yaml"), UNCONVERTIBLE)?;
    maps(&m, "existing last")?;

    // An empty directory in place of the old one, as after an unmount or a restore, prunes nothing.
    fs::rename(&first, first.with_extension("away"))?;
    fs::create_dir(&first)?;
    is_reported("ConfigMap default/last is kept")?;
    maps(&m, "existing last")
}

//! `orlop attach` on a real kube-apiserver: the life of a controller under a host with minimal permissions, from
//! `apply` to `uninstall`. The acceptance tier has the other scenarios.

use anyhow::{Context, Result};
use orlop_plugin_fixtures::controller::{handler, widgets, widgets_with_finalizer};
use orlop_tests::attach::{Cluster, Parts};
use orlop_tests::{eventually, repository, succeed};
use serde_json::{Value, json};

const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";
const WIDGETS: &str = "/apis/example.org/v1/namespaces/default/widgets";

#[test]
fn controllers_run_with_their_grants_until_orlop_is_uninstalled() -> Result<()> {
    let c = Cluster::start(Parts::ApiServer)?;
    c.plugin("list", 2, "not attached")?;
    let mut replica = c.attach("controllers", &[])?;

    install_with_crd(&c)?;
    finalize_in_terminating_namespace(&c)?;
    prune_and_roll_back(&c)?;
    assert!(!replica.log()?.contains("plugin was refused"));
    rename_finalizer(&c)?;
    keep_foreign_role(&c)?;

    assert!(c.try_orlop(&["attach", "uninstall"])?.stderr.contains("is running"));
    replica.stop()?;
    c.plugin("status widgets", 1, "no replica")?;
    uninstall(&c)
}

#[test]
fn a_program_from_git_is_enforced_without_drift() -> Result<()> {
    let c = Cluster::start(Parts::ApiServer)?;
    let _replica = c.attach("admission", &[])?;

    let source = c.dir().join("door.rego");
    std::fs::write(&source, crate::plugins::programs::POLICY)?;
    let generated =
        c.orlop(&["plugin", "apply", "--grant", &source.to_string_lossy(), "--dry-run", "-o", "yaml"])?;

    let file = c.dir().join("door.yaml");
    for (revision, message) in [("1", "the first version"), ("2", "the second version")] {
        std::fs::write(&file, generated.replace("the first version", message))?;
        c.kubectl(&["apply", "--server-side", "-f", &file.to_string_lossy()])?;
        c.wait_for(&["plugin", "door"], "{.status.activeRevision}", revision)?;
        eventually(message, || {
            let out = c.try_kubectl(&["create", "configmap", "denied", "--dry-run=server"])?;
            Ok(out.stderr.contains(message).then_some(()))
        })?;
        c.kubectl(&["diff", "--server-side", "-f", &file.to_string_lossy()])?;
    }
    refuse_forged_review(&c)?;
    c.plugin("rollback door", 0, "revision 1 is active").map(drop)
}

/// The test calls from another address than the API server, with a valid path such as an outage shows.
fn refuse_forged_review(c: &Cluster) -> Result<()> {
    let configuration =
        c.get("/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations/orlop-attach")?;
    let post = |name: &str, request: Value| {
        let mut webhooks = configuration["webhooks"].as_array().into_iter().flatten();
        let webhook = webhooks.find(|webhook| webhook["name"] == name).context("no such webhook")?;
        let review =
            json!({ "apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "request": request });

        let mut curl = std::process::Command::new("curl");
        curl.args(["--silent", "--insecure", "--noproxy", "*", "--data", &review.to_string()]);
        succeed(curl.arg(webhook["clientConfig"]["url"].as_str().unwrap_or_default()))
    };
    let creation = |group: &str, kind: &str| {
        json!({
            "uid": "1", "operation": "CREATE", "namespace": "default", "name": "denied", "userInfo": { "username": "a" },
            "kind": { "group": group, "version": "v1", "kind": kind },
            "resource": { "group": group, "version": "v1", "resource": format!("{}s", kind.to_lowercase()) },
            "object": { "metadata": { "name": "denied" } },
        })
    };

    // A forged probe does not make its sender an API server.
    let answer = post("probe.orlop.dev", creation("coordination.k8s.io", "Lease"))?;
    assert!(answer.contains("the probe has reached Orlop"), "{answer}");
    let answer = post("door.plugins.orlop.dev", creation("", "ConfigMap"))?;
    assert!(answer.starts_with("no API server has delivered"), "{answer}");
    Ok(())
}

#[test]
fn a_handler_stays_within_its_named_grants() -> Result<()> {
    let c = Cluster::start(Parts::ApiServer)?;
    let _replica = c.attach("controllers", &[])?;

    let check = |name: &str, result: &str| {
        let metadata = json!({ "name": name, "labels": { "write": "true" } });
        c.create("/api/v1/namespaces/default/configmaps", &json!({ "metadata": metadata }))?;
        c.wait_for(&["configmap", name], "{.data.result}", result)
    };
    std::fs::copy(repository().join("tests/fixtures/handlers/writes.py"), c.dir().join("writes.py"))?;
    c.kubectl(&["create", "secret", "generic", "key"])?;
    c.plugin("apply writes.py --grant --bind=clusterrole/view --timeout=5m", 0, "is active")?;

    check("read.default.key", "found")?;
    check("read.kube-system.key", "refused")?;
    let as_host = "--as=system:serviceaccount:orlop-system:orlop";
    assert!(!c.try_kubectl(&["get", "secrets", as_host])?.success);

    check("bind.default.view", "done")?;
    check("bind.default.edit", "403")
}

fn install_with_crd(c: &Cluster) -> Result<()> {
    // It is too large for an annotation.
    let noise = std::iter::successors(Some(1u32), |n| Some(n.wrapping_mul(1_664_525).wrapping_add(1)));
    let noise: Vec<u8> = noise.map(|n| n.to_be_bytes()[0]).take(1200 << 10).collect();
    let mut module = widgets("color");
    orlop_plugin_fixtures::section(&mut module, "noise", &noise);
    std::fs::write(c.dir().join("widgets.wasm"), module)?;
    c.plugin("apply widgets.wasm --grant", 0, "is active")?;

    c.create(
        WIDGETS,
        &json!({ "apiVersion": "example.org/v1", "kind": "Widget", "metadata": { "name": "a" } }),
    )?;
    c.wait_for(&["widget", "a"], "{.metadata.finalizers[0]}", "example.org/cleanup")
}

fn finalize_in_terminating_namespace(c: &Cluster) -> Result<()> {
    c.kubectl(&["create", "namespace", "shop"])?;
    c.plugin("apply widgets.wasm --namespaces default,shop", 0, "is active")?;
    let widget = json!({ "apiVersion": "example.org/v1", "kind": "Widget", "metadata": { "name": "a" } });
    c.create(&WIDGETS.replace("default", "shop"), &widget)?;
    c.wait_for(&["widget", "a", "--namespace=shop"], "{.metadata.finalizers[0]}", "example.org/cleanup")?;

    // This is what the namespace controller does.
    c.kubectl(&["delete", "namespace", "shop", "--wait=false"])?;
    c.kubectl(&["delete", "rolebindings", "--all", "--namespace=shop"])?;
    c.kubectl(&["delete", "widgets", "--all", "--namespace=shop", "--timeout=60s"]).map(drop)
}

fn rename_finalizer(c: &Cluster) -> Result<()> {
    std::fs::write(c.dir().join("widgets.wasm"), widgets_with_finalizer("color", "example.org/renamed"))?;
    c.plugin("apply widgets.wasm --namespaces default", 1, "drops the finalizer example.org/cleanup")?;
    c.plugin("apply widgets.wasm --finalizers=remove", 0, "is active")?;
    c.wait_for(&["widget", "a"], "{.metadata.finalizers[*]}", "example.org/renamed")
}

/// Applies a handler that gives each Widget a ConfigMap and a Service with each of these names.
fn apply_parent(c: &Cluster, children: &[&str], flags: &str, wanted: &str) -> Result<String> {
    let manifest = json!({
        "manifestVersion": 1, "name": "parent", "kind": "controller", "world": "orlop:handler/controller@1.0.0",
        "queries": {},
        "permissions": [{ "apiGroups": [""], "resources": ["configmaps", "services"], "verbs": ["create", "patch", "delete"] }],
        "controller": {
            "name": "parent",
            "primaries": [{ "apiVersion": "example.org/v1", "resource": "widgets", "kind": "Widget" }],
            "owns": [
                { "apiVersion": "v1", "resource": "configmaps", "kind": "ConfigMap" },
                { "apiVersion": "v1", "resource": "services", "kind": "Service" },
            ],
        },
    });
    let pair = |name| {
        [
            json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": name } }),
            json!({ "apiVersion": "v1", "kind": "Service", "metadata": { "name": name }, "spec": { "clusterIP": "None" } }),
        ]
    };
    let script = json!({ "children": children.iter().flat_map(pair).collect::<Value>() });

    std::fs::write(c.dir().join("parent.wasm"), handler(&manifest.to_string(), &script))?;
    c.plugin(&format!("apply parent.wasm {flags}"), 0, wanted)
}

fn wait_for_children(c: &Cluster, names: &str) -> Result<()> {
    c.wait_for(&["services", "--selector=!component"], "{.items[*].metadata.name}", names)
}

fn prune_and_roll_back(c: &Cluster) -> Result<()> {
    apply_parent(c, &["kept", "pruned"], "--grant", "is active")?;
    wait_for_children(c, "kept pruned")?;

    apply_parent(
        c,
        &["kept"],
        "--shadow --namespaces default",
        "clusterrolebindings/orlop:plugin:parent deleted",
    )?;
    c.plugin("promote parent", 0, "is active")?;
    wait_for_children(c, "kept")?;
    c.wait_for(&["configmaps"], "{.items[*].metadata.name}", "kept")?;

    c.plugin("rollback parent", 0, "revision 1 is active")?;
    wait_for_children(c, "kept pruned")
}

fn keep_foreign_role(c: &Cluster) -> Result<()> {
    let printed = c.orlop(&["plugin", "rbac", "parent"])?;
    c.apply(&printed)?;
    c.plugin("grant parent", 0, "already has all")?;

    let disown = json!({ "metadata": { "ownerReferences": null } });
    c.send(
        "PATCH",
        &format!("{RBAC}/clusterroles/orlop:plugin:parent"),
        "application/merge-patch+json",
        &disown,
    )?;
    c.plugin("grant parent", 2, "does not belong to the Plugin").map(drop)
}

fn uninstall(c: &Cluster) -> Result<()> {
    let uninstall = |flags: &[&str]| c.orlop(&[&["attach", "uninstall"], flags].concat());
    let spec = json!({ "schedulerName": "orlop", "containers": [{ "name": "a", "image": "a" }] });
    c.create("/api/v1/namespaces/default/pods", &json!({ "metadata": { "name": "waiting" }, "spec": spec }))?;

    let planned = uninstall(&["--dry-run"])?;
    assert!(planned.contains("Widget default/a") && planned.contains("default/waiting"), "{planned}");
    assert_eq!(uninstall(&[])?, planned.replace(" (dry run)", ""));
    assert!(!uninstall(&[])?.contains("deleted"));

    assert!(uninstall(&["--purge"]).is_err());
    for _ in 0..2 {
        uninstall(&["--purge", "--finalizers=remove"])?;
    }

    let kinds = "crds,validatingadmissionpolicies,validatingwebhookconfigurations,mutatingwebhookconfigurations,leases,secrets";
    assert_eq!(
        c.jsonpath(&[kinds, "--namespace=orlop-system"], "{.items[*].metadata.name}")?,
        "widgets.example.org"
    );
    assert!(c.get(&format!("{WIDGETS}/a"))?["metadata"]["finalizers"].is_null());
    assert!(c.get(&format!("{RBAC}/clusterroles/orlop:host:parent")).is_err());
    c.get(&format!("{RBAC}/clusterroles/orlop:plugin:parent")).map(drop)
}

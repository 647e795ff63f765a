//! A handler evicts, keeps dependents and binds roles, with the permissions that `--grant` gives it.

use anyhow::{Result, ensure};
use orlop_tests::author::{Project, plugin_cache};
use orlop_tests::{Cluster, eventually, repository};
use serde_json::json;
use std::fs;

const APPLY: &str = "apply --grant --namespaces=default writes.wasm";

const WORKLOAD: &str = "
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  selector: {matchLabels: {app: db}}
  template: {metadata: {labels: {app: db}}, spec: {containers: [{name: c, image: app}]}}
";

fn kubectl(c: &Cluster, line: &str) -> Result<String> {
    c.kubectl(&line.split(' ').collect::<Vec<_>>())
}

fn check_write(c: &Cluster, name: &str, result: &str) -> Result<()> {
    kubectl(c, &format!("delete configmap --ignore-not-found {name}"))?;
    let metadata = json!({ "name": name, "labels": { "write": "true" } });
    c.apply(&json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata }).to_string())?;
    c.wait_for(&["configmap", name], "{.data.result}", result)
}

fn wait_until_gone(c: &Cluster, object: &str) -> Result<()> {
    eventually(&format!("{object} to be deleted"), || {
        Ok(kubectl(c, &format!("get --ignore-not-found {object}"))?.trim().is_empty().then_some(()))
    })
}

/// Writes `team.kubeconfig`, for a user who holds everything that the plugin requests except `bind`.
fn create_team(c: &Cluster) -> Result<()> {
    let verbs = ["get", "list", "watch", "create", "update", "patch", "delete"];
    let role = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "metadata": { "name": "team" },
        "rules": [{ "apiGroups": ["*"], "resources": ["*"], "verbs": verbs }],
    });
    c.apply(&role.to_string())?;
    kubectl(c, "create clusterrolebinding team --clusterrole=team --user=team")?;

    let mut config: serde_json::Value = serde_json::from_str(&kubectl(c, "config view --flatten -o json")?)?;
    config["users"][0]["user"]["as"] = "team".into();
    Ok(fs::write(c.dir().join("team.kubeconfig"), config.to_string())?)
}

#[test]
fn a_confined_handler_evicts_orphans_and_binds() -> Result<()> {
    let project = Project::new("writes", "controller", "python")?;
    fs::copy(repository().join("tests/fixtures/handlers/writes.py"), project.path("plugin.py"))?;
    project.plugin(&["build"])?;

    let c = Cluster::dev(&["--nodes=1", "--plugin-cache", &plugin_cache()?.to_string_lossy()])?;
    fs::copy(project.path("target/orlop/writes.wasm"), c.dir().join("writes.wasm"))?;
    create_team(&c)?;

    let team = format!("{APPLY} --bind=clusterrole/view --kubeconfig=team.kubeconfig");
    c.plugin(&team, 0, "you lack it: bind clusterroles")?;
    c.plugin("status writes", 0, "bind clusterroles")?;
    check_write(&c, "bind.default.view", "403")?;

    c.plugin(APPLY, 0, "granted: list, watch secrets named key in the namespace default")?;
    check_write(&c, "bind.default.view", "403")?;

    c.plugin("grant writes --bind=clusterrole/view", 0, "is active")?;
    check_write(&c, "bind.default.view", "done")?;
    check_write(&c, "bind.default.cluster-admin", "403")?;

    c.plugin(&format!("{APPLY} --bind-any-role"), 0, "is active")?;
    check_write(&c, "bind.default.cluster-admin", "done")?;

    // Naming the roles withdraws the grant for any role.
    c.plugin("grant writes --bind=clusterrole/view", 0, "is active")?;
    check_write(&c, "bind.default.admin", "403")?;
    c.plugin(&format!("{APPLY} --bind-any-role"), 0, "is active")?;
    c.plugin(&format!("{APPLY} --bind=clusterrole/edit"), 0, "is active")?;
    check_write(&c, "bind.default.admin", "403")?;
    check_write(&c, "bind.default.edit", "done")?;

    kubectl(&c, "create secret generic key")?;
    kubectl(&c, "create secret generic other")?;
    check_write(&c, "read.default.key", "found")?;
    check_write(&c, "read.default.other", "refused")?;

    // The grant of `bind` does not extend to a namespace in which RBAC lets the plugin create bindings.
    kubectl(&c, "create role binder -n kube-public --verb=create --resource=rolebindings")?;
    kubectl(&c, "create rolebinding binder -n kube-public --role=binder --user=system:plugin:writes")?;
    check_write(&c, "bind.kube-public.view", "403")?;

    c.apply(WORKLOAD)?;
    kubectl(&c, "run free --image=app")?;
    kubectl(&c, "create pdb db --selector=app=db --min-available=1")?;
    c.wait_for(&["pdb", "db"], "{.status.currentHealthy}", "1")?;
    check_write(&c, "evict.db-0", "429")?;
    check_write(&c, "evict.free", "done")?;
    wait_until_gone(&c, "pod/free")?;

    check_write(&c, "orphan.db", "done")?;
    wait_until_gone(&c, "statefulset/db")?;
    let marks = c.jsonpath(&["pod", "db-0"], "{.metadata.ownerReferences}{.metadata.deletionTimestamp}")?;
    ensure!(marks.is_empty(), "{marks}");
    Ok(())
}

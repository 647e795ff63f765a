//! The webhooks: their order, rules and exemptions, the rotation of their CA, and what fails while Orlop is down.

use anyhow::{Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use orlop_plugin_fixtures::interpreter;
use orlop_tests::attach::{Cluster, NAMESPACE, Parts};
use orlop_tests::eventually;
use orlop_tests::kubernetes::{JSON, MERGE};
use serde_json::{Value, json};

const PLUGINS: &str = "/apis/orlop.dev/v1/plugins";
const VALIDATING: &str = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations/orlop-attach";

#[test]
fn webhooks_cover_exactly_the_requests_of_their_plugins() -> Result<()> {
    let c = Cluster::start(Parts::ApiServer)?;
    let mut replica = c.attach("admission", &[])?;
    for name in ["shop", "lab"] {
        c.create("/api/v1/namespaces", &json!({"metadata": {"name": name}}))?;
    }
    wait_until("only the guard is registered", || Ok(webhooks(&c)? == ["guard.orlop.dev"]))?;

    // Each plugin appends its name, and again when it is reinvoked. The shadow has no effect, and
    // kube-apiserver rejects an empty resource name.
    let denial = json!({"code": 422, "message": "not today"});
    let append = |name| json!([{"op": "add", "path": "/metadata/finalizers/-", "value": format!("example.org/{name}")}]);
    install(&c, "invalid", "mutate", "configmaps,", &append("d"), json!({"namespaces": ["shop"]}))?;
    install(&c, "shadow", "validate", "*/*", &denial, json!({"rollout": {"shadow": {}, "paused": true}}))?;
    install(&c, "c", "mutate", "configmaps", &append("c"), json!({"failurePolicy": "Ignore"}))?;
    for name in ["b", "a"] {
        install(&c, name, "mutate", "configmaps", &append(name), json!({"namespaces": ["shop"]}))?;
    }
    for (name, state) in
        [("invalid", "Degraded"), ("shadow", "Shadow"), ("c", "Active"), ("b", "Active"), ("a", "Active")]
    {
        wait_for(&c, name, state)?;
    }
    let finalizers = &write(&c, "shop", 201)?["metadata"]["finalizers"];
    let round = ["example.org/a", "example.org/b", "example.org/c", "example.org/d"];
    ensure!(*finalizers == json!([&["orphan"][..], &round, &round].concat()), "{finalizers}");

    rotate_ca(&c)?;

    replica.stop()?;
    write(&c, "shop", 500)?;
    write(&c, "lab", 201)?;
    replica.restart()?;

    // A policy that denies everything does not keep Orlop from starting.
    install(&c, "all", "validate", "*/*", &denial, json!({}))?;
    wait_for(&c, "all", "Active")?;
    write(&c, "lab", 422)?;
    let before = eventually("no rotation is in progress", || settled_key(&c))?;

    replica.stop()?;
    write(&c, "lab", 500)?;
    write(&c, "kube-system", 201)?;
    write(&c, NAMESPACE, 201)?;
    let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1"}});
    std::fs::write(c.dir().join("node.json"), node.to_string())?;
    c.kubectl(&[
        "create",
        "--validate=false",
        "-f=node.json",
        "--as=system:node:n1",
        "--as-group=system:nodes",
    ])?;

    // A network plugin in any namespace can still prepare the node.
    c.kubectl(&[
        "create",
        "clusterrolebinding",
        "orlop-cni",
        "--clusterrole=system:node",
        "--serviceaccount=lab:cni",
    ])?;
    c.kubectl(&["annotate", "node", "n1", "network=ready", "--as=system:serviceaccount:lab:cni"])?;

    replica.restart()?;
    write(&c, "lab", 422)?;
    wait_for(&c, "all", "Active")?;

    // The outage has shown the paths, so they are replaced. No request may fail meanwhile.
    wait_until("the paths are replaced", || {
        write(&c, "lab", 422)?;
        Ok(settled_key(&c)?.is_some_and(|key| key != before))
    })?;

    // A configuration that is restored from a backup has a new UID, and keeps its paths.
    let mut backup = c.get(VALIDATING)?;
    backup["metadata"]["resourceVersion"].take();
    c.send("DELETE", VALIDATING, JSON, &json!({}))?;
    c.create(VALIDATING.trim_end_matches("/orlop-attach"), &backup)?;

    c.send("PATCH", VALIDATING, MERGE, &json!({"webhooks": null}))?;
    wait_until("the webhooks are restored", || Ok(c.get(VALIDATING)?["webhooks"] == backup["webhooks"]))?;
    c.kubectl(&["delete", "plugins", "--all"])?;
    wait_until("only the guard remains", || Ok(webhooks(&c)? == ["guard.orlop.dev"]))
}

#[test]
fn a_policy_is_registered_only_after_a_call_has_arrived() -> Result<()> {
    let c = Cluster::start(Parts::ApiServer)?;
    c.create("/api/v1/namespaces", &json!({"metadata": {"name": "shop"}}))?;

    // Only the first replica listens on the port that the API server calls.
    let mut reachable = c.attach("admission", &[])?;
    reachable.stop()?;
    let _unreachable = c.attach("admission", &[])?;

    install(&c, "all", "validate", "configmaps", &json!({"code": 422, "message": "not today"}), json!({}))?;
    wait_for(&c, "all", "Degraded")?;
    write(&c, "shop", 201)?;

    reachable.restart()?;
    wait_for(&c, "all", "Active")?;
    write(&c, "shop", 422)?;

    reachable.stop()?;
    wait_for(&c, "all", "Degraded")?;
    write(&c, "shop", 500).map(drop)
}

#[test]
fn an_outage_spares_what_the_filter_of_a_rule_excludes() -> Result<()> {
    let c = Cluster::start(Parts::ApiServer)?;
    let mut replica = c.attach("admission", &[])?;
    for name in ["team-a", "team-sandbox", "lab"] {
        c.create("/api/v1/namespaces", &json!({"metadata": {"name": name}}))?;
    }

    let selector = json!({"matchExpressions": [{"key": "exempt", "operator": "NotIn", "values": ["yes"]}]});
    let filter =
        json!({"namespaces": ["team-*"], "excludedNamespaces": ["*-sandbox"], "objectSelector": selector});
    let rule =
        json!({"operations": ["CREATE"], "apiGroups": [""], "resources": ["configmaps"], "filter": filter});
    install_rule(&c, "teams", "validate", &rule, &json!({"code": 422, "message": "not today"}), json!({}))?;
    wait_for(&c, "teams", "Active")?;
    write(&c, "team-a", 422)?;

    replica.stop()?;
    write(&c, "team-a", 500)?;
    write(&c, "team-sandbox", 201)?;
    write(&c, "lab", 201)?;
    let exempt = json!({"metadata": {"name": "settings", "labels": {"exempt": "yes"}}});
    c.create("/api/v1/namespaces/team-a/configmaps", &exempt).map(drop)
}

/// Returns the key of the paths, unless it is being replaced.
fn settled_key(c: &Cluster) -> Result<Option<Value>> {
    let keys = c.get(VALIDATING)?["metadata"]["annotations"].take();
    let is_settled =
        keys["orlop.dev/next-path-key"].is_null() && keys["orlop.dev/previous-path-key"].is_null();
    Ok(is_settled.then(|| keys["orlop.dev/path-key"].clone()))
}

/// Deletes the CA, and then skips to the end of the rotation. No request may fail.
fn rotate_ca(c: &Cluster) -> Result<()> {
    let trusted = || -> Result<usize> {
        write(c, "shop", 201)?;
        let bundle = c.get(VALIDATING)?["webhooks"][0]["clientConfig"]["caBundle"].take();
        let pem = String::from_utf8(BASE64_STANDARD.decode(bundle.as_str().unwrap_or_default())?)?;
        Ok(pem.matches("BEGIN CERTIFICATE").count())
    };

    let secret = format!("/api/v1/namespaces/{NAMESPACE}/secrets/orlop-attach-ca");
    c.send("DELETE", &secret, JSON, &json!({}))?;
    wait_until("both CAs are trusted", || Ok(trusted()? == 2))?;

    c.send("PATCH", &secret, MERGE, &json!({"stringData": {"created": "2020-01-01T00:00:00Z"}}))?;
    wait_until("only the new CA is trusted", || Ok(trusted()? == 1))?;
    trusted().map(drop)
}

/// Creates a plugin that always returns `verdict`: a patch, or the status of a denial.
fn install(
    c: &Cluster,
    name: &str,
    phase: &str,
    resources: &str,
    verdict: &Value,
    spec: Value,
) -> Result<()> {
    let rule = json!({"operations": ["*"], "apiGroups": ["", "*"], "resources": Vec::from_iter(resources.split(','))});
    install_rule(c, name, phase, &rule, verdict, spec)
}

fn install_rule(
    c: &Cluster,
    name: &str,
    phase: &str,
    rule: &Value,
    verdict: &Value,
    mut spec: Value,
) -> Result<()> {
    let manifest = json!({
        "manifestVersion": 1, "name": name, "kind": "admission", "world": "orlop:admission/admission@2.0.0",
        "admission": {"phases": [phase], "rules": [rule]},
    });
    spec["source"]["inline"] =
        BASE64_STANDARD.encode(interpreter::module(&format!("{manifest}\n{verdict}"), "")).into();

    let plugin =
        json!({"apiVersion": "orlop.dev/v1", "kind": "Plugin", "metadata": {"name": name}, "spec": spec});
    c.create(PLUGINS, &plugin).map(drop)
}

fn wait_for(c: &Cluster, plugin: &str, state: &str) -> Result<()> {
    let path = format!("{PLUGINS}/{plugin}");
    wait_until(&format!("{plugin} is {state}"), || Ok(c.get(&path)?["status"]["state"] == state))
}

/// Creates a ConfigMap in a dry run, which must end with `code`.
fn write(c: &Cluster, namespace: &str, code: u16) -> Result<Value> {
    let path = format!("/api/v1/namespaces/{namespace}/configmaps?dryRun=All");
    let object = json!({"metadata": {"generateName": "settings-", "finalizers": ["orphan"]}});

    let answer = c.api.send("POST", &path, JSON, &object)?;
    ensure!(answer.code == code, "expected {code} in {namespace}, got {}", answer.body);
    Ok(answer.body)
}

fn webhooks(c: &Cluster) -> Result<Vec<Value>> {
    let configuration = c.get(VALIDATING)?;
    Ok(configuration["webhooks"]
        .as_array()
        .into_iter()
        .flatten()
        .map(|webhook| webhook["name"].clone())
        .filter(|name| name != "probe.orlop.dev")
        .collect())
}

fn wait_until(what: &str, condition: impl Fn() -> Result<bool>) -> Result<()> {
    eventually(what, || Ok(condition()?.then_some(())))
}

//! The CRDs, and who may write them while Orlop is up, down, uninstalled and reinstalled.

use crate::attach::example;
use anyhow::{Context, Result, ensure};
use orlop_tests::attach::{Cluster, Parts, User};
use orlop_tests::kubernetes::{JSON, MERGE};
use orlop_tests::{eventually, repository};
use serde_json::{Value, json};

const API: &str = "/apis/orlop.dev/v1";
const ALLOWED: &str = "";
const ADMINISTRATOR: &str = "only a cluster administrator may";
/// The SHA-256 of `abc`.
const CHUNK: &str = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";

#[test]
fn a_plugin_gives_its_author_no_more_permissions() -> Result<()> {
    let c = Cluster::start(Parts::ApiServer)?;
    let mut replica = c.attach("controllers,admission", &[])?;

    let author = c.service_account("shop", "author")?;
    grant(&c, "author", "", &[("orlop.dev", "*", "get,list,create,patch"), ("", "events,configmaps", "*")])?;
    // An administrator who is not in `system:masters`.
    let admin = c.service_account("shop", "root")?;
    grant(&c, "root", "", &[("*", "*", "*")])?;

    let plain = plugin("plain", &json!({"grants": [rule("", "configmaps", "list,watch")]}));
    soon(|| create(&author, &plain, ALLOWED))?;
    check_schemas(&admin)?;
    check_plugins(&c, &author)?;
    check_other_kinds(&author)?;
    check_delegation(&c)?;

    // Without the webhook configuration, a running replica lets administrators write.
    let delete_webhooks = || c.kubectl(&["delete", "mutatingwebhookconfiguration", "orlop-attach"]);
    delete_webhooks()?;
    soon(|| create(&author, &plain, ADMINISTRATOR))?;
    create(&admin, &plain, ALLOWED)?;
    let configurations = "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations";
    let create_webhooks = || c.create(configurations, &json!({"metadata": {"name": "orlop-attach"}}));
    create_webhooks()?;
    soon(|| create(&author, &plain, ALLOWED))?;

    replica.kill()?;
    create(&author, &plain, "failed calling webhook")?;
    create(&admin, &plain, ALLOWED)?;
    let collector = c.service_account("kube-system", "generic-garbage-collector")?;
    patch(
        &collector,
        "pluginrevisions/passwords-1",
        &json!({"metadata": {"ownerReferences": null}}),
        ALLOWED,
    )?;
    patch(&collector, "plugins/passwords", &json!({"spec": {"enabled": false}}), "failed calling webhook")?;

    // What Helm does when it uninstalls and installs the chart.
    delete_webhooks()?;
    soon(|| create(&author, &plain, "no params found"))?;
    admin.kubectl(&["delete", "plugin", "passwords"])?;
    create_webhooks()?;
    soon(|| create(&author, &plain, ADMINISTRATOR))?;
    replica.restart()?;
    soon(|| create(&author, &plain, ALLOWED))?;

    // The mutating entry checks writes by itself, until the replica withdraws it.
    c.kubectl(&["delete", "validatingwebhookconfiguration", "orlop-attach"])?;
    create(&author, &plugin("a", &json!({"kind": "admission"})), "forbidden")?;
    soon(|| create(&author, &plain, ADMINISTRATOR))
}

fn check_schemas(admin: &User) -> Result<()> {
    let spec = json!({
        "plugin": "wide", "revision": 9, "kind": "controller", "source": {"inline": ""},
        "config": {"a": [{"b": null}]}, "grants": [rule("", "secrets", "get")], "future": {"a": 1},
    });
    let stored =
        admin.create(&format!("{API}/pluginrevisions"), &object("PluginRevision", "wide-9", &spec))?;
    ensure!(stored["spec"] == spec, "fields were pruned: {stored}");

    for change in [json!({"config": {"a": 1}}), json!({"grants": []}), json!({"future": 2}), json!(null)] {
        patch(admin, "pluginrevisions/wide-9", &json!({"spec": change}), "is invalid")?;
    }
    patch(admin, "pluginrevisions/wide-9", &json!({"metadata": {"labels": {"a": "b"}}}), ALLOWED)?;
    create(admin, &object("PluginPolicy", "other", &json!({})), "Unsupported value")?;
    create(admin, &plugin("a", &json!({"namespaces": []})), "at least 1")
}

fn check_plugins(c: &Cluster, author: &User) -> Result<()> {
    for (fields, expected) in [
        (json!({"grants": [rule("", "secrets", "list")]}), "secrets"),
        (json!({"grants": [rule("", "*", "list")], "namespaces": ["shop"]}), "in the namespace"),
        (json!({"kind": "admission"}), "mutatingwebhookconfigurations"),
        (json!({"kind": "scheduler"}), "pods/binding"),
        (json!({"kind": null}), "spec.kind"),
        (json!({"source": {"file": "plugin.wasm"}}), ADMINISTRATOR),
        (json!({"endpoints": [{"name": "a", "url": "https://endpoint.invalid"}]}), ADMINISTRATOR),
        (json!({"revision": 9}), "secrets"),
    ] {
        create(author, &plugin("wide", &fields), expected)?;
    }

    for subject in ["--user=system:plugin:reused", "--group=orlop:grants:reused", "--group=system:plugins"] {
        c.kubectl(&["create", "rolebinding", "leftover", "--clusterrole=cluster-admin", subject])?;
        create(author, &plugin("reused", &json!({})), "RoleBinding default/leftover")?;
        c.kubectl(&["delete", "rolebinding", "leftover"])?;
    }

    c.create(&format!("{API}/plugins"), &plugin("wide", &json!({"grants": [rule("", "secrets", "get")]})))?;
    patch(author, "plugins/wide", &json!({"spec": {"grants": null}}), "can still run")?;
    patch(
        author,
        "plugins/wide",
        &json!({"metadata": {"annotations": {"orlop.dev/module": "AA=="}}}),
        "secrets",
    )?;
    patch(author, "plugins/wide", &json!({"metadata": {"labels": {"a": "b"}}}), ALLOWED)?;
    patch(author, "plugins/wide/status", &json!({"status": {"activeRevision": 9}}), ADMINISTRATOR)?;

    let owner = json!({"apiVersion": "v1", "kind": "Node", "name": "absent", "uid": "1"});
    patch(author, "plugins/wide", &json!({"metadata": {"ownerReferences": [owner]}}), "permission to delete")
}

fn check_other_kinds(author: &User) -> Result<()> {
    create(author, &object("PluginRevision", "a-1", &json!({"plugin": "a", "revision": 1})), ADMINISTRATOR)?;
    create(author, &object("PluginPolicy", "default", &json!({})), ADMINISTRATOR)?;
    create(author, &object("SchedulerProfile", "orlop", &json!({})), "pods/binding")?;

    let chunk = |data| json!({"apiVersion": "orlop.dev/v1", "kind": "PluginChunk", "metadata": {"name": CHUNK}, "data": data});
    create(author, &chunk("YWJj"), ALLOWED)?;
    create(author, &chunk("YWJk"), "SHA-256")
}

/// Follows "Delegate a plugin to a team" in the manual.
fn check_delegation(c: &Cluster) -> Result<()> {
    let team = c.service_account("shop", "team")?;
    grant(
        c,
        "team",
        "",
        &[("orlop.dev", "plugins", "get,patch"), ("orlop.dev", "pluginchunks", "get,create,patch")],
    )?;
    grant(c, "team", "shop", &[("", "secrets,events", "*"), ("secrets.example.org", "*", "*")])?;
    c.apply(&std::fs::read_to_string(repository().join("plugins/examples/handlers/passwords/crd.yaml"))?)?;

    let module = example("passwords")?;
    c.plugin(&format!("apply --namespaces shop {module}"), 1, "Refused")?;
    team.plugin(&format!("apply --grant {module}"), 1, "as an administrator")?;
    c.plugin("grant passwords", 0, "is active")?;
    team.plugin(&format!("apply --grant {module}"), 0, "is active")?;

    patch(&team, "plugins/passwords", &json!({"spec": {"failurePolicy": "Ignore"}}), ALLOWED)?;
    patch(&team, "plugins/passwords", &json!({"spec": {"namespaces": null}}), "at the cluster scope")?;
    patch(&team, "plugins/passwords", &json!({"spec": {"revisionHistoryLimit": 50}}), "escalate")
}

/// Gives a ServiceAccount of `shop` these rules in a namespace, or else in the whole cluster.
fn grant(c: &Cluster, account: &str, namespace: &str, rules: &[(&str, &str, &str)]) -> Result<()> {
    const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";
    let name = format!("{account}{namespace}");
    let rules: Vec<_> = rules.iter().map(|(group, resources, verbs)| rule(group, resources, verbs)).collect();
    c.create(&format!("{RBAC}/clusterroles"), &json!({"metadata": {"name": name}, "rules": rules}))?;

    let bindings = match namespace {
        "" => format!("{RBAC}/clusterrolebindings"),
        _ => format!("{RBAC}/namespaces/{namespace}/rolebindings"),
    };
    let subject = json!({"kind": "ServiceAccount", "namespace": "shop", "name": account});
    let role = json!({"kind": "ClusterRole", "name": name});
    c.create(&bindings, &json!({"metadata": {"name": name}, "roleRef": role, "subjects": [subject]}))
        .map(drop)
}

fn rule(group: &str, resources: &str, verbs: &str) -> Value {
    json!({"apiGroups": [group], "resources": Vec::from_iter(resources.split(',')), "verbs": Vec::from_iter(verbs.split(','))})
}

fn object(kind: &str, name: &str, spec: &Value) -> Value {
    json!({"apiVersion": "orlop.dev/v1", "kind": kind, "metadata": {"name": name}, "spec": spec})
}

/// Returns a disabled controller Plugin with these fields in its spec.
fn plugin(name: &str, fields: &Value) -> Value {
    let mut spec = json!({"kind": "controller", "enabled": false, "source": {"inline": ""}});
    for (field, value) in fields.as_object().into_iter().flatten() {
        spec[field] = value.clone();
    }
    object("Plugin", name, &spec)
}

fn create(user: &User, object: &Value, expected: &str) -> Result<()> {
    let kind = object["kind"].as_str().context("the object has no kind")?;
    dry_run(user, "POST", &format!("{}s", kind.to_lowercase().replace("policy", "policie")), object, expected)
}

fn patch(user: &User, path: &str, patch: &Value, expected: &str) -> Result<()> {
    dry_run(user, "PATCH", path, patch, expected)
}

/// `expected` is [`ALLOWED`], or a part of the error message.
fn dry_run(user: &User, method: &str, path: &str, body: &Value, expected: &str) -> Result<()> {
    let content_type = if method == "PATCH" { MERGE } else { JSON };
    let answer = user.api.send(method, &format!("{API}/{path}?dryRun=All"), content_type, body)?;

    let message = answer.body["message"].as_str().unwrap_or_default();
    ensure!(
        answer.is_success() == (expected == ALLOWED) && message.contains(expected),
        "{method} {path} {body}: expected `{expected}`, got {} `{message}`",
        answer.code
    );
    Ok(())
}

/// Repeats a check until kube-apiserver has loaded a change.
fn soon(check: impl Fn() -> Result<()>) -> Result<()> {
    eventually("the guard's decision", || Ok(check().ok())).or_else(|_| check())
}

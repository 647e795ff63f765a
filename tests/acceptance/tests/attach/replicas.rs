//! The start of a replica, rollouts on two replicas, and the cleanup after one of them.

use anyhow::{Context, Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use orlop_plugin_fixtures::interpreter;
use orlop_tests::attach::{Cluster, NAMESPACE, Parts};
use orlop_tests::kubernetes::{JSON, MERGE};
use orlop_tests::{eventually, succeed};
use serde_json::{Value, json};
use std::process::Command;

const PLUGINS: &str = "/apis/orlop.dev/v1/plugins";
const PLUGIN: &str = "/apis/orlop.dev/v1/plugins/policy";
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/orlop-system/leases";

#[test]
fn replicas_agree_and_clean_up_after_each_other() -> Result<()> {
    let mut c = Cluster::start(Parts::ApiServer)?;
    missing_permissions_are_named(&c)?;

    // The first replica serves the webhooks. It restarts, so that the other one leads.
    let mut follower = c.attach("admission", &[])?;
    let mut leader = c.attach("admission,scheduler", &["--pod-name=leader"])?;
    follower.stop()?;
    c.wait_for(&["lease", "-n", NAMESPACE, "orlop-controllers"], "{.spec.holderIdentity}", "leader")?;
    follower.restart()?;

    roll_out(&c)?;
    ensure!(c.get(&format!("{PLUGINS}/node-name"))?["status"]["state"] == "Active");

    c.restart_api_server()?;
    update(&c, &json!({"source": source("four"), "revision": null, "rollout": null}), "Active")?;
    ensure!(verdict(&c)? == "four");

    leader.kill()?;
    update(&c, &json!({"source": source("five")}), "Active")?;
    ensure!(verdict(&c)? == "five");
    eventually("the leader's report and built-in plugins to be removed", || {
        let plugins = c.list(PLUGINS)?;
        Ok((plugins.len() == 1 && plugins[0]["status"]["masters"][1].is_null()).then_some(()))
    })?;

    follower.stop()?;
    ensure!(c.list(&format!("{LEASES}?labelSelector=orlop.dev/replica"))?.is_empty());
    ensure!(c.get(&format!("{LEASES}/orlop-controllers"))?["spec"]["holderIdentity"] == "");
    ensure!(!follower.log()?.contains("names a plugin that does not exist"));
    Ok(())
}

#[test]
fn a_stopping_replica_tells_clients_to_close_their_connections() -> Result<()> {
    let c = Cluster::start(Parts::ApiServer)?;
    let mut replica = c.attach("admission", &[])?;
    let url = c.webhook_url();
    let is_closing = || -> Result<bool> {
        let response = succeed(Command::new("curl").args(["-ksi", "--http1.1", "--noproxy", "*", &url]))?;
        Ok(response.contains("connection: close"))
    };
    ensure!(!is_closing()?);

    replica.terminate()?;
    eventually("a response that ends its connection", || Ok(is_closing()?.then_some(())))?;
    ensure!(replica.wait()?.success());
    Ok(())
}

fn missing_permissions_are_named(c: &Cluster) -> Result<()> {
    let host = c.service_account(NAMESPACE, "orlop")?;
    c.apply(&c.orlop(&["attach", "permissions", "--enable=controllers"])?)?;

    let output = host.try_orlop(&["attach", "run", "--enable=scheduler"])?;
    for permission in ["create pods/binding", "list, watch csinodes"] {
        ensure!(!output.success && output.stderr.contains(permission), "{}", output.stderr);
    }
    ensure!(c.kubectl(&["get", "crds,validatingadmissionpolicies", "-oname"])?.is_empty());
    Ok(())
}

fn roll_out(c: &Cluster) -> Result<()> {
    let spec = json!({"source": source("one")});
    c.create(PLUGINS, &json!({"apiVersion": "orlop.dev/v1", "kind": "Plugin", "metadata": {"name": "policy"}, "spec": spec}))?;
    update(c, &spec, "Active")?;
    update(c, &json!({"source": source("two")}), "Active")?;
    ensure!(verdict(c)? == "two");

    // Only the follower receives requests, so the leader must count them from its reports.
    let rollout = json!({
        "shadow": {"minimumRequests": 3, "minimumSeconds": 0, "maximumDifferences": 1},
        "canary": {"percent": 99, "minimumRequests": 10000},
    });
    update(c, &json!({"source": source("three"), "rollout": rollout}), "Shadow")?;
    ensure!(verdict(c)? == "two");
    eventually("the canary to decide", || Ok((verdict(c)? == "three").then_some(())))?;
    ensure!(c.get(PLUGIN)?["status"]["state"] == "Canary");

    c.plugin("promote policy", 0, "is active")?;
    c.plugin("rollback policy", 0, "is active")?;
    ensure!(verdict(c)? == "two");
    Ok(())
}

/// Returns a policy that denies all ConfigMaps with `message`.
fn source(message: &str) -> Value {
    let rule = json!({"operations": ["CREATE"], "apiGroups": [""], "resources": ["configmaps"]});
    let manifest = json!({
        "manifestVersion": 1, "name": "Policy", "kind": "admission", "world": "orlop:admission/admission@2.0.0",
        "admission": {"phases": ["validate"], "rules": [rule]},
    });
    let denial = json!({"code": 403, "message": message});
    json!({"inline": BASE64_STANDARD.encode(interpreter::module(&format!("{manifest}\n{denial}"), ""))})
}

fn update(c: &Cluster, spec: &Value, state: &str) -> Result<()> {
    let generation = c.send("PATCH", PLUGIN, MERGE, &json!({"spec": spec}))?["metadata"]["generation"].take();
    let mut status = Value::Null;
    eventually(&format!("the plugin to be {state}"), || {
        status = c.get(PLUGIN)?["status"].take();
        Ok((status["observedGeneration"] == generation && status["state"] == state).then_some(()))
    })
    .with_context(|| status.to_string())
}

/// Returns the last word of the denial.
fn verdict(c: &Cluster) -> Result<String> {
    let object = json!({"metadata": {"name": "test"}});
    let response = c.api.send("POST", "/api/v1/namespaces/default/configmaps", JSON, &object)?;
    ensure!(response.code == 403, "{}", response.body);
    Ok(response.body["message"]
        .as_str()
        .and_then(|text| text.rsplit(' ').next())
        .unwrap_or_default()
        .to_owned())
}

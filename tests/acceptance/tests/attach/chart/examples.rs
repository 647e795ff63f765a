//! Gives the example plugins the same inputs on Kubernetes and on `orlop dev`, and compares their decisions.

use super::release::Release;
use super::{PODS, load};
use crate::attach::example;
use anyhow::{Context, Result, ensure};
use orlop_tests::attach::User;
use orlop_tests::kubernetes::MERGE;
use orlop_tests::{eventually, repository};
use serde_json::{Value, json};
use std::fs;

pub(super) const REGISTRY: &str = "registry.example.org";
pub(super) const CHEAP_NODE: &str = "node-2";
/// With the kubelet's, these are the names of the nodes of `orlop dev`.
const NODES: [(&str, &str); 2] = [("node-0", "large"), (CHEAP_NODE, "small")];

pub(super) fn decide_as_on_orlop(r: &mut Release) -> Result<()> {
    let dev = orlop_tests::Cluster::dev(&[])?;
    let orlop =
        User::new(&r.control_plane.bin, dev.dir(), &orlop_yaml::from_slice(&fs::read(dev.kubeconfig())?)?)?;
    for (name, _) in NODES {
        r.add_node(name, &json!({}))?;
    }

    for decide in [controllers, scheduling, admission] {
        let expected = decide(&orlop).context("on Orlop")?;
        let actual = decide(r).context("on Kubernetes")?;
        ensure!(actual == expected, "Kubernetes: {actual:#}\nOrlop: {expected:#}");
    }
    Ok(())
}

fn controllers(user: &User) -> Result<Value> {
    user.apply(&fs::read_to_string(
        repository().join("plugins/examples/rust-raw/website-controller/crd.yaml"),
    )?)?;
    for name in ["copies", "website-controller", "passwords"] {
        install(user, name, &json!({}))?;
    }
    user.apply(include_str!("examples.yaml"))?;

    let password = field(user, "/api/v1/namespaces/default/secrets/database", "/data/password")?;
    Ok(json!([
        field(user, "/api/v1/namespaces/team/configmaps/settings", "/data")?,
        field(user, "/api/v1/namespaces/default/configmaps/shop", "/data")?,
        field(user, "/api/v1/namespaces/default/services/shop", "/spec/ports")?,
        field(user, "/apis/apps/v1/namespaces/default/deployments/shop", "/spec")?,
        field(user, "/apis/example.org/v1/namespaces/default/websites/shop", "/status/observedGeneration")?,
        field(
            user,
            "/apis/secrets.example.org/v1/namespaces/default/passwords/database",
            "/status/conditions/0/type"
        )?,
        password.as_str().map(str::len),
    ]))
}

fn scheduling(user: &User) -> Result<Value> {
    for (name, size) in NODES {
        let labels = json!({"pool": "simulated", "node.kubernetes.io/instance-type": size});
        user.send(
            "PATCH",
            &format!("/api/v1/nodes/{name}"),
            MERGE,
            &json!({"metadata": {"labels": labels}}),
        )?;
    }
    install(user, "cost-aware", &json!({}))?;
    install(user, "licence-count", &json!({"licences": {"cad": 1}}))?;
    install(user, "gang", &json!({}))?;
    for arguments in ["licence-count", "gang", "cost-aware --weight=100"] {
        user.plugin(&format!("enable {arguments} --profile=orlop"), 0, "")?;
    }

    let create = |name: &str, metadata: &Value| {
        let mut pod = load::pod(name);
        pod["metadata"] = metadata.clone();
        pod["metadata"]["name"] = name.into();
        user.create(PODS, &pod)
    };
    let node = |name: &str| field(user, &format!("{PODS}/{name}"), "/spec/nodeName");
    let reason = |name: &str| {
        let message = field(user, &format!("{PODS}/{name}"), "/status/conditions/0/message")?;
        // This part is from DynamicResources, which runs only on Orlop.
        anyhow::Ok(message.to_string().replace("no new claims to deallocate, ", ""))
    };
    let member = json!({"labels": {"gang": "train"}, "annotations": {"gang-size": "2"}});
    let licensed = json!({"annotations": {"licence": "cad"}});

    create("member-1", &member)?;
    create("cheap", &json!({}))?;
    create("licensed", &licensed)?;
    ensure!(node("cheap")? == CHEAP_NODE && node("licensed")? == CHEAP_NODE);
    ensure!(user.get(&format!("{PODS}/member-1"))?["spec"]["nodeName"].is_null(), "half a gang was bound");

    create("member-2", &member)?;
    create("unlicensed", &licensed)?;
    create("sizeless", &json!({"labels": {"gang": "other"}}))?;
    Ok(json!([node("member-1")?, node("member-2")?, reason("unlicensed")?, reason("sizeless")?]))
}

fn admission(user: &User) -> Result<Value> {
    install(user, "default-registry", &json!({"registry": REGISTRY}))?;
    let mut pod = load::pod("mutated");
    pod["spec"]["initContainers"] = json!([{"name": "i", "image": "other.example.org/init"}]);
    let pod = user.create(PODS, &pod)?;
    ensure!(load::is_mutated(&pod), "{pod}");

    // The chart's own Deployment lacks these labels too.
    install(user, "require-labels", &json!({"labels": {"team": [], "tier": ["front", "back"]}}))?;
    let label = |labels: Value| {
        let path = "/apis/apps/v1/namespaces/default/deployments/shop";
        user.api.send("PATCH", path, MERGE, &json!({"metadata": {"labels": labels}}))
    };
    let denied = label(json!({"tier": "middle"}))?;
    let allowed = label(json!({"tier": "front", "team": "sales"}))?;

    // kube-apiserver puts the webhook's name before the message.
    let message = denied.body["message"].as_str().context("the request was allowed")?;
    let message = message.rsplit("denied the request: ").next();
    let images = ["containers", "initContainers"].map(|list| &pod["spec"][list][0]["image"]);
    Ok(json!([images, denied.code, message, allowed.code]))
}

fn install(user: &User, name: &str, config: &Value) -> Result<()> {
    let config = config.to_string();
    user.orlop(&["plugin", "apply", &example(name)?, "--grant", "--timeout=4m", "--config", &config])
        .map(drop)
}

/// Waits until the object has the field.
fn field(user: &User, path: &str, pointer: &str) -> Result<Value> {
    eventually(&format!("{pointer} of {path}"), || Ok(user.api.get(path)?.body.pointer(pointer).cloned()))
}

/// Waits until the new namespace accepts pods, and returns their path.
pub(super) fn create_namespace(user: &User, name: &str) -> Result<String> {
    user.create("/api/v1/namespaces", &json!({"metadata": {"name": name}}))?;
    field(user, &format!("/api/v1/namespaces/{name}/serviceaccounts/default"), "/metadata/uid")?;
    Ok(format!("/api/v1/namespaces/{name}/pods"))
}

//! Disruptions during which no pod may stay pending or bypass the fail-closed plugin default-registry.

use super::examples::{REGISTRY, create_namespace};
use super::load;
use super::release::Release;
use crate::attach::example;
use anyhow::{Context, Result, ensure};
use orlop_tests::attach::NAMESPACE;
use orlop_tests::fixture::Guard;
use orlop_tests::kubernetes::{JSON, MERGE};
use orlop_tests::{eventually, succeed};
use serde_json::{Value, json};
use std::fs;

pub(super) fn reloads(r: &mut Release) -> Result<()> {
    let policy = example("default-registry")?;
    let rejected = load::during(r, "reloads", |r| {
        for version in 1..=5 {
            fs::write(r.dir().join("guard.wasm"), Guard { version, ..Guard::default() }.build()?)?;
            r.plugin("apply guard.wasm", 0, "is active")?;
            r.plugin("enable guard", 0, "")?;

            let registry = format!("{REGISTRY}/{version}");
            r.orlop(&["plugin", "apply", &policy, "--config", &json!({"registry": registry}).to_string()])?;
            let pod =
                r.create("/api/v1/namespaces/reloads/pods", &load::pod(&format!("version-{version}")))?;
            ensure!(pod["spec"]["containers"][0]["image"] == format!("{registry}/web:1"), "{pod}");
        }
        r.plugin("rollback guard", 0, "")?;
        r.plugin("rollback default-registry", 0, "").map(drop)
    })?;
    ensure!(rejected.is_empty(), "{rejected:?}");
    Ok(())
}

pub(super) fn killed_leader(r: &mut Release) -> Result<()> {
    load::during(r, "killed", |r| {
        // It hangs first. Otherwise its container would restart and regain the Lease before the other replica does.
        let leader = r.leader()?;
        r.signal(&leader, "SIGSTOP")?;
        eventually("a failover", || {
            Ok((r.leader()?["metadata"]["uid"] != leader["metadata"]["uid"]).then_some(()))
        })?;
        r.signal(&leader, "SIGKILL")?;

        let name = leader["metadata"]["name"].as_str().context("the pod has no name")?;
        r.wait_for(
            &["pod", name, "--namespace", NAMESPACE],
            "{.status.containerStatuses[0].restartCount}",
            "1",
        )?;
        r.wait_until_ready()
    })?;
    ensure_controllers_work(r, "killed")
}

pub(super) fn api_server_restart(r: &mut Release) -> Result<()> {
    // For the next step: without the watch cache, compacting etcd is enough to expire a watch.
    r.cluster.api_server_args.push("--watch-cache-sizes=pods#0".to_owned());

    let restarts = |r: &Release| r.jsonpath(&["pods", "--namespace", NAMESPACE], "{..restartCount}");
    let before = restarts(r)?;
    load::during(r, "restart", |r| r.cluster.restart_api_server())?;
    ensure_controllers_work(r, "restart")?;
    ensure!(restarts(r)? == before, "a replica exited");
    Ok(())
}

/// The leader can learn about these pods only by listing again.
pub(super) fn expired_watches(r: &mut Release) -> Result<()> {
    let collection = create_unchecked_namespace(r)?;
    let leader = r.leader()?;
    let address = leader["status"]["podIP"].as_str().context("the pod has no address")?;
    let earlier_events = r.audit_events()?.len();
    let on_host = |program| r.control_plane.netns.command(program);

    r.signal(&leader, "SIGSTOP")?;
    succeed(on_host("ss".into()).args(["--kill", "--tcp", "dst", address]))?;
    let last = create_burst(r, &collection)?;
    let revision = last["metadata"]["resourceVersion"].as_str().context("the pod has no resourceVersion")?;
    succeed(on_host(r.control_plane.bin.join("etcdctl")).args(["compact", revision]))?;
    r.signal(&leader, "SIGCONT")?;
    load::wait_until_bound(r, &collection)?;

    // Status 410 is an event in the response, which the audit log lacks. Repeating the request shows it.
    let is_new_watch = |event: &Value| {
        event["stage"] == "ResponseStarted"
            && event["objectRef"]["resource"] == "pods"
            && event["sourceIPs"][0] == address
    };
    let watch = r.audit_events()?.into_iter().skip(earlier_events).find(is_new_watch);
    let uri =
        watch.as_ref().and_then(|event| event["requestURI"].as_str()).context("no watch was resumed")?;
    let response = r.try_kubectl(&["get", "--request-timeout=10s", "--raw", uri])?;
    ensure!(response.stdout.contains(r#""code":410"#), "{uri} has not expired: {response:?}");
    Ok(())
}

pub(super) fn throttling(r: &mut Release) -> Result<()> {
    let collection = "/api/v1/namespaces/unchecked/pods";
    r.apply(include_str!("throttle.yaml"))?;
    r.wait_for(&["flowschema", "throttle"], "{.status.conditions[0].reason}", "Found")?;

    // The leader finds all pods at once, and binds them concurrently.
    let leader = r.leader()?;
    r.signal(&leader, "SIGSTOP")?;
    create_burst(r, collection)?;
    r.signal(&leader, "SIGCONT")?;
    load::wait_until_bound(r, collection)?;

    let is_throttled = |event: &Value| {
        event["objectRef"]["subresource"] == "binding" && event["responseStatus"]["code"] == 429
    };
    let throttled = r.audit_events()?.into_iter().filter(is_throttled).count();
    println!("{throttled} bindings got status 429");
    ensure!(throttled > 0);
    r.kubectl(&["delete", "flowschema", "throttle"]).map(drop)
}

pub(super) fn all_replicas_deleted(r: &mut Release) -> Result<()> {
    load::during(r, "outage", |r| {
        let scale = |count| {
            r.kubectl(&["scale", "deployment", "--all", "--replicas", count, "--namespace", NAMESPACE])
        };
        scale("0")?;
        eventually("the replicas to stop", || Ok(r.replicas()?.is_empty().then_some(())))?;

        // Only the requests that a policy covers are affected.
        let answer = r.api.send("POST", "/api/v1/namespaces/outage/pods", JSON, &load::pod("covered"))?;
        ensure!(answer.body.to_string().contains("failed calling webhook"), "{}", answer.body);
        r.create("/api/v1/namespaces/outage/configmaps", &json!({"metadata": {"name": "other"}}))?;
        r.create("/api/v1/namespaces/unchecked/pods", &load::pod("waiting"))?;

        scale("2")?;
        r.wait_until_ready()
    })?;
    load::wait_until_bound(r, "/api/v1/namespaces/unchecked/pods")?;
    ensure_controllers_work(r, "outage")
}

/// Creates the only namespace that the policy's selector excludes, and returns the path of its pods.
fn create_unchecked_namespace(r: &Release) -> Result<String> {
    let expression =
        json!({"key": "kubernetes.io/metadata.name", "operator": "NotIn", "values": ["unchecked"]});
    let patch = json!({"spec": {"revision": null, "namespaceSelector": {"matchExpressions": [expression]}}});
    r.send("PATCH", "/apis/orlop.dev/v1/plugins/default-registry", MERGE, &patch)?;

    eventually("all webhooks to exclude the namespace", || {
        let configuration =
            r.get("/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations/orlop-attach")?;
        let webhooks = configuration["webhooks"].as_array().into_iter().flatten();
        let mut webhooks = webhooks.filter(|webhook| webhook["name"] != "guard.orlop.dev");
        Ok(webhooks.all(|webhook| webhook.to_string().contains("unchecked")).then_some(()))
    })?;
    create_namespace(r, "unchecked")
}

/// Returns the last pod.
fn create_burst(r: &Release, collection: &str) -> Result<Value> {
    let mut pod = load::pod("");
    pod["metadata"] = json!({"generateName": "burst-"});
    for _ in 1..20 {
        r.create(collection, &pod)?;
    }
    r.create(collection, &pod)
}

fn ensure_controllers_work(r: &Release, namespace: &str) -> Result<()> {
    r.kubectl(&["label", "namespace", namespace, "copies=wanted"])?;
    r.wait_for(&["configmap", "settings", "--namespace", namespace], "{.data.colour}", "green")
}

//! Controllers that are written as handlers, in a development cluster with a plain HTTP endpoint.

mod children;
mod faults;
mod memory;
mod provider;

use anyhow::{Result, ensure};
use orlop_tests::author::{Project, configure};
use orlop_tests::{Cluster, eventually, repository, succeed};
use provider::{Provider, TOKEN};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

struct Stage {
    c: Cluster,
    provider: Provider,
}

impl Stage {
    fn start(module: &Path) -> Result<Self> {
        let cache = orlop_tests::author::plugin_cache()?;
        let c = Cluster::dev(&["--nodes=1", "--plugin-cache", &cache.to_string_lossy()])?;
        let provider = Provider::start()?;
        let url = provider.url();

        c.apply(&fs::read_to_string(repository().join("tests/fixtures/handlers/crd.yaml"))?)?;
        let keys = json!({ "plugins": "things", "hosts": url, "token": TOKEN });
        let metadata = json!({ "namespace": "kube-system", "name": "api" });
        c.apply(
            &json!({ "apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": keys })
                .to_string(),
        )?;

        let mut apply = c.command("orlop");
        apply.args(["plugin", "apply", "--grant", &format!("--endpoint=api={url},secret=api")]).arg(module);
        succeed(configure(&mut apply)?)?;
        Ok(Self { c, provider })
    }

    fn set(&self, name: &str, spec: Value) -> Result<()> {
        let metadata = json!({ "name": name, "labels": { "managed": "true" } });
        let mut thing = json!({ "apiVersion": "example.org/v1", "kind": "Thing", "metadata": metadata });
        thing["spec"] = spec;
        self.c.apply(&thing.to_string()).map(drop)
    }

    fn wait_for_value(&self, name: &str, value: &str) -> Result<()> {
        self.c.wait_for(&["thing", name], "{.status.value}", value)
    }

    fn value(&self, name: &str) -> Result<String> {
        eventually(&format!("{name} to have a value"), || {
            Ok(Some(self.c.jsonpath(&["thing", name], "{.status.value}")?).filter(|value| !value.is_empty()))
        })
    }

    fn wait_for_event(&self, name: &str, text: &str) -> Result<()> {
        let selector = format!("--field-selector=involvedObject.name={name}");
        eventually(&format!("an Event about {name} with `{text}`"), || {
            Ok(self.c.kubectl(&["get", "events", &selector])?.contains(text).then_some(()))
        })
    }
}

#[test]
fn a_handler_does_what_its_code_says() -> Result<()> {
    let project = Project::new("things", "controller", "python")?;
    fs::copy(repository().join("tests/fixtures/handlers/things.py"), project.path("plugin.py"))?;
    project.plugin(&["build"])?;
    let stage = Stage::start(&project.path("target/orlop/things.wasm"))?;

    steps_before_a_failure_stay(&stage)?;
    concurrent_primaries_lose_no_update(&stage)?;
    an_issued_key_is_stored_after_an_outage(&stage)?;
    children_are_written_after_a_quota_is_lifted(&stage)?;
    children_with_data_are_kept(&stage)?;
    children::an_immutable_field_stops_no_pruning_and_can_be_replaced(&stage)?;
    rejections_are_reported(&stage)?;
    responses_are_unchanged_or_fail(&stage)?;
    only_deletion_runs_the_finalizer(&stage)?;
    a_new_default_is_seen(&stage)?;

    stage.set("owner", json!({ "policies": ["a", "b"] }))?;
    stage.wait_for_value("owner", "small")?;
    stage.set("owner", json!({ "policies": ["b"] }))?;
    stage.c.wait_for(&["networkpolicies"], "{.items[*].metadata.name}", "b")?;

    stage.set("churn", json!({ "mode": "churn", "count": 300 }))?;
    stage.wait_for_value("churn", "300")?;

    children::children_are_limited_only_by_the_memory(&stage)
}

fn steps_before_a_failure_stay(stage: &Stage) -> Result<()> {
    stage.set("rotated", json!({ "mode": "rotate", "policies": ["never"] }))?;
    eventually("a retry", || Ok((stage.provider.count("POST /down") >= 2).then_some(())))?;

    let key = stage.c.kubectl(&["get", "secret/rotated", "--template={{.data.key | base64decode}}"])?;
    ensure!(stage.value("rotated")? == key, "the status does not name the Secret's key");
    ensure!(stage.provider.count("POST /keys") == 1, "the retry has created another key");
    ensure!(stage.c.kubectl(&["get", "networkpolicies", "-oname"])?.is_empty(), "a failed run has a child");
    Ok(())
}

fn concurrent_primaries_lose_no_update(stage: &Stage) -> Result<()> {
    let names: Vec<String> = (0..8).map(|i| format!("client-{i}")).collect();
    for name in &names {
        stage.set(name, json!({ "mode": "allocate" }))?;
    }

    // All handlers have read that the pool is missing, so they run again at the same time.
    stage.c.kubectl(&["create", "configmap", "pool", "--from-literal=next=1"])?;
    let ports: BTreeSet<String> = names.iter().map(|name| stage.value(name)).collect::<Result<_>>()?;
    ensure!(ports.len() == names.len(), "a port is used twice: {ports:?}");

    let keys = stage.c.kubectl(&["get", "secret/shared", "--template={{len .data}}"])?;
    ensure!(keys == "8", "the shared Secret has {keys} keys");
    Ok(())
}

fn an_issued_key_is_stored_after_an_outage(stage: &Stage) -> Result<()> {
    const UNREACHABLE_WEBHOOK: &str = "
        apiVersion: admissionregistration.k8s.io/v1
        kind: ValidatingWebhookConfiguration
        metadata: {name: down}
        webhooks:
          - name: down.example.org
            admissionReviewVersions: [v1]
            sideEffects: None
            clientConfig: {service: {namespace: default, name: absent}}
            rules: [{apiGroups: [''], apiVersions: [v1], operations: [UPDATE], resources: [secrets]}]";
    let has_key = |key: &str| {
        let stored =
            stage.c.try_kubectl(&["get", "secret/issued", "--template={{.data.key | base64decode}}"])?;
        Ok((stored.stdout == key).then_some(()))
    };
    stage.set("issued", json!({ "mode": "issue", "key": "first" }))?;
    eventually("the first key", || has_key("first"))?;

    stage.c.apply(UNREACHABLE_WEBHOOK)?;
    eventually("the webhook to fail", || {
        let probe = stage.c.try_kubectl(&["annotate", "secret/issued", "probe=1", "--dry-run=server"])?;
        Ok((!probe.success).then_some(()))
    })?;
    stage.set("issued", json!({ "mode": "issue", "key": "second" }))?;
    stage.wait_for_value("issued", "second")?;

    stage.c.kubectl(&["delete", "validatingwebhookconfiguration/down"])?;
    eventually("the second key", || has_key("second"))
}

fn children_are_written_after_a_quota_is_lifted(stage: &Stage) -> Result<()> {
    let hard = "--hard=count/secrets=0,count/networkpolicies.networking.k8s.io=0";
    stage.c.kubectl(&["create", "quota", "full", hard])?;
    eventually("the quota to apply", || {
        let probe = stage.c.try_kubectl(&["create", "secret", "generic", "probe", "--dry-run=server"])?;
        Ok((!probe.success).then_some(()))
    })?;

    stage.set("limited", json!({ "mode": "issue", "key": "limited" }))?;
    stage.set("once", json!({ "mode": "once", "policies": ["once"] }))?;
    stage.wait_for_value("limited", "limited")?;
    stage.wait_for_value("once", "tried")?;

    stage.c.kubectl(&["delete", "quota/full"])?;
    stage.c.wait_for(&["secret", "limited"], "{.metadata.name}", "limited")?;
    stage.c.wait_for(&["networkpolicies"], "{.items[*].metadata.name}", "once")?;

    stage.set("once", json!({ "mode": "once" }))?;
    stage.c.wait_for(&["networkpolicies"], "{.items[*].metadata.name}", "")
}

fn children_with_data_are_kept(stage: &Stage) -> Result<()> {
    let labels = json!({ "app": "db" });
    let template = json!({ "metadata": { "labels": labels }, "spec": { "containers": [{ "name": "db", "image": "db" }] } });
    let policy = json!({ "whenDeleted": "Delete" });
    let set = json!({ "selector": { "matchLabels": labels }, "template": template, "persistentVolumeClaimRetentionPolicy": policy });
    let children = json!([
        { "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": "kept" }, "data": { "own": "1" } },
        { "apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": { "name": "kept" }, "spec": set },
    ]);
    stage.set("keeper", json!({ "mode": "echo", "children": children }))?;
    stage.wait_for_value("keeper", "2")?;

    // The handler returns the ConfigMap as it finds it, with the user's key.
    stage.c.kubectl(&["patch", "configmap/kept", r#"--patch={"data":{"user":"1"}}"#])?;
    stage.c.wait_for(&["configmap", "kept"], "{.metadata.ownerReferences}", "")?;

    stage.set("keeper", json!({ "mode": "echo", "children": [] }))?;
    stage.wait_for_value("keeper", "0")?;
    stage.c.wait_for(&["thing", "keeper"], "{.status.members.*}", "")?;
    stage.c.kubectl(&["get", "configmap/kept", "statefulset/kept"]).map(drop)
}

fn rejections_are_reported(stage: &Stage) -> Result<()> {
    stage.set("rejected", json!({ "mode": "reject" }))?;
    let caught = stage.value("rejected")?;
    ensure!(caught.starts_with("422 Invalid") && caught.contains("RFC 1123 subdomain"), "{caught}");

    stage.set("misspelt", json!({ "mode": "misspell" }))?;
    stage.wait_for_event("misspelt", "StatusFieldDropped")
}

fn responses_are_unchanged_or_fail(stage: &Stage) -> Result<()> {
    stage.set("fetched", json!({ "mode": "fetch", "path": "/echo/plain" }))?;
    stage.wait_for_value("fetched", "plain")?;

    stage.set("fetched", json!({ "mode": "fetch", "path": "/token" }))?;
    stage.wait_for_event("fetched", "contains the endpoint's credentials")?;
    stage.wait_for_value("fetched", "plain")
}

fn only_deletion_runs_the_finalizer(stage: &Stage) -> Result<()> {
    stage.set("live", json!({}))?;
    stage.wait_for_value("live", "none")?;
    stage.c.kubectl(&["label", "thing/live", "managed-"])?;

    stage.set("later", json!({}))?;
    stage.wait_for_value("later", "none")?;
    stage.c.wait_for(&["thing", "live"], "{.metadata.finalizers[*]}", "example.org/bucket")?;
    ensure!(stage.provider.count("DELETE /buckets/live") == 0, "a live object was finalized");

    stage.c.kubectl(&["delete", "thing/live"])?;
    ensure!(stage.provider.count("DELETE /buckets/live") == 1, "a deleted object was not finalized once");
    Ok(())
}

fn a_new_default_is_seen(stage: &Stage) -> Result<()> {
    stage.set("defaulted", json!({}))?;
    stage.wait_for_value("defaulted", "none")?;

    let path = "/spec/versions/0/schema/openAPIV3Schema/properties/spec/properties";
    let patch =
        json!([{ "op": "add", "path": path, "value": { "size": { "type": "string", "default": "small" } } }]);
    stage.c.kubectl(&["patch", "crd/things.example.org", "--type=json", &format!("--patch={patch}")])?;
    stage.wait_for_value("defaulted", "small")
}

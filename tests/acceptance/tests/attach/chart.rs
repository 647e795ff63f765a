//! The release's Helm chart and image on a real kubelet, from installing to uninstalling.

mod examples;
mod faults;
mod load;
mod release;
mod templates;

use anyhow::{Context, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use orlop_tests::attach::{Cluster, NAMESPACE, Parts};
use orlop_tests::kubernetes::{JSON, NODE};
use orlop_tests::{eventually, repository};
use release::{Helm, Release};
use serde_json::{Value, json};
use std::time::Instant;

const PODS: &str = "/api/v1/namespaces/default/pods";

type Step = fn(&mut Release) -> Result<()>;

/// Each step uses the plugins and pods of those before it.
const STEPS: [(&str, Step); 13] = [
    ("example plugins", examples::decide_as_on_orlop),
    ("policy file", policy_file),
    ("diagnostics", diagnostics),
    ("reloads", faults::reloads),
    ("upgrades", upgrade),
    ("a killed replica", faults::killed_leader),
    ("a restart of kube-apiserver", faults::api_server_restart),
    ("expired watches", faults::expired_watches),
    ("429 responses", faults::throttling),
    ("no replica", faults::all_replicas_deleted),
    ("leases", other_leases_are_untouched),
    ("uninstall", uninstall),
    ("reinstall", reinstall),
];

#[test]
fn the_chart_runs_the_examples_and_loses_no_pod() -> Result<()> {
    let mut release = Release::prepare(Cluster::start(Parts::Scheduler)?)?;
    install(&mut release).with_context(|| release.describe())?;

    let mut failed = Vec::new();
    for (name, step) in STEPS {
        let start = Instant::now();
        if let Err(error) = step(&mut release) {
            println!("the step `{name}` failed: {error:#}\n{}", release.describe());
            failed.push(name);
        }
        println!("{name}: {} s", start.elapsed().as_secs());
    }
    ensure!(failed.is_empty(), "these steps failed: {}", failed.join(", "));
    Ok(())
}

#[test]
fn a_new_image_is_refused_while_a_plugin_has_a_retired_module() -> Result<()> {
    let r = Release::prepare(Cluster::start(Parts::Scheduler)?)?;
    create_namespace(&r)?;
    r.deploy(Helm::V4, &[])?;
    r.tag_image("next")?;

    let module = std::fs::read(repository().join("tests/fixtures/frozen/node-name.wasm.gz"))?;
    let spec = json!({"kind": "scheduler", "source": {"inline": STANDARD.encode(module)}});
    let plugin =
        json!({"apiVersion": "orlop.dev/v1", "kind": "Plugin", "metadata": {"name": "old"}, "spec": spec});
    r.create("/apis/orlop.dev/v1/plugins", &plugin)?;

    let images = || r.kubectl(&["get", "deployment", "--namespace", NAMESPACE, "-o", "jsonpath={..image}"]);
    let before = images()?;
    ensure!(r.deploy(Helm::V4, &["--set=image.tag=next"]).is_err() && images()? == before);
    let log = r.kubectl(&["logs", "--namespace", NAMESPACE, "job/orlop-upgrade-check"])?;
    ensure!(log.contains("plugin old") && log.contains("built for orlop:scheduler@1"), "{log}");

    r.kubectl(&["patch", "plugin", "old", "--type=merge", r#"--patch={"spec": {"enabled": false}}"#])?;
    r.deploy(Helm::V3, &["--set=image.tag=next"])?;
    ensure!(images()? == "localhost/orlop:next");
    Ok(())
}

fn create_namespace(r: &Release) -> Result<()> {
    let labels = json!({"pod-security.kubernetes.io/enforce": "restricted"});
    r.create("/api/v1/namespaces", &json!({"metadata": {"name": NAMESPACE, "labels": labels}})).map(drop)
}

fn install(r: &mut Release) -> Result<()> {
    create_namespace(r)?;
    r.deploy(Helm::V4, &[])?;
    ensure!(r.replicas()?.len() == 2);

    let container = json!({
        "name": "c", "image": "docker.io/library/busybox", "imagePullPolicy": "Never", "args": ["sleep", "86400"],
    });
    let spec = json!({"schedulerName": "orlop", "containers": [container]});
    r.create(PODS, &json!({"metadata": {"name": "workload"}, "spec": spec}))?;
    r.wait_for(&["pod", "workload"], "{.spec.nodeName} {.status.phase}", &format!("{NODE} Running"))
}

fn policy_file(r: &mut Release) -> Result<()> {
    let path = "{.webhooks[?(@.name=='require-labels.plugins.orlop.dev')].failurePolicy}";
    r.wait_for(&["validatingwebhookconfiguration", "orlop-attach"], path, "Ignore")
}

/// The commands run outside the cluster's network, so they reach the replicas only through the pod proxy.
fn diagnostics(r: &mut Release) -> Result<()> {
    let user = r.service_account("default", "support")?;
    let subject = "--serviceaccount=default:support";
    r.kubectl(&["create", "clusterrolebinding", "support", "--clusterrole=view", subject])?;
    for role in ["orlop-attach-decisions", "orlop-attach-logs"] {
        r.kubectl(&["create", "rolebinding", role, "--role", role, subject, "--namespace", NAMESPACE])?;
    }

    let explanation = user.orlop(&["why", "cheap"])?;
    ensure!(explanation.contains("CostAware"), "{explanation}");
    user.plugin("logs cost-aware", 0, "the price of medium is not a number")?;
    user.plugin("record cost-aware -o recording", 2, "orlop-attach-recordings").map(drop)
}

fn upgrade(r: &mut Release) -> Result<()> {
    let before = webhook_configurations(r)?;
    ensure!(before.len() == 2 && before.iter().all(|it| it["webhooks"].is_array()), "{before:?}");

    let rejected = load::during(r, "upgrade", |r| {
        r.deploy(Helm::V4, &["--set=podAnnotations.helm=four"])?;
        r.deploy(Helm::V3, &["--set=podAnnotations.helm=three"])
    })?;
    ensure!(rejected.is_empty(), "{rejected:?}");

    // A watch also shows webhooks that were removed and then restored.
    for (phase, before) in ["mutating", "validating"].iter().zip(&before) {
        let version = before["metadata"]["resourceVersion"].as_str().unwrap_or_default();
        let query = format!("watch=true&timeoutSeconds=2&resourceVersion={version}");
        let path = format!("/apis/admissionregistration.k8s.io/v1/{phase}webhookconfigurations?{query}");

        for line in r.kubectl(&["get", "--raw", &path])?.lines() {
            let event: Value = serde_json::from_str(line)?;
            let is_same = without_addresses(&event["object"]) == without_addresses(before);
            ensure!(event["type"] == "MODIFIED" && is_same, "{before}\n{event}");
        }
    }
    Ok(())
}

/// Returns the webhooks of a configuration without their secret paths, which change when a replica stops.
fn without_addresses(configuration: &Value) -> Value {
    let mut webhooks = configuration["webhooks"].clone();
    for webhook in webhooks.as_array_mut().into_iter().flatten() {
        webhook["clientConfig"] = Value::Null;
    }
    webhooks
}

fn other_leases_are_untouched(r: &mut Release) -> Result<()> {
    let mut events = r.audit_events()?;
    events.retain(|event| event["objectRef"]["resource"] == "leases");
    ensure!(!events.is_empty());
    for event in events {
        ensure!(event["objectRef"]["namespace"] == NAMESPACE, "{event}");
    }

    for name in ["kube-scheduler", "kube-controller-manager"] {
        let lease = r.get(&format!("/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/{name}"))?;
        ensure!(lease["spec"]["leaseTransitions"] == 0, "{lease}");
    }
    Ok(())
}

fn uninstall(r: &mut Release) -> Result<()> {
    r.helm(Helm::V4, &["uninstall", "orlop", "--wait"])?;
    eventually("the replicas to stop", || Ok(r.replicas()?.is_empty().then_some(())))?;
    ensure!(webhook_configurations(r)?.is_empty());

    // The fail-closed policy no longer applies, and what plugins created remains.
    r.create(PODS, &load::pod("after-uninstall"))?;
    r.kubectl(&["get", "deployment/shop", "secret/database"])?;
    ensure_workload_runs(r)
}

/// The Plugins outlive the Helm release. `orlop attach uninstall --purge` removes them.
fn reinstall(r: &mut Release) -> Result<()> {
    r.deploy(Helm::V3, &[])?;
    r.wait_for(&["pod", "after-uninstall"], "{.spec.nodeName}", examples::CHEAP_NODE)?;
    eventually("the policy to apply again", || {
        let answer = r.api.send("POST", &format!("{PODS}?dryRun=All"), JSON, &load::pod("again"))?;
        Ok(load::is_mutated(&answer.body).then_some(()))
    })?;

    ensure!(r.try_orlop(&["attach", "uninstall"])?.stderr.contains("is running"));
    r.helm(Helm::V3, &["uninstall", "orlop", "--wait"])?;
    ensure!(webhook_configurations(r)?.is_empty());

    r.orlop(&["attach", "uninstall", "--purge"])?;
    eventually("Orlop's objects to be deleted", || {
        let kinds = "crds,clusterroles,clusterrolebindings,validatingadmissionpolicies";
        Ok((!r.kubectl(&["get", kinds, "--output=name"])?.contains("orlop")).then_some(()))
    })?;
    r.kubectl(&["get", "deployment/shop", "secret/database"])?;
    ensure_workload_runs(r)
}

fn ensure_workload_runs(r: &Release) -> Result<()> {
    let pod = r.get(&format!("{PODS}/workload"))?;
    let status = &pod["status"]["containerStatuses"][0];
    ensure!(status["ready"] == true && status["restartCount"] == 0, "{pod}");
    ensure!(pod["metadata"]["deletionTimestamp"].is_null(), "{pod}");
    Ok(())
}

fn webhook_configurations(r: &Release) -> Result<Vec<Value>> {
    let list = |phase| r.list(&format!("/apis/admissionregistration.k8s.io/v1/{phase}webhookconfigurations"));
    Ok([list("mutating")?, list("validating")?].concat())
}

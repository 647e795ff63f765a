//! The examples in a cluster of the real binary.

use super::{built, examples, toolchains, works};
use anyhow::{Context, Result, ensure};
use orlop_tests::{Cluster, Options, binary, capture, eventually, repository};
use std::fs;
use std::path::{Path, PathBuf};

/// The directory of the projects that run componentize-py or componentize-qjs themselves, as releases created them.
fn without_sdk() -> Result<PathBuf> {
    Ok(repository().canonicalize()?.join("tests/fixtures/without-sdk"))
}

fn cluster() -> Result<Cluster> {
    Cluster::start_with(Options { without_image: true, ..Options::default() })
}

fn apply(c: &Cluster, name: &str, module: &Path) -> Result<()> {
    let out = capture(c.command(binary()?).args(["plugin", "apply", "--name", name]).arg(module))?;
    let active = format!("plugin.orlop.dev/{name} is active");
    ensure!(out.success && out.stdout.contains(&active), "{name}: {out:?}\n{}", c.log_tail());
    Ok(())
}

/// Creates a pod that is scheduled, but whose image does not exist.
fn pod(c: &Cluster, name: &str, annotations: &str, cpu: &str) -> Result<()> {
    pod_with(c, &format!("name: {name}, annotations: {{{annotations}}}"), cpu)
}

fn pod_with(c: &Cluster, metadata: &str, cpu: &str) -> Result<()> {
    c.apply(&format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{{metadata}}}\nspec:\n  \
         terminationGracePeriodSeconds: 0\n  tolerations: [{{operator: Exists}}]\n  containers:\n  - name: c\n    \
         image: none.example.com/none:1\n    resources: {{requests: {{cpu: {cpu}}}}}\n"
    ))
    .map(drop)
}

/// Creates a fake node: pods are scheduled to it but never run.
fn paper(c: &Cluster, name: &str) -> Result<()> {
    c.apply(&format!("apiVersion: v1\nkind: Node\nmetadata: {{name: {name}}}\n"))?;
    let size = r#"{"cpu": "200", "memory": "8Gi", "pods": "50"}"#;
    let status = format!(r#"{{"status": {{"allocatable": {size}, "capacity": {size}}}}}"#);
    c.kubectl(&["patch", "node", name, "--subresource=status", "--type=merge", "-p", &status]).map(drop)
}

/// Enables a plugin in the scheduler profile and waits until it is active.
fn enable(c: &Cluster, plugin: &str, config: &str) -> Result<()> {
    const NAME: &str = "  - schedulerName: default-scheduler\n    pluginConfig:\n";
    let text = fs::read_to_string(repository().join("policies/scheduler.yaml"))?;
    ensure!(text.contains(NAME), "the profile looks otherwise: {text}");
    let with = format!(
        "  - schedulerName: default-scheduler\n    plugins: {{multiPoint: {{enabled: [{{name: {plugin}}}]}}}}\n    \
         pluginConfig:\n{config}"
    );
    let directory = c.dir().join("policies");
    fs::write(directory.join("scheduler.new"), text.replace(NAME, &with))?;
    fs::rename(directory.join("scheduler.new"), directory.join("scheduler.yaml"))?;
    eventually("the profile with the plugin", || {
        let log = fs::read_to_string(c.dir().join("orlop.log"))?;
        let last = log.lines().rfind(|l| l.contains("scheduler profiles installed")).unwrap_or_default();
        Ok(last.contains(plugin).then_some(()))
    })
    .with_context(|| c.log_tail())
}

/// Waits until `kubectl describe` would show this reason for a pending pod.
fn waits_because(c: &Cluster, pod: &str, why: &str) -> Result<()> {
    let path = "{.status.conditions[?(@.type=='PodScheduled')].message}";
    let mut said = String::new();
    eventually("the reason why a pod waits", || {
        said = c.jsonpath(&["pod", pod], path)?;
        Ok(said.contains(why).then_some(()))
    })
    .with_context(|| format!("it says `{said}`\n{}", c.log_tail()))
}

#[test]
fn a_filter_in_go_keeps_tenants_apart() -> Result<()> {
    let tools = toolchains::oldest_golang()?;
    let module = built(&examples()?, "go-tenants", Some(&tools))?;
    let c = cluster()?;
    paper(&c, "paper-1")?;
    paper(&c, "paper-2")?;
    apply(&c, "go-tenants", &module)?;
    enable(&c, "Tenants", "")?;
    // So large that they only fit on the fake nodes.
    let of = |tenant: &str, n: u32| {
        pod_with(&c, &format!("name: {tenant}-{n}, labels: {{tenant: {tenant}}}"), "50")
    };
    let node = |pod: &str| -> Result<String> {
        eventually("the pod to be placed", || {
            let node = c.jsonpath(&["pod", pod], "{.spec.nodeName}")?;
            Ok((!node.is_empty()).then_some(node))
        })
        .with_context(|| c.log_tail())
    };
    of("blue", 1)?;
    let blue = node("blue-1")?;
    of("red", 1)?;
    let red = node("red-1")?;
    ensure!(red != blue, "both tenants are on {red}");
    of("blue", 2)?;
    ensure!(node("blue-2")? == blue, "the second pod of a tenant goes where its first one is");
    of("green", 1)?;
    waits_because(&c, "green-1", "2 node(s) had pods of another tenant than green")?;
    c.kubectl(&["delete", "pod", "red-1", "--wait=false"])?;
    ensure!(node("green-1")? == red, "green has the node that red left");
    Ok(())
}

#[test]
fn a_filter_in_c_keeps_headroom_on_every_node() -> Result<()> {
    let module = built(&examples()?, "c-headroom", None)?;
    let c = cluster()?;
    paper(&c, "paper")?;
    apply(&c, "c-headroom", &module)?;
    enable(&c, "Headroom", "      - {name: Headroom, args: {percent: 40}}\n")?;

    pod(&c, "large", "", "100")?;
    c.wait_for(&["pod", "large"], "{.spec.nodeName}", "paper")?;
    pod(&c, "next", "", "100")?;
    waits_because(&c, "next", "Too little headroom of cpu")?;
    // 20 of 200 are within what 40 % leave over beside 100.
    pod(&c, "small", "", "20")?;
    c.wait_for(&["pod", "small"], "{.spec.nodeName}", "paper")?;
    c.kubectl(&["delete", "pod", "large", "--wait=false"])?;
    c.wait_for(&["pod", "next"], "{.spec.nodeName}", "paper")
}

#[test]
fn a_controller_in_javascript_deletes_pods_in_time() -> Result<()> {
    let tools = toolchains::node(&without_sdk()?.join("js-time-to-live"))?;
    let module = built(&without_sdk()?, "js-time-to-live", Some(&tools))?;
    works(&without_sdk()?, Some(&tools), &["test", "--faults", "js-time-to-live"])?;
    let c = cluster()?;
    c.apply(&fs::read_to_string(without_sdk()?.join("js-time-to-live/rbac.yaml"))?)?;
    apply(&c, "js-time-to-live", &module)?;
    pod(&c, "stays", "", "1m")?;
    pod(&c, "wrong", "time-to-live: soon", "1m")?;
    pod(&c, "goes", "time-to-live: '2'", "1m")?;
    eventually("the pod to go", || {
        let left = c.kubectl(&["get", "pods", "-o", "name"])?;
        ensure!(left.contains("pod/stays") && left.contains("pod/wrong"), "{left}");
        Ok((!left.contains("pod/goes")).then_some(()))
    })
    .with_context(|| c.log_tail())?;
    eventually("the events", || {
        let events = c.kubectl(&["get", "events", "-o", "wide"])?;
        Ok((events.contains("deleted after 2 s") && events.contains("`soon` is not a number of seconds"))
            .then_some(()))
    })
    .with_context(|| c.log_tail())
}

#[test]
fn an_admission_check_in_python_requires_image_versions() -> Result<()> {
    let tools = toolchains::python(&without_sdk()?.join("python-image-policy"))?;
    let module = built(&without_sdk()?, "python-image-policy", Some(&tools))?;
    let c = cluster()?;
    // With its interpreter, the module is too large for an API object.
    let wanted = ["plugin", "apply", "--name", "python-image-policy"];
    let applied = capture(c.command(binary()?).args(wanted).arg(&module))?;
    ensure!(applied.success && applied.stdout.contains("is active"), "{applied:?}\n{}", c.log_tail());
    let chunks = c.jsonpath(&["plugin", "python-image-policy"], "{.spec.source.chunks}")?;
    ensure!(!chunks.is_empty(), "the module is not in chunks");
    let of = |image: &str| {
        format!(
            "apiVersion: v1\nkind: Pod\nmetadata: {{name: web}}\nspec: {{containers: [{{name: c, image: '{image}'}}]}}\n"
        )
    };
    let refused = c.try_apply(&of("nginx:latest"))?;
    let why = "images must have a tag other than latest, or a digest: nginx:latest (container c)";
    ensure!(!refused.success && refused.stderr.contains(why), "{refused:?}\n{}", c.log_tail());
    c.apply(&of("none.example.com/nginx:1.29"))?;
    Ok(())
}

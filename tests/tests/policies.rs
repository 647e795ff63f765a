//! What the host provides for every policy: named denials, checks of workloads, tolerance of old objects, and reuse.

mod reuse;

use anyhow::{Result, ensure};
use orlop_tests::author::configure;
use orlop_tests::{Cluster, repository, succeed};
use std::fs;

/// A development cluster that can run Python.
fn cluster() -> Result<Cluster> {
    let cache = orlop_tests::author::plugin_cache()?;
    Cluster::dev(&["--nodes=1", "--plugin-cache", &cache.to_string_lossy()])
}

fn fixture(name: &str) -> Result<String> {
    Ok(fs::read_to_string(repository().join("tests/fixtures/policies").join(name))?)
}

/// Returns a policy for new pods. `top` precedes the handler, which denies a pod if `condition` holds.
fn policy(top: &str, condition: &str, message: &str) -> String {
    format!(
        "from orlop import Plugin, kinds\nplugin = Plugin()\n{top}\n\
         @plugin.validate(kinds.Pod, operations=['CREATE'])\n\
         def check(pod, ctx):\n    if {condition}:\n        ctx.deny('{message}')\n"
    )
}

fn install(c: &Cluster, name: &str, source: &str, flags: &[&str]) -> Result<()> {
    let file = c.dir().join(format!("{name}.py"));
    fs::write(&file, source)?;

    let mut apply = c.command("orlop");
    apply.args(["plugin", "apply", "--grant"]).args(flags).arg(file);
    succeed(configure(&mut apply)?).map(drop)
}

/// Runs `orlop plugin LINE` with the interpreter that the tests share.
fn plugin(c: &Cluster, line: &str) -> Result<()> {
    let mut command = c.command("orlop");
    command.arg("plugin").args(line.split(' ')).current_dir(c.dir());
    succeed(configure(&mut command)?).map(drop)
}

fn add_namespace(c: &Cluster, name: &str) -> Result<()> {
    c.kubectl(&["create", "namespace", name])?;
    c.wait_for(&["-n", name, "serviceaccount", "default"], "{.metadata.name}", "default")
}

/// Runs kubectl, and checks whether it succeeds, and its warnings or its error.
fn expect(c: &Cluster, line: &str, is_admitted: bool, message: &str) -> Result<()> {
    let out = c.try_kubectl(&line.split(' ').collect::<Vec<_>>())?;
    let fits = if message.is_empty() { out.stderr.is_empty() } else { out.stderr.contains(message) };
    ensure!(out.success == is_admitted && fits, "`kubectl {line}` should say `{message}`: {}", out.stderr);
    Ok(())
}

/// Returns a plugin's value of a metric, which is absent until the first call.
fn metric(c: &Cluster, name: &str, plugin: &str) -> Result<f64> {
    let metrics = c.kubectl(&["get", "--raw", "/metrics"])?;
    let label = format!("plugin=\"{plugin}\"");
    let line = metrics.lines().find(|line| line.starts_with(name) && line.contains(&label));
    Ok(line.and_then(|line| line.rsplit(' ').next()).unwrap_or("0").parse()?)
}

#[test]
fn the_host_does_the_common_work_of_policies() -> Result<()> {
    let c = cluster()?;
    add_namespace(&c, "shop")?;

    old_objects_stay_manageable(&c)?;
    a_worse_violation_is_not_an_old_one(&c)?;
    a_blocked_deletion_does_not_keep_its_namespace(&c)?;
    a_denial_names_each_policy(&c)?;
    templates_are_checked_as_their_pods_will_be(&c)?;
    the_source_declares_a_scope_and_the_spec_replaces_it(&c)
}

fn old_objects_stay_manageable(c: &Cluster) -> Result<()> {
    add_namespace(c, "old")?;
    let finalizer = r#"--overrides={"metadata":{"finalizers":["example.org/keep"]}}"#;
    expect(c, &format!("-n old run web --image=web --labels=tier=front {finalizer}"), true, "")?;
    expect(c, "-n old run safe --image=web --labels=locked=yes", true, "")?;

    let source = fixture("old_objects.py")?;
    install(c, "labels", &source, &["--namespaces=old"])?;
    expect(c, "-n old label pod web a=1", false, "it needs the label team (policy labels)")?;
    expect(c, r#"-n old patch pod web -p {"metadata":{"finalizers":null}}"#, true, "")?;

    install(c, "labels", &source, &["--existing-violations=allow"])?;
    expect(c, "-n old label pod web a=1", true, "")?;
    expect(c, "-n old label pod web tier-", false, "forbidden: it needs the label tier (policy labels)")?;
    expect(c, "-n old label pod safe a=1", false, "it is locked")?;
    expect(c, "-n old run new --image=web", false, "it needs the label team")?;

    expect(c, "-n old run new --image=web --labels=team=a,tier=b", true, "")?;
    let defaults = c.jsonpath(&["-n", "old", "pods", "new", "web"], "{.items[*].spec.hostUsers}")?;
    ensure!(defaults == "true", "only the new pod should have the default: {defaults}");
    Ok(())
}

fn a_worse_violation_is_not_an_old_one(c: &Cluster) -> Result<()> {
    let patch = |json: &str| format!("-n sized patch deployment big --type=merge -p {json}");
    add_namespace(c, "sized")?;
    expect(c, "-n sized create deployment big --image=web --replicas=2", true, "")?;
    expect(c, &patch(r#"{"metadata":{"finalizers":["example.org/keep"]}}"#), true, "")?;

    // The message is the same for any number.
    fs::write(c.dir().join("replicas.rego"), fixture("replicas.rego")?)?;
    plugin(c, "apply --grant --namespaces=sized --existing-violations=allow replicas.rego")?;
    expect(c, "-n sized label deployment big a=1", true, "")?;
    expect(c, &patch("{}"), true, "")?;
    expect(c, &patch(r#"{"spec":{"replicas":500}}"#), false, "too many replicas, and this update changes")?;
    expect(c, &patch(r#"{"metadata":{"finalizers":null}}"#), true, "")?;
    plugin(c, "delete replicas")?;

    install(c, "owned", &fixture("owned.py")?, &["--namespaces=sized", "--existing-violations=allow"])?;
    expect(c, "-n sized scale deployment big --replicas=0", true, "")
}

fn a_blocked_deletion_does_not_keep_its_namespace(c: &Cluster) -> Result<()> {
    add_namespace(c, "frozen")?;
    expect(c, "-n frozen create configmap kept", true, "")?;
    let source = policy("", "True", "it is frozen")
        .replace("Pod, operations=['CREATE']", "ConfigMap, operations=['UPDATE']");
    install(c, "frozen", &source, &["--namespaces=frozen"])?;

    // The garbage collector may not remove its finalizer.
    expect(c, "-n frozen delete configmap kept --cascade=foreground --wait=false", true, "")?;
    expect(c, "delete namespace frozen --timeout=120s", true, "")
}

fn a_denial_names_each_policy(c: &Cluster) -> Result<()> {
    install(
        c,
        "owner",
        &policy("", "'team' not in pod.labels", "an owner is required"),
        &["--namespaces=shop"],
    )?;
    install(c, "private", &policy("", "'public' in pod.labels", "it is public"), &["--namespaces=shop"])?;

    let both =
        "pods \"web\" is forbidden: an owner is required (policy owner); it is public (policy private)";
    expect(c, "-n shop run web --image=web --labels=public=yes", false, both)?;

    plugin(c, "apply --grant --mode=warn private.py")?;
    expect(
        c,
        "-n shop run web --image=web --labels=public=yes,team=a",
        true,
        "Warning: it is public (policy private)",
    )
}

fn templates_are_checked_as_their_pods_will_be(c: &Cluster) -> Result<()> {
    const LIMITS: &str =
        "---\n{apiVersion: v1, kind: LimitRange, metadata: {name: defaults, namespace: jobs},
        spec: {limits: [{type: Container, defaultRequest: {cpu: 1m, memory: 1Mi}}]}}";
    let violation = "its pods would be denied: an owner is required (policy owner)";

    expect(c, "-n shop create deployment web --image=web", true, &format!("Warning: {violation}"))?;
    expect(c, "-n shop annotate deployment web a=1", true, "")?;

    plugin(c, "apply --grant --workloads=deny owner.py")?;
    expect(c, "-n shop create cronjob report --image=web --schedule=@daily", false, violation)?;
    expect(c, "-n shop set image deployment/web web=web:2", false, violation)?;

    plugin(c, "apply --grant --existing-violations=allow owner.py")?;
    expect(c, "-n shop set image deployment/web web=web:2", true, &format!("Warning: {violation}"))?;

    let owner =
        r#"{"apiVersion":"example.org/v1","kind":"Deployment","name":"x","uid":"1","controller":true}"#;
    let pod = r#"{"metadata":{"labels":{"a":"b"}},"spec":{"containers":[{"name":"web","image":"web"}]}}"#;
    let owned = c.try_apply(&format!(
        "---\n{{apiVersion: apps/v1, kind: ReplicaSet, metadata: {{name: x, namespace: shop, ownerReferences: [{owner}]}},
        spec: {{selector: {{matchLabels: {{a: b}}}}, template: {pod}}}}}"
    ))?;
    ensure!(owned.stderr.contains(violation), "no policy has checked the template in that owner: {owned:?}");

    let of_job = policy("", "'batch.kubernetes.io/job-name' not in pod.labels", "it belongs to no Job");
    install(c, "jobs-only", &of_job, &["--namespaces=batch", "--workloads=deny"])?;
    add_namespace(c, "batch")?;
    expect(c, "-n batch create cronjob report --image=web --schedule=@daily", true, "")?;
    expect(c, "-n batch create deployment web --image=web", false, "it belongs to no Job")?;

    // A LimitRange repairs the pods.
    add_namespace(c, "jobs")?;
    plugin(c, "catalog install required-requests --namespaces=jobs")?;
    expect(c, "-n jobs create job first --image=web", true, "must set resources.requests.cpu")?;
    c.apply(LIMITS)?;
    expect(c, "-n jobs create job second --image=web", true, "")
}

fn the_source_declares_a_scope_and_the_spec_replaces_it(c: &Cluster) -> Result<()> {
    let declared =
        "Plugin(mode='warn', namespaces=['team-*'], exempt_namespaces=['*-lab'], object_selector='checked')";
    let source = policy("", "True", "it is checked").replace("Plugin()", declared);
    install(c, "scoped", &source, &[])?;
    add_namespace(c, "team-a")?;
    add_namespace(c, "team-lab")?;

    let run = |namespace, label| {
        format!("-n {namespace} run web --image=web --dry-run=server --labels={label}=yes")
    };
    expect(c, &run("team-a", "checked"), true, "Warning: it is checked (policy scoped)")?;
    expect(c, &run("team-a", "other"), true, "")?;
    expect(c, &run("team-lab", "checked"), true, "")?;
    expect(c, &run("default", "checked"), true, "")?;

    install(c, "scoped", &source, &["--mode=deny", "--exempt-namespaces=team-a"])?;
    expect(c, &run("team-a", "checked"), true, "")?;
    expect(c, &run("team-lab", "checked"), false, "it is checked (policy scoped)")
}

//! `orlop why`, `plugin logs` and `plugin record`, with one replica behind `pods/proxy` and one outside the cluster.

use anyhow::{Context, Result, ensure};
use orlop_plugin_fixtures::interpreter;
use orlop_tests::attach::{Cluster, NAMESPACE, Parts, User};
use orlop_tests::eventually;
use orlop_tests::kubernetes::{JSON, MERGE};
use serde_json::{Value, json};

const PODS: &str = "/api/v1/namespaces/default/pods";

#[test]
fn diagnostics_are_delegated_separately_and_survive_a_failover() -> Result<()> {
    let c = Cluster::start(Parts::ApiServer)?;
    let tenant = c.service_account("default", "tenant")?;
    c.kubectl(&["create", "role", "reader", "--verb=get,list", "--resource=pods,events"])?;
    bind(&c, "default", "reader")?;

    c.add_node("n1", &json!({}))?;
    let mut queued = pod("queued", "orlop", "1");
    queued["metadata"]["labels"] = json!({"orlop.dev/queue": "gpu"});
    for pod in [pod("small", "orlop", "1"), pod("large", "orlop", "9"), pod("other", "volcano", "1"), queued]
    {
        c.create(PODS, &pod)?;
    }
    why(&tenant, "large", "Orlop is not attached")?;

    let mut leader = c.attach("admission,scheduler", &["--pod-name=first"])?;
    add_replica_pod(&c, "first")?;
    why(&c, "small", "The scheduler chose n1")?;
    let _standby = c.attach("admission,scheduler", &[])?;

    why(&tenant, "large", "Insufficient cpu")?;
    why(&tenant, "large", "the Role orlop-attach-decisions")?;
    why(&tenant, "other", "OtherScheduler")?;
    why(&tenant, "queued", "Gated\nThe pod asks for a batch queue")?;

    bind(&c, NAMESPACE, "orlop-attach-decisions")?;
    let output = why(&tenant, "large", "It needs 9 CPUs")?;
    ensure!(!output.contains("n1"), "{output}");

    check_streams(&c, &tenant)?;
    for command in [&["dashboard"][..], &["doctor", "--probe"], &["queue", "list"], &["token", "create"]] {
        let output = c.try_orlop(command)?;
        ensure!(!output.success && output.stderr.contains("needs an Orlop cluster"), "{}", output.stderr);
    }

    leader.kill()?;
    tenant.plugin("logs echo", 0, "cannot read the log of replica first")?;
    why(&tenant, "large", "It needs 9 CPUs")?;
    why(&tenant, "small", "record of why this node was chosen").map(drop)
}

fn check_streams(c: &Cluster, tenant: &User) -> Result<()> {
    // This plugin logs and denies every new ConfigMap.
    let rule = json!({"operations": ["CREATE"], "apiGroups": [""], "resources": ["configmaps"]});
    let manifest = json!({
        "manifestVersion": 1, "name": "echo", "kind": "admission", "world": "orlop:admission/admission@2.0.0",
        "admission": {"phases": ["validate"], "rules": [rule]},
    });
    let program = format!("{manifest}\n{}", json!({"code": 422, "message": "denied"}));
    std::fs::write(c.dir().join("echo.wasm"), interpreter::module(&program, ""))?;
    c.plugin("apply echo.wasm --grant", 0, "is active")?;

    tenant.plugin("logs echo", 2, "the Role orlop-attach-logs")?;
    bind(c, NAMESPACE, "orlop-attach-logs")?;
    tenant.plugin("record echo -o calls.jsonl", 2, "the Role orlop-attach-recordings")?;
    bind(c, NAMESPACE, "orlop-attach-recordings")?;
    tenant.plugin("logs absent", 2, "not found")?;

    let mut follower = c.spawn(tenant, &["plugin", "logs", "echo", "-f"])?;
    let mut recorder = c.spawn(tenant, &["plugin", "record", "echo", "-o", "calls.jsonl", "--calls=1"])?;
    eventually("the recording to start", || Ok(recorder.log()?.contains("recording echo").then_some(())))?;
    eventually("a call to be logged", || {
        let map = json!({"metadata": {"generateName": "map-"}});
        c.api.send("POST", "/api/v1/namespaces/default/configmaps", JSON, &map)?;
        Ok(follower.log()?.contains(" INFO ").then_some(()))
    })?;
    ensure!(recorder.wait()?.success());
    c.plugin("replay calls.jsonl echo.wasm", 0, "")?;

    // A rotation closes the streams of the old token.
    c.kubectl(&["delete", "secret", "-n", NAMESPACE, "orlop-attach-logs"])?;
    follower.wait()?;
    eventually("the new token to work", || Ok(tenant.plugin("logs echo", 0, " INFO ").ok())).map(drop)
}

fn pod(name: &str, scheduler: &str, cpu: &str) -> Value {
    let container = json!({"name": "main", "image": "app", "resources": {"requests": {"cpu": cpu}}});
    json!({"metadata": {"name": name}, "spec": {"schedulerName": scheduler, "containers": [container]}})
}

/// Creates a Pod with the address of the replicas' host, so that `pods/proxy` works without a kubelet.
fn add_replica_pod(c: &Cluster, name: &str) -> Result<()> {
    let pods = format!("/api/v1/namespaces/{NAMESPACE}/pods");
    c.create(&pods, &pod(name, "none", "0"))?;

    let status = json!({"status": {"podIP": c.control_plane.netns.address().to_string()}});
    c.send("PATCH", &format!("{pods}/{name}/status"), MERGE, &status).map(drop)
}

fn bind(c: &Cluster, namespace: &str, role: &str) -> Result<String> {
    c.kubectl(&[
        "create",
        "rolebinding",
        role,
        "-n",
        namespace,
        "--role",
        role,
        "--serviceaccount=default:tenant",
    ])
}

/// Waits until the explanation of a pod contains `wanted`.
fn why(user: &User, pod: &str, wanted: &str) -> Result<String> {
    let mut output = String::new();
    eventually(&format!("`orlop why {pod}` to print `{wanted}`"), || {
        output = user.orlop(&["why", pod])?;
        Ok(output.contains(wanted).then_some(()))
    })
    .with_context(|| output.clone())?;
    Ok(output)
}

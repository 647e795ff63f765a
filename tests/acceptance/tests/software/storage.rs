//! Programs that keep data in volumes.

use crate::software::namespace::{Namespace, expect};
use anyhow::{Result, ensure};
use orlop_tests::install::apt;
use orlop_tests::{artifact, capture, succeed};

/// The Service in `registry.yaml`.
pub(crate) const REGISTRY: &str = "10.96.0.50:5000";

/// The replica streams from the primary, both keep their data when their pods are replaced, and the replica can be promoted.
pub(crate) fn postgresql(ns: &Namespace<'_>) -> Result<()> {
    let sql = |pod: &str, statement: &str, wanted: &str| {
        ns.prints(pod, &format!("psql -h /tmp -At -c \"{statement}\""), wanted).map(drop)
    };
    ns.wait_for("statefulset/db", "{.status.readyReplicas}", "2")?;
    sql("db-0", "select state from pg_stat_replication", "streaming")?;
    sql("db-0", "create table t as select generate_series(1, 1000) n", "SELECT 1000")?;
    sql("db-1", "select pg_is_in_recovery(), sum(n) from t", "t|500500")?;
    let write = ns.exec("db-1", "psql -h /tmp -c 'insert into t values (0)'")?;
    ensure!(write.stderr.contains("read-only transaction"), "the replica took a write: {write:?}");

    // The new primary has another address, which the replica finds through the headless Service.
    ns.kubectl(&["delete", "pod", "db-0"])?;
    sql("db-0", "insert into t values (1000000)", "INSERT 0 1")?;
    sql("db-1", "select sum(n) from t", "1500500")?;
    let log = ns.kubectl(&["logs", "db-0"])?;
    ensure!(log.contains("database system was shut down at"), "the shutdown was not clean:\n{log}");

    ns.kubectl(&["delete", "pod", "db-1"])?;
    sql("db-1", "select pg_promote(), sum(n) from t", "t|1500500")?;
    sql("db-1", "delete from t where n > 10", "DELETE 991")
}

/// A password from a Secret protects the data, which survives a crash of the container and the replacement of the pod.
pub(crate) fn redis(ns: &Namespace<'_>) -> Result<()> {
    let cli = |command: &str, wanted: &str| {
        ns.prints("deployment/redis", &format!("redis-cli -h redis {command}"), wanted).map(drop)
    };
    cli("set greeting hello", "OK")?;
    ns.prints("deployment/redis", "env -u REDISCLI_AUTH redis-cli -h redis get greeting", "NOAUTH")?;
    // The container ends, and with it this command.
    ns.exec("deployment/redis", "redis-cli debug segfault")?;
    ns.wait_for("pods", "{.items[0].status.containerStatuses[0].restartCount}", "1")?;
    cli("append greeting ' again'", "11")?;
    ns.kubectl(&["rollout", "restart", "deployment/redis"])?;
    ns.kubectl(&["rollout", "status", "deployment/redis", "--timeout=4m"])?;
    cli("get greeting", "hello again")
}

/// skopeo pushes an image, and the node pulls it with a pod's credentials, and not without them.
pub(crate) fn registry(ns: &Namespace<'_>) -> Result<()> {
    apt(&["skopeo"])?;
    ns.serves(&[&format!("http://{REGISTRY}/v2/")], "UNAUTHORIZED")?;
    let image = format!("{REGISTRY}/team/busybox:1");
    let mut push = ns.cluster.command("skopeo");
    push.env("NO_PROXY", "*").args(["--insecure-policy", "copy", "--dest-tls-verify=false"]);
    push.arg(format!("oci-archive:{}", artifact("ORLOP_TEST_IMAGE", "orlop/busybox.tar")?.display()));
    push.arg(format!("docker://{image}"));
    ensure!(!capture(&mut push)?.success, "the registry took a push without credentials");
    succeed(push.arg("--dest-creds=builder:secret"))?;

    let pod = |name: &str, secrets: &str| {
        ns.apply(&format!(
            "{{apiVersion: v1, kind: Pod, metadata: {{name: {name}}}, spec: {{restartPolicy: Never, imagePullSecrets: [{secrets}],
              containers: [{{name: c, image: '{image}', command: [echo, pulled]}}]}}}}"
        ))
    };
    pod("anonymous", "")?;
    ns.wait_for("pod/anonymous", "{.status.containerStatuses[0].state.waiting.reason}", "ImagePull")?;
    let server = format!("--docker-server={REGISTRY}");
    let credentials = ["--docker-username=builder", "--docker-password=secret", &server];
    ns.kubectl(&[&["create", "secret", "docker-registry", "pull"], &credentials[..]].concat())?;
    pod("authorized", "{name: pull}")?;
    expect("pulled", || ns.try_kubectl(&["logs", "authorized"]))?;
    ns.wait_for("events", "{.items[?(@.involvedObject.name=='authorized')].message}", "Successfully pulled")
}

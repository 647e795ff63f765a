//! ResourceQuotas, from the point of view of a user who exceeds one.

use super::example;
use anyhow::{Result, ensure};
use orlop_tests::{Cluster, eventually};

#[test]
fn a_deployment_cannot_exceed_its_namespace_quota() -> Result<()> {
    let c = Cluster::dev(&["--nodes=1"])?;
    c.kubectl(&["create", "namespace", "team"])?;
    eventually("the ServiceAccount", || {
        Ok(c.try_kubectl(&["-n", "team", "get", "sa", "default"])?.success.then_some(()))
    })?;
    c.kubectl(&["-n", "team", "create", "quota", "small", "--hard=pods=2,count/deployments.apps=1"])?;
    let quota = ["-n", "team", "quota", "small"];
    c.wait_for(&quota, "{.status.used.pods}", "0")?;
    c.kubectl(&["-n", "team", "apply", "-f", &example()])?;
    c.wait_for(&["-n", "team", "deployment", "web"], "{.status.readyReplicas}", "2")?;
    c.wait_for(&quota, "{.status.used.pods}", "2")?;
    let why = "exceeded quota: small, requested: pods=1, used: pods=2, limited: pods=2";
    eventually(why, || Ok(c.kubectl(&["-n", "team", "describe", "rs"])?.contains(why).then_some(())))?;
    let second = c.try_kubectl(&["-n", "team", "create", "deployment", "other", "--image=busybox"])?;
    ensure!(!second.success, "a second Deployment");
    let table = c.kubectl(&["-n", "team", "get", "quota"])?;
    ensure!(table.contains("count/deployments.apps: 1/1, pods: 2/2"), "{table}");

    // A changed limit takes effect immediately.
    c.kubectl(&[
        "-n",
        "team",
        "patch",
        "quota",
        "small",
        "--patch",
        "{\"spec\":{\"hard\":{\"pods\":\"3\"}}}",
    ])?;
    c.wait_for(&quota, "{.status.hard.pods}", "3")?;
    c.kubectl(&["-n", "team", "delete", "-f", &example(), "--timeout=60s"])?;
    c.wait_for(&quota, "{.status.used.pods}", "0")
}

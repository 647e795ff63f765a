//! ResourceQuotas, from the point of view of a user who exceeds one.

use super::{example, is_described};
use anyhow::{Result, ensure};
use orlop_tests::Cluster;

pub(super) fn a_deployment_cannot_exceed_its_namespace_quota(c: &Cluster) -> Result<()> {
    c.kubectl(&["create", "quota", "small", "--hard=pods=2,count/deployments.apps=1"])?;
    let quota = ["quota", "small"];
    c.wait_for(&quota, "{.status.used.pods}", "0")?;
    c.kubectl(&["apply", "-f", &example()])?;
    c.wait_for(&["deployment", "web"], "{.status.readyReplicas}", "2")?;
    c.wait_for(&quota, "{.status.used.pods}", "2")?;
    let why = "exceeded quota: small, requested: pods=1, used: pods=2, limited: pods=2";
    is_described(c, "rs", &[why])?;
    let second = c.try_kubectl(&["create", "deployment", "other", "--image=busybox"])?;
    ensure!(!second.success, "a second Deployment");
    let table = c.kubectl(&["get", "quota"])?;
    ensure!(table.contains("count/deployments.apps: 1/1, pods: 2/2"), "{table}");

    // A changed limit takes effect immediately.
    c.kubectl(&["patch", "quota", "small", "--patch", "{\"spec\":{\"hard\":{\"pods\":\"3\"}}}"])?;
    c.wait_for(&quota, "{.status.hard.pods}", "3")?;
    c.kubectl(&["delete", "-f", &example(), "--timeout=60s"])?;
    c.wait_for(&quota, "{.status.used.pods}", "0")
}

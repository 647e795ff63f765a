//! Network policies hold whichever nodes the pods are on.

use anyhow::{Result, ensure};
use orlop_tests::{Machines, eventually};

/// Only pods labelled as friends reach the others.
const FRIENDS_ONLY: &str = "
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: friends-only}
spec:
  podSelector: {matchLabels: {app: web}}
  ingress:
  - from: [{podSelector: {matchLabels: {friend: 'yes'}}}]
    ports: [{port: 80}]
";

/// Each of `names` runs on its own node, serves port 80 at the matching address in `ips`, and initially reaches all
/// others.
pub(crate) fn keep_strangers_out(machines: &Machines, names: &[String], ips: &[String]) -> Result<()> {
    let reaches = |from: &str, ip: &str| {
        let ask = format!("nc -w 1 {ip} 80 < /dev/null");
        Ok::<_, anyhow::Error>(machines.try_kubectl(0, &["exec", from, "--", "sh", "-c", &ask])?.success)
    };
    let [friend, stranger, server] = names else { anyhow::bail!("three pods are needed: {names:?}") };
    let ip = &ips[2];
    machines.kubectl(0, &["label", "pod", friend, "friend=yes"])?;
    machines.apply(0, FRIENDS_ONLY)?;
    eventually("a stranger to be kept out", || Ok((!reaches(stranger, ip)?).then_some(())))?;
    ensure!(reaches(friend, ip)?, "{friend} does not reach {server}");
    machines.kubectl(0, &["delete", "networkpolicy", "friends-only"])?;
    eventually("a stranger to be let in again", || Ok(reaches(stranger, ip)?.then_some(())))
}

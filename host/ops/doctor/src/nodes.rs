//! Checks the status and reachability of the nodes.

use crate::Report;
use crate::masters::check_clock;
use crate::probe::{ProbeResult, clock, loses_large_packets, probe};
use crate::views::NodeHealth;
use futures::StreamExt;
use orlop_apimachinery::node_labels::WARNINGS;
use orlop_apimachinery::node_network::WIREGUARD_PORT;
use orlop_types::prelude::*;
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

/// Maximum number of nodes to probe, and how many to probe at a time.
pub(crate) const MAX_PROBED: usize = 512;
pub(crate) const CONCURRENT_PROBES: usize = 128;

/// Where the doctor runs, which determines what must be reachable.
#[derive(Clone, Copy)]
pub(crate) struct VantagePoint {
    pub(crate) is_master: bool,
    /// The pod network mode, if a node runs here and Orlop manages its network.
    pub(crate) network: Option<&'static str>,
}

pub(crate) fn warn_of_setting(subject: &str, warning: &str, report: &mut Report) {
    let remedy = "correct that on the node, and restart it; `orlop check` tests its settings";
    report.warning("node-settings", subject, warning, remedy);
}

pub(crate) fn check(nodes: &[NodeHealth], report: &mut Report) {
    for node in nodes {
        let name = node.name();
        let subject = format!("node {name}");
        for warning in node.annotation(WARNINGS).unwrap_or_default().lines() {
            if !report.findings.iter().any(|it| it.subject == crate::HERE && it.cause == warning) {
                warn_of_setting(&subject, warning, report);
            }
        }

        let conditions = &node.status.conditions;
        if let Some(ready) = conditions.condition("Ready").filter(|it| it.is_false()) {
            report.error("node-not-ready", &subject, ready.message, "run `orlop doctor` there");
        } else if !node.is_ready() {
            let remedy =
                format!("run `orlop doctor` there; if the machine is gone, `kubectl delete node {name}`");
            report.error("node-not-ready", &subject, "it has stopped reporting to the masters", &remedy);
            continue;
        }

        if let Some(disk) = conditions.condition("DiskPressure").filter(|it| it.is_true()) {
            let remedy = "delete files or enlarge the disk; a pod that tolerates the taint \
                          node.kubernetes.io/disk-pressure can delete files in a volume";
            report.error("node-pressure", &subject, disk.message, remedy);
        }
        for (kind, what) in [("MemoryPressure", "memory"), ("PIDPressure", "process IDs")] {
            if conditions.is_condition_true(kind) {
                let remedy = format!(
                    "free some, set limits on its pods, or add nodes; `kubectl describe node {name}` shows what runs there"
                );
                report.error(
                    "node-pressure",
                    &subject,
                    &format!("it is low on {what}, so it evicts pods and accepts no new ones"),
                    &remedy,
                );
            }
        }

        if node.spec.unschedulable && node.annotation("orlop.dev/drained").is_some() {
            let remedy =
                format!("unless that command still runs, run it again, or `kubectl uncordon {name}`");
            report.warning(
                "node-drained",
                &subject,
                "`orlop upgrade` or `orlop cluster apply` has cordoned it",
                &remedy,
            );
        }

        let certificates = node.annotation("orlop.dev/certificates");
        if let Some(Ok(reported)) = certificates.map(serde_json::from_str::<orlop_join::follow::Report>) {
            for (file, it) in &reported.certificates {
                crate::machine::certificate(
                    &format!("certificate {file} of {name}"),
                    it,
                    jiff::Timestamp::now(),
                    report,
                );
            }
        }
    }

    let versions = nodes.iter().filter_map(|node| node.status.node_info.kubelet_version.split_once("orlop-"));
    let versions: BTreeSet<&str> = versions.map(|(_, version)| version).collect();
    if versions.len() > 1 {
        let cause = format!("the nodes run different versions: {}", Vec::from_iter(versions).join(", "));
        report.warning(
            "versions-mixed",
            "the cluster",
            &cause,
            "finish the upgrade: `orlop upgrade`; nodes may be one release apart",
        );
    }
}

/// Returns the agent's port at the node's address, and at its address in the pod network.
fn ports(node: &NodeHealth) -> Option<(SocketAddr, Option<SocketAddr>)> {
    let address: IpAddr = node.addresses("InternalIP").next()?.parse().ok()?;
    let port = node.status.daemon_endpoints.kubelet_endpoint.as_ref()?.port.try_into().ok()?;

    let base = node.spec.pod_cidr.split_once('/').and_then(|(base, _)| base.parse::<Ipv4Addr>().ok());
    Some(((address, port).into(), base.map(|base| (Ipv4Addr::from_bits(base.to_bits() | 1), port).into())))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum PodNetworkFault {
    Blocked,
    LosesLargePackets,
}

async fn pod_network_fault(address: &str) -> Option<PodNetworkFault> {
    match probe(address).await {
        ProbeResult::Silent => Some(PodNetworkFault::Blocked),
        ProbeResult::Open if loses_large_packets(address).await => Some(PodNetworkFault::LosesLargePackets),
        _ => None,
    }
}

/// Probes the nodes that are reported as ready.
pub(crate) async fn examine<'n>(nodes: &'n [NodeHealth], from: VantagePoint, report: &mut Report) {
    let ready = nodes.iter().filter(|node| node.is_ready());
    let all: Vec<_> = ready.filter_map(|node| Some((node, ports(node)?))).collect();
    if all.len() > MAX_PROBED {
        report.not_examined.push(format!("ports and clocks of more than {MAX_PROBED} nodes"));
    }
    let look = async |(node, (own, among_pods)): (&'n NodeHealth, (SocketAddr, Option<SocketAddr>))| {
        // The address of a node behind NAT may belong to an unrelated host here. Its tunnel is checked instead.
        let (probed, ahead) =
            if node.is_behind_nat() { (ProbeResult::Open, None) } else { clock(&own.to_string()).await };
        let inner = match among_pods.filter(|_| from.network.is_some() && probed == ProbeResult::Open) {
            Some(address) => pod_network_fault(&address.to_string()).await,
            None => None,
        };
        (node, own, probed, ahead, inner)
    };
    let seen: Vec<_> =
        futures::stream::iter(all).take(MAX_PROBED).map(look).buffered(CONCURRENT_PROBES).collect().await;
    let mut unread = 0;
    for (node, address, probed, ahead, inner) in seen {
        let name = node.name();
        let subject = format!("node {name}");
        let is_known = report.findings.iter().any(|it| {
            matches!(&*it.code, "master-down" | "master-unresponsive")
                && it.subject == format!("master {name}")
        });
        match ahead {
            Some(ahead) => check_clock(name, ahead, report),
            None => unread += 1,
        }
        match probed {
            _ if is_known => {}
            ProbeResult::Unresponsive => {
                let cause = format!(
                    "{address} accepts connections and does not respond: its process is paused or hangs"
                );
                report.error(
                    "node-unresponsive",
                    &subject,
                    &cause,
                    "resume it (`kill -CONT`), or restart it",
                );
            }
            _ if !from.is_master => {}
            ProbeResult::Open => {}
            ProbeResult::Refused => {
                let cause = format!(
                    "nothing is listening at {address}: its agent has stopped, or a firewall rejects the port"
                );
                report.error("node-down", &subject, &cause, "run `orlop doctor` there");
            }
            ProbeResult::Silent => {
                let cause = format!(
                    "{address} does not respond, although the node is reported as ready: logs and exec fail"
                );
                let remedy = format!(
                    "open TCP {} on all nodes for the masters, or start the worker with --behind-nat, unless its host has just gone down",
                    address.port()
                );
                report.error("port-blocked", &subject, &cause, &remedy);
            }
        }
        if inner == Some(PodNetworkFault::LosesLargePackets) {
            report.error(
                "pod-network-mtu",
                &subject,
                "it receives small packets in the pod network, but large ones are lost, so connections hang",
                "run `orlop doctor --probe` to find the value for --pod-mtu",
            );
        }
        if let (Some(PodNetworkFault::Blocked), Some(network)) = (inner, from.network) {
            let remedy = match network {
                "wireguard" => &format!(
                    "open UDP {WIREGUARD_PORT} between all nodes; workers behind NAT need it only towards the masters, \
                     and a master with a private address needs --node-external-ip"
                ),
                _ if node.is_behind_nat() => {
                    "pods behind NAT need a cluster that was created with --network wireguard"
                }
                "vxlan" => "open UDP 8473 between all nodes",
                _ => {
                    "with --network host-gw, all nodes must be on one layer 2 network that allows pod addresses"
                }
            };
            report.error(
                "pod-network-blocked",
                &subject,
                "the node is ready, but does not respond in the pod network",
                remedy,
            );
        }
    }
    report.mark_examined("ports and clocks of the nodes");
    if unread > 0 {
        report.not_examined.push(format!("the clocks of {unread} nodes that do not respond from here"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::read::decoded;
    use serde_json::json;

    #[test]
    fn unreachable_node_is_reported_without_its_stale_conditions() {
        let conditions =
            json!([{"type": "Ready", "status": "Unknown"}, {"type": "DiskPressure", "status": "True"}]);
        let mut report = Report::default();
        check(
            &[decoded(json!({"metadata": {"name": "w"}, "status": {"conditions": conditions}}))],
            &mut report,
        );
        let [only] = &report.findings[..] else { panic!("{report}") };
        assert!(only.code == "node-not-ready" && only.remedy.contains("kubectl delete node w"));
    }
}

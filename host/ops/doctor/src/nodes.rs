//! The nodes: what they say of themselves, and whether they can be reached.

use crate::Report;
use crate::cluster::{condition, text};
use crate::masters::judge_clock;
use crate::probe::{Knock, clock, knock};
use futures::StreamExt;
use serde_json::Value;
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

/// Nodes that are knocked at, and how many at a time.
const PROBED: usize = 512;
const AT_A_TIME: usize = 128;

/// From where the doctor looks, which says what must be reachable.
#[derive(Clone, Copy)]
pub(crate) struct Standpoint {
    pub(crate) is_master: bool,
    /// The network between pods, where a node runs here and Orlop sees to it.
    pub(crate) network: Option<&'static str>,
}

pub(crate) fn judge(nodes: &[Value], report: &mut Report) {
    for node in nodes {
        let name = text(node, "/metadata/name");
        let subject = format!("node {name}");
        let ready = condition(node, "Ready");
        if ready["status"] == "False" {
            report.error("node-not-ready", &subject, text(ready, "/message"), "run `orlop doctor` there");
        } else if ready["status"] != "True" {
            let remedy =
                format!("run `orlop doctor` there; if the machine is gone, `kubectl delete node {name}`");
            report.error("node-not-ready", &subject, "the masters do not hear of it", &remedy);
            continue;
        }
        for (kind, what) in
            [("DiskPressure", "disk"), ("MemoryPressure", "memory"), ("PIDPressure", "process ids")]
        {
            if condition(node, kind)["status"] == "True" {
                let remedy = format!(
                    "free some, give its pods limits, or add nodes; `kubectl describe node {name}` shows what runs there"
                );
                report.error(
                    "node-pressure",
                    &subject,
                    &format!("it is short of {what}, evicts pods and takes no new ones"),
                    &remedy,
                );
            }
        }
        if node["spec"]["unschedulable"] == true
            && node["metadata"]["annotations"]["orlop.dev/drained"].is_string()
        {
            let remedy =
                format!("unless that command still runs, run it again, or `kubectl uncordon {name}`");
            report.warning(
                "node-drained",
                &subject,
                "`orlop upgrade` or `orlop cluster apply` has cordoned it",
                &remedy,
            );
        }
        if let Ok(said) = serde_json::from_str::<orlop_join::follow::Report>(text(
            node,
            "/metadata/annotations/orlop.dev~1certificates",
        )) {
            for (file, it) in &said.certificates {
                crate::machine::certificate(
                    &format!("certificate {file} of {name}"),
                    it,
                    jiff::Timestamp::now(),
                    report,
                );
            }
        }
    }
    let versions =
        nodes.iter().filter_map(|node| text(node, "/status/nodeInfo/kubeletVersion").split_once("orlop-"));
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

/// The node's own port at its address, and at its address among its pods.
fn ports(node: &Value) -> Option<(SocketAddr, Option<SocketAddr>)> {
    let addresses = node["status"]["addresses"].as_array()?;
    let address: IpAddr =
        text(addresses.iter().find(|it| it["type"] == "InternalIP")?, "/address").parse().ok()?;
    let port = node.pointer("/status/daemonEndpoints/kubeletEndpoint/Port")?.as_u64()?.try_into().ok()?;
    let base =
        text(node, "/spec/podCIDR").split_once('/').and_then(|(base, _)| base.parse::<Ipv4Addr>().ok());
    Some(((address, port).into(), base.map(|base| (Ipv4Addr::from_bits(base.to_bits() | 1), port).into())))
}

/// Knocks at the nodes that count as ready.
pub(crate) async fn examine(nodes: &[Value], from: Standpoint, report: &mut Report) {
    let ready = nodes.iter().filter(|node| condition(node, "Ready")["status"] == "True");
    let all: Vec<_> = ready.filter_map(|node| Some((text(node, "/metadata/name"), ports(node)?))).collect();
    if all.len() > PROBED {
        report.not_examined.push(format!("ports and clocks of more than {PROBED} nodes"));
    }
    let look = async |(name, (own, among_pods)): (_, (SocketAddr, Option<SocketAddr>))| {
        let (knocked, ahead) = clock(&own.to_string()).await;
        let inner = match among_pods.filter(|_| from.network.is_some() && knocked == Knock::Open) {
            Some(address) => Some(knock(&address.to_string()).await),
            None => None,
        };
        (name, own, knocked, ahead, inner)
    };
    let seen: Vec<_> = futures::stream::iter(all).take(PROBED).map(look).buffered(AT_A_TIME).collect().await;
    let mut unread = 0;
    for (name, address, knocked, ahead, inner) in seen {
        let subject = format!("node {name}");
        let is_known = report.findings.iter().any(|it| {
            matches!(&*it.code, "master-down" | "master-unresponsive")
                && it.subject == format!("master {name}")
        });
        match ahead {
            Some(ahead) => judge_clock(name, ahead, report),
            None => unread += 1,
        }
        match knocked {
            _ if is_known => {}
            Knock::Unresponsive => {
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
            Knock::Open => {}
            Knock::Refused => {
                let cause = format!(
                    "nobody listens at {address}: its agent has stopped, or a firewall rejects the port"
                );
                report.error("node-down", &subject, &cause, "run `orlop doctor` there");
            }
            Knock::Silent => {
                let cause =
                    format!("{address} gives no answer, though the node counts as ready: logs and exec fail");
                let remedy = format!(
                    "open TCP {} of all nodes for the masters, unless the machine has just gone off",
                    address.port()
                );
                report.error("port-blocked", &subject, &cause, &remedy);
            }
        }
        if let (Some(Knock::Silent), Some(network)) = (inner, from.network) {
            let remedy = match network {
                "vxlan" => "open UDP 8473 between all nodes",
                _ => "with --network host-gw all nodes must be on one link that passes the addresses of pods",
            };
            report.error(
                "pod-network-blocked",
                &subject,
                "the node answers at its own address, and not in the network of pods",
                remedy,
            );
        }
    }
    report.looked_at("ports and clocks of the nodes");
    if unread > 0 {
        report.not_examined.push(format!("the clocks of {unread} nodes that do not answer here"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_silent_node_is_named_without_its_old_complaints() {
        let conditions =
            json!([{"type": "Ready", "status": "Unknown"}, {"type": "DiskPressure", "status": "True"}]);
        let mut report = Report::default();
        judge(&[json!({"metadata": {"name": "w"}, "status": {"conditions": conditions}})], &mut report);
        let [only] = &report.findings[..] else { panic!("{report}") };
        assert!(only.code == "node-not-ready" && only.remedy.contains("kubectl delete node w"));
    }
}

//! Checks pod address ranges, WireGuard, and the tunnels of workers behind NAT.

use crate::Report;
use crate::nodes::{CONCURRENT_PROBES, MAX_PROBED};
use crate::views::NodeHealth;
use futures::StreamExt;
use jiff::{SignedDuration, Timestamp};
use orlop_apimachinery::node_network::WIREGUARD_READY;
use orlop_client::{ApiError, HttpsClient};
use orlop_types::orlop::{ClusterCidr, ClusterCidrPhase};
use orlop_types::prelude::*;

/// A new node gets its pod CIDR well within this time.
const ALLOCATION_TIME: SignedDuration = SignedDuration::from_secs(10);

fn ready(nodes: &[NodeHealth]) -> impl Iterator<Item = &NodeHealth> {
    nodes.iter().filter(|node| node.is_ready())
}

pub(crate) fn check(nodes: &[NodeHealth], mode: &str, now: Timestamp, report: &mut Report) {
    for node in ready(nodes) {
        let subject = format!("node {}", node.name());
        let is_new = node.creation_timestamp().is_some_and(|at| now.duration_since(at) < ALLOCATION_TIME);
        if node.spec.pod_cidr.is_empty() && !is_new && mode != "none" {
            report.error(
                "pod-cidr-missing",
                &subject,
                "it has no pod CIDR, so its pods cannot start: the cluster's ranges are exhausted, or the controllers do not run",
                "create a ClusterCIDR object to add a range, or delete the Nodes of hosts that are gone",
            );
        }

        if let Some(wireguard) = node.status.conditions.condition(WIREGUARD_READY).filter(|it| it.is_false())
        {
            let (code, remedy) = match wireguard.reason {
                "PeerUnreachable" => (
                    "wireguard-peer-unreachable",
                    "open that port; if a worker behind NAT cannot reach the address, start the peer with --node-external-ip",
                ),
                _ => ("wireguard-failed", "fix the cause on that host; the node retries by itself"),
            };
            report.error(code, &subject, wireguard.message, remedy);
        }
    }
}

pub(crate) fn cluster_cidrs(all: &[ClusterCidr], report: &mut Report) {
    for range in all.iter().filter(|range| range.status.phase == Some(ClusterCidrPhase::Rejected)) {
        report.warning(
            "cluster-cidr-rejected",
            &format!("clustercidr {}", range.name()),
            &range.status.message,
            "delete it, and create one with an unused range",
        );
    }
}

/// Sends a request to each worker behind NAT, through the master that `client` uses.
pub(crate) async fn tunnels(client: &HttpsClient, nodes: &[NodeHealth], report: &mut Report) {
    let names = ready(nodes).filter(|node| node.is_behind_nat()).map(|node| node.name());
    let probe = async |name| {
        (
            name,
            client
                .raw(http::Method::GET, &format!("/api/v1/nodes/{name}/proxy/healthz"), bytes::Bytes::new())
                .await,
        )
    };
    let results: Vec<_> =
        futures::stream::iter(names).take(MAX_PROBED).map(probe).buffered(CONCURRENT_PROBES).collect().await;
    for (name, result) in results {
        match result {
            Ok(_) => {}
            Err(ApiError::Status(status)) if status.code == 503 => report.error(
                "tunnel-down",
                &format!("node {name}"),
                &format!("logs and exec fail: {}", status.message),
                "let the worker reach the API port of every master; its log says why the tunnel cannot be opened",
            ),
            Err(error) => report.not_examined.push(format!("the tunnel of {name}: {error}")),
        }
    }
}

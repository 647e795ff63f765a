//! Checks pod address ranges, WireGuard, and the tunnels of workers behind NAT.

use crate::Report;
use crate::cluster::condition;
use crate::nodes::{CONCURRENT_PROBES, MAX_PROBED};
use futures::StreamExt;
use jiff::{SignedDuration, Timestamp};
use orlop_apimachinery::cluster_cidr::REJECTED;
use orlop_apimachinery::json::pointer::text;
use orlop_apimachinery::node_network::{BEHIND_NAT, WIREGUARD_READY};
use orlop_client::{ApiError, HttpsClient};
use serde_json::Value;

/// A new node gets its pod CIDR well within this time.
const ALLOCATION_TIME: SignedDuration = SignedDuration::from_secs(10);

pub(crate) fn is_behind_nat(node: &Value) -> bool {
    node["metadata"]["labels"][BEHIND_NAT].is_string()
}

fn ready(nodes: &[Value]) -> impl Iterator<Item = &Value> {
    nodes.iter().filter(|node| condition(node, "Ready")["status"] == "True")
}

pub(crate) fn check(nodes: &[Value], mode: &str, now: Timestamp, report: &mut Report) {
    for node in ready(nodes) {
        let subject = format!("node {}", text(node, "/metadata/name"));
        let is_new = text(node, "/metadata/creationTimestamp")
            .parse()
            .is_ok_and(|at| now.duration_since(at) < ALLOCATION_TIME);
        if text(node, "/spec/podCIDR").is_empty() && !is_new && mode != "none" {
            report.error(
                "pod-cidr-missing",
                &subject,
                "it has no pod CIDR, so its pods cannot start: the cluster's ranges are exhausted, or the controllers do not run",
                "create a ClusterCIDR object to add a range, or delete the Nodes of hosts that are gone",
            );
        }
        let wireguard = condition(node, WIREGUARD_READY);
        if wireguard["status"] == "False" {
            let (code, remedy) = match text(wireguard, "/reason") {
                "PeerUnreachable" => (
                    "wireguard-peer-unreachable",
                    "open that port; if a worker behind NAT cannot reach the address, start the peer with --node-external-ip",
                ),
                _ => ("wireguard-failed", "fix the cause on that host; the node retries by itself"),
            };
            report.error(code, &subject, text(wireguard, "/message"), remedy);
        }
    }
}

pub(crate) fn cluster_cidrs(all: &[Value], report: &mut Report) {
    for range in all.iter().filter(|range| range["status"]["phase"] == REJECTED) {
        report.warning(
            "cluster-cidr-rejected",
            &format!("clustercidr {}", text(range, "/metadata/name")),
            text(range, "/status/message"),
            "delete it, and create one with an unused range",
        );
    }
}

/// Sends a request to each worker behind NAT, through the master that `client` uses.
pub(crate) async fn tunnels(client: &HttpsClient, nodes: &[Value], report: &mut Report) {
    let names = ready(nodes).filter(|node| is_behind_nat(node)).map(|node| text(node, "/metadata/name"));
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

//! Runs the checks in the probe's pods, and turns their results into findings.
//!
//! `runtime/shim/src/probe.rs` describes the program in the pods.

use super::startup::ProbePod;
use super::{CONCURRENT_NODES, CONTAINER, ExecRequest, ExecResult, PORT, VOLUME_PATH};
use crate::Report;
use bytes::Bytes;
use futures::StreamExt;
use http::Method;
use orlop_apimachinery::ErrorChain;
use orlop_client::{Api, ApiError, HttpsClient};
use orlop_types::core::v1::Service;
use orlop_types::prelude::*;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// How many other nodes a pod tests. Packets travel in both directions, so this covers all pairs of 33 nodes.
const MAX_PEERS: usize = 16;
/// Longer than the retries of a check, including the timeouts of a DNS query.
const EXEC_TIMEOUT: Duration = Duration::from_secs(90);

/// The result or the error message that the program printed for a check.
type Outcome = Result<String, String>;

#[derive(Debug, thiserror::Error)]
enum ExecError {
    #[error("exec fails")]
    Failed(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error("exec does not finish within {} s", EXEC_TIMEOUT.as_secs())]
    Timeout,
    #[error("exec returns unexpected output: {0:?}")]
    Output(String),
}

pub(super) async fn run(
    client: &HttpsClient,
    namespace: &str,
    pods: &[ProbePod],
    exec: &impl AsyncFn(ExecRequest) -> ExecResult,
    report: &mut Report,
) -> Result<(), ApiError> {
    let api = Api::<Service>::namespaced(client, "default").get("kubernetes").await?;
    let api =
        api.spec().cluster_ip.as_ref().and_then(|ip| ip.parse().ok()).map(|ip| SocketAddr::new(ip, 443));

    let nodes = pods.iter().enumerate().map(async |(index, pod)| {
        let peers: Vec<_> = pods[index + 1..].iter().chain(&pods[..index]).take(MAX_PEERS).collect();
        let mut node = NodeProbe { namespace, pod, exec, report: Report::default() };

        if let Err(error) = node.run_checks(&peers, api).await {
            let remedy = "check the node's log, and that any proxy in front of the API supports WebSockets; \
                          the node's other checks depend on exec";
            node.fail("probe-exec", &ErrorChain(&error).to_string(), remedy);
        }
        node.logs(client).await;
        node.report.findings
    });
    report.findings.extend(futures::stream::iter(nodes).buffered(CONCURRENT_NODES).concat().await);

    describe_coverage(pods.len(), report);
    Ok(())
}

fn describe_coverage(nodes: usize, report: &mut Report) {
    let checks = "exec, logs, a volume, DNS and Services";
    match nodes {
        0 => {}
        1 => {
            report.mark_examined(&format!("a pod on 1 node ({checks})"));
            report
                .not_examined
                .push("pod traffic between nodes, because only one node was probed".to_owned());
        }
        _ => report.mark_examined(&format!("pods on {nodes} nodes (large packets, {checks})")),
    }

    if nodes > 2 * MAX_PEERS + 1 {
        let reason =
            format!("packets between all pairs of nodes; each was tested with {} others", 2 * MAX_PEERS);
        report.not_examined.push(reason);
    }
}

struct NodeProbe<'a, E> {
    namespace: &'a str,
    pod: &'a ProbePod,
    exec: &'a E,
    report: Report,
}

impl<E: AsyncFn(ExecRequest) -> ExecResult> NodeProbe<'_, E> {
    fn fail(&mut self, code: &str, cause: &str, remedy: &str) {
        self.report.error(code, &format!("node {}", self.pod.node), cause, remedy);
    }

    async fn run_checks(&mut self, peers: &[&ProbePod], api: Option<SocketAddr>) -> Result<(), ExecError> {
        self.volume().await?;
        let reachable = self.packets(peers).await?;

        // A Service with an unreachable endpoint would fail through no fault of the proxy.
        self.services(reachable.unwrap_or(self.pod), api).await?;
        self.dns().await
    }

    /// Returns one outcome for each check.
    async fn execute(&self, checks: Vec<String>) -> Result<Vec<Outcome>, ExecError> {
        let count = checks.len();
        if count == 0 {
            return Ok(Vec::new());
        }

        let request = ExecRequest {
            namespace: self.namespace.to_owned(),
            pod: self.pod.name.clone(),
            container: CONTAINER,
            command: ["/probe", "--probe"].map(String::from).into_iter().chain(checks).collect(),
        };
        let output = tokio::time::timeout(EXEC_TIMEOUT, (self.exec)(request)).await;
        let output = output.map_err(|_| ExecError::Timeout)?.map_err(ExecError::Failed)?;

        let outcomes = output.lines().map(|line| match line.split_once(' ')? {
            ("ok", result) => Some(Ok(result.to_owned())),
            ("error", message) => Some(Err(message.to_owned())),
            _ => None,
        });
        let outcomes: Option<Vec<_>> = outcomes.collect();
        outcomes.filter(|outcomes| outcomes.len() == count).ok_or(ExecError::Output(output))
    }

    async fn volume(&mut self) -> Result<(), ExecError> {
        if let Some(Err(error)) = self.execute(vec![format!("write={VOLUME_PATH}")]).await?.pop() {
            let remedy = "check the disk of the node's --local-path-dir";
            self.fail("probe-volume", &format!("a pod cannot write to its volume: {error}"), remedy);
        }
        Ok(())
    }

    /// Returns a peer that is reachable at all its addresses.
    async fn packets<'p>(&mut self, peers: &[&'p ProbePod]) -> Result<Option<&'p ProbePod>, ExecError> {
        let targets: Vec<_> =
            peers.iter().flat_map(|peer| peer.pod_ips.iter().map(|ip| (&peer.node, *ip))).collect();
        let checks = targets.iter().map(|(_, ip)| format!("packets={}", SocketAddr::new(*ip, PORT)));
        let outcomes = self.execute(checks.collect()).await?;

        let mut reachable = peers.to_vec();
        let mut errors = Vec::new();
        let mut limits = Vec::new();
        for ((node, ip), outcome) in targets.into_iter().zip(outcomes) {
            match outcome {
                Ok(result) => match result.split(' ').map(str::parse::<u32>).collect::<Vec<_>>()[..] {
                    [Ok(largest), Ok(mtu)] if largest < mtu => limits.push((largest, mtu, node.as_str())),
                    [Ok(_), Ok(_)] => {}
                    _ => return Err(ExecError::Output(result)),
                },
                Err(error) => {
                    reachable.retain(|peer| peer.node != *node);
                    errors.push(format!("{node} ({ip}: {error})"));
                }
            }
        }

        if !errors.is_empty() {
            let remedy = "let the firewalls of these nodes forward pod traffic, and open the pod network's port \
                          between them: UDP 8473 for vxlan, UDP 8474 for wireguard";
            self.fail(
                "probe-network",
                &format!("its pods cannot reach those on {}", errors.join(", ")),
                remedy,
            );
        }
        if let Some((largest, mtu, _)) = limits.iter().min() {
            let mut nodes: Vec<_> = limits.iter().map(|(.., node)| *node).collect();
            nodes.dedup();

            let cause = format!(
                "its pods have an MTU of {mtu}, but packets of more than {largest} bytes are lost to or from {}",
                nodes.join(", ")
            );
            let remedy = format!(
                "restart all nodes with --pod-mtu {largest}, or set that MTU in your CNI plugin; then recreate the pods. \
                 If the hosts' own connections hang too, lower the MTU of their interfaces by {} instead",
                mtu - largest
            );
            self.fail("probe-mtu", &cause, &remedy);
        }
        Ok(reachable.first().copied())
    }

    async fn services(&mut self, endpoint: &ProbePod, api: Option<SocketAddr>) -> Result<(), ExecError> {
        // With another CNI plugin, a pod may lack one of the cluster's IP families.
        let has_family =
            |pod: &ProbePod, ip: &IpAddr| pod.pod_ips.iter().any(|it| it.is_ipv4() == ip.is_ipv4());
        let ips =
            endpoint.cluster_ips.iter().filter(|ip| has_family(self.pod, ip) && has_family(endpoint, ip));
        let addresses: Vec<_> = ips.map(|ip| SocketAddr::new(*ip, PORT)).chain(api).collect();
        let outcomes = self.execute(addresses.iter().map(|it| format!("connect={it}")).collect()).await?;

        for (address, outcome) in addresses.into_iter().zip(outcomes) {
            let Err(error) = outcome else { continue };

            if Some(address) == api {
                let cause = format!("its pods cannot reach the API at {address}: {error}");
                let remedy = "check the node's proxy, and open the masters' API port for pods";
                self.fail("probe-api", &cause, remedy);
            } else {
                let node = &endpoint.node;
                let cause =
                    format!("its pods cannot reach the Service {address} of a pod on {node}: {error}");
                let remedy = "check the node's log for errors of the proxy, its firewall, and --disable";
                self.fail("probe-service", &cause, remedy);
            }
        }
        Ok(())
    }

    async fn dns(&mut self) -> Result<(), ExecError> {
        let pod = self.pod;
        let is_expected = |ip: &str| ip.parse().is_ok_and(|ip| pod.cluster_ips.contains(&ip));

        let cause = match self.execute(vec![format!("resolve={}", pod.name)]).await?.pop() {
            Some(Err(error)) => format!("its pods cannot resolve the name of a Service: {error}"),
            Some(Ok(ips)) if !ips.split(' ').all(is_expected) => {
                format!("its pods resolve the name of a Service to {ips}, which is not its cluster IP")
            }
            _ => return Ok(()),
        };
        self.fail(
            "probe-dns",
            &cause,
            "check --cluster-dns, and that the node's firewall accepts DNS queries from pods",
        );
        Ok(())
    }

    async fn logs(&mut self, client: &HttpsClient) {
        let path =
            format!("/api/v1/namespaces/{}/pods/{}/log?container={CONTAINER}", self.namespace, self.pod.name);

        let cause = match client.raw(Method::GET, &path, Bytes::new()).await {
            Ok(log) if log.starts_with(b"listening") => return,
            Ok(_) => "a pod's log lacks its output".to_owned(),
            Err(error) => format!("cannot read a pod's log: {error}"),
        };
        self.fail("probe-logs", &cause, "check the node's log, and the disk of its --container-log-root");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(index: u8) -> ProbePod {
        ProbePod {
            name: format!("probe-{index}"),
            node: format!("node-{index}"),
            pod_ips: vec![[10, 244, index, 2].into()],
            cluster_ips: vec![[10, 96, 1, index].into()],
        }
    }

    /// Returns the codes of node 0's findings if the checks that start with `broken` print `line`.
    async fn codes(broken: &str, line: &str) -> Result<Vec<String>, ExecError> {
        let exec = async |request: ExecRequest| -> ExecResult {
            let lines = request.command[2..].iter().map(|check| match check.split('=').next() {
                _ if check.starts_with(broken) => line,
                Some("packets") => "ok 1450 1450\n",
                Some("resolve") => "ok 10.96.1.0\n",
                _ => "ok \n",
            });
            Ok(lines.collect())
        };

        let own = pod(0);
        let mut node = NodeProbe { namespace: "probe", pod: &own, exec: &exec, report: Report::default() };
        node.run_checks(&[&pod(1), &pod(2)], "10.96.0.1:443".parse().ok()).await?;
        Ok(node.report.findings.into_iter().map(|finding| finding.code).collect())
    }

    #[test]
    fn untested_traffic_between_nodes_is_listed() {
        for (nodes, omissions) in [(1, 1), (2, 0), (33, 0), (34, 1)] {
            let mut report = Report::default();
            describe_coverage(nodes, &mut report);
            assert_eq!(report.not_examined.len(), omissions, "{nodes}");
        }
    }

    #[tokio::test]
    async fn each_failure_has_its_own_finding() {
        for (broken, line, code) in [
            ("write", "error Read-only file system\n", "probe-volume"),
            ("packets", "error timed out\n", "probe-network"),
            ("packets=10.244.2", "ok 1400 1450\n", "probe-mtu"),
            ("connect=10.96.1.1", "error timed out\n", "probe-service"),
            ("connect=10.96.0.1", "error timed out\n", "probe-api"),
            ("resolve", "error Name or service not known\n", "probe-dns"),
            ("resolve", "ok 192.0.2.1\n", "probe-dns"),
        ] {
            assert_eq!(codes(broken, line).await.unwrap(), [code], "{broken}");
        }
    }

    #[tokio::test]
    async fn missing_or_invalid_output_is_not_a_success() {
        for line in ["", "ok 1450\n", "ok a b\n", "usage: probe\n"] {
            assert!(matches!(codes("packets=10.244.2", line).await, Err(ExecError::Output(_))), "{line}");
        }
    }
}

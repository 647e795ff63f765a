//! Checks that the name servers of `--cluster-dns` respond.

use crate::{Report, Severity};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use tokio::net::UdpSocket;

/// A query for the address of `localhost`, which a server answers or refuses without its upstream servers.
const QUERY: &[u8] = b"or\x01\0\0\x01\0\0\0\0\0\0\x09localhost\0\0\x01\0\x01";
const ATTEMPTS: usize = 3;
const TIMEOUT: Duration = Duration::from_secs(1);

async fn query(server: SocketAddr) -> std::io::Result<()> {
    let any: IpAddr =
        if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(server).await?;

    socket.send(QUERY).await?;
    socket.recv(&mut [0; 512]).await.map(drop)
}

async fn responds(server: IpAddr) -> bool {
    for _ in 0..ATTEMPTS {
        if let Ok(Ok(())) = tokio::time::timeout(TIMEOUT, query(SocketAddr::new(server, 53))).await {
            return true;
        }
    }
    false
}

/// `servers` is the cluster's `--cluster-dns`. Only a node reaches the addresses of Services.
pub(crate) async fn examine(servers: &str, is_node: bool, report: &mut Report) {
    let servers: Vec<IpAddr> = servers.split(',').filter_map(|server| server.parse().ok()).collect();
    if servers.is_empty() {
        return;
    }
    if !is_node {
        report.not_examined.push("the name servers of --cluster-dns; run this on a master".to_owned());
        return;
    }

    let responses = futures::future::join_all(servers.iter().copied().map(responds)).await;
    let severity = if responses.contains(&true) { Severity::Warning } else { Severity::Error };
    for (server, _) in servers.iter().zip(responses).filter(|(_, has_responded)| !has_responded) {
        report.add(
            severity,
            "dns-unreachable",
            &format!("name server {server}"),
            "--cluster-dns sends the queries of pods there, and it does not respond",
            "run a DNS server at that address, or start all nodes with --cluster-dns builtin",
        );
    }
    report.mark_examined("the name servers of --cluster-dns");
}

//! Keeps a tunnel open from a worker behind NAT to every master, because a request for the node can arrive at any of them.

use super::Tasks;
use super::settings::{ClusterSettings, NodeSettings};
use anyhow::{Context, Result};
use orlop_apimachinery::node_network::TUNNEL_PATH;
use orlop_client::https::ServerAddress;
use orlop_network::Mode;
use orlop_pki::NodeKeys;
use orlop_polling::backoff;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_rustls::TlsConnector;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const FIRST_BACKOFF: Duration = Duration::from_millis(250);
const MAX_BACKOFF: Duration = Duration::from_secs(8);
/// The number of consecutive failures that is logged. Fewer are normal while a master restarts.
const WARN_AFTER: u32 = 4;

/// The addresses at which the worker may find a master.
#[derive(Default)]
pub(super) struct Masters {
    /// The masters' own addresses.
    pub(super) current: Vec<ServerAddress>,
    /// Former masters and `--server`, which can be the only reachable address of a master behind a forwarded port.
    pub(super) other: Vec<ServerAddress>,
}

pub(super) fn of_worker(
    mut masters: watch::Receiver<Masters>,
    keys: Arc<NodeKeys>,
    settings: &NodeSettings,
    cluster: &ClusterSettings,
    tasks: &Tasks,
) {
    if matches!(cluster.network, Mode::Vxlan | Mode::HostGw) {
        tracing::warn!(
            network = %cluster.network,
            "this pod network does not work across NAT; only a cluster with --network wireguard connects this node's pods to others"
        );
    }
    let (address, all) = (settings.ip, tasks.clone());
    tasks.spawn(async move {
        let mut running = BTreeMap::new();
        while masters.changed().await.is_ok() {
            let mut previous = std::mem::take(&mut running);
            let known = masters.borrow();
            for server in known.current.iter().chain(&known.other) {
                let start = || {
                    let (stop, tunnel) = (
                        all.cancel.child_token(),
                        keep(server.clone(), keys.clone(), address, masters.clone()),
                    );
                    all.track(stop.clone().run_until_cancelled_owned(tunnel));
                    stop.drop_guard()
                };
                running
                    .entry(server.clone())
                    .or_insert_with(|| previous.remove(server).unwrap_or_else(start));
            }
        }
    });
}

async fn keep(
    server: ServerAddress,
    keys: Arc<NodeKeys>,
    address: IpAddr,
    mut masters: watch::Receiver<Masters>,
) {
    let mut failures = 0u32;
    loop {
        let opened = tokio::time::timeout(CONNECT_TIMEOUT, open(&server, &keys, address)).await;
        match opened.context("no response; a firewall may drop the port").flatten() {
            Ok(serving) => {
                failures = 0;
                tracing::info!(%server, "opened a tunnel to a master");
                let error = serving.await.err().map(|error| error.to_string());
                tracing::info!(%server, error, "the tunnel to a master closed; reconnecting");
            }
            Err(error) => {
                failures = failures.saturating_add(1);
                if failures == WARN_AFTER && masters.borrow().current.contains(&server) {
                    tracing::warn!(%server, error = format!("{error:#}"), "cannot open a tunnel to a master; retrying");
                }
            }
        }
        let pause =
            backoff::delay(FIRST_BACKOFF, MAX_BACKOFF, failures).mul_f64(rand::random_range(0.5..1.0));
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            // This master may have returned.
            Ok(()) = masters.changed() => failures = 0,
        }
    }
}

/// Opens a tunnel, and returns the future that serves it.
async fn open(
    server: &ServerAddress,
    keys: &NodeKeys,
    address: IpAddr,
) -> Result<impl Future<Output = std::io::Result<()>> + use<>> {
    // Only masters have this name in their certificates.
    const NAME: &str = "kubernetes.default.svc";
    let mut tls = Arc::unwrap_or_clone(keys.client_config()?);
    tls.alpn_protocols = vec![b"http/1.1".to_vec()];
    let stream = TcpStream::connect((server.host(), server.port())).await?;
    stream.set_nodelay(true)?;
    let stream = TlsConnector::from(Arc::new(tls)).connect(NAME.try_into()?, stream).await?;
    Ok(orlop_tunnel::serve(orlop_tunnel::request(stream, NAME, TUNNEL_PATH).await?, address))
}

//! A test cluster: masters that share an in-memory store, each behind a TCP proxy that can be cut.

use orlop_apimachinery::UserInfo;
use orlop_apiserver::{ApiServer, Config, Parts};
use orlop_client::{ApiClient, HttpsClient, HttpsConfig};
use orlop_pki::{Names, Pki};
use orlop_store::{MemoryStore, Store};
pub(crate) use orlop_types::resources::CONFIG_MAPS;
use serde_json::{Value, json};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub(crate) const LOCAL: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

pub(crate) fn config_map(name: &str, value: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"k": value}})
}

/// Creates certificates for all local endpoints.
pub(crate) fn pki(directory: &tempfile::TempDir) -> Pki {
    let service_ip = Config::default().service_network.first();
    let names = Names {
        aliases: Vec::new(),
        node_name: "n1".into(),
        cluster_domain: "cluster.local".into(),
        addresses: vec![LOCAL],
        service_ip,
    };
    Pki::load_or_create(directory.path(), &names).unwrap()
}

/// Returns the settings of a client for these servers, read from a kubeconfig.
pub(crate) fn settings(pki: &Pki, servers: &[SocketAddr]) -> HttpsConfig {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("config");
    pki.write_kubeconfig(&path, &format!("https://{}", servers[0])).unwrap();
    let mut config = HttpsConfig::from_kubeconfig(&path, None, "test/1").unwrap();
    config.servers = servers.iter().map(|address| address.to_string().parse().unwrap()).collect();
    config.retry_timeout = std::time::Duration::from_secs(30);
    config
}

/// A TCP proxy between the client and a master.
pub(crate) struct Gate {
    pub(crate) address: SocketAddr,
    cancel: CancellationToken,
    silent: watch::Sender<bool>,
    open: Arc<AtomicUsize>,
}

impl Gate {
    async fn new(to: SocketAddr) -> Self {
        let listener = TcpListener::bind((LOCAL, 0)).await.unwrap();
        let gate = Self {
            address: listener.local_addr().unwrap(),
            cancel: CancellationToken::new(),
            silent: watch::channel(false).0,
            open: Arc::default(),
        };
        let (cancel, silent, open) = (gate.cancel.clone(), gate.silent.subscribe(), gate.open.clone());
        tokio::spawn(gate.cancel.clone().run_until_cancelled_owned(async move {
            loop {
                let (client, _) = listener.accept().await.unwrap();
                let (silent, open) = (silent.clone(), open.clone());
                tokio::spawn(cancel.clone().run_until_cancelled_owned(async move {
                    let Ok(master) = TcpStream::connect(to).await else { return };
                    let _open = Open::new(open);
                    let (client, master) = (client.into_split(), master.into_split());
                    tokio::select! {
                        () = pump(client.0, master.1, silent.clone()) => {}
                        () = pump(master.0, client.1, silent) => {}
                    }
                }));
            }
        }));
        gate
    }

    /// Whether a client is connected through it.
    pub(crate) fn is_used(&self) -> bool {
        self.open.load(Ordering::Relaxed) > 0
    }

    /// Simulates killing the master's process.
    pub(crate) fn kill(&self) {
        self.cancel.cancel();
    }

    /// Simulates a network partition that drops all packets.
    pub(crate) fn silence(&self) {
        self.silent.send_replace(true);
    }
}

/// One of the connections that are open.
struct Open(Arc<AtomicUsize>);

impl Open {
    fn new(count: Arc<AtomicUsize>) -> Self {
        count.fetch_add(1, Ordering::Relaxed);
        Self(count)
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

async fn pump(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, mut silent: watch::Receiver<bool>) {
    let mut buffer = vec![0; 16 << 10];
    while let Ok(length @ 1..) = from.read(&mut buffer).await {
        if silent.wait_for(|silent| !silent).await.is_err() || to.write_all(&buffer[..length]).await.is_err()
        {
            return;
        }
    }
}

/// Masters over one store.
pub(crate) struct Cluster {
    pub(crate) pki: Pki,
    pub(crate) gates: Vec<Gate>,
    servers: Vec<ApiServer>,
    cancel: CancellationToken,
    _directory: tempfile::TempDir,
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.cancel.cancel();
        self.gates.iter().for_each(Gate::kill);
    }
}

impl Cluster {
    pub(crate) async fn start(masters: usize) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let pki = pki(&directory);
        let (tracker, cancel) = (TaskTracker::new(), CancellationToken::new());
        let store = MemoryStore::new(tracker.clone(), cancel.clone());
        let (mut gates, mut servers) = (Vec::new(), Vec::new());
        for _ in 0..masters {
            let listener = TcpListener::bind((LOCAL, 0)).await.unwrap();
            let address = listener.local_addr().unwrap();
            let config =
                Config { advertise_address: LOCAL, secure_port: address.port(), ..Config::default() };
            let parts = Parts {
                store: store.clone() as Arc<dyn Store>,
                tokens: pki.token_issuer(&config.service_account_issuer, &config.api_audiences).unwrap(),
                clients: pki.clients(),
                front_proxy: pki.front_proxy(),
                nodes: None,
                authorizer: None,
                tracker: tracker.clone(),
                cancel: cancel.clone(),
            };
            let server = ApiServer::start(config, parts).await.unwrap();
            tracker.spawn(server.serve_task(listener, pki.server_config().unwrap()));
            gates.push(Gate::new(address).await);
            servers.push(server);
        }
        Self { pki, gates, servers, cancel, _directory: directory }
    }

    pub(crate) fn loopback(&self) -> Arc<dyn ApiClient> {
        self.servers[0].loopback(UserInfo::master("test"))
    }

    /// Returns a client that is configured with all masters.
    pub(crate) fn https(&self) -> HttpsClient {
        self.https_as("test/1")
    }

    pub(crate) fn https_as(&self, user_agent: &str) -> HttpsClient {
        let gates: Vec<SocketAddr> = self.gates.iter().map(|gate| gate.address).collect();
        let mut config = settings(&self.pki, &gates);
        config.user_agent = user_agent.to_owned();
        HttpsClient::new(config).unwrap()
    }

    /// The master that the only client uses.
    pub(crate) fn used(&self) -> &Gate {
        self.gates.iter().find(|gate| gate.is_used()).unwrap()
    }
}

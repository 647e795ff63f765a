//! Test servers: Orlop's store behind the etcd API, and etcd itself. Each has its own loopback address.

use crate::wire::{self, method};
use crate::{Cluster, EtcdStore, Server};
use orlop_grpc::{Client, Endpoint, Status};
use orlop_pki::{Names, Pki};
use orlop_raft::{Options, RaftStore};
use prost::Message;
use rustls::ClientConfig;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tempfile::TempDir;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

/// An in-memory directory with a cluster's keys, and the address that the keys are valid for.
pub(crate) struct Site {
    pub(crate) directory: TempDir,
    pki: Pki,
    address: Ipv4Addr,
    cancel: CancellationToken,
    _stop: DropGuard,
}

impl Site {
    fn new() -> Self {
        let directory = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
        let address =
            Ipv4Addr::new(127, rand::random_range(1..255), rand::random(), rand::random_range(1..255));
        let names = Names {
            aliases: Vec::new(),
            node_name: "a".into(),
            addresses: vec![address.into()],
            service_ip: address.into(),
            cluster_domain: "test".into(),
        };
        let (pki, cancel) =
            (Pki::load_or_create(&directory.path().join("pki"), &names).unwrap(), CancellationToken::new());
        Self { directory, pki, address, _stop: cancel.clone().drop_guard(), cancel }
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub(crate) fn url(&self, member: usize) -> String {
        format!("https://{}:{}", self.address, 2379 + 2 * member)
    }

    fn tls(&self) -> Arc<ClientConfig> {
        orlop_pki::mutual(&self.pki.ca.certificate, &self.pki.leaves.admin).unwrap()
    }

    pub(crate) fn client(&self) -> Client {
        Client::of(Endpoint::remote(&self.url(0), Some(&self.tls())).unwrap())
    }

    /// Opens the server as a store, once it responds.
    pub(crate) async fn store(&self, members: usize) -> EtcdStore {
        let urls: Vec<_> = (0..members).map(|member| self.url(member)).collect();
        let (cluster, started_at) = (Cluster::new(&urls, Some(&self.tls())).unwrap(), Instant::now());
        loop {
            match EtcdStore::open(cluster.clone(), "/prefix/", TaskTracker::new(), self.cancel.clone()).await
            {
                Ok(store) => return store,
                Err(error) => {
                    assert!(started_at.elapsed() < TIMEOUT, "{error}: {:?}", cluster.last_error().borrow())
                }
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

pub(crate) async fn call<A: Message + Default>(
    client: &Client,
    method: &str,
    request: &impl Message,
) -> Result<A, Status> {
    client.call(method, request, TIMEOUT).await
}

/// Returns the revision.
pub(crate) async fn put(client: &Client, key: &str, value: impl Into<bytes::Bytes>) -> i64 {
    let request = wire::PutRequest { key: key.to_owned().into(), value: value.into(), ..Default::default() };
    call::<wire::PutResponse>(client, method::PUT, &request).await.unwrap().header.unwrap().revision
}

/// Starts Orlop's store at revision 1, where etcd starts.
pub(crate) async fn orlop(options: Options) -> Site {
    let (site, tracker) = (Site::new(), TaskTracker::new());
    let options = Options { name: "a".into(), client_url: site.url(0), min_free_bytes: 0, ..options };
    let store =
        RaftStore::open(&site.file("store"), options, tracker.clone(), site.cancel.clone()).await.unwrap();
    let nothing = [
        orlop_store::Op::Put { key: "k".into(), value: "".into() },
        orlop_store::Op::Delete { key: "k".into() },
    ];
    orlop_store::Store::txn(&*store, orlop_store::Txn::of(nothing)).await.unwrap();
    let listener = tokio::net::TcpListener::bind((site.address, 2379)).await.unwrap();
    let server = Server { store, clients: site.pki.clients(), tracker, cancel: site.cancel.clone() };
    tokio::spawn(server.serve(listener, site.pki.server_config().unwrap()));
    site
}

pub(crate) struct Etcd {
    pub(crate) site: Site,
    pub(crate) members: Vec<Child>,
}

impl Etcd {
    pub(crate) async fn start(members: usize) -> Self {
        let mut etcd = Self { site: Site::new(), members: Vec::new() };
        etcd.members = (0..members).map(|member| etcd.spawn(member, members)).collect();
        etcd.site.store(members).await;
        etcd
    }

    pub(crate) fn spawn(&self, member: usize, members: usize) -> Child {
        let site = &self.site;
        let peer = |member: usize| format!("http://{}:{}", site.address, 2380 + 2 * member);
        let all: Vec<_> = (0..members).map(|member| format!("{member}={}", peer(member))).collect();
        let mut command = Command::new("etcd");
        command.current_dir(site.directory.path()).args([
            "--name",
            &member.to_string(),
            "--initial-cluster",
            &all.join(","),
        ]);
        command.args(["--listen-peer-urls", &peer(member), "--initial-advertise-peer-urls", &peer(member)]);
        command.args([
            "--listen-client-urls",
            &site.url(member),
            "--advertise-client-urls",
            &site.url(member),
        ]);
        command.args([
            "--cert-file=pki/apiserver.crt",
            "--key-file=pki/apiserver.key",
            "--trusted-ca-file=pki/ca.crt",
        ]);
        command.args(["--client-cert-auth", "--enable-grpc-gateway=false", "--max-request-bytes=3000000"]);
        command.args(["--heartbeat-interval=50", "--election-timeout=500"]);
        command.stderr(Stdio::null()).spawn().expect("etcd is missing: install Debian's package etcd-server")
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        for member in &mut self.members {
            let _ = (member.kill(), member.wait());
        }
    }
}

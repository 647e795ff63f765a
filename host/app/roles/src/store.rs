//! A master's store backend: its own Raft member, or an external etcd.

use super::{Tasks, storage};
use crate::directories::Layout;
use crate::flags::etcd::EtcdArgs;
use crate::flags::{Component, ServerArgs};
use anyhow::{Context, Result, bail};
use orlop_client::LeaderConfig;
use orlop_client::lease::IsSole;
use orlop_doctor::Code;
use orlop_etcd::{Cluster, EtcdStore, Server};
use orlop_pki::Pki;
use orlop_raft::{Options, PeerTransport, RaftStore, Role};
use orlop_store::{Detail, Range, Span, Store};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::watch;

/// How often a waiting master logs what it is waiting for.
const WAIT_LOG_INTERVAL: Duration = Duration::from_secs(5);

/// How often the member is checked for failure or removal.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A listener, and the address at which others reach it.
type Port = Option<(SocketAddr, TcpListener)>;

/// The ports of a master's own Raft member.
#[derive(Default)]
pub(super) struct Ports {
    /// Without a peer port, a single master works but no other can join.
    peers: Port,
    clients: Port,
    /// The peer port of the master that `--join` names.
    contact: Option<String>,
}

impl Ports {
    pub(super) async fn open(args: &ServerArgs, own: IpAddr) -> Result<Self> {
        if args.store.etcd.is_given() {
            return Ok(Self::default());
        }
        let bind = async |port| {
            let listener = TcpListener::bind((args.listen.ip(), port)).await?;
            std::io::Result::Ok((SocketAddr::new(own, listener.local_addr()?.port()), listener))
        };
        let port = args.peer_port;
        let peers = match bind(port).await {
            // The store refuses to open without the port if it has other members.
            Err(error) if args.join.is_none() => {
                tracing::warn!(%error, port, "other masters cannot reach this one; choose a free port with --peer-port");
                None
            }
            peers => Some(peers.with_context(|| {
                format!("cannot listen on port {port} for the other masters; if another process uses it, choose a different one with --peer-port")
            })?),
        };
        // A master without a quorum serves no API, so it cannot be asked for its peer port.
        let contact = args.join.as_ref().map(|master| match master.host().parse() {
            Ok(ip) => SocketAddr::new(ip, port).to_string(),
            Err(_) => format!("{}:{port}", master.host()),
        });
        if !args.node.runs(Component::EtcdApi) {
            return Ok(Self { peers, clients: None, contact });
        }
        let port = args.store.store_port;
        let clients = bind(port).await.inspect_err(|error| {
            tracing::warn!(%error, port, "the etcd API is unavailable; choose a free port with --store-port");
        });
        Ok(Self { peers, clients: clients.ok(), contact })
    }

    pub(super) fn peer_address(&self) -> Option<SocketAddr> {
        self.peers.as_ref().map(|(address, _)| *address)
    }
}

/// The built-in store or an external etcd.
pub(super) enum StoreBackend {
    Member(Arc<RaftStore>),
    Etcd { store: Arc<EtcdStore>, cluster: Arc<Cluster> },
}

impl StoreBackend {
    /// Connects to the external etcd, if the flags specify one. `is_new` is set if the data directory had no cluster
    /// keys, and `joins` if another master has created the cluster.
    pub(super) async fn external(
        etcd: Option<&EtcdArgs>,
        layout: &Layout,
        is_new: bool,
        joins: bool,
        tasks: &Tasks,
    ) -> Result<Option<Self>> {
        let Some(etcd) = etcd else { return Ok(None) };
        let cluster = etcd.cluster()?;
        let store = loop {
            match etcd.open(&cluster, &tasks.tracker, &tasks.cancel).await {
                Ok(store) => break Arc::new(store),
                Err(error) if layout.external_store().exists() => {
                    tracing::warn!(error = format!("{error:#}"), "waiting for etcd; containers keep running");
                    tokio::time::sleep(WAIT_LOG_INTERVAL).await;
                }
                Err(error) => return Err(error),
            }
        };
        let is_empty = store.range(Range { detail: Detail::Count, ..Span::all().into() }).await?.count == 0;
        let prefix = &etcd.etcd_prefix;
        match (is_empty, is_new && !joins) {
            (false, true) => bail!(Code::FlagsConflict.error(format!(
                "etcd already holds a cluster under {prefix}; join it with --join, or choose another --etcd-prefix"
            ))),
            (true, false) if layout.external_store().exists() || layout.kubeconfig().exists() || joins => {
                bail!(Code::FlagsConflict.error(format!(
                    "etcd has no data under {prefix}; pass this cluster's --etcd-servers and --etcd-prefix"
                )))
            }
            _ => layout.mark_external_store()?,
        }
        Ok(Some(Self::Etcd { store, cluster }))
    }

    /// Opens this master's Raft member, and waits until it is ready. The etcd API runs in `tasks`, and the store itself
    /// in `store_tasks`.
    pub(super) async fn own(storage: &storage::Options<'_>, pki: &Pki, ports: Ports) -> Result<Self> {
        let storage::Options { layout, quota_bytes, candidate, tasks, store_tasks, .. } = *storage;

        let mut options = Options {
            name: storage.names.node_name.clone(),
            join: candidate.and_then(|candidate| candidate.invitation),
            contact: ports.contact,
            quota_bytes,
            reserves_space: storage.reserves_space,
            client_url: ports
                .clients
                .as_ref()
                .map(|(address, _)| format!("https://{address}"))
                .unwrap_or_default(),
            ..Options::default()
        };
        if let Some((address, listener)) = ports.peers {
            let orlop_pki::MastersTls { server, client, server_name } = pki.masters_tls()?;
            options.address = address.to_string();
            options.peers = Some(PeerTransport { listener: Arc::new(listener), server, client, server_name });
        }
        let store = RaftStore::open(
            &layout.store(),
            options,
            store_tasks.tracker.clone(),
            store_tasks.cancel.clone(),
        )
        .await?;
        // The etcd API also serves without a quorum, which is when operators need its status and a snapshot.
        if let Some((_, listener)) = ports.clients {
            let server = Server {
                store: store.clone(),
                clients: pki.clients(),
                tracker: tasks.tracker.clone(),
                cancel: tasks.cancel.clone(),
            };
            tasks.track(server.serve(listener, pki.server_config()?));
        }
        if let Some(candidate) = candidate {
            candidate.admit(layout, &store, pki).await?;
        }
        loop {
            match tokio::time::timeout(WAIT_LOG_INTERVAL, store.ready()).await {
                Ok(ready) => break ready.context("the store failed to become ready")?,
                Err(_) => tracing::warn!(
                    "waiting for a majority of the masters; containers keep running; see `orlop doctor`"
                ),
            }
        }
        tasks.track(stop_on_failure(store.clone(), tasks.clone()));
        Ok(Self::Member(store))
    }

    pub(super) fn store(&self) -> Arc<dyn Store> {
        match self {
            Self::Member(store) => store.clone(),
            Self::Etcd { store, .. } => store.clone(),
        }
    }

    pub(super) const fn member(&self) -> Option<&Arc<RaftStore>> {
        match self {
            Self::Member(store) => Some(store),
            Self::Etcd { .. } => None,
        }
    }

    /// Returns the default settings of leader elections for the server called `identity`.
    pub(super) fn election(&self, identity: &str) -> LeaderConfig {
        let member = self.member().map(Arc::downgrade).unwrap_or_default();
        LeaderConfig {
            is_sole: IsSole(Arc::new(move || member.upgrade().is_some_and(|store| store.is_sole_member()))),
            ..LeaderConfig::new("", "", identity)
        }
    }

    /// Returns whether this master does the work that only one master needs to do. With an external etcd, every master
    /// does.
    pub(super) fn leads(&self) -> bool {
        self.member().is_none_or(|store| store.status().borrow().role == Role::Leader)
    }

    /// Watches whether the store has a leader or, for an external etcd, is reachable.
    pub(super) fn serving(&self, tasks: &Tasks) -> watch::Receiver<bool> {
        fn follow<T: Send + Sync + 'static>(
            mut from: watch::Receiver<T>,
            is: fn(&T) -> bool,
            tasks: &Tasks,
        ) -> watch::Receiver<bool> {
            let (serves, serving) = watch::channel(is(&from.borrow_and_update()));
            tasks.spawn(async move {
                while from.changed().await.is_ok() {
                    serves.send_replace(is(&from.borrow_and_update()));
                }
            });
            serving
        }
        match self {
            Self::Member(store) => follow(store.status(), |status| status.leader.is_some(), tasks),
            Self::Etcd { cluster, .. } => follow(cluster.last_error(), Option::is_none, tasks),
        }
    }
}

/// Stops the process if this master's member fails or is removed. The next start repairs failed writes or reports the
/// damage, and clients use other masters in the meantime.
async fn stop_on_failure(store: Arc<RaftStore>, tasks: Tasks) {
    while tasks.cancel.run_until_cancelled(orlop_polling::tick(POLL_INTERVAL)).await.is_some() {
        let failure = store.failure();
        if store.progress().status.role == Role::Removed {
            tracing::error!(
                "this master was removed from its cluster; run `orlop rejoin` to join again and keep its volumes"
            );
            tasks.cancel.cancel();
        } else if let Some(why) = failure {
            let error = anyhow::Error::from(Code::StoreFailed.error(format!("the store has stopped: {why}")));
            tasks.fail(if store.has_hit_full_disk() {
                error.context(crate::Transient::FullDisk)
            } else {
                error
            });
        }
    }
}

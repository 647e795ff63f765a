//! Keeps this node's WireGuard device in sync with the other nodes.
//!
//! The private key exists only in the device. It survives a restart of this process, and a new device gets a new one.
//! [`publish`] puts the public key on the Node. No peer is changed until all nodes are known, so an existing device keeps
//! working without a control plane.

mod device;
mod health;
mod peers;
pub(crate) mod publish;
mod routes;
mod wg;

pub use wg::PublicKey;

use crate::links::{self, LinkError};
use crate::routing::Local;
use crate::{Config, Peer, Reachability};
use device::Device;
use health::Health;
use orlop_apimachinery::ErrorChain;
use orlop_apimachinery::node_network::WIREGUARD_PORT;
use peers::Peers;
use rtnetlink::Handle;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// The bytes that WireGuard adds to a packet, 60, and room for a link with a smaller MTU such as PPPoE.
pub(crate) const OVERHEAD: u32 = 80;
/// How many peers are written before yielding to other work.
const STEP: usize = 128;

/// The state of this node's WireGuard device.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WireGuardStatus {
    /// The key that other nodes need.
    pub public_key: Option<PublicKey>,
    /// The reason and the message of what does not work.
    pub problem: Option<(&'static str, String)>,
}

/// Why the device cannot be set up. It is retried.
#[derive(Debug, thiserror::Error)]
enum WireGuardError {
    #[error(transparent)]
    Link(#[from] LinkError),
    #[error(transparent)]
    Command(#[from] wg::CommandError),
    #[error("the kernel has no WireGuard; install its wireguard module, or the package wireguard-go")]
    Unavailable(#[source] wg::CommandError),
    #[error("cannot configure the WireGuard device; check that UDP port {WIREGUARD_PORT} is free")]
    Listen(#[source] wg::CommandError),
}

pub(crate) struct WireGuard {
    handle: Handle,
    device: Device,
    peers: Peers,
    /// Whether `peers` contains all nodes of the cluster.
    complete: bool,
    /// Whether the last operation on the device succeeded.
    is_working: bool,
    /// How often the device is compared with `peers`, which takes a child process.
    check_interval: Duration,
    /// `None` if a check is due now.
    checked: Option<Instant>,
    /// Whether the last check left the state of a peer open. The next one then does not wait for `check_interval`.
    is_unsettled: bool,
    health: Health,
    status: watch::Sender<WireGuardStatus>,
}

impl WireGuard {
    /// Creates or adopts the device. If that fails, pods reach only their own node until a retry succeeds.
    pub(crate) async fn open(
        handle: Handle,
        config: &Config,
        local: Local,
        mtu: u32,
        status: watch::Sender<WireGuardStatus>,
    ) -> Result<Self, LinkError> {
        let peers = Peers::new(local);
        routes::block_plaintext(&handle, &peers.cluster_cidrs()).await?;
        let mut opened = Self {
            handle,
            device: Device { name: config.wireguard_device.clone(), mtu },
            peers,
            complete: false,
            is_working: false,
            check_interval: config.check * 2,
            checked: None,
            is_unsettled: false,
            health: Health::default(),
            status,
        };
        opened.check().await;
        Ok(opened)
    }

    pub(crate) async fn set_local(&mut self, local: Local) {
        self.peers.local = local;
        self.check().await;
    }

    pub(crate) const fn set_reachability(&mut self, own: Reachability) {
        self.peers.own = own;
    }

    /// Applies changed nodes and deleted ones (`None`). `complete` means that there are no other nodes.
    pub(crate) fn update(&mut self, changes: Vec<(String, Option<Peer>)>, complete: bool) {
        let routed = self.peers.master_addresses();
        if complete {
            self.peers.clear();
        }
        for (name, peer) in changes {
            if let Err(error) = self.peers.set(&name, peer) {
                tracing::warn!(node = name, error = %ErrorChain(&error), "cannot route to the pods of a node");
            }
        }
        self.complete |= complete;
        if complete || routed != self.peers.master_addresses() {
            self.checked = None;
        }
    }

    pub(crate) fn has_work(&self) -> bool {
        self.checked.is_none() || self.is_working && self.complete && !self.peers.dirty.is_empty()
    }

    /// Writes a batch of changed peers.
    pub(crate) async fn step(&mut self) {
        if self.checked.is_none() {
            return self.check().await;
        }
        let keys: Vec<PublicKey> = std::iter::from_fn(|| self.peers.dirty.pop_first()).take(STEP).collect();
        if let Err(error) =
            wg::set_peers(&self.device.name, keys.iter().map(|key| (key, self.peers.get(key)))).await
        {
            self.peers.dirty.extend(keys);
            self.fail(&error.into());
        }
    }

    pub(crate) async fn repair(&mut self) {
        if self.is_unsettled || self.checked.is_none_or(|at| at.elapsed() >= self.check_interval) {
            self.check().await;
        }
    }

    async fn check(&mut self) {
        let checked = self.compare().await;
        self.checked = Some(Instant::now());
        let has_changes = self.complete && !self.peers.dirty.is_empty();
        self.is_unsettled = checked.is_ok() && (has_changes || self.health.is_undecided);
        match checked {
            Ok(status) => {
                self.is_working = true;
                self.report(status);
            }
            Err(error) => self.fail(&error),
        }
    }

    /// Restores the device and its routes, and marks the peers that differ from the desired ones.
    async fn compare(&mut self) -> Result<WireGuardStatus, WireGuardError> {
        let cluster = self.peers.cluster_cidrs();
        routes::block_plaintext(&self.handle, &cluster).await?;
        let (index, dump) = self.device.ensure(&self.handle, &self.peers.local).await?;
        let routed = [cluster, self.peers.master_addresses()].concat();
        routes::add(&self.handle, index, &routed).await?;
        let now = jiff::Timestamp::now().as_second();
        if self.complete {
            routes::retain(&self.handle, &routed).await?;
            self.peers.compare(&dump, now);
        }
        let problem =
            self.health.observe(&dump, &self.peers, now).map(|message| ("PeerUnreachable", message));
        Ok(WireGuardStatus { public_key: dump.public_key, problem })
    }

    fn fail(&mut self, error: &WireGuardError) {
        self.is_working = false;
        let public_key = self.status.borrow().public_key.clone();
        self.report(WireGuardStatus {
            public_key,
            problem: Some(("DeviceFailed", ErrorChain(error).to_string())),
        });
    }

    fn report(&self, status: WireGuardStatus) {
        if *self.status.borrow() == status {
            return;
        }
        if let Some((_, error)) = &status.problem {
            tracing::error!(error, "cannot reach the pods of other nodes; retrying");
        }
        self.status.send_replace(status);
    }
}

/// Removes the device and its routes, if they exist. The userspace implementation exits with its device.
pub(crate) async fn remove(handle: &Handle, device: &str) -> Result<(), LinkError> {
    links::remove(handle, device).await?;
    routes::unblock_plaintext(handle).await
}

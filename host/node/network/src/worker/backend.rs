//! Selects the mechanism that carries packets to the pods of other nodes.

use crate::links::LinkError;
use crate::router::Router;
use crate::routing::{Local, Mode};
use crate::wireguard::{self, WireGuard, WireGuardStatus};
use crate::{Config, Peer, fib, vxlan};
use rtnetlink::Handle;
use rtnetlink::packet_core::NetlinkMessage;
use rtnetlink::packet_route::RouteNetlinkMessage;
use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use tokio::sync::watch;

pub(super) enum Backend {
    /// A route for each node, with or without VXLAN.
    Routes(Box<Router>),
    WireGuard(Box<WireGuard>),
    /// The administrator provides the routes.
    None,
}

impl Backend {
    /// Opens the backend of the configured mode, and removes what another mode has left.
    pub(super) async fn open(
        config: &Config,
        handle: &Handle,
        local: Option<Local>,
        mtu: u32,
        status: watch::Sender<WireGuardStatus>,
    ) -> Result<Self, LinkError> {
        if config.mode != Mode::Vxlan {
            vxlan::remove(handle, &config.vxlan).await?;
        }
        if config.mode != Mode::WireGuard {
            wireguard::remove(handle, &config.wireguard_device).await?;
        }
        Ok(match local {
            Some(local) if local.mode == Mode::WireGuard => {
                Self::WireGuard(Box::new(WireGuard::open(handle.clone(), config, local, mtu, status).await?))
            }
            Some(local) => {
                Self::Routes(Box::new(Router::open(handle.clone(), local, config.vxlan.clone(), mtu).await?))
            }
            None => {
                fib::remove_routes(handle).await?;
                Self::None
            }
        })
    }

    pub(super) fn note(&mut self, message: &NetlinkMessage<RouteNetlinkMessage>) {
        if let Self::Routes(router) = self {
            router.note(message);
        }
    }

    /// Returns the addresses from which other nodes send, unless the backend authenticates them itself.
    pub(super) fn nodes(&self) -> BTreeSet<Ipv4Addr> {
        match self {
            Self::Routes(router) => router.nodes(),
            Self::WireGuard(_) | Self::None => BTreeSet::new(),
        }
    }

    pub(super) fn has_work(&self) -> bool {
        match self {
            Self::Routes(router) => router.has_work(),
            Self::WireGuard(wireguard) => wireguard.has_work(),
            Self::None => false,
        }
    }

    pub(super) async fn step(&mut self) {
        match self {
            Self::Routes(router) => router.step().await,
            Self::WireGuard(wireguard) => wireguard.step().await,
            Self::None => {}
        }
    }

    pub(super) async fn repair(&mut self) {
        match self {
            Self::Routes(router) => router.repair().await,
            Self::WireGuard(wireguard) => wireguard.repair().await,
            Self::None => {}
        }
    }

    pub(super) fn update(&mut self, changes: Vec<(String, Option<Peer>)>, complete: bool) {
        match self {
            Self::Routes(router) => router.update(changes, complete),
            Self::WireGuard(wireguard) => wireguard.update(changes, complete),
            Self::None => {}
        }
    }

    pub(super) async fn set_local(&mut self, local: Local) {
        match self {
            Self::Routes(router) => router.set_local(local).await,
            Self::WireGuard(wireguard) => wireguard.set_local(local).await,
            Self::None => {}
        }
    }
}

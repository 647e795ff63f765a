//! Keeps the kernel's routes, neighbor entries and FDB entries in sync with the [`Table`].
//!
//! Only dirty entries are written: those of a changed node, and those that another tool changed. All entries are read
//! back if the kernel may have dropped some without a notification: at startup, after the device or a link was down,
//! and after notifications were lost. Nothing is removed until all nodes are known.

use crate::fib::{self, Event, Outcome};
use crate::links::LinkError;
use crate::peer::Peer;
use crate::routing::{Entry, Local, Mode, Table, entries};
use crate::vxlan::{Device, Vxlan};
use orlop_apimachinery::ErrorChain;
use rtnetlink::Handle;
use rtnetlink::packet_core::NetlinkMessage;
use rtnetlink::packet_route::RouteNetlinkMessage;
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::Duration;
use tokio::time::Instant;

/// How many entries are written before yielding to other work.
const STEP: usize = 64;

/// How often rejected entries are retried. Fixing the cause usually triggers a notification too.
const RETRY: Duration = Duration::from_secs(30);

pub(crate) struct Router {
    handle: Handle,
    local: Local,
    vxlan: Vxlan,
    mtu: u32,
    table: Table,
    /// Whether the table contains all nodes of the cluster.
    complete: bool,
    /// The index of the VXLAN device, once it exists.
    device: Option<u32>,
    /// Whether the device may have been removed.
    device_dirty: bool,
    /// Whether any entry may be wrong.
    all_dirty: bool,
    /// Whether the last attempt to read all entries failed.
    read_failed: bool,
    dirty: BTreeSet<Entry>,
    refused: BTreeMap<Entry, Outcome>,
    retry_at: Instant,
    /// The last logged reason why the device is missing.
    last_warning: String,
}

impl Router {
    /// Adopts the existing entries. If the device cannot be created, pods reach only their own node until a retry
    /// succeeds.
    pub(crate) async fn open(
        handle: Handle,
        local: Local,
        vxlan: Vxlan,
        mtu: u32,
    ) -> Result<Self, LinkError> {
        let mut router = Self {
            handle,
            local,
            vxlan,
            mtu,
            table: Table::default(),
            complete: false,
            device: None,
            device_dirty: false,
            all_dirty: false,
            read_failed: false,
            dirty: BTreeSet::new(),
            refused: BTreeMap::new(),
            retry_at: Instant::now() + RETRY,
            last_warning: String::new(),
        };
        router.ensure_device().await;
        if router.can_write() {
            let mut found = fib::read(&router.handle, router.device).await?;
            found.retain(|_, holds| fib::is_ours(*holds));
            router.table = Table::with_found(found);
        }
        Ok(router)
    }

    /// Returns whether entries can be written.
    fn can_write(&self) -> bool {
        self.local.mode == Mode::HostGw || self.device.is_some()
    }

    /// Returns whether [`Router::step`] has work to do.
    pub(crate) fn has_work(&self) -> bool {
        self.device_dirty || (self.can_write() && (self.all_dirty || !self.dirty.is_empty()))
    }

    /// Returns the addresses of the other nodes. Until all are known, they include those of the previous process.
    pub(crate) fn nodes(&self) -> BTreeSet<Ipv4Addr> {
        let leads_to_node = |entry: &Entry| match self.local.mode {
            Mode::Vxlan => matches!(entry, Entry::Forwarding(_)),
            _ => matches!(entry, Entry::Route(_)),
        };
        self.table.iter().filter(|(entry, _)| leads_to_node(entry)).map(|(_, node)| node).collect()
    }

    /// Applies changed nodes and deleted ones (`None`). `complete` means that there are no other nodes.
    pub(crate) fn update(&mut self, changes: Vec<(String, Option<Peer>)>, complete: bool) {
        if complete {
            let names: BTreeSet<&str> = changes.iter().map(|(name, _)| name.as_str()).collect();
            let gone: Vec<_> = self.table.peers().filter(|name| !names.contains(&***name)).cloned().collect();
            for name in gone {
                self.dirty.extend(self.table.set(&name, &[]));
            }
        }
        for (name, peer) in changes {
            let wanted = match peer.map(|peer| entries(&self.local, &peer)).transpose() {
                Ok(wanted) => wanted.unwrap_or_default(),
                Err(error) => {
                    tracing::warn!(
                        node = name,
                        error = %ErrorChain(&error),
                        "cannot route to the pods of a node"
                    );
                    Vec::new()
                }
            };
            self.dirty.extend(self.table.set(&name, &wanted));
            for (entry, _) in wanted.iter().filter(|(entry, _)| matches!(entry, Entry::Route(_))) {
                if let [(first, _), .., (last, _)] = self.table.claims(*entry) {
                    tracing::warn!(node = %first, other = %last, "two nodes have the same podCIDR; the second is unreachable");
                }
            }
        }
        if complete && !self.complete {
            self.complete = true;
            self.dirty.extend(self.table.forget_found());
            // Remove any other entries of ours.
            self.all_dirty = true;
        }
    }

    /// Changes this node's podCIDR or the cluster CIDRs. Other nodes are checked again when they are next reported.
    pub(crate) async fn set_local(&mut self, local: Local) {
        self.local = local;
        self.ensure_device().await;
    }

    /// Handles a kernel notification, including those that our own changes cause.
    pub(crate) fn note(&mut self, message: &NetlinkMessage<RouteNetlinkMessage>) {
        match fib::event(message, self.device) {
            Some(Event::Entry(entry, now)) => {
                let wanted = self.table.get(entry);
                // Ignore entries of other tools for destinations that we do not manage.
                let concerns_us = wanted.is_some() || now.is_some_and(fib::is_ours);
                self.dirty.extend((concerns_us && wanted != now).then_some(entry));
            }
            Some(Event::Up(interface)) => {
                self.all_dirty |= self.local.mode == Mode::HostGw || self.device == Some(interface);
            }
            Some(Event::Lost) => self.all_dirty = true,
            None => {}
        }
    }

    /// Checks that the device exists and retries rejected entries.
    pub(crate) async fn repair(&mut self) {
        self.ensure_device().await;
        self.all_dirty |= std::mem::take(&mut self.read_failed);
        if Instant::now() >= self.retry_at {
            self.retry_at = Instant::now() + RETRY;
            self.dirty.extend(self.refused.keys());
        }
    }

    async fn ensure_device(&mut self) {
        self.device_dirty = false;
        if self.local.mode != Mode::Vxlan {
            return;
        }
        let device = Device {
            settings: &self.vxlan,
            node: self.local.address,
            address: self.local.pod_cidr.network(),
            mtu: self.mtu,
        };
        match device.ensure(&self.handle).await {
            Ok((index, stood)) => {
                self.all_dirty |= !stood || self.device != Some(index);
                self.device = Some(index);
                self.last_warning.clear();
            }
            Err(error) => {
                self.device = None;
                let last_warning = format!("{error:?}");
                if last_warning != self.last_warning {
                    tracing::error!(
                        error = %ErrorChain(&error),
                        "cannot reach the pods of other nodes; retrying. If VXLAN is not available, run all nodes with --network host-gw"
                    );
                    self.last_warning = last_warning;
                }
            }
        }
    }

    /// Writes a batch of dirty entries.
    pub(crate) async fn step(&mut self) {
        if self.device_dirty {
            self.ensure_device().await;
            return;
        }
        if std::mem::take(&mut self.all_dirty) {
            match fib::read(&self.handle, self.device).await {
                Ok(found) => self.compare(&found),
                Err(error) => {
                    tracing::warn!(error = %ErrorChain(&error), "failed to read the routes to other nodes; retrying");
                    self.read_failed = true;
                }
            }
            return;
        }
        for _ in 0..STEP {
            let Some(entry) = self.dirty.pop_first() else { return };
            self.write(entry).await;
        }
    }

    fn compare(&mut self, found: &BTreeMap<Entry, Ipv4Addr>) {
        let wrong = self.table.iter().filter(|(entry, target)| found.get(entry) != Some(target));
        self.dirty.extend(wrong.map(|(entry, _)| entry));
        if self.complete {
            self.dirty.extend(found.keys().filter(|entry| self.table.get(**entry).is_none()));
        }
    }

    async fn write(&mut self, entry: Entry) {
        let done = match self.table.get(entry) {
            Some(target) => fib::set(&self.handle, self.device, entry, target).await,
            // All entries are read again once all nodes are known.
            None if !self.complete => return,
            None => fib::remove(&self.handle, self.device, entry).await,
        };
        let outcome = match done {
            Ok(Outcome::Done) => {
                self.refused.remove(&entry);
                return;
            }
            Ok(outcome) => outcome,
            Err(error) => {
                tracing::warn!(
                    error = %ErrorChain(&error),
                    "failed to update a route to the pods of another node; retrying"
                );
                self.refused.insert(entry, Outcome::Done);
                return;
            }
        };
        self.device_dirty |= outcome == Outcome::NoDevice;
        if self.refused.insert(entry, outcome) != Some(outcome) {
            self.warn_rejected(entry, outcome);
        }
    }

    fn warn_rejected(&self, entry: Entry, outcome: Outcome) {
        let (Entry::Route(pods), Some((node, _))) = (entry, self.table.claims(entry).first()) else { return };
        match outcome {
            Outcome::Occupied => tracing::warn!(
                %node, %pods,
                "a conflicting route to the pods of a node exists and was not changed; remove it if the pods are unreachable"
            ),
            Outcome::NoLink => tracing::warn!(
                %node, address = ?self.table.get(entry), %pods,
                "a node is not on the same link as this one, so its pods are unreachable; run all nodes \
                 with --network vxlan, or add a route for its podCIDR to your routers"
            ),
            Outcome::NoDevice | Outcome::Done => {}
        }
    }
}

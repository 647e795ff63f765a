//! Keeps routes, neighbours and forwarding entries as [`Table`] wants them.
//!
//! An entry about which there is doubt (a node changed, the kernel told of a change that we did not
//! make) is written, and no other; all are read where the kernel may have lost some without a word:
//! at the start, when the device or a link was down, after a storm of changes. Until all nodes are
//! known nothing is removed.

use crate::cidr::Cidr;
use crate::fib::{self, Event, Outcome};
use crate::links::LinkError;
use crate::peer::Peer;
use crate::routing::{Entry, Local, Mode, Table, entries};
use crate::vxlan::{self, Device, Vxlan};
use orlop_apimachinery::ErrorChain;
use rtnetlink::Handle;
use rtnetlink::packet_core::NetlinkMessage;
use rtnetlink::packet_route::RouteNetlinkMessage;
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::Duration;
use tokio::time::Instant;

/// Entries that are written before others get their turn.
const STEP: usize = 64;

/// How often what the kernel refuses is tried again. What removes the cause mostly tells us, too.
const RETRY: Duration = Duration::from_secs(30);

pub(crate) struct Router {
    handle: Handle,
    local: Local,
    vxlan: Vxlan,
    mtu: u32,
    table: Table,
    /// Whether the table has all nodes of the cluster.
    complete: bool,
    /// The VXLAN device, once it is there.
    device: Option<u32>,
    /// Whether somebody may have removed the device.
    device_in_doubt: bool,
    /// Whether any entry may be wrong.
    all_in_doubt: bool,
    /// Whether they could not be read when that was so.
    unread: bool,
    doubtful: BTreeSet<Entry>,
    refused: BTreeMap<Entry, Outcome>,
    retry_at: Instant,
    /// Why there is no device, as last told.
    complaint: String,
}

impl Router {
    /// Takes over what is there. Without the device, pods reach the others of their node only: it is
    /// tried again.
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
            device_in_doubt: false,
            all_in_doubt: false,
            unread: false,
            doubtful: BTreeSet::new(),
            refused: BTreeMap::new(),
            retry_at: Instant::now() + RETRY,
            complaint: String::new(),
        };
        if router.local.mode != Mode::Vxlan {
            vxlan::remove(&router.handle, &router.vxlan).await?;
        }
        router.ensure_device().await;
        if router.is_able() {
            let mut found = fib::read(&router.handle, router.device).await?;
            found.retain(|_, holds| fib::is_ours(*holds));
            router.table = Table::with_found(found);
        }
        Ok(router)
    }

    /// Whether entries can be written at all.
    fn is_able(&self) -> bool {
        self.local.mode == Mode::HostGw || self.device.is_some()
    }

    /// Whether [`Router::step`] has something to do now.
    pub(crate) fn has_work(&self) -> bool {
        self.device_in_doubt || (self.is_able() && (self.all_in_doubt || !self.doubtful.is_empty()))
    }

    /// Takes in nodes that changed, or have gone (`None`). With `complete` there are no others.
    pub(crate) fn update(&mut self, changes: Vec<(String, Option<Peer>)>, complete: bool) {
        if complete {
            let names: BTreeSet<&str> = changes.iter().map(|(name, _)| name.as_str()).collect();
            let gone: Vec<_> = self.table.peers().filter(|name| !names.contains(&***name)).cloned().collect();
            for name in gone {
                self.doubtful.extend(self.table.set(&name, &[]));
            }
        }
        for (name, peer) in changes {
            let wanted = match peer.map(|peer| entries(&self.local, &peer)).transpose() {
                Ok(wanted) => wanted.unwrap_or_default(),
                Err(error) => {
                    tracing::warn!(
                        node = name,
                        error = %ErrorChain(&error),
                        "no way leads to the pods of a node"
                    );
                    Vec::new()
                }
            };
            self.doubtful.extend(self.table.set(&name, &wanted));
            for (entry, _) in wanted.iter().filter(|(entry, _)| matches!(entry, Entry::Route(_))) {
                if let [(first, _), .., (last, _)] = self.table.claims(*entry) {
                    tracing::warn!(node = %first, other = %last, "two nodes have the same podCIDR; the second is not reached");
                }
            }
        }
        if complete && !self.complete {
            self.complete = true;
            self.doubtful.extend(self.table.forget_found());
            // Whatever else is there and ours.
            self.all_in_doubt = true;
        }
    }

    /// This node's pods are elsewhere now. Which other nodes can be reached beside them is seen when
    /// all are told again.
    pub(crate) async fn move_to(&mut self, pod_cidr: Cidr) {
        self.local.pod_cidr = pod_cidr;
        self.ensure_device().await;
    }

    /// Hears of a change in the kernel, its own ones included.
    pub(crate) fn note(&mut self, message: &NetlinkMessage<RouteNetlinkMessage>) {
        match fib::event(message, self.device) {
            Some(Event::Entry(entry, now)) => {
                let wanted = self.table.get(entry);
                // What others add where we want nothing is theirs.
                let concerns_us = wanted.is_some() || now.is_some_and(fib::is_ours);
                self.doubtful.extend((concerns_us && wanted != now).then_some(entry));
            }
            Some(Event::Up(interface)) => {
                self.all_in_doubt |= self.local.mode == Mode::HostGw || self.device == Some(interface);
            }
            Some(Event::Lost) => self.all_in_doubt = true,
            None => {}
        }
    }

    /// Sees whether the device is there, and tries again what was refused.
    pub(crate) async fn look_after(&mut self) {
        self.ensure_device().await;
        self.all_in_doubt |= std::mem::take(&mut self.unread);
        if Instant::now() >= self.retry_at {
            self.retry_at = Instant::now() + RETRY;
            self.doubtful.extend(self.refused.keys());
        }
    }

    async fn ensure_device(&mut self) {
        self.device_in_doubt = false;
        if self.local.mode != Mode::Vxlan {
            return;
        }
        let device = Device {
            settings: &self.vxlan,
            node: self.local.address,
            address: self.local.pod_cidr.base(),
            mtu: self.mtu,
        };
        match device.ensure(&self.handle).await {
            Ok((index, stood)) => {
                self.all_in_doubt |= !stood || self.device != Some(index);
                self.device = Some(index);
                self.complaint.clear();
            }
            Err(error) => {
                self.device = None;
                let complaint = format!("{error:?}");
                if complaint != self.complaint {
                    tracing::error!(
                        error = %ErrorChain(&error),
                        "pods of other nodes cannot be reached; trying again. Where VXLAN cannot be had, run all nodes with --network host-gw"
                    );
                    self.complaint = complaint;
                }
            }
        }
    }

    /// Writes some of the entries about which there is doubt.
    pub(crate) async fn step(&mut self) {
        if self.device_in_doubt {
            self.ensure_device().await;
            return;
        }
        if std::mem::take(&mut self.all_in_doubt) {
            match fib::read(&self.handle, self.device).await {
                Ok(found) => self.compare(&found),
                Err(error) => {
                    tracing::warn!(error = %ErrorChain(&error), "cannot see the routes to other nodes, trying again");
                    self.unread = true;
                }
            }
            return;
        }
        for _ in 0..STEP {
            let Some(entry) = self.doubtful.pop_first() else { return };
            self.write(entry).await;
        }
    }

    fn compare(&mut self, found: &BTreeMap<Entry, Ipv4Addr>) {
        let wrong = self.table.iter().filter(|(entry, target)| found.get(entry) != Some(target));
        self.doubtful.extend(wrong.map(|(entry, _)| entry));
        if self.complete {
            self.doubtful.extend(found.keys().filter(|entry| self.table.get(**entry).is_none()));
        }
    }

    async fn write(&mut self, entry: Entry) {
        let done = match self.table.get(entry) {
            Some(target) => fib::set(&self.handle, self.device, entry, target).await,
            // All are read again when all nodes are known.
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
                    "a way to the pods of another node could not be changed, trying again"
                );
                self.refused.insert(entry, Outcome::Done);
                return;
            }
        };
        self.device_in_doubt |= outcome == Outcome::NoDevice;
        if self.refused.insert(entry, outcome) != Some(outcome) {
            self.complain(entry, outcome);
        }
    }

    fn complain(&self, entry: Entry, outcome: Outcome) {
        let (Entry::Route(pods), Some((node, _))) = (entry, self.table.claims(entry).first()) else { return };
        match outcome {
            Outcome::Occupied => tracing::warn!(
                %node, %pods,
                "another route leads to the pods of a node and is left alone; remove it if they cannot be reached"
            ),
            Outcome::NoLink => tracing::warn!(
                %node, address = ?self.table.get(entry), %pods,
                "a node is not on one link with this one, so its pods cannot be reached: run all nodes with \
                 --network vxlan, or let your routers lead its podCIDR to it"
            ),
            Outcome::NoDevice | Outcome::Done => {}
        }
    }
}

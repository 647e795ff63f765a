//! Announces floating IP addresses with ARP and NDP, from exactly one of several hosts.
//!
//! The hosts elect the holder on the link itself; see [`election`]. This works without a control plane, and a host that
//! is cut off from the link loses its addresses to one that is not.

mod election;
mod interface;
mod packet;

use election::{Election, Step};
use interface::Interface;
use packet::Packet;
use rtnetlink::packet_route::address::{AddressAttribute, CacheInfo};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

const TICK: Duration = Duration::from_millis(50);
/// How often the interfaces are listed again.
const INTERFACE_REFRESH: Duration = Duration::from_secs(5);
/// The lifetime in seconds of an interface address that is not renewed.
const LIFETIME: u32 = 2;

/// What handles the packets for an announced address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Receiver {
    /// Firewall rules forward them. The host's own ports are not reachable at the address.
    Rules,
    /// The host's sockets receive them.
    Host,
}

/// An event to report to users.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AddressEvent {
    /// This host now announces the address.
    Held,
    /// A host outside the cluster, with this MAC address, already uses the address.
    InUse(String),
}

/// Takes part in the election for each address in `wanted` until `cancel`. It uses the interface whose network contains
/// the address, or else the interface of `node`. `held` has the addresses for which this host gets the packets: those
/// that it announces, and those that it has given up and no other host has announced yet.
///
/// Once there is an address, the election runs on a dedicated thread, because a holder whose runtime is busy would be
/// considered dead.
pub async fn run<T: Send + Sync + 'static>(
    node: IpAddr,
    receiver: Receiver,
    mut wanted: watch::Receiver<BTreeMap<IpAddr, T>>,
    held: watch::Sender<BTreeSet<IpAddr>>,
    report: impl Fn(IpAddr, &T, AddressEvent) + Send + 'static,
    cancel: CancellationToken,
) {
    let needed = cancel.run_until_cancelled(async { wanted.wait_for(|all| !all.is_empty()).await.is_ok() });
    if needed.await != Some(true) {
        return;
    }
    let cancel = cancel.child_token();
    let _end = cancel.clone().drop_guard();
    let ended = tokio::task::spawn_blocking(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.map(|runtime| runtime.block_on(run_elections(node, receiver, wanted, held, report, cancel)))
    });
    if let Err(error) = ended.await.unwrap_or_else(|error| Err(error.into())) {
        tracing::error!(%error, "failed to start announcing addresses");
    }
}

async fn run_elections<T>(
    node: IpAddr,
    receiver: Receiver,
    mut wanted: watch::Receiver<BTreeMap<IpAddr, T>>,
    held: watch::Sender<BTreeSet<IpAddr>>,
    report: impl Fn(IpAddr, &T, AddressEvent),
    cancel: CancellationToken,
) {
    let mut state = State { receiver, links: Vec::new(), warning: String::new() };
    let (mut ticks, mut refreshes) = (tokio::time::interval(TICK), tokio::time::interval(INTERFACE_REFRESH));
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    refreshes.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        let current = state.held();
        if *held.borrow() != current {
            held.send_replace(current);
        }

        let is_idle = wanted.borrow().is_empty() && state.links.is_empty();
        let events = tokio::select! {
            () = cancel.cancelled() => break,
            changed = wanted.changed() => if changed.is_ok() { None } else { break },
            _ = refreshes.tick(), if !is_idle => None,
            _ = ticks.tick(), if !is_idle => Some(state.tick().await),
            (at, received) = state.listen() => Some(state.receive(at, &received).await),
        };
        let Some(events) = events else {
            let addresses = wanted.borrow().keys().copied().collect();
            state.reconcile(node, addresses).await;
            continue;
        };
        for (address, event) in events {
            wanted.borrow().get(&address).inspect(|owner| report(address, owner, event));
        }
    }
    state.reconcile(node, Vec::new()).await;
}

struct State {
    receiver: Receiver,
    links: Vec<(Interface, BTreeMap<IpAddr, Election>)>,
    /// The last warning, so that it is not repeated.
    warning: String,
}

impl State {
    fn held(&self) -> BTreeSet<IpAddr> {
        let elections = self.links.iter().flat_map(|(_, elections)| elections);
        elections.filter(|(_, election)| election.attracts_traffic()).map(|(address, _)| *address).collect()
    }

    fn remove_finished(&mut self) {
        for (interface, elections) in &mut self.links {
            for (address, _) in elections.extract_if(.., |_, election| election.is_finished()) {
                interface.subscribe(address, false);
            }
        }
        self.links.retain(|(_, elections)| !elections.is_empty());
    }

    async fn reconcile(&mut self, node: IpAddr, addresses: Vec<IpAddr>) {
        let placements = interface::placements(node, &addresses);
        for (interface, elections) in &mut self.links {
            let gone = elections
                .iter_mut()
                .filter(|(address, _)| placements.get(*address) != Some(&interface.placement));
            for (address, election) in gone {
                if election.holds() {
                    perform(self.receiver, interface, *address, Step::Release).await;
                    if address.is_ipv4() {
                        interface.probe(*address);
                    }
                }
                election.resign(Instant::now());
            }
        }
        self.remove_finished();

        let mut warning = if placements.len() < addresses.len() {
            format!("no Ethernet interface is in their network or has the address {node}")
        } else {
            String::new()
        };
        for (address, placement) in placements {
            if !self.links.iter().any(|(interface, _)| interface.placement == placement) {
                match Interface::open(placement.clone()) {
                    Ok(interface) => self.links.push((interface, BTreeMap::new())),
                    Err(error) => warning = error.to_string(),
                }
            }
            if let Some((interface, elections)) =
                self.links.iter_mut().find(|(interface, _)| interface.placement == placement)
            {
                if !elections.contains_key(&address) {
                    interface.subscribe(address, true);
                }
                if !elections.get(&address).is_some_and(Election::is_candidate) {
                    elections.insert(address, Election::new(address, placement.mac, Instant::now()));
                }
            }
        }
        if warning != self.warning && !warning.is_empty() {
            tracing::warn!(warning, "this host cannot announce some addresses");
        }
        self.warning = warning;
    }

    /// Cancel-safe.
    async fn listen(&self) -> (usize, Packet) {
        if self.links.is_empty() {
            return std::future::pending().await;
        }
        let (received, at, _) = futures::future::select_all(
            self.links.iter().map(|(interface, _)| Box::pin(interface.receive())),
        )
        .await;
        (at, received)
    }

    async fn tick(&mut self) -> Vec<(IpAddr, AddressEvent)> {
        let mut events = Vec::new();
        // Read pending packets first, so that a backlog is not mistaken for a silent holder.
        for at in 0..self.links.len() {
            for received in
                self.links.get(at).map(|(interface, _)| interface.pending_packets()).unwrap_or_default()
            {
                events.extend(self.receive(at, &received).await);
            }
        }
        for (interface, elections) in &mut self.links {
            for (address, election) in elections {
                if let Some(step) = election.tick(Instant::now()) {
                    events.extend(perform(self.receiver, interface, *address, step).await);
                }
            }
        }
        self.remove_finished();
        events
    }

    async fn receive(&mut self, at: usize, received: &Packet) -> Vec<(IpAddr, AddressEvent)> {
        let Some((interface, elections)) = self.links.get_mut(at) else { return Vec::new() };
        let Some(election) = elections.get_mut(&received.address) else { return Vec::new() };
        let Some(step) = election.receive(received, Instant::now()) else { return Vec::new() };
        Vec::from_iter(perform(self.receiver, interface, received.address, step).await)
    }
}

async fn perform(
    receiver: Receiver,
    interface: &Interface,
    address: IpAddr,
    step: Step,
) -> Option<(IpAddr, AddressEvent)> {
    if receiver == Receiver::Host
        && matches!(step, Step::Claim | Step::Announce | Step::Release)
        && let Err(error) = own(interface.placement.index, address, step != Step::Release).await
    {
        tracing::warn!(%address, %error, "failed to update the addresses of an interface");
        return None;
    }
    match step {
        Step::Probe => interface.probe(address),
        Step::Claim | Step::Announce => interface.claim(address, None),
        Step::Reply(requester) => interface.claim(address, Some(requester)),
        Step::Release => {}
        Step::ReportConflict(sender_mac) => {
            return Some((
                address,
                AddressEvent::InUse(sender_mac.map(|byte| format!("{byte:02x}")).join(":")),
            ));
        }
    }
    (step == Step::Claim).then_some((address, AddressEvent::Held))
}

/// Adds the address to an interface or removes it. Its lifetime is short, so it disappears if this process dies.
async fn own(index: u32, address: IpAddr, has: bool) -> std::io::Result<()> {
    let (connection, handle, _) = rtnetlink::new_connection()?;
    // As a secondary address of its network, it is never chosen as the source of a connection, which would break on
    // failover.
    let prefix = interface::prefix(address).unwrap_or(if address.is_ipv4() { 32 } else { 128 });
    let mut request = handle.address().add(index, address, prefix).replace();
    let mut lifetime = CacheInfo::default();
    lifetime.ifa_valid = LIFETIME;
    request.message_mut().attributes.retain(|attribute| !matches!(attribute, AddressAttribute::Broadcast(_)));
    request.message_mut().attributes.push(AddressAttribute::CacheInfo(lifetime));
    let work = async {
        if has {
            request.execute().await
        } else {
            handle.address().del(request.message_mut().clone()).execute().await
        }
    };
    tokio::select! {
        done = work => done.map_err(std::io::Error::other),
        () = connection => Err(std::io::ErrorKind::ConnectionAborted.into()),
    }
}

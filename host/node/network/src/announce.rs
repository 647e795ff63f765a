//! Addresses that one of several machines answers for, by ARP and NDP.
//!
//! The machines elect the holder on the link itself, see [`election`]: it works while no master does, and a machine that is
//! cut off from the link loses its addresses to one that is not.

mod election;
mod interface;
mod packet;

use election::{Election, Step};
use interface::Interface;
use packet::Heard;
use rtnetlink::packet_route::address::{AddressAttribute, CacheInfo};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

const TICK: Duration = Duration::from_millis(50);
/// How often interfaces are looked up again.
const LOOK: Duration = Duration::from_secs(5);
/// Seconds for which the kernel keeps an address that nobody renews.
const LIFETIME: u32 = 2;

/// Who takes the packets for an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Receiver {
    /// Rules that send them on. The host's own ports stay closed at that address.
    Rules,
    /// Sockets of the host.
    Host,
}

/// What users may want to know about an address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum News {
    /// This machine answers for it now.
    Held,
    /// The machine with this hardware address answers for it, and is none of ours.
    InUse(String),
}

/// Stands for election for the addresses of `wanted` until `cancel`: on the interface whose network has the address, else on
/// that of `node`.
///
/// The election has a thread of its own from the first address on: a holder whose program is busy would pass for dead.
pub async fn run<T: Send + Sync + 'static>(
    node: IpAddr,
    receiver: Receiver,
    mut wanted: watch::Receiver<BTreeMap<IpAddr, T>>,
    tell: impl Fn(IpAddr, &T, News) + Send + 'static,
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
        runtime.map(|runtime| runtime.block_on(stand(node, receiver, wanted, tell, cancel)))
    });
    if let Err(error) = ended.await.unwrap_or_else(|error| Err(error.into())) {
        tracing::error!(%error, "this machine answers for no address");
    }
}

async fn stand<T>(
    node: IpAddr,
    receiver: Receiver,
    mut wanted: watch::Receiver<BTreeMap<IpAddr, T>>,
    tell: impl Fn(IpAddr, &T, News),
    cancel: CancellationToken,
) {
    let mut state = State { receiver, links: Vec::new(), complaint: String::new() };
    let (mut ticks, mut looks) = (tokio::time::interval(TICK), tokio::time::interval(LOOK));
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    looks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        let is_idle = wanted.borrow().is_empty();
        let news = tokio::select! {
            () = cancel.cancelled() => break,
            changed = wanted.changed() => if changed.is_ok() { None } else { break },
            _ = looks.tick(), if !is_idle => None,
            _ = ticks.tick(), if !is_idle => Some(state.tick().await),
            (at, heard) = state.listen() => Some(state.hear(at, &heard).await),
        };
        let Some(news) = news else {
            let addresses = wanted.borrow().keys().copied().collect();
            state.arrange(node, addresses).await;
            continue;
        };
        for (address, news) in news {
            wanted.borrow().get(&address).inspect(|owner| tell(address, owner, news));
        }
    }
    state.arrange(node, Vec::new()).await;
}

struct State {
    receiver: Receiver,
    links: Vec<(Interface, BTreeMap<IpAddr, Election>)>,
    /// What was last warned of.
    complaint: String,
}

impl State {
    async fn arrange(&mut self, node: IpAddr, addresses: Vec<IpAddr>) {
        let places = interface::places(node, &addresses);
        for (interface, elections) in &mut self.links {
            let gone: Vec<_> = elections
                .extract_if(.., |address, _| places.get(address) != Some(&interface.place))
                .collect();
            for (address, election) in gone {
                interface.subscribe(address, false);
                if election.holds() {
                    act(self.receiver, interface, address, Step::Yield).await;
                    if address.is_ipv4() {
                        interface.ask(address);
                    }
                }
            }
        }
        self.links.retain(|(_, elections)| !elections.is_empty());
        let mut complaint = if places.len() < addresses.len() {
            format!("no Ethernet has their network or {node}")
        } else {
            String::new()
        };
        for (address, place) in places {
            if !self.links.iter().any(|(interface, _)| interface.place == place) {
                match Interface::open(place.clone()) {
                    Ok(interface) => self.links.push((interface, BTreeMap::new())),
                    Err(error) => complaint = error.to_string(),
                }
            }
            if let Some((interface, elections)) =
                self.links.iter_mut().find(|(interface, _)| interface.place == place)
            {
                elections.entry(address).or_insert_with(|| {
                    interface.subscribe(address, true);
                    Election::new(address, place.hardware, Instant::now())
                });
            }
        }
        if complaint != self.complaint && !complaint.is_empty() {
            tracing::warn!(complaint, "this machine cannot answer for some addresses");
        }
        self.complaint = complaint;
    }

    /// Cancel-safe.
    async fn listen(&self) -> (usize, Heard) {
        if self.links.is_empty() {
            return std::future::pending().await;
        }
        let (heard, at, _) =
            futures::future::select_all(self.links.iter().map(|(interface, _)| Box::pin(interface.hear())))
                .await;
        (at, heard)
    }

    async fn tick(&mut self) -> Vec<(IpAddr, News)> {
        let mut news = Vec::new();
        // Silence is what has not come, and not what this machine has not read yet.
        for at in 0..self.links.len() {
            for heard in self.links.get(at).map(|(interface, _)| interface.unread()).unwrap_or_default() {
                news.extend(self.hear(at, &heard).await);
            }
        }
        for (interface, elections) in &mut self.links {
            for (address, election) in elections {
                if let Some(step) = election.tick(Instant::now()) {
                    news.extend(act(self.receiver, interface, *address, step).await);
                }
            }
        }
        news
    }

    async fn hear(&mut self, at: usize, heard: &Heard) -> Vec<(IpAddr, News)> {
        let Some((interface, elections)) = self.links.get_mut(at) else { return Vec::new() };
        let Some(election) = elections.get_mut(&heard.address) else { return Vec::new() };
        let Some(step) = election.hear(heard, Instant::now()) else { return Vec::new() };
        Vec::from_iter(act(self.receiver, interface, heard.address, step).await)
    }
}

async fn act(
    receiver: Receiver,
    interface: &Interface,
    address: IpAddr,
    step: Step,
) -> Option<(IpAddr, News)> {
    if receiver == Receiver::Host
        && matches!(step, Step::Take | Step::Beat | Step::Yield)
        && let Err(error) = own(interface.place.index, address, step != Step::Yield).await
    {
        tracing::warn!(%address, %error, "the addresses of an interface cannot be changed");
        return None;
    }
    match step {
        Step::Probe => interface.ask(address),
        Step::Take | Step::Beat => interface.claim(address, None),
        Step::Answer(asker) => interface.claim(address, Some(asker)),
        Step::Yield => {}
        Step::Complain(by) => {
            return Some((address, News::InUse(by.map(|byte| format!("{byte:02x}")).join(":"))));
        }
    }
    (step == Step::Take).then_some((address, News::Held))
}

/// Gives an interface the address for a moment, so that it goes with this process; or takes it away.
async fn own(index: u32, address: IpAddr, has: bool) -> std::io::Result<()> {
    let (connection, handle, _) = rtnetlink::new_connection()?;
    // As the second address of its network it is never the source of a connection, which could not follow it elsewhere.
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

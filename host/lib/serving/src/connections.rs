//! Tracks the open connections of a listener and chooses which one to close when the listener is full.
//!
//! A connection is *pending* until its client is authenticated. Pending connections are closed first, oldest first,
//! from the source that has the most. If few are pending, the source with the most connections loses one. One source
//! can therefore use all free capacity, as a load balancer or NAT gateway must, but cannot lock out another source.

use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// Pending connections of one listener. Each may hold a buffer of incomplete headers.
const MAX_PENDING: usize = 2048;
/// Authenticated connections are closed for a new one only while pending ones take less than 1/8 of the capacity.
const PENDING_SHARE: usize = 8;

/// An IPv4 address, or an IPv6 /64 prefix: one host can use every address of it.
fn source(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(v6) => Ipv6Addr::from_bits(v6.to_bits() & (u128::MAX << 64)).into(),
        v4 @ IpAddr::V4(_) => v4,
    }
}

/// Connections by source and by age.
#[derive(Debug, Default)]
struct Group {
    sources: HashMap<IpAddr, BTreeMap<u64, CancellationToken>>,
    /// Each source with its number of connections.
    ranking: BTreeSet<(usize, IpAddr)>,
    len: usize,
}

impl Group {
    fn change<T>(
        &mut self,
        source: IpAddr,
        change: impl FnOnce(&mut BTreeMap<u64, CancellationToken>) -> T,
    ) -> T {
        let connections = self.sources.entry(source).or_default();
        let before = connections.len();
        let result = change(connections);
        let after = connections.len();
        self.len = self.len + after - before;
        self.ranking.remove(&(before, source));
        if after == 0 {
            self.sources.remove(&source);
        } else {
            self.ranking.insert((after, source));
        }
        result
    }

    fn count(&self, source: IpAddr) -> usize {
        self.sources.get(&source).map_or(0, BTreeMap::len)
    }
}

#[derive(Debug, Default)]
struct State {
    pending: Group,
    authenticated: Group,
    next_id: u64,
}

impl State {
    /// Removes the connection that makes room for one from `newcomer`. `None` if the newcomer has no claim to any.
    fn evict(&mut self, newcomer: IpAddr, capacity: usize) -> Option<CancellationToken> {
        let are_many_pending = self.pending.len >= MAX_PENDING.min(capacity.div_ceil(PENDING_SHARE));
        let own = self.pending.count(newcomer) + self.authenticated.count(newcomer);
        let largest = self.authenticated.ranking.last().copied();
        let (_, closed) = match largest.filter(|(count, _)| *count > own + 1) {
            _ if are_many_pending => {
                let (_, source) = *self.pending.ranking.last()?;
                self.pending.change(source, BTreeMap::pop_first)
            }
            Some((_, source)) => self.authenticated.change(source, BTreeMap::pop_last),
            None => self.pending.change(newcomer, BTreeMap::pop_first),
        }?;
        Some(closed)
    }
}

/// The connections of one listener.
#[derive(Debug)]
pub(crate) struct Connections {
    capacity: usize,
    state: Mutex<State>,
}

impl Connections {
    pub(crate) fn new(capacity: usize) -> Arc<Self> {
        Arc::new(Self { capacity, state: Mutex::default() })
    }

    /// Registers a new connection, closing another if necessary. `None` if the new one must be closed instead.
    pub(crate) fn admit(self: &Arc<Self>, address: IpAddr) -> Option<Slot> {
        let source = source(address);
        let mut state = self.state.lock();
        if state.pending.len >= MAX_PENDING || state.pending.len + state.authenticated.len >= self.capacity {
            state.evict(source, self.capacity)?.cancel();
        }
        state.next_id += 1;
        let (id, evicted) = (state.next_id, CancellationToken::new());
        state.pending.change(source, |connections| connections.insert(id, evicted.clone()));
        Some(Slot { handle: Handle { connections: self.clone(), source, id }, evicted })
    }
}

/// Refers to a connection, which may be closed already.
#[derive(Clone, Debug)]
pub(crate) struct Handle {
    connections: Arc<Connections>,
    source: IpAddr,
    id: u64,
}

impl Handle {
    /// The connection is no longer pending.
    pub(crate) fn authenticated(&self) {
        let mut state = self.connections.state.lock();
        if let Some(token) = state.pending.change(self.source, |connections| connections.remove(&self.id)) {
            state.authenticated.change(self.source, |connections| connections.insert(self.id, token));
        }
    }
}

/// The capacity that one connection takes, until it is dropped.
#[derive(Debug)]
pub(crate) struct Slot {
    pub(crate) handle: Handle,
    /// Cancelled when the connection must close to make room.
    pub(crate) evicted: CancellationToken,
}

impl Drop for Slot {
    fn drop(&mut self) {
        let Handle { connections, source, id } = &self.handle;
        let mut state = connections.state.lock();
        if state.pending.change(*source, |connections| connections.remove(id)).is_none() {
            state.authenticated.change(*source, |connections| connections.remove(id));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(connections: &Arc<Connections>, address: &str, count: usize, authenticated: bool) -> Vec<Slot> {
        let slots = (0..count).filter_map(|_| connections.admit(address.parse().unwrap()));
        slots
            .inspect(|slot| {
                if authenticated {
                    slot.handle.authenticated()
                }
            })
            .collect()
    }

    fn alive(slots: &[Slot]) -> usize {
        slots.iter().filter(|slot| !slot.evicted.is_cancelled()).count()
    }

    #[test]
    fn a_flood_of_pending_connections_displaces_only_itself() {
        let connections = Connections::new(100);
        let established = open(&connections, "192.0.2.1", 60, true);
        let slow = open(&connections, "192.0.2.2", 1, false);
        let flood = open(&connections, "192.0.2.3", 1000, false);
        let late = open(&connections, "192.0.2.4", 5, true);
        assert_eq!([&established, &slow, &flood, &late].map(|slots| alive(slots)), [60, 1, 34, 5]);
    }

    #[test]
    fn an_authenticated_source_yields_to_others_but_not_to_itself() {
        let connections = Connections::new(100);
        let first = open(&connections, "192.0.2.1", 150, true);
        assert_eq!((first.len(), alive(&first)), (100, 100));
        let second = open(&connections, "192.0.2.2", 150, true);
        assert_eq!((alive(&first), alive(&second)), (50, 50));
        drop((first, second));
        let state = connections.state.lock();
        assert!(state.authenticated.ranking.is_empty() && state.pending.sources.is_empty());
    }

    #[test]
    fn pending_connections_have_their_own_limit_and_an_ipv6_prefix_is_one_source() {
        let connections = Connections::new(usize::MAX);
        let other = open(&connections, "2001:db8:0:1::1", 2, false);
        let flood: Vec<Slot> =
            (0..3000).flat_map(|host| open(&connections, &format!("2001:db8::{host:x}"), 1, false)).collect();
        assert_eq!((alive(&other), alive(&flood)), (2, MAX_PENDING - 2));
    }
}

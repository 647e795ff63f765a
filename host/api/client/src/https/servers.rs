//! Chooses the API server to try next.
//!
//! The masters that the cluster reports come first, in random order, so that agents spread over them. Addresses that
//! were only configured, such as a load balancer or a master given on the command line, are a fallback. A server that
//! fails is avoided with exponential backoff, but never excluded: if all have failed, all are tried. Masters that the
//! cluster no longer reports also remain as a fallback, because after a planned shutdown one of them may be the first
//! to return.

use super::ServerAddress;
use orlop_polling::backoff;
use std::time::Duration;
use tokio::time::Instant;

/// How long a server is avoided after its first failure. Doubles with each further failure.
const INITIAL_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(64);
/// The doublings with which the backoff of an unhealthy server starts.
const UNHEALTHY_DOUBLINGS: u32 = 3;
/// Maximum number of masters that are remembered after the cluster stops reporting them.
pub(super) const MAX_FORMER_MASTERS: usize = 12;

#[derive(Debug)]
struct Server {
    address: ServerAddress,
    /// Whether the cluster currently reports this server.
    learned: bool,
    configured: bool,
    failures: u32,
    rests_until: Option<Instant>,
}

/// The servers that are known.
#[derive(Debug)]
pub(super) struct Servers(Vec<Server>);

impl Servers {
    pub(super) fn new(configured: Vec<ServerAddress>) -> Self {
        let mut servers = Self(Vec::new());
        for address in configured {
            servers.entry(address).configured = true;
        }
        servers
    }

    fn entry(&mut self, address: ServerAddress) -> &mut Server {
        let at = self.0.iter().position(|s| s.address == address).unwrap_or_else(|| {
            self.0.push(Server {
                address,
                learned: false,
                configured: false,
                failures: 0,
                rests_until: None,
            });
            self.0.len() - 1
        });
        &mut self.0[at]
    }

    /// Sets the masters that the cluster currently reports.
    pub(super) fn learn(&mut self, masters: &[ServerAddress]) {
        for server in &mut self.0 {
            server.learned = false;
        }
        for address in masters {
            self.entry(address.clone()).learned = true;
        }
        // The sort is stable, so the most recently reported masters stay first.
        self.0.sort_by_key(|s| !s.learned);
        let mut former = 0;
        self.0.retain(|s| {
            former += usize::from(!s.learned && !s.configured);
            s.learned || s.configured || former <= MAX_FORMER_MASTERS
        });
    }

    /// Returns whether the server is configured or currently reported by the cluster.
    pub(super) fn knows(&self, address: &ServerAddress) -> bool {
        self.0.iter().any(|s| s.address == *address && (s.learned || s.configured))
    }

    /// Returns all servers in the order in which to try them.
    pub(super) fn order(&self) -> Vec<ServerAddress> {
        let now = Instant::now();
        let rank = |s: &Server| {
            let rest = s.rests_until.map_or(Duration::ZERO, |until| until.saturating_duration_since(now));
            (rest, !s.learned, rand::random::<u32>())
        };
        let mut order: Vec<_> = self.0.iter().map(|s| (rank(s), &s.address)).collect();
        order.sort();
        order.into_iter().map(|(_, address)| address.clone()).collect()
    }

    /// Whether some server other than `address` is worth a try.
    pub(super) fn has_other(&self, address: &ServerAddress) -> bool {
        let now = Instant::now();
        let rested = |s: &Server| s.rests_until.is_none_or(|until| until <= now);
        self.0.iter().any(|s| s.address != *address && rested(s))
    }

    pub(super) fn failed(&mut self, address: &ServerAddress) {
        if let Some(server) = self.0.iter_mut().find(|s| s.address == *address) {
            let rest = backoff::delay(INITIAL_BACKOFF, MAX_BACKOFF, server.failures);
            server.failures += 1;
            server.rests_until = Some(Instant::now() + rest.mul_f64(rand::random_range(0.75..1.25)));
        }
    }

    /// Records that a server accepts connections but fails requests. Connecting would succeed, so it must not be tried
    /// again after only the delay of a retry.
    pub(super) fn abandoned(&mut self, address: &ServerAddress) {
        if let Some(server) = self.0.iter_mut().find(|s| s.address == *address) {
            server.failures = server.failures.max(UNHEALTHY_DOUBLINGS);
        }
        self.failed(address);
    }

    pub(super) fn succeeded(&mut self, address: &ServerAddress) {
        if let Some(server) = self.0.iter_mut().find(|s| s.address == *address) {
            server.failures = 0;
            server.rests_until = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(n: u8) -> ServerAddress {
        ServerAddress::new([10, 0, 0, n].into(), 6443)
    }

    #[tokio::test(start_paused = true)]
    async fn an_unhealthy_server_stays_last_after_a_retry_delay() {
        let mut servers = Servers::new(vec![address(1), address(2)]);
        servers.abandoned(&address(1));
        tokio::time::advance(INITIAL_BACKOFF * 4).await;
        assert!((0..20).all(|_| servers.order() == [address(2), address(1)]));
    }

    #[tokio::test(start_paused = true)]
    async fn masters_come_first_and_failures_last() {
        let mut servers = Servers::new(vec![address(9), address(1)]);
        servers.learn(&[address(1), address(2)]);
        for _ in 0..20 {
            assert_eq!(servers.order()[2], address(9), "the configured one is the last resort");
        }
        servers.failed(&address(1));
        assert_eq!(servers.order(), [address(2), address(9), address(1)]);
        assert!(servers.has_other(&address(2)));
        tokio::time::sleep(INITIAL_BACKOFF * 2).await;
        assert_eq!(servers.order()[2], address(9), "it has rested");
        servers.failed(&address(1));
        tokio::time::sleep(INITIAL_BACKOFF * 5 / 4).await;
        assert_eq!(servers.order()[2], address(1), "the second rest is longer");
        servers.succeeded(&address(1));
        assert_eq!(servers.order()[2], address(9));
        servers.learn(&[address(2)]);
        assert!(servers.knows(&address(1)), "it was configured");
        servers.learn(&[address(3)]);
        assert!(!servers.knows(&address(2)));
    }

    #[tokio::test]
    async fn the_most_recent_former_masters_are_still_tried() {
        let mut servers = Servers::new(vec![address(200)]);
        (1..=50).for_each(|n| servers.learn(&[address(n)]));
        let order = servers.order();
        assert_eq!((&order[0], order.len()), (&address(50), MAX_FORMER_MASTERS + 2));
        assert!(
            order.contains(&address(49)) && order.contains(&address(200)) && !order.contains(&address(1))
        );
    }
}

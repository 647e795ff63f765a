//! Elects the holder of one address. This module does no I/O.
//!
//! The holder announces the address twice a second. A host that misses three announcements probes for the address, and
//! claims it if there is no reply. Each host has a rank for each address. The best-ranked host probes first, wins if
//! two probe at once, and keeps the address if two hold it. A holder that releases the address sends a probe, so the
//! others do not wait for the timeout.

use super::packet::{Kind, MacAddress, Packet, Requester};
use sha2::{Digest, Sha256};
use std::net::IpAddr;
use std::time::{Duration, Instant};

const ANNOUNCE_INTERVAL: Duration = Duration::from_millis(500);
const HOLDER_TIMEOUT: Duration = Duration::from_millis(1500);
/// How long to wait for a reply to a probe. It is also the delay between the probes of the best and the worst rank.
const PROBE_WAIT: Duration = Duration::from_millis(250);
/// How long a holder that resigns waits for a successor. It covers the holder timeout and a probe of the worst rank.
const SUCCESSOR_TIMEOUT: Duration = Duration::from_millis(2500);
/// A host that replies this many times in a row without an announcement is outside the cluster. The kernel of a killed
/// holder also replies for a short time.
const MAX_FOREIGN_REPLIES: u32 = 8;

/// The action to perform on the link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Probe,
    Claim,
    Announce,
    Reply(Requester),
    Release,
    ReportConflict(MacAddress),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Waiting,
    Probing,
    Holding,
    /// It has given the address up, and waits to see it claimed.
    Resigned,
    Finished,
}

pub(super) struct Election {
    address: IpAddr,
    rank: u32,
    role: Role,
    next: Instant,
    /// The number of replies to probes since another host's last announcement.
    replies: u32,
    /// The sender of the last announcement.
    holder: Option<MacAddress>,
}

fn rank(address: IpAddr, host: MacAddress) -> u32 {
    let digest = Sha256::new().chain_update(address.to_string()).chain_update(host).finalize();
    digest.first_chunk().copied().map_or(0, u32::from_be_bytes)
}

impl Election {
    pub(super) fn new(address: IpAddr, own: MacAddress, now: Instant) -> Self {
        let mut this = Self {
            address,
            rank: rank(address, own),
            role: Role::Waiting,
            next: now,
            replies: 0,
            holder: None,
        };
        this.wait(now);
        this
    }

    pub(super) fn holds(&self) -> bool {
        self.role == Role::Holding
    }

    /// Leaves the election. A holder stays until another host has announced the address, or none is going to.
    pub(super) fn resign(&mut self, now: Instant) {
        if self.holds() {
            self.role = Role::Resigned;
            self.next = now + SUCCESSOR_TIMEOUT;
        } else if self.role != Role::Resigned {
            self.role = Role::Finished;
        }
    }

    /// Returns whether the neighbors may be sending packets for the address to this host.
    pub(super) fn attracts_traffic(&self) -> bool {
        matches!(self.role, Role::Holding | Role::Resigned)
    }

    pub(super) fn is_candidate(&self) -> bool {
        !matches!(self.role, Role::Resigned | Role::Finished)
    }

    pub(super) fn is_finished(&self) -> bool {
        self.role == Role::Finished
    }

    fn wait(&mut self, until: Instant) {
        (self.role, self.next) =
            (Role::Waiting, until + PROBE_WAIT.mul_f64(f64::from(self.rank) / f64::from(u32::MAX)));
    }

    pub(super) fn tick(&mut self, now: Instant) -> Option<Step> {
        let (role, pause, step) = match self.role {
            _ if now < self.next => return None,
            Role::Resigned | Role::Finished => {
                self.role = Role::Finished;
                return None;
            }
            Role::Waiting => (Role::Probing, PROBE_WAIT, Step::Probe),
            Role::Probing => (Role::Holding, ANNOUNCE_INTERVAL, Step::Claim),
            Role::Holding => (Role::Holding, ANNOUNCE_INTERVAL, Step::Announce),
        };
        (self.role, self.next) = (role, now + pause);
        Some(step)
    }

    pub(super) fn receive(&mut self, received: &Packet, now: Instant) -> Option<Step> {
        match (received.kind, self.role) {
            (Kind::Announcement, Role::Resigned) => {
                self.role = Role::Finished;
                None
            }
            (_, Role::Resigned | Role::Finished) => None,
            (Kind::Request(from), Role::Holding) => Some(Step::Reply((from, received.sender_mac))),
            (Kind::Announcement, Role::Holding) if self.rank <= rank(self.address, received.sender_mac) => {
                // Neighbors use the most recent announcement, so announce again.
                self.next = now;
                None
            }
            (Kind::Request(from), Role::Waiting)
                if from.is_unspecified() && self.holder == Some(received.sender_mac) =>
            {
                self.holder = None;
                self.wait(now);
                None
            }
            (Kind::Request(from), role)
                if from.is_unspecified() && rank(self.address, received.sender_mac) < self.rank =>
            {
                if role == Role::Probing || self.next < now + PROBE_WAIT * 2 {
                    self.wait(now + PROBE_WAIT * 2);
                }
                None
            }
            (Kind::Announcement, role) => {
                (self.replies, self.holder) = (0, Some(received.sender_mac));
                self.wait(now + HOLDER_TIMEOUT);
                (role == Role::Holding).then_some(Step::Release)
            }
            (Kind::Reply, Role::Probing) => {
                self.replies = self.replies.saturating_add(1);
                self.wait(
                    now + if self.replies < MAX_FOREIGN_REPLIES { PROBE_WAIT } else { HOLDER_TIMEOUT * 4 },
                );
                (self.replies == MAX_FOREIGN_REPLIES).then_some(Step::ReportConflict(received.sender_mac))
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADDRESS: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1));

    /// Simulates hosts on one link for a number of 50 ms ticks, and returns the holders.
    fn run(hosts: &mut [(MacAddress, Election)], now: &mut Instant, ticks: u32) -> Vec<usize> {
        for _ in 0..ticks {
            *now += Duration::from_millis(50);
            let announcements = hosts.iter_mut().filter_map(|(sender_mac, e)| {
                matches!(e.tick(*now), Some(Step::Claim | Step::Announce)).then_some(*sender_mac)
            });
            for sender_mac in announcements.collect::<Vec<_>>() {
                let received = Packet { address: ADDRESS, sender_mac, kind: Kind::Announcement };
                hosts
                    .iter_mut()
                    .filter(|(own, _)| *own != sender_mac)
                    .for_each(|(_, e)| _ = e.receive(&received, *now));
            }
        }
        (0..hosts.len()).filter(|at| hosts[*at].1.holds()).collect()
    }

    #[test]
    fn a_released_address_is_claimed_immediately() {
        let mut now = Instant::now();
        let mut hosts: Vec<_> = (0..3).map(|n| ([n; 6], Election::new(ADDRESS, [n; 6], now))).collect();
        let holder = run(&mut hosts, &mut now, 60)[0];
        let (sender_mac, _) = hosts.remove(holder);
        let kind = Kind::Request(std::net::Ipv4Addr::UNSPECIFIED.into());
        hosts
            .iter_mut()
            .for_each(|(_, e)| _ = e.receive(&Packet { address: ADDRESS, sender_mac, kind }, now));
        assert_eq!(run(&mut hosts, &mut now, 12).len(), 1);
    }

    #[test]
    fn a_holder_that_resigns_waits_for_a_successor_but_not_forever() {
        for count in [1, 2] {
            let mut now = Instant::now();
            let mut hosts: Vec<_> =
                (0..count).map(|n| ([n; 6], Election::new(ADDRESS, [n; 6], now))).collect();
            let holder = run(&mut hosts, &mut now, 60)[0];

            hosts[holder].1.resign(now);
            while run(&mut hosts, &mut now, 1).is_empty() && !hosts[holder].1.is_finished() {
                assert!(hosts[holder].1.attracts_traffic());
            }
            assert!(hosts[holder].1.is_finished());
            assert_eq!(hosts.iter().filter(|(_, election)| election.holds()).count(), usize::from(count) - 1);
        }
    }

    #[test]
    fn only_one_of_several_probing_hosts_claims_the_address() {
        let (now, kind) = (Instant::now(), Kind::Request(std::net::Ipv4Addr::UNSPECIFIED.into()));
        let mut hosts: Vec<_> = (0..5).map(|n| ([n; 6], Election::new(ADDRESS, [n; 6], now))).collect();
        let now = now + PROBE_WAIT;
        assert!(hosts.iter_mut().all(|(_, e)| e.tick(now) == Some(Step::Probe)));
        for sender_mac in (0..5).map(|n| [n; 6]) {
            let others = hosts.iter_mut().filter(|(own, _)| *own != sender_mac);
            others.for_each(|(_, e)| _ = e.receive(&Packet { address: ADDRESS, sender_mac, kind }, now));
        }
        assert_eq!(
            hosts.iter_mut().filter_map(|(_, e)| e.tick(now + PROBE_WAIT)).collect::<Vec<_>>(),
            [Step::Claim]
        );
        // If the winner dies, another host takes over.
        hosts.retain(|(_, e)| !e.holds());
        assert_eq!(run(&mut hosts, &mut (now + PROBE_WAIT), 20).len(), 1);
    }

    #[test]
    fn there_is_one_holder_after_a_partition_and_after_each_failure() {
        let mut now = Instant::now();
        let mut hosts: Vec<_> = (0..40).map(|n| ([n; 6], Election::new(ADDRESS, [n; 6], now))).collect();
        for half in hosts.chunks_mut(20) {
            assert_eq!(run(half, &mut now, 20).len(), 1);
        }
        while !hosts.is_empty() {
            let holders = run(&mut hosts, &mut now, 42);
            assert_eq!(holders.len(), 1);
            assert_eq!(run(&mut hosts, &mut now, 100), holders, "it stays");
            hosts.remove(holders[0]);
        }
    }
}

//! The IP addresses of simulated pods, nodes and load balancers.
//!
//! All are in 239.0.0.0/8. The kernel refuses a TCP connection to a multicast address without sending a packet, so no
//! client can reach a real host by mistake or wait for a timeout. Private, reserved and documentation ranges would be
//! routed to the default gateway, and loopback addresses are invalid in EndpointSlices.

use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicU32, Ordering};

pub(crate) const PODS: Range = Range(Ipv4Addr::new(239, 0, 0, 0));
pub(crate) const NODES: Range = Range(Ipv4Addr::new(239, 64, 0, 0));
pub(crate) const LOAD_BALANCERS: Range = Range(Ipv4Addr::new(239, 128, 0, 0));

const HOST_MASK: u32 = u32::MAX >> 10;

/// A /10 network.
#[derive(Clone, Copy)]
pub(crate) struct Range(Ipv4Addr);

impl Range {
    /// Returns the address at an offset, which wraps around.
    pub(crate) fn at(self, offset: u32) -> Ipv4Addr {
        Ipv4Addr::from_bits(self.0.to_bits() | (offset & HOST_MASK))
    }

    /// Returns the address in a field, if it is in this range.
    pub(crate) fn read(self, field: &str) -> Option<Ipv4Addr> {
        let address: Ipv4Addr = field.parse().ok()?;
        (self.at(address.to_bits()) == address).then_some(address)
    }
}

/// Allocates addresses in turn. An address is therefore stored in its object long before it is considered again.
pub(crate) struct Allocator {
    range: Range,
    next: AtomicU32,
}

impl Allocator {
    pub(crate) fn new(range: Range) -> Self {
        Self { range, next: AtomicU32::new(1) }
    }

    pub(crate) fn allocate(&self, is_used: impl Fn(&str) -> bool) -> Ipv4Addr {
        loop {
            let address = self.range.at(self.next.fetch_add(1, Ordering::Relaxed));
            if !is_used(&address.to_string()) {
                return address;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_from_before_a_restart_are_skipped() {
        let allocator = Allocator::new(PODS);
        let allocate = || allocator.allocate(|address| address == "239.0.0.2").to_string();

        assert_eq!([allocate(), allocate()], ["239.0.0.1", "239.0.0.3"]);
    }

    #[test]
    fn no_address_can_belong_to_a_host() {
        for range in [PODS, NODES, LOAD_BALANCERS] {
            assert!(range.at(u32::MAX).is_multicast());
            assert_eq!(range.read("10.0.0.1"), None);
        }
    }
}

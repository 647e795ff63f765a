//! How other nodes recognize the connections of the built-in ingress controller.

use std::net::Ipv4Addr;

/// The mark of a socket whose connections leave the node from [`source`]. Marks do not cross network namespaces, so a
/// pod cannot set it.
pub const MARK: u32 = 0x002a_0000;

/// Returns the source address for a podCIDR: its last address, which no pod has and no other traffic is masqueraded to.
#[must_use]
pub fn source(network: Ipv4Addr, prefix_len: u8) -> Ipv4Addr {
    Ipv4Addr::from_bits(network.to_bits() | u32::MAX.checked_shr(prefix_len.into()).unwrap_or(0))
}

//! Divides the cluster CIDR into node CIDRs and tracks which are free.

use crate::node_ipam::cidr;
use ipnet::IpNet;

/// A cluster has at most 2^16 node CIDRs, as upstream.
const MAX_BITS: u8 = 16;

/// A cluster CIDR, divided into subnets of equal size.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pool {
    cluster: IpNet,
    /// The prefix length of a subnet.
    prefix: u8,
}

impl Pool {
    /// # Errors
    /// A message for the user if the CIDR cannot be divided at this prefix length.
    pub(crate) fn new(cluster: IpNet, prefix: u8) -> Result<Self, String> {
        if prefix < cluster.prefix_len() || prefix > cluster.max_prefix_len() {
            return Err(format!("/{prefix} is not a valid subnet size for {cluster}"));
        }
        if prefix - cluster.prefix_len() > MAX_BITS {
            let most = cluster.prefix_len() + MAX_BITS;
            return Err(format!(
                "/{prefix} divides {cluster} into more than 65536 subnets; the maximum is /{most}"
            ));
        }
        Ok(Self { cluster, prefix })
    }

    pub(crate) const fn cluster(self) -> IpNet {
        self.cluster
    }

    pub(crate) const fn prefix(self) -> u8 {
        self.prefix
    }

    /// Returns the number of subnets.
    pub(crate) fn len(self) -> usize {
        1 << (self.prefix - self.cluster.prefix_len())
    }

    /// Returns the number of host bits in a subnet. This is 128 for `::/0`, so callers use checked shifts.
    fn shift(self) -> u32 {
        u32::from(self.cluster.max_prefix_len() - self.prefix)
    }

    /// Returns the index of the subnet that contains an address of the cluster CIDR.
    fn place(self, address: u128) -> usize {
        let offset = (address - cidr::first(self.cluster)).checked_shr(self.shift()).unwrap_or(0);
        usize::try_from(offset).unwrap_or(usize::MAX)
    }

    fn part(self, place: usize) -> Option<IpNet> {
        let offset = (place as u128).checked_shl(self.shift()).unwrap_or(0);
        cidr::subnet(self.cluster, offset, self.prefix)
    }
}

/// Tracks the free subnets of a [`Pool`].
pub(crate) struct FreeSubnets {
    pool: Pool,
    taken: Vec<bool>,
    /// The position at which the next search starts, so that a released subnet is reused as late as possible.
    next: usize,
}

impl FreeSubnets {
    pub(crate) fn new(pool: Pool, next: usize) -> Self {
        Self { pool, taken: vec![false; pool.len()], next }
    }

    /// Marks every subnet that overlaps `range` as allocated.
    pub(crate) fn take(&mut self, range: IpNet) {
        let cluster = self.pool.cluster;
        let (first, last) =
            (cidr::first(range).max(cidr::first(cluster)), cidr::last(range).min(cidr::last(cluster)));
        if cidr::is_ipv4(range) != cidr::is_ipv4(cluster) || first > last {
            return;
        }
        if let Some(taken) = self.taken.get_mut(self.pool.place(first)..=self.pool.place(last)) {
            taken.fill(true);
        }
    }

    /// Allocates a free subnet.
    pub(crate) fn allocate_next(&mut self) -> Option<IpNet> {
        let count = self.taken.len();
        let mut places = (0..count).map(|i| (self.next + i) % count);
        let Some(place) = places.find(|place| self.taken.get(*place) == Some(&false)) else {
            // Thousands of nodes may be waiting, so avoid repeating the search.
            self.taken.clear();
            return None;
        };
        *self.taken.get_mut(place)? = true;
        self.next = (place + 1) % count;
        self.pool.part(place)
    }

    pub(crate) const fn next(&self) -> usize {
        self.next
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn pool(cluster: &str, prefix: u8) -> Result<Pool, String> {
        Pool::new(cidr::parse(cluster).unwrap(), prefix)
    }

    fn all(free: &mut FreeSubnets) -> Vec<String> {
        std::iter::from_fn(|| free.allocate_next()).map(|range| range.to_string()).collect()
    }

    #[test]
    fn overlapping_subnets_are_never_allocated() {
        let mut free = FreeSubnets::new(pool("10.244.0.0/21", 24).unwrap(), 0);
        for taken in ["10.244.0.0/24", "10.244.2.128/25", "10.244.4.0/23", "192.168.0.0/16", "fd00::/8"] {
            free.take(cidr::parse(taken).unwrap());
        }
        assert_eq!(all(&mut free), ["10.244.1.0/24", "10.244.3.0/24", "10.244.6.0/24", "10.244.7.0/24"]);
        let mut free = FreeSubnets::new(pool("10.244.0.0/21", 24).unwrap(), 0);
        free.take(cidr::parse("10.0.0.0/8").unwrap());
        assert!(all(&mut free).is_empty());
    }

    #[test]
    fn the_search_resumes_where_it_ended() {
        let mut free = FreeSubnets::new(pool("fd00::/62", 64).unwrap(), 2);
        assert_eq!(all(&mut free), ["fd00:0:0:2::/64", "fd00:0:0:3::/64", "fd00::/64", "fd00:0:0:1::/64"]);
    }

    #[test]
    fn sizes_have_limits() {
        assert_eq!(pool("10.0.0.0/8", 24).unwrap().len(), 65_536);
        assert_eq!(pool("::/0", 0).unwrap().len(), 1);
        assert_eq!(all(&mut FreeSubnets::new(pool("::/0", 0).unwrap(), 0)), ["::/0"]);
        assert_eq!(all(&mut FreeSubnets::new(pool("1.2.3.4/32", 32).unwrap(), 9)), ["1.2.3.4/32"]);
        for (cluster, prefix) in [("10.244.0.0/16", 15), ("10.0.0.0/8", 25), ("10.0.0.0/8", 33)] {
            assert!(pool(cluster, prefix).is_err(), "{cluster} {prefix}");
        }
    }

    proptest! {
        #[test]
        fn no_address_is_allocated_twice(taken in prop::collection::vec((any::<u32>(), 10u8..=32), 0..40), next in 0usize..300) {
            let mut free = FreeSubnets::new(pool("10.244.0.0/16", 24).unwrap(), next);
            let taken: Vec<IpNet> = taken
                .iter()
                .map(|(address, prefix)| {
                    // Within the cluster, so that they matter.
                    let address = std::net::Ipv4Addr::from_bits(0x0af4_0000 | address & 0xffff);
                    cidr::parse(&format!("{address}/{prefix}")).unwrap()
                })
                .collect();
            taken.iter().for_each(|range| free.take(*range));
            let mut known = taken;
            while let Some(range) = free.allocate_next() {
                let overlaps = |other: &IpNet| cidr::first(*other) <= cidr::last(range) && cidr::first(range) <= cidr::last(*other);
                prop_assert!(!known.iter().any(overlaps), "{range}");
                known.push(range);
            }
        }
    }
}

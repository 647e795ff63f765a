//! The ranges for nodes that a cluster's range is cut into, and which of them are free.

use crate::cidr::Cidr;

/// A cluster has at most 2^16 ranges, as upstream.
const MAX_BITS: u8 = 16;

/// A cluster's range, cut into equal parts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pool {
    cluster: Cidr,
    /// Prefix of a part.
    prefix: u8,
}

impl Pool {
    /// # Errors
    /// Says why the range cannot be cut so, for the user.
    pub(crate) fn new(cluster: Cidr, prefix: u8) -> Result<Self, String> {
        if prefix < cluster.prefix() || prefix > cluster.width() {
            return Err(format!("/{prefix} is no part of {cluster}"));
        }
        if prefix - cluster.prefix() > MAX_BITS {
            let most = cluster.prefix() + MAX_BITS;
            return Err(format!("/{prefix} cuts {cluster} into more than 65536 ranges; /{most} is the most"));
        }
        Ok(Self { cluster, prefix })
    }

    pub(crate) const fn cluster(self) -> Cidr {
        self.cluster
    }

    /// How many ranges there are.
    pub(crate) const fn len(self) -> usize {
        1 << (self.prefix - self.cluster.prefix())
    }

    /// Bits of an address within a part. A part of all addresses of IPv6 would have 128: [`Self::place`] knows it.
    const fn shift(self) -> u32 {
        (self.cluster.width() - self.prefix) as u32
    }

    /// The number of the part that has this address, which is in the cluster's range.
    fn place(self, address: u128) -> usize {
        let offset = (address - self.cluster.first()).checked_shr(self.shift()).unwrap_or(0);
        usize::try_from(offset).unwrap_or(usize::MAX)
    }

    fn part(self, place: usize) -> Cidr {
        let offset = (place as u128).checked_shl(self.shift()).unwrap_or(0);
        self.cluster.part(self.cluster.first() + offset, self.prefix)
    }
}

/// Which ranges of a [`Pool`] are free.
pub(crate) struct Free {
    pool: Pool,
    taken: Vec<bool>,
    /// Where the search begins, so that a range which became free is given again as late as possible.
    next: usize,
}

impl Free {
    pub(crate) fn new(pool: Pool, next: usize) -> Self {
        Self { pool, taken: vec![false; pool.len()], next }
    }

    /// Takes every part that has an address of `range`, however large that is.
    pub(crate) fn take(&mut self, range: Cidr) {
        let cluster = self.pool.cluster;
        let (first, last) = (range.first().max(cluster.first()), range.last().min(cluster.last()));
        if range.is_ipv4() != cluster.is_ipv4() || first > last {
            return;
        }
        if let Some(taken) = self.taken.get_mut(self.pool.place(first)..=self.pool.place(last)) {
            taken.fill(true);
        }
    }

    /// Gives a free range, and takes it.
    pub(crate) fn give(&mut self) -> Option<Cidr> {
        let count = self.taken.len();
        let mut places = (0..count).map(|i| (self.next + i) % count);
        let Some(place) = places.find(|place| self.taken.get(*place) == Some(&false)) else {
            // Thousands may ask: they need not search again.
            self.taken.clear();
            return None;
        };
        *self.taken.get_mut(place)? = true;
        self.next = (place + 1) % count;
        Some(self.pool.part(place))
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
        Pool::new(Cidr::parse(cluster).unwrap(), prefix)
    }

    fn all(free: &mut Free) -> Vec<String> {
        std::iter::from_fn(|| free.give()).map(|range| range.to_string()).collect()
    }

    #[test]
    fn what_overlaps_with_anything_is_never_given() {
        let mut free = Free::new(pool("10.244.0.0/21", 24).unwrap(), 0);
        for taken in ["10.244.0.0/24", "10.244.2.128/25", "10.244.4.0/23", "192.168.0.0/16", "fd00::/8"] {
            free.take(Cidr::parse(taken).unwrap());
        }
        assert_eq!(all(&mut free), ["10.244.1.0/24", "10.244.3.0/24", "10.244.6.0/24", "10.244.7.0/24"]);
        let mut free = Free::new(pool("10.244.0.0/21", 24).unwrap(), 0);
        free.take(Cidr::parse("10.0.0.0/8").unwrap());
        assert!(all(&mut free).is_empty());
    }

    #[test]
    fn the_search_goes_on_where_it_ended() {
        let mut free = Free::new(pool("fd00::/62", 64).unwrap(), 2);
        assert_eq!(all(&mut free), ["fd00:0:0:2::/64", "fd00:0:0:3::/64", "fd00::/64", "fd00:0:0:1::/64"]);
    }

    #[test]
    fn sizes_have_limits() {
        assert_eq!(pool("10.0.0.0/8", 24).unwrap().len(), 65_536);
        assert_eq!(pool("::/0", 0).unwrap().len(), 1);
        assert_eq!(all(&mut Free::new(pool("::/0", 0).unwrap(), 0)), ["::/0"]);
        assert_eq!(all(&mut Free::new(pool("1.2.3.4/32", 32).unwrap(), 9)), ["1.2.3.4/32"]);
        for (cluster, prefix) in [("10.244.0.0/16", 15), ("10.0.0.0/8", 25), ("10.0.0.0/8", 33)] {
            assert!(pool(cluster, prefix).is_err(), "{cluster} {prefix}");
        }
    }

    proptest! {
        #[test]
        fn no_address_is_given_twice(taken in prop::collection::vec((any::<u32>(), 10u8..=32), 0..40), next in 0usize..300) {
            let mut free = Free::new(pool("10.244.0.0/16", 24).unwrap(), next);
            let taken: Vec<Cidr> = taken
                .iter()
                .map(|(address, prefix)| {
                    // Within the cluster, so that they matter.
                    let address = std::net::Ipv4Addr::from_bits(0x0af4_0000 | address & 0xffff);
                    Cidr::parse(&format!("{address}/{prefix}")).unwrap()
                })
                .collect();
            taken.iter().for_each(|range| free.take(*range));
            let mut known = taken;
            while let Some(range) = free.give() {
                let overlaps = |other: &Cidr| other.first() <= range.last() && range.first() <= other.last();
                prop_assert!(!known.iter().any(overlaps), "{range}");
                known.push(range);
            }
        }
    }
}

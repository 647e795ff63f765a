//! The addresses of a node on which its node ports are open. Pure.

use crate::model::Family;
use crate::rule::Match;
use ipnet::IpNet;
use std::net::IpAddr;
use std::sync::Arc;

/// The ranges of `--nodeport-addresses`. Without any range, node ports are open on all addresses.
///
/// Unlike with kube-proxy, a list with ranges of only one IP family closes the node ports of the other family.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodePortAddresses(Arc<[IpNet]>);

impl FromIterator<IpNet> for NodePortAddresses {
    fn from_iter<T: IntoIterator<Item = IpNet>>(ranges: T) -> Self {
        Self(ranges.into_iter().map(|range| range.trunc()).collect())
    }
}

impl NodePortAddresses {
    pub(crate) fn contains(&self, address: IpAddr) -> bool {
        self.0.is_empty() || self.0.iter().any(|range| range.contains(&address.to_canonical()))
    }

    /// Returns the conditions of one rule for each range of a family: `matches`, and a destination in that range.
    pub(crate) fn restrict(&self, family: Family, matches: &[Match]) -> Vec<Vec<Match>> {
        if self.0.is_empty() {
            return vec![matches.to_vec()];
        }

        let ranges = self.0.iter().filter(|range| family.has(range.addr()));
        ranges.map(|range| [matches, &[Match::ToRange(*range)]].concat()).collect()
    }
}

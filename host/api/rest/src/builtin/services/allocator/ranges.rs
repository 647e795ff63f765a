//! The CIDRs that cluster IPs are allocated from: the configured one, which every server publishes as a ServiceCIDR,
//! and all other stored ServiceCIDRs.

use ipnet::{IpAdd, IpNet};
use orlop_cacher::cache::WatchCache;
use orlop_registry::find;
use parking_lot::RwLock;
use serde_json::Value;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

/// A validated CIDR for cluster IPs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ServiceNetwork(IpNet);

impl ServiceNetwork {
    /// `10.96.0.0/16`
    pub const DEFAULT: Self = Self(IpNet::new_assert(IpAddr::V4(Ipv4Addr::new(10, 96, 0, 0)), 16));

    /// Parses a CIDR such as `10.96.0.0/16`. Returns `None` if it is invalid, has fewer than four addresses, or has a
    /// prefix shorter than 8 bits.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let range = text.parse::<IpNet>().ok()?.trunc();
        (8..=range.max_prefix_len() - 2).contains(&range.prefix_len()).then_some(Self(range))
    }

    /// Returns the number of addresses that dynamic allocation covers, including the network and broadcast addresses.
    pub(super) fn size(self) -> u32 {
        1 << (self.0.max_prefix_len() - self.0.prefix_len()).min(24)
    }

    /// Returns the first usable address, which belongs to `default/kubernetes`.
    #[must_use]
    pub fn first(self) -> IpAddr {
        self.at(1)
    }

    pub(super) fn at(self, offset: u32) -> IpAddr {
        match self.0.addr() {
            IpAddr::V4(base) => base.saturating_add(offset).into(),
            IpAddr::V6(base) => base.saturating_add(u128::from(offset)).into(),
        }
    }

    pub(super) fn contains(self, ip: IpAddr) -> bool {
        self.0.contains(&ip) && ip != self.0.network() && (ip.is_ipv6() || ip != self.0.broadcast())
    }
}

impl std::fmt::Display for ServiceNetwork {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

/// The usable CIDRs of each stored ServiceCIDR.
type Stored = Arc<RwLock<BTreeMap<String, Vec<ServiceNetwork>>>>;

/// All Service CIDRs. Cheap to clone.
#[derive(Clone)]
pub(super) struct Ranges {
    pub(super) own: ServiceNetwork,
    stored: Stored,
}

/// Returns the CIDRs of a ServiceCIDR, or none if it is not ready or is being deleted.
fn offered(range: &Value) -> Vec<ServiceNetwork> {
    let conditions = range.pointer("/status/conditions").and_then(Value::as_array);
    let is_off = !orlop_admission::metadata::text(range, "deletionTimestamp").is_empty()
        || conditions.into_iter().flatten().any(|c| c["type"] == "Ready" && c["status"] == "False");
    let texts = range.pointer("/spec/cidrs").and_then(Value::as_array).filter(|_| !is_off);
    texts.into_iter().flatten().filter_map(|text| ServiceNetwork::parse(text.as_str()?)).collect()
}

impl Ranges {
    pub(super) fn new(own: ServiceNetwork) -> Self {
        Self { own, stored: Arc::default() }
    }

    /// Follows the ServiceCIDRs in `cache`.
    pub(super) fn follow(&self, cache: &WatchCache) {
        let row = find("networking.k8s.io", "v1", "servicecidrs");
        let Some(cacher) = row.and_then(|row| cache.cacher(row)) else { return };
        let stored = self.stored.clone();
        cacher.observe(Box::new(move |_, old, new| {
            let mut stored = stored.write();
            if let Some(old) = old {
                stored.remove(old.object().name());
            }
            if let Some(new) = new {
                stored.insert(new.object().name().to_owned(), offered(&new.object().to_value()));
            }
        }));
    }

    /// Returns the CIDRs to allocate from, with the configured one first.
    pub(super) fn usable(&self) -> Vec<ServiceNetwork> {
        let stored = self.stored.read();
        if stored.is_empty() {
            return vec![self.own];
        }
        let mut usable: Vec<ServiceNetwork> = stored.values().flatten().copied().collect();
        usable.sort_by_key(|network| *network != self.own);
        usable
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_service_cidr_is_usable_while_it_is_ready() {
        let ready = |status: &str| json!({"conditions": [{"type": "Ready", "status": status}]});
        let range = |meta: Value, status: Value| json!({"metadata": meta, "spec": {"cidrs": ["10.1.0.0/24", "fd00::/108"]}, "status": status});
        let expected = ["10.1.0.0/24", "fd00::/108"].map(|text| ServiceNetwork::parse(text).unwrap());
        assert_eq!(offered(&range(json!({}), json!({}))), expected);
        assert_eq!(offered(&range(json!({}), ready("True"))), expected);
        assert_eq!(offered(&range(json!({}), ready("False"))), []);
        assert_eq!(offered(&range(json!({"deletionTimestamp": "2026-01-01T00:00:00Z"}), ready("True"))), []);
    }
}

//! Tracks the available addresses and the Services that hold them.

use orlop_address_ranges::{Range, hosts, parse};
use orlop_sdk::apimachinery::json::items;
use orlop_sdk::controller::{Event, Item, Meta, Write};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// The maximum number of addresses of a range to search for a free one.
const MAX_SEARCH: usize = 1 << 17;

/// An annotation of MetalLB, with its current or its former prefix.
fn metallb<'a>(meta: &'a Meta, name: &str) -> Option<&'a str> {
    let read = |domain: &str| meta.annotation(&format!("{domain}/{name}")).filter(|value| !value.is_empty());
    read("metallb.io").or_else(|| read("metallb.universe.tf"))
}

/// Returns the addresses that a Service requests.
pub(crate) fn asked<'a>(meta: &'a Meta, service: &'a Value) -> Vec<&'a str> {
    let all = meta
        .annotation("orlop.dev/load-balancer-ips")
        .or_else(|| metallb(meta, "loadBalancerIPs"))
        .or(service["spec"]["loadBalancerIP"].as_str());
    all.unwrap_or_default().split(',').map(str::trim).filter(|text| !text.is_empty()).collect()
}

/// A Service that holds or requests an address.
#[derive(Clone)]
struct Holder {
    /// `namespace/name`.
    key: String,
    sharing_key: Option<String>,
    /// Such as `53/UDP`.
    ports: BTreeSet<String>,
    /// Namespace and selector, with `externalTrafficPolicy: Local`. The node that announces an address must have a pod of
    /// each Service on it.
    local_pods: Option<(String, Value)>,
}

impl Holder {
    fn new(meta: &Meta, service: &Value) -> Self {
        let spec = &service["spec"];
        let port = |port: &Value| format!("{}/{}", port["port"], port["protocol"].as_str().unwrap_or("TCP"));
        Self {
            key: format!("{}/{}", meta.namespace, meta.name),
            sharing_key: metallb(meta, "allow-shared-ip").map(str::to_owned),
            ports: items(&spec["ports"]).map(port).collect(),
            local_pods: (spec["externalTrafficPolicy"] == "Local")
                .then(|| (meta.namespace.clone(), spec["selector"].clone())),
        }
    }

    /// Returns advice if the two Services cannot share an address, or `None` if they can.
    fn sharing_conflict(&self, other: &Self) -> Option<String> {
        if self.key == other.key {
            None
        } else if self.sharing_key.is_none() || self.sharing_key != other.sharing_key {
            Some("request another address, or give both the same metallb.io/allow-shared-ip".to_owned())
        } else if let Some(port) = self.ports.intersection(&other.ports).next() {
            Some(format!("it cannot be shared, because both use port {port}"))
        } else if self.local_pods != other.local_pods
            || self.local_pods.as_ref().is_some_and(|(_, selector)| selector.is_null())
        {
            Some(
                "to share it, both need externalTrafficPolicy Cluster, or Local with the same selector"
                    .to_owned(),
            )
        } else {
            None
        }
    }
}

struct Pool {
    meta: Meta,
    object: Value,
    ranges: Vec<Range>,
}

impl Pool {
    fn has(&self, ip: &IpAddr) -> bool {
        self.ranges.iter().any(|range| range.contains(ip))
    }
}

pub(crate) struct Pools<'a> {
    pools: Vec<Pool>,
    reserved: &'a [Range],
    /// The node name for each node address.
    nodes: BTreeMap<IpAddr, String>,
    taken: BTreeMap<IpAddr, Vec<Holder>>,
}

impl<'a> Pools<'a> {
    pub(crate) fn read(item: &Item<'_>, reserved: &'a [Range]) -> Result<Self, String> {
        let pool = |(meta, object): (Meta, Value)| Pool {
            ranges: items(&object["spec"]["addresses"]).filter_map(|text| parse(text.as_str()?)).collect(),
            meta,
            object,
        };
        let mut pools: Vec<Pool> =
            item.metas("pools").into_iter().zip(item.input("pools")?).map(pool).collect();
        pools.sort_by(|a, b| a.meta.name.cmp(&b.meta.name));
        let mut nodes = BTreeMap::new();
        for node in item.input::<Value>("nodes")? {
            let name = node["metadata"]["name"].as_str().unwrap_or_default();
            nodes.extend(
                items(&node["status"]["addresses"]).filter_map(|one| {
                    Some((one["address"].as_str()?.parse::<IpAddr>().ok()?, name.to_owned()))
                }),
            );
        }
        Ok(Self { pools, reserved, nodes, taken: BTreeMap::new() })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.pools.is_empty()
    }

    /// Records a Service's addresses. If two Services have the same address and cannot share it, the first keeps it.
    pub(crate) fn note(&mut self, addresses: &[IpAddr], meta: &Meta, service: &Value) {
        let own = Holder::new(meta, service);
        for ip in addresses {
            let holders = self.taken.entry(*ip).or_default();
            if holders.iter().all(|other| other.key != own.key && own.sharing_conflict(other).is_none()) {
                holders.push(own.clone());
            }
        }
    }

    /// Returns the reason that a Service cannot use an address that another Service holds.
    fn conflict(&self, ip: &IpAddr, own: &Holder) -> Option<String> {
        let mut holders = self.taken.get(ip)?.iter();
        holders.find_map(|other| {
            Some(format!("{ip} belongs to the Service {}; {}", other.key, own.sharing_conflict(other)?))
        })
    }

    fn is_clusters(&self, ip: &IpAddr) -> bool {
        self.nodes.contains_key(ip) || self.reserved.iter().any(|range| range.contains(ip))
    }

    /// Assigns an address for each IP family of a Service, and explains any that is missing.
    pub(crate) fn assign(
        &mut self,
        meta: &Meta,
        service: &Value,
        held: &[IpAddr],
    ) -> (Vec<IpAddr>, Option<String>) {
        let families: Vec<bool> =
            items(&service["spec"]["ipFamilies"]).map(|family| family == "IPv6").collect();
        let wishes = asked(meta, service)
            .into_iter()
            .map(|text| text.parse().ok().filter(|ip: &IpAddr| families.contains(&ip.is_ipv6())));
        let Some(wishes) = wishes.collect::<Option<Vec<_>>>() else {
            return (
                held.to_vec(),
                Some(
                    "the requested address is invalid or not of the Service's ipFamilies; correct it"
                        .to_owned(),
                ),
            );
        };
        let (mut addresses, mut lack, own) = (Vec::new(), None, Holder::new(meta, service));
        for is_ipv6 in families {
            let [wish, held] =
                [&wishes, held].map(|all| all.iter().copied().find(|ip| ip.is_ipv6() == is_ipv6));
            match self.choose(meta, &own, is_ipv6, wish, held) {
                Ok(ip) => addresses.push(ip),
                Err(why) => {
                    // If the request cannot be met, the Service keeps its current address.
                    addresses.extend(
                        held.filter(|ip| {
                            self.pools.iter().any(|pool| pool.has(ip)) && self.is_free(ip, &own)
                        }),
                    );
                    lack = Some(why);
                }
            }
        }
        self.note(&addresses, meta, service);
        (addresses, lack)
    }

    fn is_free(&self, ip: &IpAddr, own: &Holder) -> bool {
        !self.is_clusters(ip) && self.conflict(ip, own).is_none()
    }

    fn choose(
        &self,
        meta: &Meta,
        own: &Holder,
        is_ipv6: bool,
        wish: Option<IpAddr>,
        held: Option<IpAddr>,
    ) -> Result<IpAddr, String> {
        let named = meta.annotation("orlop.dev/address-pool").or_else(|| metallb(meta, "address-pool"));
        let pools = || self.pools.iter().filter(|pool| named.is_none_or(|name| name == pool.meta.name));
        let which =
            named.map_or_else(|| "AddressPool".to_owned(), |name| format!("AddressPool named {name:.63}"));
        let is_good = |ip: &IpAddr| pools().any(|pool| pool.has(ip)) && self.is_free(ip, own);
        match wish {
            Some(ip) if is_good(&ip) => Ok(ip),
            Some(ip) => Err(match self.conflict(&ip, own) {
                Some(conflict) => conflict,
                None if self.is_clusters(&ip) => {
                    format!("{ip} is one of the cluster's own addresses; request another")
                }
                None => format!("{ip} is not in any {which}; add it to one"),
            }),
            None => {
                let open =
                    pools().filter(|pool| named.is_some() || pool.object["spec"]["autoAssign"] != false);
                let ranges =
                    open.flat_map(|pool| &pool.ranges).filter(|range| range.start().is_ipv6() == is_ipv6);
                let is_shared = |(ip, holders): &(&IpAddr, &Vec<Holder>)| {
                    holders
                        .iter()
                        .all(|other| other.sharing_key.is_some() && other.sharing_key == own.sharing_key)
                        && ranges.clone().any(|range| range.contains(*ip))
                };
                let shared = self.taken.iter().filter(is_shared).map(|(ip, _)| *ip);
                let unused = ranges.clone().flat_map(|range| hosts(range).take(MAX_SEARCH));
                let found = held.into_iter().chain(shared).chain(unused).find(is_good);
                found.ok_or_else(|| {
                    format!(
                        "no {which} has a free IPv{} address; create or extend one",
                        if is_ipv6 { 6 } else { 4 }
                    )
                })
            }
        }
    }

    pub(crate) fn statuses(&self) -> impl Iterator<Item = Write> {
        self.pools.iter().filter_map(|pool| {
            let nodes = self
                .nodes
                .iter()
                .filter(|(ip, _)| pool.has(ip))
                .map(|(ip, node)| format!("{ip} (node {node})"));
            let overlaps = |own: &&Range| {
                pool.ranges.iter().any(|range| range.start() <= own.end() && own.start() <= range.end())
            };
            let own: Vec<String> = nodes
                .take(5)
                .chain(
                    self.reserved.iter().filter(overlaps).map(|own| format!("{}-{}", own.start(), own.end())),
                )
                .collect();
            let message = (!own.is_empty())
                .then(|| format!("the cluster's own addresses are excluded, such as {}", own.join(", ")));
            let (assigned, old) =
                (self.taken.keys().filter(|ip| pool.has(ip)).count() as u64, &pool.object["status"]);
            let is_told = old["message"].as_str() == message.as_deref();
            let patch = json!({ "status": { "assigned": assigned, "message": message } });
            let mut write = Write::patch("orlop.dev/v1", "addresspools", &pool.meta, patch)
                .subresource("status")
                .ignoring("NotFound");
            if let Some(message) = message.filter(|_| !is_told) {
                write = write.then(Event::warning("Overlap", message).about(
                    "orlop.dev/v1",
                    "AddressPool",
                    &pool.meta,
                ));
            }
            (!is_told || old["assigned"].as_u64().unwrap_or(0) != assigned).then_some(write)
        })
    }
}

//! Routes of the private network.

use crate::api::{Api, id_of, items, text};
use crate::servers;
use orlop_sdk::cloud::{Outcome, Routes};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::Ipv4Addr;

/// Its first and its last address.
fn range(cidr: &str) -> Option<(u32, u32)> {
    let (address, prefix) = cidr.split_once('/')?;
    let (address, hosts) =
        (u32::from(address.parse::<Ipv4Addr>().ok()?), u32::MAX.checked_shr(prefix.parse().ok()?));
    let hosts = hosts.unwrap_or(0);
    Some((address & !hosts, address | hosts))
}

pub(crate) fn ensure(api: &Api<'_>, wanted: &Routes) -> Outcome<()> {
    let id = api
        .config
        .network
        .ok_or("routes are made in a private network: give the plugin's config a `network`")?;
    let network = api.get("network", id)?.ok_or_else(|| format!("the project has no network {id}"))?;
    // A gateway is the server's address in the network, whichever one its node goes by.
    let address = |server: &Value| {
        let joined = items(&server["private_net"]).find(|net| net["network"] == id);
        Ok((id_of(server)?, joined.map(|net| text(&net["ip"]))))
    };
    let addresses: BTreeMap<u64, Option<String>> = api.servers(address)?.into_iter().collect();
    let (mut routes, mut outside, mut unknown) = (Vec::new(), None, Vec::new());
    for route in &wanted.routes {
        match addresses.get(&servers::number(&route.instance)?) {
            Some(Some(gateway)) => {
                routes.push(json!({ "destination": route.destination, "gateway": gateway }))
            }
            Some(None) => outside = Some(&route.instance),
            // Its route goes with its node: pages that shift may miss a server.
            None => unknown.push(&route.destination),
        }
    }
    let (first, last) = range(&wanted.cluster_cidr).ok_or("the cluster's range is none of IPv4")?;
    let is_ours = |route: &&Value| {
        let destination = text(&route["destination"]);
        !unknown.contains(&&destination)
            && range(&destination).is_some_and(|(from, to)| first <= from && to <= last)
    };
    let bare = |route: &Value| json!({ "destination": route["destination"], "gateway": route["gateway"] });
    let has: Vec<Value> = items(&network["routes"]).filter(is_ours).map(bare).collect();
    let gone =
        has.iter().filter(|route| !routes.contains(route)).map(|route| ("delete_route", route.clone()));
    let new = routes.iter().filter(|route| !has.contains(route)).map(|route| ("add_route", route.clone()));
    api.act("network", &network, &gone.chain(new).collect::<Vec<_>>())?;
    outside.map_or(Ok(()), |server| {
        Err(format!("the server {server} is not attached to the network {id}").into())
    })
}

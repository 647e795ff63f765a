//! Routes of the private network.

use crate::api::{Api, id_of};
use crate::servers;
use ipnet::Ipv4Net;
use orlop_sdk::apimachinery::json::{items, text};
use orlop_sdk::cloud::{Outcome, Routes};
use serde_json::{Value, json};
use std::collections::BTreeMap;

pub(crate) fn ensure(api: &Api<'_>, wanted: &Routes) -> Outcome<()> {
    let id =
        api.config.network.ok_or("routes require a private network: set `network` in the plugin's config")?;
    let network = api.get("network", id)?.ok_or_else(|| format!("the project has no network {id}"))?;
    // The gateway is the server's address in the private network, regardless of the node's address.
    let address = |server: &Value| {
        let joined = items(&server["private_net"]).find(|net| net["network"] == id);
        Ok((id_of(server)?, joined.map(|net| text(&net["ip"]).to_owned())))
    };
    let addresses: BTreeMap<u64, Option<String>> = api.servers(address)?.into_iter().collect();
    let (mut routes, mut outside, mut unknown) = (Vec::new(), None, Vec::new());
    for route in &wanted.routes {
        match addresses.get(&servers::number(&route.instance)?) {
            Some(Some(gateway)) => {
                routes.push(json!({ "destination": route.destination, "gateway": gateway }))
            }
            Some(None) => outside = Some(&route.instance),
            // Keep the route until its node is gone, because shifting pages may hide a server.
            None => unknown.push(&route.destination),
        }
    }
    let cluster: Ipv4Net = wanted.cluster_cidr.parse().map_err(|_| "the cluster CIDR is not an IPv4 CIDR")?;
    let is_ours = |route: &&Value| {
        let destination = text(&route["destination"]).to_owned();
        !unknown.contains(&&destination)
            && destination.parse::<Ipv4Net>().is_ok_and(|cidr| cluster.contains(&cidr))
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

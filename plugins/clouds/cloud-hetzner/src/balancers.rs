//! Manages one load balancer per Service, which forwards TCP to the node ports.

use crate::api::Api;
use crate::servers;
use orlop_sdk::apimachinery::json::{items, text};
use orlop_sdk::cloud::{Ingress, LoadBalancer, Outcome, Port, Stop};
use serde_json::{Value, json};

const KIND: &str = "load_balancer";
/// The annotation prefix of Hetzner's own controller.
const ANNOTATION: &str = "load-balancer.hetzner.cloud/";

fn rejection(wanted: &LoadBalancer) -> Option<&'static str> {
    if wanted.ports.iter().any(|port| port.protocol != "TCP") {
        Some("Hetzner's load balancers support TCP only")
    } else if !wanted.source_ranges.is_empty() {
        Some("Hetzner's load balancers cannot restrict source addresses: remove loadBalancerSourceRanges")
    } else if wanted.session_affinity == "ClientIP" {
        Some("Hetzner's load balancers do not support session affinity: remove sessionAffinity")
    } else if !wanted.load_balancer_ip.is_empty() {
        Some("Hetzner assigns the address of a load balancer: remove loadBalancerIP")
    } else {
        None
    }
}

fn service(wanted: &LoadBalancer, port: &Port, proxies: bool) -> Value {
    let mut check =
        json!({ "protocol": "tcp", "port": port.node_port, "interval": 15, "timeout": 10, "retries": 3 });
    if wanted.health_check_node_port != 0 {
        check["protocol"] = "http".into();
        check["port"] = wanted.health_check_node_port.into();
        check["http"] = json!({ "domain": null, "path": "/healthz" });
    }
    json!({ "protocol": "tcp", "listen_port": port.port, "destination_port": port.node_port,
        "proxyprotocol": proxies, "health_check": check })
}

/// Returns the actions that turn the load balancer's current services into the desired ones.
fn service_changes(found: &Value, services: Vec<Value>) -> Vec<(&'static str, Value)> {
    let same_port = |a: &Value, b: &Value| a["listen_port"] == b["listen_port"];
    let gone = items(&found["services"]).filter(|old| !services.iter().any(|new| same_port(old, new)));
    let mut changes: Vec<_> =
        gone.map(|old| ("delete_service", json!({ "listen_port": old["listen_port"] }))).collect();
    let ours =
        ["/protocol", "/destination_port", "/proxyprotocol", "/health_check/protocol", "/health_check/port"];
    for new in services {
        match items(&found["services"]).find(|old| same_port(old, &new)) {
            None => changes.push(("add_service", new)),
            Some(old) if ours.iter().any(|field| old.pointer(field) != new.pointer(field)) => {
                changes.push(("update_service", new));
            }
            Some(_) => {}
        }
    }
    changes
}

pub(crate) fn ensure(api: &Api<'_>, wanted: &LoadBalancer) -> Outcome<Vec<Ingress>> {
    if let Some(why) = rejection(wanted) {
        return Err(why.into());
    }
    let said = |key: &str| wanted.annotations.get(&format!("{ANNOTATION}{key}")).map(String::as_str);
    let proxies = said("uses-proxyprotocol") == Some("true");
    let services: Vec<Value> = wanted.ports.iter().map(|port| service(wanted, port, proxies)).collect();
    let new = || {
        let mut body = json!({ "load_balancer_type": said("type").unwrap_or("lb11"), "services": services,
            "location": said("location").unwrap_or(&api.config.location) });
        if let Some(network) = api.config.network {
            body["network"] = network.into();
        }
        Ok(body)
    };
    let found = api.ensure(KIND, &wanted.name, new)?;
    let mut changes = service_changes(&found, services);
    if let Some(kind) = said("type").filter(|kind| found["load_balancer_type"]["name"] != *kind) {
        changes.insert(0, ("change_type", json!({ "load_balancer_type": kind })));
    }
    if let Some(network) = api.config.network
        && !items(&found["private_net"]).any(|net| net["network"] == network)
    {
        changes.push(("attach_to_network", json!({ "network": network })));
    }
    let targets = wanted.instances.iter().map(|id| servers::number(id)).collect::<Outcome<Vec<_>>>()?;
    let has: Vec<u64> =
        items(&found["targets"]).filter_map(|target| target["server"]["id"].as_u64()).collect();
    for id in has.iter().filter(|id| !targets.contains(id)) {
        changes.push(("remove_target", json!({ "type": "server", "server": { "id": id } })));
    }
    for id in targets.iter().filter(|id| !has.contains(id)) {
        let target = json!({ "type": "server", "server": { "id": id }, "use_private_ip": api.config.network.is_some() });
        changes.push(("add_target", target));
    }
    api.act(KIND, &found, &changes)?;
    let addresses = ["ipv4", "ipv6"].map(|family| text(&found["public_net"][family]["ip"]).to_owned());
    let ingress = |ip| Ingress { ip, ip_mode: "Proxy".into(), ..Ingress::default() };
    let all: Vec<Ingress> = addresses.into_iter().filter(|ip| !ip.is_empty()).map(ingress).collect();
    if all.is_empty() { Err(Stop::Wait("the load balancer has no address yet".into())) } else { Ok(all) }
}

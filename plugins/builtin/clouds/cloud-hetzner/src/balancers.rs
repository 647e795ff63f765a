//! Manages one load balancer per Service, which forwards TCP to the node ports.

use crate::annotations::{self, Settings, Unenforced};
use crate::api::Api;
use crate::servers;
use orlop_sdk::apimachinery::json::{items, text};
use orlop_sdk::cloud::{Ingress, LoadBalancer, Outcome, Port, Stop};
use serde_json::{Value, json};

const KIND: &str = "load_balancer";

fn rejection(wanted: &LoadBalancer) -> Option<&'static str> {
    if wanted.ports.iter().any(|port| port.protocol != "TCP") {
        Some("Hetzner's load balancers support TCP only")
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

fn is_public(found: &Value) -> bool {
    found["public_net"]["enabled"] != false
}

fn private_net<'a>(api: &Api<'_>, found: &'a Value) -> Option<&'a Value> {
    let network = api.config.network?;
    items(&found["private_net"]).find(|net| net["network"] == network)
}

/// Removes the ports of a load balancer. It keeps its addresses for when its Service is corrected.
fn close(api: &Api<'_>, found: &Value) -> Outcome<()> {
    api.act(KIND, found, &service_changes(found, Vec::new()))
}

/// Succeeds once a load balancer has no public interface. It needs a private one for that, and is closed until then.
fn make_private(api: &Api<'_>, found: &Value) -> Outcome<()> {
    if !is_public(found) {
        return Ok(());
    }
    if private_net(api, found).is_some() {
        return api.act(KIND, found, &[("disable_public_interface", json!({}))]);
    }

    close(api, found)?;
    api.act(KIND, found, &[("attach_to_network", json!({ "network": api.config.network }))])
}

/// Returns the settings of a Service that can be served. A rejected Service's restrictions still apply to its existing
/// load balancer.
fn accept(api: &Api<'_>, wanted: &LoadBalancer) -> Outcome<Settings> {
    let settings = match Settings::of(wanted, api.config.network.is_some()) {
        Ok(settings) => settings,
        Err(Unenforced(why)) => {
            let Some(found) = api.own(KIND, &wanted.name)? else { return Err(why.into()) };
            close(api, &found)?;
            return Err(format!("{why}; until then, the load balancer accepts no connections").into());
        }
    };

    let Some(why) = rejection(wanted) else { return Ok(settings) };
    if settings.is_private == Some(true)
        && let Some(found) = api.own(KIND, &wanted.name)?
    {
        make_private(api, &found)?;
    }
    Err(why.into())
}

fn addresses(api: &Api<'_>, found: &Value, settings: &Settings) -> Vec<Ingress> {
    let all = if is_public(found) {
        let families =
            ["ipv4", "ipv6"].into_iter().filter(|family| *family == "ipv4" || !settings.hides_ipv6);
        families.map(|family| text(&found["public_net"][family]["ip"])).collect()
    } else {
        Vec::from_iter(private_net(api, found).map(|net| text(&net["ip"])))
    };

    let ingress = |ip: &str| Ingress { ip: ip.to_owned(), ip_mode: "Proxy".into(), ..Ingress::default() };
    all.into_iter().filter(|ip| !ip.is_empty()).map(ingress).collect()
}

pub(crate) fn ensure(api: &Api<'_>, wanted: &LoadBalancer) -> Outcome<Vec<Ingress>> {
    let settings = accept(api, wanted)?;
    let is_private = settings.is_private == Some(true);
    let said = |name: &str| annotations::get(wanted, name);

    let services: Vec<Value> =
        wanted.ports.iter().map(|port| service(wanted, port, settings.uses_proxy_protocol)).collect();
    let new = || {
        let mut body = json!({ "load_balancer_type": said("type").unwrap_or("lb11"), "services": services,
            "location": said("location").unwrap_or(&api.config.location), "public_interface": !is_private });
        if let Some(network) = api.config.network {
            body["network"] = network.into();
        }
        Ok(body)
    };
    let found = api.ensure(KIND, &wanted.name, new)?;
    if is_private {
        make_private(api, &found)?;
    }

    let mut changes = service_changes(&found, services);
    if let Some(kind) = said("type").filter(|kind| found["load_balancer_type"]["name"] != *kind) {
        changes.insert(0, ("change_type", json!({ "load_balancer_type": kind })));
    }
    if let Some(network) = api.config.network
        && private_net(api, &found).is_none()
    {
        changes.push(("attach_to_network", json!({ "network": network })));
    }
    if settings.is_private == Some(false) && !is_public(&found) {
        changes.push(("enable_public_interface", json!({})));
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

    let all = addresses(api, &found, &settings);
    if all.is_empty() { Err(Stop::Wait("the load balancer has no address yet".into())) } else { Ok(all) }
}

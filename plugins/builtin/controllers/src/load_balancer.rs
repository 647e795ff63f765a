//! Assigns addresses from AddressPools to Services of type LoadBalancer. The nodes elect one of themselves to announce
//! each address.
//!
//! All Services share one key, and the allocated addresses are read from the Services each time. Configuration:
//! `reserved` is a comma-separated list of ranges that are never assigned.

mod pools;

use orlop_address_ranges::{Range, parse};
use orlop_sdk::apimachinery::cluster_cidr;
use orlop_sdk::apimachinery::json::items;
use orlop_sdk::controller::{Controller, Event, Item, Meta, Plan, Write, now_text};
use pools::Pools;
use serde_json::{Map, Value, json};
use std::net::IpAddr;

/// The condition that marks Services whose addresses this controller assigned.
const ASSIGNED: &str = "orlop.dev/AddressAssigned";
const CLASS: &str = "orlop.dev/load-balancer";

/// The plugin.
pub struct LoadBalancer {
    reserved: Vec<Range>,
}

impl Controller for LoadBalancer {
    fn new(config: &[u8]) -> Result<Self, String> {
        let config: Value = orlop_sdk::parse_config(config)?;
        let ranges =
            config["reserved"].as_str().unwrap_or_default().split(',').filter(|text| !text.is_empty());
        Ok(Self {
            reserved: ranges
                .map(|text| {
                    parse(text).ok_or_else(|| format!("config: reserved: invalid address range {text}"))
                })
                .collect::<Result<_, _>>()?,
        })
    }

    fn reconcile(&self, item: &Item<'_>, now: i64) -> Plan {
        self.plan(item, now).unwrap_or_else(Plan::error)
    }
}

fn held(service: &Value) -> Vec<IpAddr> {
    items(&service["status"]["loadBalancer"]["ingress"])
        .filter_map(|one| one["ip"].as_str()?.parse().ok())
        .collect()
}

fn is_marked(service: &Value) -> bool {
    items(&service["status"]["conditions"]).any(|c| c["type"] == ASSIGNED)
}

/// Whether the Service has no other load balancer class and is not served by another controller.
fn is_ours(service: &Value) -> bool {
    service["spec"]["loadBalancerClass"].as_str().is_none_or(|class| class == CLASS)
        && (is_marked(service) || service["status"]["loadBalancer"]["ingress"][0].is_null())
}

impl LoadBalancer {
    fn plan(&self, item: &Item<'_>, now: i64) -> Result<Plan, String> {
        let added = item.input::<Value>("clusterCIDRs")?;
        let added = added.iter().filter_map(cluster_cidr::active).filter_map(parse);
        let reserved: Vec<Range> = self.reserved.iter().cloned().chain(added).collect();
        let (mut pools, mut plan) = (Pools::read(item, &reserved)?, Plan::default());
        // Nodes are read only in a cluster with pools.
        let want = (!pools.is_empty()).then_some(["nodes"]);
        if want.is_some() && item.memo["want"].is_null() {
            plan.memo = json!({ "want": want });
            plan.look_again(1);
            return Ok(plan);
        }
        let mut services: Vec<(Meta, Value)> =
            item.metas("services").into_iter().zip(item.input("services")?).collect();
        services.sort_by_key(|(meta, _)| (meta.created(), meta.uid.clone()));
        for (meta, service) in &services {
            pools.note(&held(service), meta, service);
        }
        // Services that request a specific address go first.
        services.sort_by_key(|(meta, service)| pools::asked(meta, service).is_empty());
        let mut told = Map::new();
        for (meta, service) in services.iter().filter(|(_, service)| is_ours(service)) {
            let before = held(service);
            let (addresses, lack) = pools.assign(meta, service, &before);
            if addresses != before || addresses.is_empty() && is_marked(service) {
                plan.writes.push(status(meta, service, &addresses, now));
            }
            // The memo's size is limited. The remaining Services get their event once these have an address.
            if let Some(why) = lack.filter(|_| told.len() < 200) {
                if item.memo["told"][&meta.uid] != why {
                    plan.writes.push(Write::event(
                        Event::warning("AllocationFailed", &why).about("v1", "Service", meta),
                    ));
                }
                told.insert(meta.uid.clone(), why.into());
            }
        }
        plan.writes.extend(pools.statuses());
        plan.memo = json!({ "want": want, "told": told });
        Ok(plan)
    }
}

fn status(meta: &Meta, service: &Value, addresses: &[IpAddr], now: i64) -> Write {
    let mut conditions: Vec<Value> =
        items(&service["status"]["conditions"]).filter(|c| c["type"] != ASSIGNED).cloned().collect();
    let mut event = Event::warning("AddressRemoved", "The Service no longer has an address");
    if !addresses.is_empty() {
        let message = format!(
            "Assigned {}",
            addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(" and ")
        );
        conditions.push(json!({
            "type": ASSIGNED, "status": "True", "reason": "Assigned", "message": message,
            "lastTransitionTime": now_text(now),
        }));
        event = Event::normal("AddressAssigned", message);
    }
    let ingress: Vec<Value> = addresses.iter().map(|ip| json!({ "ip": ip, "ipMode": "VIP" })).collect();
    let patch = json!({ "status": { "loadBalancer": { "ingress": ingress }, "conditions": conditions } });
    let write = Write::patch("v1", "services", meta, patch).subresource("status").at_revision(meta);
    write.ignoring("NotFound").then(event.about("v1", "Service", meta))
}

/// The manifest.
pub const MANIFEST: &str = include_str!("load_balancer/manifest.json");

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn existing_addresses_are_kept_and_requests_go_first() {
        let service = |name: &str, wish: &str, has: Option<&str>| {
            let status = has.map(
                |ip| json!({"loadBalancer": {"ingress": [{"ip": ip}]}, "conditions": [{"type": ASSIGNED}]}),
            );
            json!({"metadata": {"name": name, "uid": name}, "spec": {"ipFamilies": ["IPv4"], "loadBalancerIP": wish}, "status": status})
        };
        let services = [
            service("any", "", None),
            service("holder", "", Some("192.0.2.4")),
            service("late", "192.0.2.4", None),
            service("outside", "", Some("198.51.100.1")),
            service("wish", "192.0.2.3", None),
        ];
        let nodes = json!([{"metadata": {"name": "n"}, "status": {"addresses": [{"address": "192.0.2.1"}]}}]);
        let pools = json!([{"metadata": {"name": "p"}, "spec": {"addresses": ["192.0.2.1-192.0.2.5"]}}]);
        let inputs = json!({"services": services, "nodes": nodes, "pools": pools});
        let item = json!({"key": {}, "memo": {"want": ["nodes"]}, "inputs": inputs}).to_string();
        let plugin = LoadBalancer::new(br#"{"reserved": "192.0.2.2"}"#).unwrap();
        let plan = json!(plugin.reconcile(&serde_json::from_str(&item).unwrap(), 0));
        let written = items(&plan["writes"]).filter(|write| write["resource"] == "services");
        let written: Vec<Value> = written.map(|write| json!([write["name"], held(&write["body"])])).collect();
        assert_eq!(json!(written), json!([["wish", ["192.0.2.3"]], ["any", ["192.0.2.5"]], ["outside", []]]));
        assert!(plan["memo"]["told"]["late"].to_string().contains("holder"), "{plan}");
    }

    #[test]
    fn the_annotations_of_metallb_choose_and_share_addresses() {
        let service = |name: &str, port: &str, policy: &str, annotations: Value| {
            let ports = json!([{"port": 53, "protocol": port}]);
            let spec = json!({"ipFamilies": ["IPv4"], "ports": ports, "externalTrafficPolicy": policy});
            json!({"metadata": {"name": name, "uid": name, "annotations": annotations}, "spec": spec})
        };
        let shared =
            json!({"metallb.io/loadBalancerIPs": "192.0.2.3", "metallb.universe.tf/allow-shared-ip": "dns"});
        let services = [
            service("a-tcp", "TCP", "Cluster", shared.clone()),
            service("b-again", "TCP", "Cluster", shared.clone()),
            service("c-local", "UDP", "Local", shared),
            service(
                "d-no-key",
                "UDP",
                "Cluster",
                json!({"metallb.universe.tf/loadBalancerIPs": "192.0.2.3"}),
            ),
            service("e-udp", "UDP", "Cluster", json!({"metallb.io/allow-shared-ip": "dns"})),
            service("f-pool", "TCP", "Cluster", json!({"metallb.io/address-pool": "q"})),
        ];
        let pool =
            |name: &str, range: &str| json!({"metadata": {"name": name}, "spec": {"addresses": [range]}});
        let pools = [pool("p", "192.0.2.1-192.0.2.5"), pool("q", "192.0.2.9")];
        let inputs = json!({"services": services, "nodes": [], "pools": pools});
        let item = json!({"key": {}, "memo": {"want": ["nodes"]}, "inputs": inputs}).to_string();
        let plan =
            json!(LoadBalancer::new(b"{}").unwrap().reconcile(&serde_json::from_str(&item).unwrap(), 0));
        let written = items(&plan["writes"]).filter(|write| write["resource"] == "services");
        let written: Vec<Value> = written.map(|write| json!([write["name"], held(&write["body"])])).collect();
        assert_eq!(
            json!(written),
            json!([["a-tcp", ["192.0.2.3"]], ["e-udp", ["192.0.2.3"]], ["f-pool", ["192.0.2.9"]]])
        );
        for (name, why) in
            [("b-again", "53/TCP"), ("c-local", "externalTrafficPolicy"), ("d-no-key", "allow-shared-ip")]
        {
            assert!(plan["memo"]["told"][name].to_string().contains(why), "{plan}");
        }
    }
}

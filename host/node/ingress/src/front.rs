//! The endpoints of the Service in front of the nodes: for each port, the nodes whose ingress is ready on it.

use crate::backends::slices_of;
use crate::settings::LOAD_BALANCER_SERVICE;
use crate::views::NodeReport;
use orlop_apimachinery::Object;
use orlop_client::ServiceCaches;
use orlop_client::ingress_status::IngressStatus;
use orlop_types::IntOrString;
use orlop_types::core::v1::Service;
use orlop_types::prelude::*;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// The maximum number of endpoints in an EndpointSlice.
const MAX_ENDPOINTS: usize = 1000;

/// A Ready node that is selected to serve.
pub(crate) struct Candidate<'a> {
    pub(crate) name: &'a str,
    pub(crate) address: IpAddr,
    pub(crate) status: IngressStatus,
}

impl<'a> Candidate<'a> {
    /// Returns `None` unless the node is Ready and has reported a status.
    pub(crate) fn of(node: &'a Object) -> Option<Self> {
        let report = NodeReport::of(node);
        Some(Self { name: node.name(), address: report.ready_at()?, status: report.ingress? })
    }
}

fn target_ports(service: &Service) -> impl Iterator<Item = (&str, u16)> {
    service.spec().ports.iter().flatten().filter_map(|port| {
        let Some(IntOrString::Int(number)) = port.target_port else { return None };
        Some((port.name.as_deref().unwrap_or_default(), number.try_into().ok()?))
    })
}

/// Returns the names, ports and endpoints of the Service's EndpointSlices. Ports with the same nodes share one.
pub(crate) fn slices(service: &Service, nodes: &[Candidate<'_>]) -> Vec<(String, Value, Value)> {
    let has_all_ports = |node: &&Candidate<'_>| {
        !node.status.ready.is_empty()
            && target_ports(service).all(|(_, port)| !node.status.unavailable.contains(&port))
    };
    // All ports of an address go to one node, so a node that lacks a port is only the last resort.
    let mut chosen: Vec<_> = nodes.iter().filter(has_all_ports).collect();
    if chosen.is_empty() {
        chosen.extend(nodes);
    }

    let mut slices: Vec<(String, Vec<Value>, Value)> = Vec::new();
    for (name, port) in target_ports(service) {
        let ready = chosen.iter().filter(|node| node.address.is_ipv4() && node.status.ready.contains(&port));
        let endpoints: Value = ready
            .take(MAX_ENDPOINTS)
            .map(|node| json!({"addresses": [node.address], "nodeName": node.name}))
            .collect();

        let entry = json!({"name": name, "port": port});
        if let Some((_, ports, _)) = slices.iter_mut().find(|(_, _, other)| *other == endpoints) {
            ports.push(entry);
        } else {
            let suffix = if slices.is_empty() { String::new() } else { format!("-{port}") };
            slices.push((format!("{}{suffix}", LOAD_BALANCER_SERVICE.1), vec![entry], endpoints));
        }
    }
    slices.into_iter().map(|(name, ports, endpoints)| (name, ports.into(), endpoints)).collect()
}

/// Returns the ports, by name, of which a node is an endpoint whatever the other nodes report.
pub(crate) fn own_ports(service: &Service, status: &IngressStatus) -> BTreeMap<String, u16> {
    let lacks_port = target_ports(service).any(|(_, port)| status.unavailable.contains(&port));
    if lacks_port || service.spec().selector.is_some() {
        return BTreeMap::new();
    }

    let ready = target_ports(service).filter(|(_, port)| status.ready.contains(port));
    ready.map(|(name, port)| (name.to_owned(), port)).collect()
}

/// Returns whether the holder of the Service's address gets all its traffic, and this node could serve none of it.
pub(crate) fn would_drop_traffic(service: &Service, ready: &BTreeSet<u16>) -> bool {
    service.spec().selector.is_none()
        && service.spec().external_traffic_policy.as_deref() == Some("Local")
        && !target_ports(service).any(|(_, port)| ready.contains(&port))
}

/// Returns the nodes that are endpoints of the Service.
pub(crate) fn endpoint_nodes(caches: &ServiceCaches) -> BTreeSet<String> {
    let slices = slices_of(caches, LOAD_BALANCER_SERVICE.0, LOAD_BALANCER_SERVICE.1);
    slices.into_iter().flat_map(|slice| slice.endpoints).map(|endpoint| endpoint.node_name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_apimachinery::json::{items, text};

    /// Each node has its ready and its unavailable ports.
    fn check(nodes: &[(&str, &[u16], &[u16])], expected: &[&str]) {
        let service =
            json!({"spec": {"ports": [{"name": "a", "targetPort": 80}, {"name": "b", "targetPort": 443}]}});
        let service = Service::from_manifest(&service).unwrap();
        let nodes = nodes.iter().map(|(name, ready, unavailable)| Candidate {
            name,
            address: [192, 0, 2, 1].into(),
            status: IngressStatus {
                ready: ready.iter().copied().collect(),
                unavailable: unavailable.iter().copied().collect(),
                ..IngressStatus::default()
            },
        });

        let found = slices(&service, &nodes.collect::<Vec<_>>()).into_iter().map(|(_, ports, endpoints)| {
            let ports: Vec<String> = items(&ports).map(|one| one["port"].to_string()).collect();
            let nodes: String = items(&endpoints).map(|one| text(&one["nodeName"])).collect();
            format!("{}: {nodes}", ports.join(","))
        });
        assert_eq!(found.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn a_node_is_an_endpoint_of_the_ports_that_it_serves() {
        check(&[("a", &[80, 443], &[]), ("b", &[80, 443], &[]), ("c", &[], &[])], &["80,443: ab"]);
        check(&[("a", &[80], &[]), ("b", &[80], &[])], &["80: ab", "443: "]);
        check(&[("a", &[80, 443], &[]), ("b", &[80], &[])], &["80: ab", "443: a"]);
    }

    #[test]
    fn a_node_keeps_its_endpoint_between_its_restart_and_its_first_report() {
        let endpoints = |running: &str, reported: Option<&str>| {
            let status = reported.map(|version| json!({"version": version, "ready": [80]}).to_string());
            let annotations = status.map(|status| json!({"orlop.dev/ingress-status": status}));
            let node = json!({"apiVersion": "v1", "kind": "Node",
                "metadata": {"name": "a", "annotations": annotations.unwrap_or_else(|| json!({}))},
                "status": {"nodeInfo": {"kubeletVersion": running},
                    "conditions": [{"type": "Ready", "status": "True"}],
                    "addresses": [{"type": "InternalIP", "address": "192.0.2.1"}]}});
            let node = Object::from_value(&node).unwrap();

            let service = json!({"spec": {"ports": [{"name": "http", "targetPort": 80}]}});
            let service = Service::from_manifest(&service).unwrap();
            items(&slices(&service, Candidate::of(&node).as_slice())[0].2).count()
        };

        let old = "v1.36.0+orlop-0.4.0";
        let new = "v1.36.0+orlop-0.5.0";
        assert_eq!(endpoints(new, Some(new)), 1, "a restart");
        assert_eq!(endpoints(new, Some(old)), 1, "an upgrade");
        assert_eq!(endpoints(old, Some(new)), 1, "a rollback");
        assert_eq!(endpoints(new, None), 0, "a node without an ingress");
        assert_eq!(endpoints("v1.36.0", Some(new)), 0, "a kubelet");
    }

    #[test]
    fn a_node_that_lacks_a_port_is_the_last_resort() {
        check(&[("a", &[80, 443], &[]), ("b", &[80], &[443])], &["80,443: a"]);
        check(&[("a", &[], &[]), ("b", &[80], &[443])], &["80: b", "443: "]);
    }
}

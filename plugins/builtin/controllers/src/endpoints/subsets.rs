//! The `subsets` of an Endpoints object: addresses that have the same ports.

use orlop_service_pods::{Pod, Service};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The ready addresses, the unready addresses and the ports that they share.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Subset {
    #[serde(skip_serializing_if = "Option::is_none")]
    addresses: Option<Vec<Address>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    not_ready_addresses: Option<Vec<Address>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ports: Option<Vec<Port>>,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Address {
    #[serde(skip_serializing_if = "Option::is_none")]
    hostname: Option<String>,
    ip: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    node_name: Option<String>,
    target_ref: Option<Target>,
}

/// A stored `resourceVersion` is ignored, so that it alone causes no update.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Target {
    kind: String,
    name: String,
    namespace: String,
    uid: String,
}

/// The fields are in the order of their JSON keys, because ports and subsets are sorted by that text.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Port {
    #[serde(skip_serializing_if = "Option::is_none")]
    app_protocol: Option<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    name: String,
    port: i64,
    protocol: String,
}

/// One address with its ports and whether it is ready.
struct Entry {
    address: Address,
    ready: bool,
    ports: Vec<Port>,
}

/// Subsets in a fixed order, and whether some addresses were left out because there are more than `capacity`.
pub(crate) fn of(service: &Service, pods: &[Pod], capacity: usize) -> (Vec<Subset>, bool) {
    let publish = service.spec.publish_not_ready_addresses;
    let family = service
        .spec
        .ip_families
        .first()
        .map_or_else(|| if service.spec.cluster_ip.contains(':') { "IPv6" } else { "IPv4" }, String::as_str);
    let mut entries: Vec<Entry> = Vec::with_capacity(pods.len());
    for pod in pods.iter().filter(|p| p.is_reachable() && (publish || !p.metadata.is_being_deleted())) {
        let Some(ip) = pod.addresses_of(family).first().copied() else { continue };
        let ports = ports(service, pod);
        // Skip a pod that has none of the ports, unless the Service is headless and has no ports at all.
        if ports.is_empty() && !(service.is_headless() && service.spec.ports.is_empty()) {
            continue;
        }
        entries.push(Entry { address: address(service, pod, ip), ready: publish || pod.is_ready(), ports });
    }
    // Ready ones are kept first.
    entries.sort_by(|a, b| b.ready.cmp(&a.ready).then_with(|| a.address.ip.cmp(&b.address.ip)));
    let truncated = entries.len() > capacity;
    entries.truncate(capacity);

    let mut groups: BTreeMap<Vec<Port>, Subset> = BTreeMap::new();
    for entry in entries {
        let subset = groups.entry(entry.ports).or_default();
        let list = if entry.ready { &mut subset.addresses } else { &mut subset.not_ready_addresses };
        list.get_or_insert_default().push(entry.address);
    }
    let with_ports = |(mut ports, subset): (Vec<Port>, Subset)| {
        ports.sort_by_cached_key(text);
        ports.dedup();
        Subset { ports: Some(ports).filter(|ports| !ports.is_empty()), ..subset }
    };
    let mut subsets: Vec<Subset> = groups.into_iter().map(with_ports).collect();
    subsets.sort_by_cached_key(|subset| text(&subset.ports));
    (subsets, truncated)
}

fn text(value: &impl Serialize) -> String {
    serde_json::to_string(value).unwrap_or_default()
}

fn ports(service: &Service, pod: &Pod) -> Vec<Port> {
    let port = |p: &orlop_service_pods::ServicePort| {
        Some(Port {
            port: pod.target_port(p)?,
            app_protocol: p.app_protocol.clone(),
            name: p.name.clone(),
            protocol: p.protocol().to_owned(),
        })
    };
    service.spec.ports.iter().filter_map(port).collect()
}

fn address(service: &Service, pod: &Pod, ip: &str) -> Address {
    Address {
        hostname: pod.hostname_in(service).map(str::to_owned),
        ip: ip.to_owned(),
        node_name: Some(pod.spec.node_name.clone()).filter(|name| !name.is_empty()),
        target_ref: Some(Target {
            kind: "Pod".into(),
            name: pod.metadata.name.clone(),
            namespace: pod.metadata.namespace.clone(),
            uid: pod.metadata.uid.clone(),
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    /// Returns the subsets as they are written, after checking that they compare equal when they are read back.
    fn of(service: &Service, pods: &[Pod], capacity: usize) -> (Vec<Value>, bool) {
        let (subsets, truncated) = super::of(service, pods, capacity);
        assert_eq!(serde_json::from_value::<Vec<Subset>>(json!(subsets)).unwrap(), subsets);
        (subsets.iter().map(|subset| json!(subset)).collect(), truncated)
    }

    fn service(spec: Value) -> Service {
        serde_json::from_value(json!({"metadata": {"name": "web", "namespace": "d"}, "spec": spec})).unwrap()
    }

    fn pod(name: &str, ip: &str, ready: &str) -> Pod {
        serde_json::from_value(json!({"metadata": {"name": name, "namespace": "d", "uid": name},
            "spec": {"nodeName": "n1", "containers": [{"ports": [{"name": "http", "containerPort": if name == "b" { 81 } else { 80 }}]}]},
            "status": {"phase": "Running", "podIP": ip, "conditions": [{"type": "Ready", "status": ready}]}}))
        .unwrap()
    }

    #[test]
    fn groups_by_ports_and_readiness() {
        let s = service(json!({"clusterIP": "10.96.0.1", "ports": [{"port": 8080, "targetPort": "http"}]}));
        let pods =
            [pod("a", "10.0.0.1", "True"), pod("b", "10.0.0.2", "True"), pod("c", "10.0.0.3", "False")];
        let (subsets, truncated) = of(&s, &pods, 1000);
        assert!(!truncated);
        assert_eq!(subsets.len(), 2);
        assert_eq!(subsets[0]["ports"], json!([{"port": 80, "protocol": "TCP"}]));
        assert_eq!(subsets[0]["addresses"][0]["ip"], "10.0.0.1");
        assert_eq!(subsets[0]["notReadyAddresses"][0]["ip"], "10.0.0.3");
        assert_eq!(subsets[1]["addresses"][0]["targetRef"]["name"], "b");
        assert_eq!(subsets[1]["addresses"][0]["nodeName"], "n1");
        let (again, _) = of(&s, &pods, 1000);
        assert_eq!(again, subsets);
    }

    #[test]
    fn keeps_the_ready_ones_when_there_are_too_many() {
        let s = service(json!({"clusterIP": "10.96.0.1", "ports": [{"port": 80}]}));
        let pods =
            [pod("a", "10.0.0.1", "False"), pod("b", "10.0.0.2", "True"), pod("c", "10.0.0.3", "True")];
        let (subsets, truncated) = of(&s, &pods, 2);
        assert!(truncated);
        assert_eq!(subsets[0]["addresses"].as_array().unwrap().len(), 2);
        assert!(subsets[0].get("notReadyAddresses").is_none());
    }

    #[test]
    fn a_headless_service_may_have_no_ports() {
        let s = service(json!({"clusterIP": "None", "publishNotReadyAddresses": true}));
        let (subsets, _) = of(&s, &[pod("a", "10.0.0.1", "False")], 10);
        assert_eq!(subsets[0]["addresses"][0]["ip"], "10.0.0.1");
        assert!(subsets[0].get("ports").is_none());
        let s = service(json!({"clusterIP": "10.96.0.1", "ports": [{"port": 80, "targetPort": "none"}]}));
        assert_eq!(of(&s, &[pod("a", "10.0.0.1", "True")], 10).0, Vec::<Value>::new());
    }
}

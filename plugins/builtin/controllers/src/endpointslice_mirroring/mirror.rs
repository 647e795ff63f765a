//! One slice for each address family and set of ports of the Endpoints.

use orlop_sdk::controller::{Event, Item, Meta, OwnerReference, Plan, Write};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::IpAddr;

const API: &str = "discovery.k8s.io/v1";
const RESOURCE: &str = "endpointslices";
const SERVICE_NAME: &str = "kubernetes.io/service-name";
const MANAGED_BY: &str = "endpointslice.kubernetes.io/managed-by";
const MANAGER: &str = "endpointslicemirroring-controller.k8s.io";
const SKIP_MIRROR: &str = "endpointslice.kubernetes.io/skip-mirror";
const LEADER: &str = "control-plane.alpha.kubernetes.io/leader";
/// Annotations that describe the Endpoints object rather than its contents.
const OWN_ANNOTATIONS: [&str; 2] =
    ["endpoints.kubernetes.io/last-change-trigger-time", "kubectl.kubernetes.io/last-applied-configuration"];

fn nullable<'de, D: serde::Deserializer<'de>, T: Default + Deserialize<'de>>(d: D) -> Result<T, D::Error> {
    Ok(Option::<T>::deserialize(d)?.unwrap_or_default())
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Endpoints {
    metadata: Meta,
    #[serde(deserialize_with = "nullable")]
    subsets: Vec<Subset>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Subset {
    #[serde(deserialize_with = "nullable")]
    addresses: Vec<Address>,
    #[serde(deserialize_with = "nullable")]
    not_ready_addresses: Vec<Address>,
    #[serde(deserialize_with = "nullable")]
    ports: Vec<Port>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Address {
    ip: String,
    hostname: Option<String>,
    node_name: Option<String>,
    target_ref: Option<Value>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Port {
    name: String,
    protocol: String,
    port: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    app_protocol: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Slice {
    metadata: Meta,
    address_type: String,
    #[serde(deserialize_with = "nullable")]
    endpoints: Vec<Value>,
    #[serde(deserialize_with = "nullable")]
    ports: Vec<Port>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Service {
    spec: ServiceSpec,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ServiceSpec {
    selector: Option<Value>,
}

/// Address family and ports.
type Group = (&'static str, Vec<Port>);

impl Endpoints {
    /// Whether to mirror these Endpoints. Leader election locks and Endpoints whose author also writes slices are
    /// skipped.
    fn are_mirrored(&self) -> bool {
        !self.metadata.is_being_deleted()
            && self.metadata.labels.get(SKIP_MIRROR).map(String::as_str) != Some("true")
            && !self.metadata.annotations.contains_key(LEADER)
    }

    fn labels(&self) -> BTreeMap<String, String> {
        let mut labels = self.metadata.labels.clone();
        labels.insert(SERVICE_NAME.into(), self.metadata.name.clone());
        labels.insert(MANAGED_BY.into(), MANAGER.into());
        labels
    }

    fn annotations(&self) -> BTreeMap<String, String> {
        let mut annotations = self.metadata.annotations.clone();
        annotations.retain(|key, _| !OWN_ANNOTATIONS.contains(&key.as_str()));
        annotations
    }
}

fn endpoint(address: &Address, ready: bool) -> Value {
    let mut endpoint = json!({"addresses": [address.ip], "conditions": {"ready": ready}});
    let fields = [
        ("hostname", address.hostname.clone().filter(|h| !h.is_empty()).map(Value::from)),
        ("nodeName", address.node_name.clone().map(Value::from)),
        ("targetRef", address.target_ref.clone()),
    ];
    for (name, value) in fields {
        if let Some(value) = value {
            endpoint[name] = value;
        }
    }
    endpoint
}

/// Returns the endpoints of each group, and a message about any that were skipped.
fn wanted(endpoints: &Endpoints, max_endpoints: usize) -> (BTreeMap<Group, Vec<Value>>, Vec<Event>) {
    let mut groups: BTreeMap<Group, Vec<Value>> = BTreeMap::new();
    let (mut invalid, mut skipped) = (0, 0);
    for subset in &endpoints.subsets {
        let mut ports = subset.ports.clone();
        ports.sort();
        let ready = subset.addresses.iter().map(|a| (a, true));
        let mut taken = 0;
        for (address, ready) in ready.chain(subset.not_ready_addresses.iter().map(|a| (a, false))) {
            let family = match address.ip.parse() {
                Ok(IpAddr::V4(_)) => "IPv4",
                Ok(IpAddr::V6(_)) => "IPv6",
                Err(_) => {
                    invalid += 1;
                    continue;
                }
            };
            let group = groups.entry((family, ports.clone())).or_default();
            if taken == max_endpoints || group.len() == max_endpoints {
                skipped += 1;
                continue;
            }
            taken += 1;
            group.push(endpoint(address, ready));
        }
    }
    let mut events = Vec::new();
    if invalid > 0 {
        let message = format!("Skipped {invalid} invalid IP addresses when mirroring to EndpointSlices");
        events.push(Event::warning("InvalidIPAddress", message));
    }
    if skipped > 0 {
        let message = format!(
            "A max of {max_endpoints} addresses can be mirrored to EndpointSlices per Endpoints subset. {skipped} addresses were skipped"
        );
        events.push(Event::warning("TooManyAddressesToMirror", message));
    }
    groups.retain(|_, endpoints| !endpoints.is_empty());
    (groups, events)
}

/// The plan for the Endpoints of one Service.
pub(crate) fn reconcile(item: &Item<'_>, max_endpoints: usize) -> Result<Plan, String> {
    let is_mirror = |meta: &Meta| {
        meta.labels.get(MANAGED_BY).map(String::as_str) == Some(MANAGER) && !meta.is_being_deleted()
    };
    // The slices of a Service with a selector belong to another controller, and their endpoints need not be parsed.
    let mut slices: Vec<Slice> =
        if item.metas("slices").iter().any(is_mirror) { item.input("slices")? } else { Vec::new() };
    slices.retain(|slice| is_mirror(&slice.metadata));
    slices.sort_by(|a, b| a.metadata.name.cmp(&b.metadata.name));
    let without_selector = item.first::<Service>("service")?.is_some_and(|service| {
        service
            .spec
            .selector
            .as_ref()
            .is_none_or(|s| s.is_null() || s.as_object().is_some_and(|s| s.is_empty()))
    });
    // Most changes are to the large Endpoints of Services with a selector, which need not be parsed.
    let endpoints =
        if without_selector { item.object::<Endpoints>()?.filter(Endpoints::are_mirrored) } else { None };
    let delete = |slice: Slice| Write::delete(API, RESOURCE, &slice.metadata);
    let Some(endpoints) = endpoints else {
        return Ok(Plan::writes(slices.into_iter().map(delete).collect()));
    };

    let (groups, events) = wanted(&endpoints, max_endpoints);
    let (labels, annotations) = (endpoints.labels(), endpoints.annotations());
    let mut writes = Vec::new();
    for ((family, ports), endpoints_of) in groups {
        let known = slices.iter().position(|slice| {
            let mut theirs = slice.ports.clone();
            theirs.sort();
            slice.address_type == family && theirs == ports
        });
        let known = known.map(|at| slices.remove(at));
        if known.as_ref().is_some_and(|slice| {
            slice.endpoints == endpoints_of
                && slice.metadata.labels == labels
                && slice.metadata.annotations == annotations
        }) {
            continue;
        }
        let mut body = json!({
            "apiVersion": API, "kind": "EndpointSlice",
            "metadata": {
                "namespace": endpoints.metadata.namespace, "labels": labels, "annotations": annotations,
                "ownerReferences": [OwnerReference::controller_of("v1", "Endpoints", &endpoints.metadata)],
            },
            "addressType": family, "endpoints": endpoints_of, "ports": ports,
        });
        writes.push(match known {
            Some(slice) => {
                body["metadata"]["name"] = json!(slice.metadata.name);
                body["metadata"]["uid"] = json!(slice.metadata.uid);
                body["metadata"]["resourceVersion"] = json!(slice.metadata.resource_version);
                Write::update(API, RESOURCE, &slice.metadata, body)
            }
            None => {
                body["metadata"]["generateName"] = json!(format!("{}-", endpoints.metadata.name));
                Write::create(API, RESOURCE, &endpoints.metadata.namespace, body)
                    .ignoring("NamespaceTerminating")
            }
        });
    }
    if !writes.is_empty() {
        writes.extend(events.into_iter().map(Write::event));
    }
    writes.extend(slices.into_iter().map(delete));
    Ok(Plan::writes(writes))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn endpoints(subsets: Value) -> Endpoints {
        serde_json::from_value(json!({"metadata": {"name": "db"}, "subsets": subsets})).unwrap()
    }

    #[test]
    fn subsets_are_grouped_by_family_and_ports() {
        let port = json!({"name": "", "port": 5432, "protocol": "TCP"});
        let of = endpoints(json!([
            {"addresses": [{"ip": "192.0.2.1", "hostname": "a"}, {"ip": "2001:db8::1"}], "ports": [port]},
            {"notReadyAddresses": [{"ip": "192.0.2.2", "nodeName": "n"}], "ports": [port]},
            {"addresses": [{"ip": "192.0.2.3"}]},
        ]));
        let (groups, events) = wanted(&of, 1000);
        assert!(events.is_empty());
        let found: Vec<(&str, usize, Value)> =
            groups.into_iter().map(|((family, ports), e)| (family, ports.len(), json!(e))).collect();
        let ready = |ip: &str| json!({"addresses": [ip], "conditions": {"ready": true}});
        let mut named = ready("192.0.2.1");
        named["hostname"] = json!("a");
        let other = json!({"addresses": ["192.0.2.2"], "conditions": {"ready": false}, "nodeName": "n"});
        let expected = [
            ("IPv4", 0, json!([ready("192.0.2.3")])),
            ("IPv4", 1, json!([named, other])),
            ("IPv6", 1, json!([ready("2001:db8::1")])),
        ];
        assert_eq!(found, expected);
    }

    #[test]
    fn skipped_addresses_are_reported() {
        let of = endpoints(json!([{"addresses": [{"ip": "x"}, {"ip": "192.0.2.1"}, {"ip": "192.0.2.2"}]}]));
        let (groups, events) = wanted(&of, 1);
        assert_eq!(groups.into_values().map(|e| e.len()).collect::<Vec<_>>(), [1]);
        let reasons: Vec<&str> = events.iter().map(|e| e.reason.as_str()).collect();
        assert_eq!(reasons, ["InvalidIPAddress", "TooManyAddressesToMirror"]);
    }

    #[test]
    fn locks_and_skip_mirror_endpoints_are_ignored() {
        let mut of = endpoints(json!([]));
        assert!(of.are_mirrored());
        of.metadata.annotations.insert(LEADER.into(), "{}".into());
        assert!(!of.are_mirrored());
        let mut of = endpoints(json!([]));
        of.metadata.labels.insert(SKIP_MIRROR.into(), "true".into());
        assert!(!of.are_mirrored());
    }
}

//! The fields of NetworkPolicies and pods that the rules depend on.

use crate::ingress::IngressHost;
use ipnet::IpNet;
use orlop_apimachinery::selector::{Selector, SelectorError};
use orlop_apimachinery::{ErrorChain, Object};
use orlop_types::core::v1::PodIP;
use orlop_types::nullable;
use orlop_types::pods::PodPhase;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;
use std::net::{IpAddr, Ipv4Addr};

/// An object's labels, sorted by key.
pub(crate) type Labels = Vec<(Box<str>, Box<str>)>;

/// Protocol of a port.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum Protocol {
    #[default]
    Tcp,
    Udp,
    Sctp,
}

/// Parses the CIDR of an `ipBlock`. Unlike the parser of `ipnet`, it rejects octets with leading zeros.
pub(crate) fn parse_cidr(text: &str) -> Option<IpNet> {
    let (address, prefix_len) = text.split_once('/')?;
    IpNet::new(address.parse().ok()?, prefix_len.parse().ok()?).ok()
}

/// Returns whether an `ipBlock` contains an address.
pub(crate) fn is_in_block(address: IpAddr, network: &IpNet, except: &[IpNet]) -> bool {
    network.contains(&address) && !except.iter().any(|hole| hole.contains(&address))
}

/// Ports that a rule allows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Port {
    /// All ports of a protocol.
    All(Protocol),
    /// An inclusive port range.
    Range(Protocol, u16, u16),
    /// The container ports with this name.
    Named(Protocol, Box<str>),
}

/// Peer pods, selected by labels.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Group {
    /// `None` for the policy's own namespace.
    pub(crate) namespaces: Option<Selector>,
    pub(crate) pods: Selector,
}

/// An allowed source or destination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Peer {
    Pods(Group),
    Block { network: IpNet, except: Vec<IpNet> },
}

/// Allows any of the ports with any of the peers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Rule {
    /// `None` allows all ports.
    pub(crate) ports: Option<Vec<Port>>,
    /// `None` allows all peers.
    pub(crate) peers: Option<Vec<Peer>>,
}

/// One NetworkPolicy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Policy {
    pub(crate) pods: Selector,
    /// `None` if the policy does not restrict ingress.
    pub(crate) ingress: Option<Vec<Rule>>,
    /// `None` if the policy does not restrict egress.
    pub(crate) egress: Option<Vec<Rule>>,
}

/// A named container port.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NamedPort {
    pub(crate) name: Box<str>,
    pub(crate) protocol: Protocol,
    pub(crate) number: u16,
}

/// A pod of the pod network.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Pod {
    pub(crate) labels: Labels,
    /// `None` until the pod's node reports it.
    pub(crate) address: Option<Ipv4Addr>,
    pub(crate) ports: Vec<NamedPort>,
    /// The node, if this stands for its ingress controller.
    pub(crate) ingress_of: Option<IngressHost>,
}

// === API object shapes ===

#[derive(Deserialize, Default)]
#[serde(default)]
struct RawPolicy {
    spec: RawPolicySpec,
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct RawPolicySpec {
    pod_selector: Value,
    ingress: Option<Vec<RawRule>>,
    egress: Option<Vec<RawRule>>,
    policy_types: Option<Vec<String>>,
}

/// An ingress or egress rule. Only one of `from` and `to` is ever present.
#[derive(Deserialize, Default)]
#[serde(default)]
struct RawRule {
    ports: Option<Vec<RawPort>>,
    #[serde(alias = "to")]
    from: Option<Vec<RawPeer>>,
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct RawPort {
    protocol: Option<Protocol>,
    port: Option<RawNumber>,
    end_port: Option<u16>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum RawNumber {
    Number(u16),
    Name(Box<str>),
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct RawPeer {
    pod_selector: Option<Value>,
    namespace_selector: Option<Value>,
    ip_block: Option<RawBlock>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct RawBlock {
    cidr: String,
    except: Option<Vec<String>>,
}

/// The addresses of a pod, and its containers as `C`.
#[derive(Deserialize, Default)]
#[serde(default)]
struct RawPod<C: Default> {
    spec: RawPodSpec<C>,
    #[serde(deserialize_with = "nullable")]
    status: RawPodStatus,
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct RawPodSpec<C: Default> {
    host_network: bool,
    containers: Option<Vec<C>>,
    init_containers: Option<Vec<C>>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct RawPodStatus {
    #[serde(deserialize_with = "nullable")]
    phase: PodPhase,
    #[serde(rename = "podIP")]
    pod_ip: Option<String>,
    #[serde(rename = "podIPs", deserialize_with = "nullable")]
    pod_ips: Vec<PodIP>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct RawContainer {
    ports: Option<Vec<RawContainerPort>>,
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct RawContainerPort {
    name: Option<Box<str>>,
    container_port: u16,
    protocol: Option<Protocol>,
}

impl RawPort {
    fn read(self) -> Port {
        let protocol = self.protocol.unwrap_or_default();
        match self.port {
            None => Port::All(protocol),
            Some(RawNumber::Name(name)) => Port::Named(protocol, name),
            Some(RawNumber::Number(first)) => Port::Range(protocol, first, self.end_port.unwrap_or(first)),
        }
    }
}

impl RawPeer {
    /// Returns `None` for an `ipBlock` with an invalid CIDR.
    fn read(self) -> Result<Option<Peer>, SelectorError> {
        if let Some(block) = self.ip_block {
            let except = block.except.unwrap_or_default();
            // Without one of its exceptions, the block would allow more than intended.
            let Some(except) = except.iter().map(|text| parse_cidr(text)).collect() else { return Ok(None) };
            return Ok(parse_cidr(&block.cidr).map(|network| Peer::Block { network, except }));
        }
        let selector = |selector: Option<Value>| {
            selector.filter(|s| !s.is_null()).map(|s| Selector::from_label_selector(&s)).transpose()
        };
        let pods = selector(self.pod_selector)?.unwrap_or_else(Selector::everything);
        Ok(Some(Peer::Pods(Group { namespaces: selector(self.namespace_selector)?, pods })))
    }
}

impl RawRule {
    fn read(self) -> Result<Rule, SelectorError> {
        let ports = self.ports.filter(|ports| !ports.is_empty());
        let peers = self.from.filter(|peers| !peers.is_empty());
        let peers = peers.map(|peers| peers.into_iter().filter_map(|peer| peer.read().transpose()).collect());
        Ok(Rule {
            ports: ports.map(|ports| ports.into_iter().map(RawPort::read).collect()),
            peers: peers.transpose()?,
        })
    }
}

impl RawPolicySpec {
    fn read(self) -> Result<Policy, SelectorError> {
        let types = self.policy_types.unwrap_or_default();
        let is_of = |kind: &str| types.iter().any(|t| t == kind);
        let (of_ingress, of_egress) = if types.is_empty() {
            (true, self.egress.as_ref().is_some_and(|rules| !rules.is_empty()))
        } else {
            (is_of("Ingress"), is_of("Egress"))
        };
        let rules = |of_it: bool, rules: Option<Vec<RawRule>>| {
            of_it.then(|| rules.unwrap_or_default().into_iter().map(RawRule::read).collect()).transpose()
        };
        let pods = match &self.pod_selector {
            Value::Null => Selector::everything(),
            selector => Selector::from_label_selector(selector)?,
        };
        Ok(Policy { pods, ingress: rules(of_ingress, self.ingress)?, egress: rules(of_egress, self.egress)? })
    }
}

/// Parses a NetworkPolicy. An invalid policy isolates all pods of its namespace, because its intent is unknown.
pub(crate) fn policy(object: &Object) -> Policy {
    let read = object.parse::<RawPolicy>().map_err(|error| ErrorChain(&error).to_string());
    read.and_then(|raw| raw.spec.read().map_err(|error| error.to_string())).unwrap_or_else(|error| {
        let (namespace, name) = (object.namespace(), object.name());
        tracing::error!(
            namespace,
            name,
            error,
            "cannot parse a NetworkPolicy; denying all traffic in its namespace"
        );
        Policy { pods: Selector::everything(), ingress: Some(Vec::new()), egress: Some(Vec::new()) }
    })
}

/// Parses a pod. Returns `None` if it uses the host network or has terminated.
///
/// Policies apply to a pod even if its ports cannot be parsed. Rules for named ports then do not match it.
pub(crate) fn pod(object: &Object) -> Option<Pod> {
    let raw = object.parse::<RawPod<RawContainer>>().or_else(|error| {
        tracing::warn!(namespace = object.namespace(), name = object.name(), %error, "cannot parse the ports of a pod");
        let RawPod { spec, status } = object.parse::<RawPod<IgnoredAny>>()?;
        Ok(RawPod { spec: RawPodSpec { host_network: spec.host_network, ..RawPodSpec::default() }, status })
    });
    let RawPod { spec, status } = raw.unwrap_or_else(|error: serde_json::Error| {
        // Its labels still count, but without an address, no rule admits it.
        tracing::error!(namespace = object.namespace(), name = object.name(), %error, "cannot parse a pod");
        RawPod::default()
    });
    if spec.host_network || status.phase.is_finished() {
        return None;
    }

    let mut addresses = status.pod_ips.iter().map(|entry| &entry.ip).chain(&status.pod_ip);
    Some(Pod {
        labels: object.meta().labels.clone(),
        address: addresses.find_map(|address| address.parse().ok()),
        ports: named_ports(spec),
        ingress_of: None,
    })
}

fn named_ports(spec: RawPodSpec<RawContainer>) -> Vec<NamedPort> {
    let containers = spec.containers.into_iter().chain(spec.init_containers).flatten();
    let ports = containers.flat_map(|container| container.ports.unwrap_or_default());

    let named = ports.filter_map(|port| {
        let name = port.name.filter(|name| !name.is_empty())?;
        Some(NamedPort { name, protocol: port.protocol.unwrap_or_default(), number: port.container_port })
    });
    named.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn read(spec: Value) -> Policy {
        policy(
            &Object::from_value(&json!({"metadata": {"name": "p", "namespace": "n"}, "spec": spec})).unwrap(),
        )
    }

    #[test]
    fn a_policy_applies_to_its_policy_types() {
        let silent = read(json!({"podSelector": {}}));
        assert_eq!((silent.ingress, silent.egress), (Some(vec![]), None));
        let outward = read(json!({"podSelector": {}, "egress": [{}], "policyTypes": ["Egress"]}));
        assert_eq!((outward.ingress, outward.egress), (None, Some(vec![Rule { ports: None, peers: None }])));
        let both = read(json!({"podSelector": {}, "egress": [{}]}));
        assert!(both.ingress.is_some() && both.egress.is_some());
    }

    #[test]
    fn rules_name_ports_and_peers() {
        let policy = read(json!({"podSelector": {}, "ingress": [{
        "ports": [{"protocol": "TCP", "port": 80, "endPort": 90}, {"protocol": "UDP", "port": "dns"}, {"protocol": "SCTP"}],
        "from": [
            {"podSelector": {"matchLabels": {"a": "b"}}},
            {"namespaceSelector": {}},
            {"ipBlock": {"cidr": "10.0.0.0/8", "except": ["10.1.0.0/16"]}},
            {"ipBlock": {"cidr": "2001:db8::/32"}}
        ]}]}));
        let rule = &policy.ingress.unwrap()[0];
        assert_eq!(
            rule.ports,
            Some(vec![
                Port::Range(Protocol::Tcp, 80, 90),
                Port::Named(Protocol::Udp, "dns".into()),
                Port::All(Protocol::Sctp)
            ])
        );
        let labels = Selector::parse("a=b").unwrap();
        let network = |text| parse_cidr(text).unwrap();
        assert_eq!(
            rule.peers,
            Some(vec![
                Peer::Pods(Group { namespaces: None, pods: labels }),
                Peer::Pods(Group { namespaces: Some(Selector::everything()), pods: Selector::everything() }),
                Peer::Block { network: network("10.0.0.0/8"), except: vec![network("10.1.0.0/16")] },
                Peer::Block { network: network("2001:db8::/32"), except: Vec::new() }
            ])
        );
    }

    #[test]
    fn an_invalid_policy_denies_everything() {
        let bad = read(json!({"podSelector": {"matchExpressions": [{"key": "a", "operator": "Near"}]}}));
        assert_eq!((bad.ingress, bad.egress), (Some(vec![]), Some(vec![])));
    }

    #[test]
    fn a_pod_has_an_address_for_as_long_as_it_runs() {
        let read = |spec: Value, status: Value| {
            let pod =
                json!({"metadata": {"name": "p", "labels": {"a": "b"}}, "spec": spec, "status": status});
            pod_of(&pod)
        };
        let pod_spec = json!({"containers": [{"ports": [{"name": "http", "containerPort": 80}, {"containerPort": 81}]}]});
        let running = json!({"phase": "Running", "podIP": "10.0.0.1", "podIPs": [{"ip": "fd00::1"}, {"ip": "10.0.0.1"}]});
        let pod = read(pod_spec.clone(), running.clone()).unwrap();
        assert_eq!(pod.address, Some(Ipv4Addr::new(10, 0, 0, 1)));
        assert_eq!(pod.ports, [NamedPort { name: "http".into(), protocol: Protocol::Tcp, number: 80 }]);
        assert_eq!(read(pod_spec.clone(), json!({"phase": "Succeeded", "podIP": "10.0.0.1"})), None);
        assert_eq!(read(json!({"hostNetwork": true, "containers": []}), running), None);
        assert_eq!(read(pod_spec, json!({})).unwrap().address, None);
    }

    fn pod_of(value: &Value) -> Option<Pod> {
        pod(&Object::from_value(value).unwrap())
    }

    #[test]
    fn a_block_with_an_unreadable_exception_allows_nothing() {
        let block = json!({"ipBlock": {"cidr": "10.0.0.0/8", "except": ["10.01.0.0/16"]}});
        let policy = read(json!({"podSelector": {}, "ingress": [{"from": [block]}]}));
        assert_eq!(policy.ingress.unwrap()[0].peers, Some(vec![]));
    }

    #[test]
    fn policies_apply_to_a_pod_whose_ports_cannot_be_parsed() {
        let object = Object::from_value(&json!({
            "metadata": {"name": "p", "namespace": "n", "labels": {"app": "db"}},
            "spec": {"containers": [{"ports": [{"name": "sql", "containerPort": 70_000}]}]},
            "status": {"podIP": "10.244.0.7"},
        }));

        let pod = pod(&object.unwrap()).unwrap();
        assert_eq!(pod.address, Some(Ipv4Addr::new(10, 244, 0, 7)));
        assert_eq!(pod.labels.len(), 1);
        assert!(pod.ports.is_empty());
    }
}

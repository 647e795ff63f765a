//! Decides whether the ingress controller may connect to an endpoint, and a pod of its node to it.

use super::{Address, Key, State};
use crate::ingress::{Access, Connection, Incoming, IngressHost, NAMESPACE};
use crate::model::{Labels, Pod, Rule};
use orlop_netfilter::{AddressMapping, Embedding};
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

/// Returns the IPv4 address of the pod that has `address`, and the mapping between the two.
fn split(address: IpAddr) -> (Ipv4Addr, AddressMapping) {
    match address.to_canonical() {
        IpAddr::V4(address) => (address, AddressMapping(None)),
        IpAddr::V6(address) => {
            let (prefix, address) = Embedding::split(address);
            (address, AddressMapping(Some(prefix)))
        }
    }
}

impl State {
    /// Sets the namespaces of the Services that the ingress routes to. Returns whether they changed.
    pub(crate) fn set_backend_namespaces(&mut self, namespaces: BTreeSet<Box<str>>) -> bool {
        let has_changed = self.backend_namespaces != namespaces;
        self.backend_namespaces = namespaces;
        has_changed
    }

    /// Adds, updates or removes the ingress of a node. Returns whether the state changed.
    pub(crate) fn set_ingress(
        &mut self,
        node: &str,
        host: Option<IngressHost>,
        ports: BTreeSet<u16>,
    ) -> bool {
        // No real pod has a slash in its name.
        self.set_pod((NAMESPACE.into(), format!("ingress/{node}").into()), host.map(|host| host.pod(ports)))
    }

    /// Sets the addresses of this node. Returns whether they changed.
    pub(crate) fn set_own_host(&mut self, host: Option<IngressHost>) -> bool {
        let has_changed = std::mem::replace(&mut self.own_host, host) != host;
        if has_changed {
            self.mark_dirty(self.local.keys().cloned().collect::<Vec<_>>());
        }
        has_changed
    }

    /// Returns whether egress rules let `client` connect to the ingress of this `host` at `destination`.
    pub(crate) fn admits_client(
        &self,
        host: Option<IngressHost>,
        client: IpAddr,
        destination: SocketAddr,
    ) -> bool {
        if !self.has_policies() {
            return true;
        }

        // The pods of other nodes have passed the rules of those.
        let Some((key, pod)) = self.local_at(split(client).0) else { return true };
        let policies = self.policies.get(&key.0).into_iter().flat_map(|all| all.values());
        let selecting = policies.filter(|policy| policy.pods.matches(&pod.labels));
        let mut isolating = selecting.filter_map(|policy| policy.egress.as_deref()).peekable();

        let system_labels = self.namespaces.get(NAMESPACE);
        let incoming = Incoming { namespace: &key.0, host, destination, system_labels };
        isolating.peek().is_none() || isolating.flatten().any(|rule| incoming.is_allowed_by(rule))
    }

    /// Returns whether no pod in `namespace` with these `labels` can admit the ingress on `host` at `port`.
    pub(crate) fn closes_labels(
        &self,
        host: IngressHost,
        namespace: &str,
        labels: &Labels,
        port: Option<u16>,
    ) -> bool {
        let connection = Connection {
            namespace,
            names: None,
            port,
            node_source: None,
            addresses: host.addresses(AddressMapping::default()).collect(),
            system_labels: self.namespaces.get(NAMESPACE),
            has_identity: true,
        };
        let mut policies = self.isolating(namespace, labels).peekable();
        policies.peek().is_some()
            && connection.access(policies.flat_map(|(_, rules)| rules)) == Access::Closed
    }

    /// Returns the access of the ingress on `host` to an endpoint of a Service in `namespace`.
    pub(crate) fn ingress_access(
        &self,
        host: Option<IngressHost>,
        namespace: &str,
        endpoint: SocketAddr,
        node_source: impl FnOnce() -> Option<IpAddr>,
    ) -> Access {
        if !self.has_policies() {
            return Access::AsNode;
        }

        // For any other address, the rules of the node that it leads to decide.
        let (address, mapping) = split(endpoint.ip());
        let Some((key, pod)) = self.pod_at(namespace, address) else { return Access::AsNode };
        let mut policies = self.isolating(&key.0, &pod.labels).peekable();
        if policies.peek().is_none() {
            return Access::AsNode;
        }

        let connection = Connection {
            namespace: &key.0,
            names: Some(&pod.ports),
            port: Some(endpoint.port()),
            node_source: node_source(),
            addresses: host.into_iter().flat_map(|host| host.addresses(mapping)).collect(),
            system_labels: self.namespaces.get(NAMESPACE),
            has_identity: *key.0 == *namespace,
        };
        connection.access(policies.flat_map(|(_, rules)| rules))
    }

    /// Returns the policies that restrict the ingress of the pod at an endpoint, as `NAMESPACE/NAME`.
    pub(crate) fn policies_of(&self, namespace: &str, endpoint: SocketAddr) -> Vec<String> {
        let Some((key, pod)) = self.pod_at(namespace, split(endpoint.ip()).0) else { return Vec::new() };
        self.policies_of_labels(&key.0, &pod.labels)
    }

    /// Like [`Self::policies_of`], for a pod with these labels.
    pub(crate) fn policies_of_labels(&self, namespace: &str, labels: &Labels) -> Vec<String> {
        self.isolating(namespace, labels).map(|(name, _)| format!("{namespace}/{name}")).collect()
    }

    /// Returns the names and ingress rules of the policies that select a pod.
    fn isolating<'a>(
        &'a self,
        namespace: &str,
        labels: &'a Labels,
    ) -> impl Iterator<Item = (&'a str, &'a [Rule])> + use<'a> {
        let policies = self.policies.get(namespace).into_iter().flatten();
        let selecting = policies.filter(|(_, policy)| policy.pods.matches(labels));
        selecting.filter_map(|(name, policy)| Some((&**name, policy.ingress.as_deref()?)))
    }

    /// Finds a pod of this node by its address.
    fn local_at(&self, address: Ipv4Addr) -> Option<(&Key, &Pod)> {
        self.local.iter().find_map(|(key, local)| {
            let pod = local.pod.as_ref()?;
            let own = match &local.address {
                Address::FromSandbox { address, .. } => *address,
                Address::FromApi => pod.address?,
                Address::Taken => return None,
            };
            (own == address).then_some((key, pod))
        })
    }

    /// Finds a pod by its address. While an address passes to another pod, the one in `namespace` is preferred.
    fn pod_at(&self, namespace: &str, address: Ipv4Addr) -> Option<(&Key, &Pod)> {
        self.local_at(address).or_else(|| {
            let key = self.by_address.get(&address)?.iter().min_by_key(|key| *key.0 != *namespace)?;
            Some((key, self.pods.get(&key.0)?.get(&key.1)?))
        })
    }

    /// Keeps the index of addresses in sync with a change of a pod.
    pub(super) fn index(&mut self, key: Key, old: Option<&Pod>, new: Option<&Pod>) {
        if let Some(address) = old.and_then(|pod| pod.address)
            && let Some(keys) = self.by_address.get_mut(&address)
        {
            keys.retain(|other| *other != key);
            if keys.is_empty() {
                self.by_address.remove(&address);
            }
        }

        if let Some(address) = new.and_then(|pod| pod.address) {
            self.by_address.entry(address).or_default().push(key);
        }
    }
}

//! Decides whether the ingress controller may connect to an endpoint.

use super::{Address, Key, State};
use crate::ingress::{Access, Connection, IngressHost, NAMESPACE};
use crate::model::{Pod, Rule};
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
    pub(crate) fn set_ingress(&mut self, node: &str, host: Option<IngressHost>) -> bool {
        // No real pod has a slash in its name.
        self.set_pod((NAMESPACE.into(), format!("ingress/{node}").into()), host.map(IngressHost::pod))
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

        // An unknown pod is on another node, whose rules decide.
        let (address, mapping) = split(endpoint.ip());
        let Some((key, pod)) = self.pod_at(namespace, address) else { return Access::AsNode };
        let mut policies = self.isolating(key, pod).peekable();
        if policies.peek().is_none() {
            return Access::AsNode;
        }

        let connection = Connection {
            namespace: &key.0,
            pod,
            port: endpoint.port(),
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
        self.isolating(key, pod).map(|(name, _)| format!("{}/{name}", key.0)).collect()
    }

    /// Returns the names and ingress rules of the policies that select a pod.
    fn isolating<'a>(
        &'a self,
        key: &Key,
        pod: &'a Pod,
    ) -> impl Iterator<Item = (&'a str, &'a [Rule])> + use<'a> {
        let policies = self.policies.get(&key.0).into_iter().flatten();
        let selecting = policies.filter(|(_, policy)| policy.pods.matches(&pod.labels));
        selecting.filter_map(|(name, policy)| Some((&**name, policy.ingress.as_deref()?)))
    }

    /// Finds a pod by its address. While an address passes to another pod, the one in `namespace` is preferred.
    fn pod_at(&self, namespace: &str, address: Ipv4Addr) -> Option<(&Key, &Pod)> {
        let local = self.local.iter().find_map(|(key, local)| {
            let pod = local.pod.as_ref()?;
            let own = match &local.address {
                Address::FromSandbox { address, .. } => *address,
                Address::FromApi => pod.address?,
                Address::Taken => return None,
            };
            (own == address).then_some((key, pod))
        });

        local.or_else(|| {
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

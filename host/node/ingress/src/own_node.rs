//! Reports this node's [`IngressStatus`] in its Node, and follows the pods that compete for its ports.

use crate::host_ports::{PodPort, pod_ports};
use crate::port_claims::Claims;
use crate::views::NodeReport;
use crate::watches::Watcher;
use orlop_apimachinery::Object;
use orlop_client::ingress_status::{ANNOTATION, IngressStatus};
use orlop_client::{Api, ApiError, Cache, Delta, Patch};
use orlop_types::core::v1::Node;
use orlop_types::resources::{NODES, PODS};
use serde_json::json;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

fn version(node: &Object) -> String {
    NodeReport::of(node).kubelet_version
}

/// The inputs of a node's status.
pub(crate) struct Ports<'a> {
    /// The ports that routes need.
    pub(crate) wanted: BTreeSet<u16>,
    pub(crate) listening: &'a BTreeSet<u16>,
    pub(crate) of_pods: &'a [PodPort],
    /// The ports that the IngressClass leaves to pods.
    pub(crate) shared: &'a BTreeSet<u16>,
    /// The claims that the IngressClass records.
    pub(crate) claims: Claims,
    pub(crate) node_address: Option<IpAddr>,
}

impl Ports<'_> {
    /// The first user of a port keeps it. A pod's host port gets the traffic even if the ingress listens too.
    pub(crate) fn status(&self) -> IngressStatus {
        let diverts = |port: &&PodPort| port.address.is_none() || port.address == self.node_address;
        let diverted = self.of_pods.iter().filter(diverts).map(|port| port.number).collect();
        let ready = self.listening - &diverted;

        let mut claimed = Claims::new();
        for port in self.of_pods.iter().filter(|port| self.wanted.contains(&port.number)) {
            claimed.entry(port.number).or_default().insert(port.namespace.clone());
        }

        let mut reserved = &ready - self.shared;
        let mut restricted = self.claims.clone();
        restricted.retain(|port, _| reserved.remove(port));

        IngressStatus {
            unavailable: &self.wanted - &ready,
            reserved,
            restricted,
            ready,
            claimed,
            ..IngressStatus::default()
        }
    }
}

/// Watches this node's Node and, once there is a route, its pods.
pub(crate) struct OwnNode {
    name: String,
    node: Cache,
    pods: Option<Cache>,
}

impl OwnNode {
    pub(crate) fn new(watcher: &Watcher, name: &str) -> Self {
        let node = watcher.watch_with(&NODES, "", name, |delta| {
            delta.old.as_deref().map(version) != delta.new.as_deref().map(version)
        });
        Self { name: name.to_owned(), node, pods: None }
    }

    /// Starts the watch of pods if it is needed. Returns whether the caches are synced.
    pub(crate) fn update_watches(&mut self, watcher: &Watcher, has_routes: bool) -> bool {
        if has_routes && self.pods.is_none() {
            let ports = |pod: &Option<Arc<Object>>| pod.as_deref().map(pod_ports).unwrap_or_default();
            let matters = move |delta: &Delta| ports(&delta.old) != ports(&delta.new);
            let own = format!("spec.nodeName={}", self.name);
            self.pods = Some(watcher.watch_fields(&PODS, "", own, matters));
        }
        self.pods.iter().chain([&self.node]).all(|cache| cache.resource_version() > 0)
    }

    pub(crate) fn get(&self) -> Option<Arc<Object>> {
        self.node.get("", &self.name)
    }

    pub(crate) fn pod_ports(&self) -> Vec<PodPort> {
        self.pods.iter().flat_map(Cache::list).flat_map(|pod| pod_ports(&pod)).collect()
    }

    /// Writes the status unless the Node has it. `None` removes it.
    pub(crate) async fn report(
        &self,
        watcher: &Watcher,
        status: Option<IngressStatus>,
    ) -> Result<(), ApiError> {
        let Some(node) = self.get() else { return Ok(()) };
        let wanted =
            status.map(|status| json!(IngressStatus { version: version(&node), ..status }).to_string());
        if node.annotation(ANNOTATION) == wanted {
            return Ok(());
        }

        let patch = Patch::merge(json!({"metadata": {"annotations": {ANNOTATION: wanted}}}));
        Api::<Node>::all(&*watcher.client).patch(&self.name, patch).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_user_of_a_port_keeps_it() {
        let pod =
            |number, address: &str| PodPort { number, address: address.parse().ok(), namespace: "a".into() };
        let ports = Ports {
            wanted: (1..=6).collect(),
            listening: &(2..=6).collect(),
            of_pods: &[pod(2, ""), pod(3, "192.0.2.1"), pod(4, "192.0.2.2"), pod(9, "")],
            shared: &[5].into(),
            claims: [(6, ["a".to_owned()].into())].into(),
            node_address: "192.0.2.1".parse().ok(),
        };

        let status = ports.status();
        assert_eq!(status.ready, [4, 5, 6].into());
        assert_eq!(status.unavailable, [1, 2, 3].into());
        assert_eq!(status.closed_to("a"), [4].into());
        assert_eq!(status.closed_to("b"), [4, 6].into());
        assert_eq!(status.claimed.into_keys().collect::<Vec<_>>(), [2, 3, 4]);
    }
}

//! The host ports that workloads had before the ingress, such as those of another ingress controller.
//!
//! Every node leaves them to those namespaces, so that replacements can start. A node reports the claim of a
//! running pod. The leader keeps it in the IngressClass while a workload of that namespace asks for the port.

use crate::host_ports::template_ports;
use crate::views::NodeReport;
use crate::watches::Watcher;
use orlop_apimachinery::Object;
use orlop_client::{Cache, Delta};
use orlop_types::resources::{DAEMON_SETS, DEPLOYMENTS, STATEFUL_SETS};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio_util::sync::DropGuard;

/// The annotation of the IngressClass that holds the [`Claims`] as JSON. It is a status, not a setting.
pub(crate) const ANNOTATION: &str = "orlop.dev/claimed-ports";

/// The namespaces that have a claim to each port.
pub(crate) type Claims = BTreeMap<u16, BTreeSet<String>>;

/// An invalid annotation grants no port. The leader writes it again from the nodes' reports.
pub(crate) fn recorded(class: Option<&Object>) -> Claims {
    let annotation = class.and_then(|class| class.annotation(ANNOTATION));
    annotation.and_then(|text| serde_json::from_str(&text).ok()).unwrap_or_default()
}

/// The workloads of one namespace.
struct Namespace {
    caches: [Cache; 3],
    _ends: DropGuard,
}

impl Namespace {
    fn watch(watcher: &Watcher, name: &str) -> Self {
        let (watcher, ends) = watcher.part();
        let matters = |delta: &Delta| {
            delta.old.as_deref().map(template_ports) != delta.new.as_deref().map(template_ports)
        };
        let caches = [&DAEMON_SETS, &DEPLOYMENTS, &STATEFUL_SETS]
            .map(|resource| watcher.watch_with(resource, name, "", matters));
        Self { caches, _ends: ends }
    }

    /// Returns whether a workload asks for a port, or `None` while that is unknown.
    fn asks_for(&self, port: u16) -> Option<bool> {
        let is_synced = self.caches.iter().all(|cache| cache.resource_version() > 0);
        is_synced
            .then(|| self.caches.iter().flat_map(Cache::list).any(|it| template_ports(&it).contains(&port)))
    }
}

/// Watches the workloads of the namespaces that have claims.
#[derive(Default)]
pub(crate) struct Workloads(BTreeMap<String, Namespace>);

impl Workloads {
    /// Returns those claims in the `class` and in the statuses of `nodes` that hold.
    pub(crate) fn claims(
        &mut self,
        watcher: &Watcher,
        class: Option<&Object>,
        nodes: &[Arc<Object>],
    ) -> Claims {
        let recorded = recorded(class);
        let mut claims = recorded.clone();
        for (port, namespaces) in
            nodes.iter().filter_map(|node| NodeReport::of(node).ingress).flat_map(|it| it.claimed)
        {
            claims.entry(port).or_default().extend(namespaces);
        }

        self.0.retain(|name, _| claims.values().any(|namespaces| namespaces.contains(name)));
        claims.retain(|port, namespaces| {
            namespaces.retain(|name| {
                let workloads = self.0.entry(name.clone()).or_insert_with(|| Namespace::watch(watcher, name));
                workloads
                    .asks_for(*port)
                    .unwrap_or_else(|| recorded.get(port).is_some_and(|it| it.contains(name)))
            });
            !namespaces.is_empty()
        });
        claims
    }
}

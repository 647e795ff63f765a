//! Builds the routing table and the statuses from the API objects. A host serves only the namespaces that
//! [`crate::hosts`] admits. In any other conflict, the older object wins.

mod annotations;
mod canary;
mod gateway;
mod http_route;
mod ingress;
mod nginx;
mod schemes;
mod snippets;
#[cfg(test)]
mod tests;

pub(crate) use gateway::allows;
pub(crate) use http_route::{attachment_hosts, gateway_of, names_listener};
pub(crate) use ingress::{is_canary, www_alias};
pub(crate) use snippets::snippet_restricts;

use crate::Key;
use crate::backends::{Backend, BackendError, Backends, Protocol};
use crate::filters::Unsupported;
use crate::hosts::Owners;
use crate::hosts::uses::age;
use crate::metrics::RouteMetrics;
use crate::pattern::Patterns;
use crate::report::Findings;
use crate::secrets::Secrets;
use crate::table::Table;
use crate::views::Decoded;
use crate::watches::{GatewayApi, Watcher, Watches};
use orlop_apimachinery::{ErrorChain, Object};
use orlop_client::Cache;
use orlop_types::networking::v1::IngressLoadBalancerIngress;
use orlop_types::{Decode, IntOrString};
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

/// How long a backend may be idle if the route sets no timeout.
const DEFAULT_IDLE_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) struct Builder<'a> {
    pub(crate) watcher: &'a Watcher,
    pub(crate) backends: &'a mut Backends,
    pub(crate) secrets: &'a mut Secrets,
    pub(crate) patterns: &'a mut Patterns,
    pub(crate) cluster_domain: &'a str,
    pub(crate) counts: &'a mut BTreeMap<String, Arc<RouteMetrics>>,
    /// The Services that routes refer to, whether they exist or not.
    pub(crate) named: &'a Mutex<HashSet<Key>>,
    /// The addresses of the ingress.
    pub(crate) addresses: Vec<IngressLoadBalancerIngress>,
    pub(crate) table: &'a mut Table,
    pub(crate) findings: &'a mut Findings,
}

/// Parses a timeout such as `90s` or `1h30m`, capped at one year. Zero means no limit and returns `Ok(None)`.
fn timeout(declared: &str) -> Result<Option<Duration>, Unsupported> {
    let time = declared
        .parse::<jiff::SignedDuration>()
        .ok()
        .and_then(|time| Duration::try_from(time).ok())
        .ok_or_else(|| Unsupported::Timeout(declared.to_owned()))?;
    Ok((!time.is_zero()).then(|| time.min(Duration::from_hours(365 * 24))))
}

impl Builder<'_> {
    pub(crate) fn build(mut self, watches: &Watches) {
        let objects = watches.objects();
        let [served, foreign] = objects.partition_ingresses();
        let mut uses = objects.uses(&served);
        uses.extend(objects.dormant_uses(&foreign));
        let owners = Arc::new(Owners::new(&uses, &objects.namespaces));
        for it in &uses {
            if let Some(message) = owners.refusal(it) {
                self.findings.refuse(&it.object, "HostClaimed", message);
            }
        }
        let has_all_uses = watches.gateway_api.iter().all(GatewayApi::is_known);
        self.findings.claimed_hosts = owners.changed_records(&objects.namespaces, has_all_uses);

        self.unknown_classes(watches, &foreign);
        self.ingresses(watches, &served, &owners);
        if let Some(api) = watches.gateway_api.as_ref().filter(|api| api.is_known()) {
            self.gateways(api, &owners);
        }
        for port in self.table.ports.values_mut() {
            port.sort();
            port.owners = owners.clone();
        }
    }

    /// Returns the objects of a cache, oldest first. An unreadable one gets an Event, and has no effect.
    fn by_age<K: Decode>(&mut self, cache: &Cache) -> Vec<Decoded<K>> {
        let mut objects = cache.list();
        objects.sort_by(|a, b| age(a).cmp(&age(b)));

        let mut all = Vec::new();
        for object in objects {
            match K::decode(&object) {
                Ok(decoded) => all.push((object, decoded)),
                Err(error) => self.findings.warn(&object, "Unreadable", ErrorChain(&error).to_string()),
            }
        }
        all
    }

    fn counts(&mut self, kind: &str, object: &Object) -> Arc<RouteMetrics> {
        let route = format!("{kind} {}/{}", object.namespace(), object.name());
        self.counts.entry(route.clone()).or_insert_with(|| Arc::new(RouteMetrics::new(route))).clone()
    }

    fn backend(
        &mut self,
        route: &Arc<Object>,
        key: Key,
        port: Option<&IntOrString>,
        protocol: Option<Protocol>,
    ) -> Result<Arc<Backend>, BackendError> {
        self.named.lock().insert(key.clone());
        let backend = self.backends.get(key.clone(), port, protocol)?;
        self.findings.backends.push((route.clone(), key, backend.clone()));
        Ok(backend)
    }
}

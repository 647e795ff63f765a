//! From objects to the table, and to what is said of each. Where two want the same, the older one has it.

mod annotations;
mod canary;
mod gateway;
mod http_route;
mod ingress;
mod nginx;
mod shared_hosts;
#[cfg(test)]
mod tests;

use crate::Key;
use crate::backends::{Backend, Backends, Protocol};
use crate::metrics::Counts;
use crate::pattern::Patterns;
use crate::report::Findings;
use crate::secrets::Secrets;
use crate::table::Table;
use crate::watches::{Watcher, Watches};
use orlop_apimachinery::Object;
use orlop_client::Cache;
use parking_lot::Mutex;
use serde_json::Value;
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

/// Where a route says nothing, a backend may be silent for so long.
const SILENCE: Duration = Duration::from_secs(60);

pub(crate) struct Builder<'a> {
    pub(crate) watcher: &'a Watcher,
    pub(crate) backends: &'a mut Backends,
    pub(crate) secrets: &'a mut Secrets,
    pub(crate) patterns: &'a mut Patterns,
    pub(crate) cluster_domain: &'a str,
    pub(crate) counts: &'a mut BTreeMap<String, Arc<Counts>>,
    /// Services that routes name, whether they exist or not.
    pub(crate) named: &'a Mutex<HashSet<Key>>,
    /// Where the ingress is reached, as in `status.loadBalancer.ingress`.
    pub(crate) addresses: Vec<Value>,
    pub(crate) table: &'a mut Table,
    pub(crate) findings: &'a mut Findings,
}

/// The objects of a cache, the oldest first.
fn by_age(cache: &Cache) -> Vec<(Arc<Object>, Value)> {
    let mut all = cache.list();
    all.sort_by(|a, b| age(a).cmp(&age(b)));
    all.into_iter().map(|object| (object.clone(), object.to_unmanaged_value())).collect()
}

/// Orders objects, the oldest first.
fn age(object: &Object) -> (&str, &str, &str) {
    (&object.meta().creation_timestamp, object.namespace(), object.name())
}

/// Such as `90s` or `1h30m`, up to a year. Zero, which means no limit, is `Ok(None)`.
fn timeout(said: &str) -> Result<Option<Duration>, String> {
    let time = said
        .parse::<jiff::SignedDuration>()
        .ok()
        .and_then(|time| Duration::try_from(time).ok())
        .ok_or_else(|| format!("the timeout `{said}`"))?;
    Ok((!time.is_zero()).then(|| time.min(Duration::from_hours(365 * 24))))
}

impl Builder<'_> {
    pub(crate) fn build(mut self, watches: &Watches) {
        self.ingresses(watches);
        if let Some(api) = watches.gateway_api.as_ref().filter(|api| api.is_known()) {
            self.gateways(api);
        }
        self.table.ports.values().for_each(|port| shared_hosts::report(port, self.findings));
    }

    fn counts(&mut self, kind: &str, object: &Object) -> Arc<Counts> {
        let route = format!("{kind} {}/{}", object.namespace(), object.name());
        self.counts.entry(route.clone()).or_insert_with(|| Arc::new(Counts::new(route))).clone()
    }

    fn backend(
        &mut self,
        key: Key,
        port: &Value,
        protocol: Option<Protocol>,
    ) -> Result<Arc<Backend>, String> {
        self.named.lock().insert(key.clone());
        self.backends.get(key, port, protocol)
    }
}

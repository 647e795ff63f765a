//! Discovers the cluster's masters from the endpoints of the Service `default/kubernetes`.

use super::servers::MAX_FORMER_MASTERS;
use super::{HttpsClient, HttpsConfig, ServerAddress};
use crate::api::ListOptions;
use crate::informer::Informer;
use orlop_apimachinery::Object;
use orlop_types::resources::ENDPOINT_SLICES;
use rustls::pki_types::ServerName;
use serde::Deserialize;
use std::net::IpAddr;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

#[derive(Deserialize)]
struct Slice {
    #[serde(default)]
    endpoints: Option<Vec<Endpoint>>,
    #[serde(default)]
    ports: Option<Vec<Port>>,
}

#[derive(Deserialize)]
struct Endpoint {
    #[serde(default)]
    addresses: Vec<String>,
    #[serde(default)]
    conditions: Conditions,
}

#[derive(Deserialize, Default)]
struct Conditions {
    ready: Option<bool>,
}

#[derive(Deserialize)]
struct Port {
    name: Option<String>,
    port: Option<u16>,
}

/// Returns the ready endpoints, sorted.
fn masters(slices: &[Arc<Object>]) -> Vec<ServerAddress> {
    let mut found = Vec::new();
    for slice in slices.iter().filter_map(|slice| slice.parse::<Slice>().ok()) {
        let ports = slice.ports.unwrap_or_default();
        let https = ports.iter().find(|p| p.name.as_deref() == Some("https")).or(ports.first());
        let Some(port) = https.and_then(|p| p.port) else { continue };
        let ready = slice.endpoints.into_iter().flatten().filter(|e| e.conditions.ready != Some(false));
        let addresses = ready.flat_map(|e| e.addresses).filter_map(|text| text.parse::<IpAddr>().ok());
        found.extend(addresses.map(|ip| ServerAddress::new(ip, port)));
    }
    found.sort();
    found.dedup();
    found
}

/// The servers among `known` that are not among the `current` masters, for a client to store until its next start.
///
/// A master that shuts down cleanly leaves the endpoints but not the cluster. `known` has the most recent ones first.
#[must_use]
pub fn former_masters<'a>(known: impl IntoIterator<Item = &'a String>, current: &[String]) -> Vec<String> {
    let mut former = Vec::new();
    for server in known {
        if !current.contains(server) && !former.contains(server) && former.len() < MAX_FORMER_MASTERS {
            former.push(server.clone());
        }
    }
    former
}

impl HttpsConfig {
    /// Accepts only a certificate for `kubernetes.default.svc`, whatever the server's address.
    ///
    /// The cluster's CA also signs for workers' addresses, and a worker may have taken over that of a former master.
    #[must_use]
    pub fn masters_only(self) -> Self {
        Self { server_name: ServerName::try_from("kubernetes.default.svc").ok(), ..self }
    }
}

impl HttpsClient {
    /// Tracks the cluster's masters, and calls `on_change` initially and after each change so that the caller can save
    /// them for its next start. Runs until `cancel`; spawn it on a tracked task.
    pub fn follow_masters(
        &self,
        on_change: impl Fn(&[ServerAddress]) + Send + Sync + 'static,
        cancel: CancellationToken,
    ) -> impl Future<Output = ()> + Send + 'static {
        let options = ListOptions {
            namespace: "default".into(),
            label_selector: "kubernetes.io/service-name=kubernetes".into(),
            ..ListOptions::default()
        };
        let shared = self.0.clone();
        let (cache, run) =
            Informer::new(Arc::new(self.clone()), ENDPOINT_SLICES.clone(), options).start(cancel);
        let learn = async move {
            let (mut known, mut seen) = (Vec::new(), 0);
            while cache.moved_from(seen).await {
                seen = cache.resource_version();
                let masters = masters(&cache.list());
                // If no master is ready, the previous list is the best guess.
                if !masters.is_empty() && masters != known {
                    tracing::info!(count = masters.len(), "updated the list of masters");
                    if let Some(pool) = shared.backend.pool() {
                        pool.learn(&masters);
                    }
                    on_change(&masters);
                    known = masters;
                }
            }
        };
        async move {
            tokio::join!(run, learn);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn masters_that_stop_one_after_the_other_are_all_remembered() {
        let (mut current, mut former) = (Vec::new(), Vec::new());
        for now in ["a b c", "a b", "a"] {
            let now: Vec<String> = now.split(' ').map(str::to_owned).collect();
            former = former_masters(current.iter().chain(&former), &now);
            current = now;
        }
        assert_eq!(former, ["b", "c"]);
        let many: Vec<String> = (0..100).map(|n| n.to_string()).collect();
        assert_eq!(former_masters(&many, &[]), many[..MAX_FORMER_MASTERS]);
    }

    #[test]
    fn masters_are_ready_endpoints() {
        let slice = |ports, ready: &[(&str, Option<bool>)]| {
            let endpoints: Vec<_> = ready
                .iter()
                .map(|(address, ready)| json!({"addresses": [address], "conditions": {"ready": ready}}))
                .collect();
            let slice = json!({"metadata": {"name": "kubernetes"}, "ports": ports, "endpoints": endpoints});
            Arc::new(Object::from_value(&slice).unwrap())
        };
        let https = json!([{"name": "other", "port": 1}, {"name": "https", "port": 6443}]);
        let slices = [
            slice(https, &[("10.0.0.2", Some(true)), ("10.0.0.1", None), ("10.0.0.3", Some(false))]),
            slice(json!([{"port": 6444}]), &[("fd00::1", None), ("no address", None)]),
            slice(json!(null), &[("10.0.0.9", None)]),
        ];
        let found: Vec<String> = masters(&slices).iter().map(ToString::to_string).collect();
        assert_eq!(found, ["https://10.0.0.1:6443", "https://10.0.0.2:6443", "https://[fd00::1]:6444"]);
    }
}

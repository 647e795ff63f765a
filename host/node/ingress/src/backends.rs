//! The Service ports that routes point to, and their current endpoints.

use crate::network_policy::{AccessCache, NetworkPolicies};
use crate::pool::Endpoint;
use crate::{Key, items, port, text};
use arc_swap::ArcSwap;
use orlop_client::ServiceCaches;
use serde_json::Value;
use std::collections::{BTreeSet, HashMap};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

/// The protocol used to connect to a backend.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Protocol {
    pub(crate) is_http2: bool,
    pub(crate) is_tls: bool,
}

/// Why a route's backend cannot be resolved. The owner of the route must correct it or create the Service.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BackendError {
    #[error("only Services are supported as backends")]
    NotAService,
    #[error("the Service {service} does not exist")]
    NotFound { service: String },
    #[error("the Service {service} is an ExternalName, which is not supported")]
    ExternalName { service: String },
    #[error("the Service {service} has no TCP port {port}")]
    NoPort { service: String, port: String },
}

/// One port of a Service.
pub(crate) struct Backend {
    service_uid: String,
    /// The name of the port.
    pub(crate) name: String,
    family: Value,
    pub(crate) protocol: Protocol,
    pub(crate) endpoints: ArcSwap<Vec<Arc<Endpoint>>>,
    pub(crate) turn: AtomicUsize,
}

impl Backend {
    /// Creates a backend that belongs to no Service.
    pub(crate) fn detached(protocol: Protocol) -> Self {
        let (endpoints, turn) = (ArcSwap::default(), AtomicUsize::new(0));
        Self {
            service_uid: String::new(),
            name: String::new(),
            family: Value::Null,
            protocol,
            endpoints,
            turn,
        }
    }

    /// Returns its endpoints in the `slices` of its Service, with their conditions.
    pub(crate) fn listed<'a>(&'a self, slices: &'a [Value]) -> impl Iterator<Item = (SocketAddr, &'a Value)> {
        slices.iter().filter(|slice| slice["addressType"] == self.family).flat_map(|slice| {
            let own = items(&slice["ports"]).find(|one| text(&one["name"]) == self.name);
            let number = own.and_then(|one| port(&one["port"]));
            items(&slice["endpoints"]).filter_map(move |endpoint| {
                let ip = text(&endpoint["addresses"][0]).parse().ok()?;
                Some((SocketAddr::new(ip, number?), &endpoint["conditions"]))
            })
        })
    }

    /// Closes the idle connections that have expired, or that their endpoints have closed.
    pub(crate) fn sweep(&self) {
        self.endpoints.load().iter().for_each(|endpoint| endpoint.sweep());
    }
}

/// The backends that routes point to.
pub(crate) struct Backends {
    pub(crate) caches: ServiceCaches,
    /// `None` if this node does not enforce them.
    pub(crate) policies: Option<Arc<dyn NetworkPolicies>>,
    known: HashMap<Key, Vec<Arc<Backend>>>,
}

impl Backends {
    pub(crate) fn new(caches: ServiceCaches) -> Self {
        Self { caches, policies: None, known: HashMap::new() }
    }

    /// Returns the backend for the port with this name or number. `protocol` overrides the port's `appProtocol`.
    pub(crate) fn get(
        &mut self,
        key: Key,
        wanted: &Value,
        protocol: Option<Protocol>,
    ) -> Result<Arc<Backend>, BackendError> {
        let service_name = || format!("{}/{}", key.0, key.1);
        let service = self
            .caches
            .services
            .get(&key.0, &key.1)
            .ok_or_else(|| BackendError::NotFound { service: service_name() })?
            .to_value();
        if service["spec"]["type"] == "ExternalName" {
            return Err(BackendError::ExternalName { service: service_name() });
        }
        let found = items(&service["spec"]["ports"])
            .find(|one| one["protocol"] == "TCP" && (one["name"] == *wanted || one["port"] == *wanted));
        let found = found
            .ok_or_else(|| BackendError::NoPort { service: service_name(), port: wanted.to_string() })?;
        let declared = text(&found["appProtocol"]).to_lowercase();
        let protocol = protocol.unwrap_or(Protocol {
            is_http2: matches!(&*declared, "kubernetes.io/h2c" | "h2c" | "grpc" | "grpcs"),
            is_tls: matches!(&*declared, "https" | "kubernetes.io/wss" | "grpcs"),
        });
        let (name, family) = (text(&found["name"]).to_owned(), service["spec"]["ipFamilies"][0].clone());
        let service_uid = text(&service["metadata"]["uid"]).to_owned();
        let ports = self.known.entry(key.clone()).or_default();
        let is_same = |it: &&Arc<Backend>| {
            it.service_uid == service_uid && it.name == name && it.family == family && it.protocol == protocol
        };
        if let Some(same) = ports.iter().find(is_same) {
            return Ok(same.clone());
        }
        let backend = Arc::new(Backend { service_uid, name, family, ..Backend::detached(protocol) });
        ports.push(backend.clone());
        self.refresh(&key);
        Ok(backend)
    }

    /// Reloads the endpoints of a Service. Unchanged endpoints keep their connections.
    pub(crate) fn refresh(&self, key: &Key) {
        let Some(ports) = self.known.get(key) else { return };
        let slices: Vec<Value> =
            self.caches.slices_of(&key.0, &key.1).iter().map(|slice| slice.to_value()).collect();
        for backend in ports {
            let (mut ready, mut ending) = (BTreeSet::new(), BTreeSet::new());
            for (at, conditions) in backend.listed(&slices) {
                if conditions["ready"] != false {
                    ready.insert(at);
                } else if conditions["serving"] == true {
                    ending.insert(at);
                }
            }
            let old = backend.endpoints.load();
            let kept =
                |at| old.get(old.binary_search_by_key(&at, |endpoint| endpoint.address).ok()?).cloned();
            let all = if ready.is_empty() { ending } else { ready }.into_iter();
            let new = |at: SocketAddr| {
                let server_name = backend.protocol.is_tls.then(|| at.ip().into());
                let policies = self.policies.clone().map(|policies| AccessCache::new(policies, &key.0));
                Arc::new(Endpoint::new(at, &backend.service_uid, server_name, policies))
            };
            backend.endpoints.store(Arc::new(all.map(|at| kept(at).unwrap_or_else(|| new(at))).collect()));
        }
    }

    /// Drops backends that no route uses, and closes idle connections.
    pub(crate) fn sweep(&mut self) {
        self.known.retain(|_, ports| {
            ports.retain(|backend| Arc::strong_count(backend) > 1);
            ports.iter().for_each(|backend| backend.sweep());
            !ports.is_empty()
        });
    }
}

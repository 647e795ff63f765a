//! The Service ports that routes point to, and their current endpoints.

use crate::Key;
use crate::network_policy::{AccessCache, NetworkPolicies};
use crate::pool::Endpoint;
use crate::views::SliceView;
use arc_swap::ArcSwap;
use orlop_apimachinery::ErrorChain;
use orlop_client::ServiceCaches;
use orlop_types::core::v1::{Service, ServicePort};
use orlop_types::discovery::v1::EndpointConditions;
use orlop_types::prelude::*;
use orlop_types::{DecodeError, IntOrString, decode_or_warn};
use serde_json::json;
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
    #[error("{}", ErrorChain(.0))]
    Unreadable(DecodeError),
}

/// Returns the readable EndpointSlices of a Service.
pub(crate) fn slices_of(caches: &ServiceCaches, namespace: &str, name: &str) -> Vec<SliceView> {
    caches.slices_of(namespace, name).iter().filter_map(|slice| decode_or_warn(slice)).collect()
}

/// One port of a Service.
pub(crate) struct Backend {
    service_uid: String,
    /// The name of the port.
    pub(crate) name: String,
    family: Option<String>,
    pub(crate) protocol: Protocol,
    pub(crate) endpoints: ArcSwap<Vec<Arc<Endpoint>>>,
    pub(crate) turn: AtomicUsize,
}

impl Backend {
    /// Creates a backend that belongs to no Service.
    pub(crate) fn detached(protocol: Protocol) -> Self {
        let (endpoints, turn) = (ArcSwap::default(), AtomicUsize::new(0));
        Self { service_uid: String::new(), name: String::new(), family: None, protocol, endpoints, turn }
    }

    /// Returns its endpoints in the `slices` of its Service, with their conditions.
    pub(crate) fn listed<'a>(
        &'a self,
        slices: &'a [SliceView],
    ) -> impl Iterator<Item = (SocketAddr, &'a EndpointConditions)> {
        slices.iter().filter(|slice| slice.address_type == self.family).flat_map(|slice| {
            let own = slice.ports.iter().find(|port| port.name.as_deref().unwrap_or_default() == self.name);
            let number = own.and_then(|own| u16::try_from(own.port?).ok());

            slice.endpoints.iter().filter_map(move |endpoint| {
                let ip = endpoint.addresses.first()?.parse().ok()?;
                Some((SocketAddr::new(ip, number?), &endpoint.conditions))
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
        wanted: Option<&IntOrString>,
        protocol: Option<Protocol>,
    ) -> Result<Arc<Backend>, BackendError> {
        let service_name = || format!("{}/{}", key.0, key.1);
        let service = self.caches.services.get(&key.0, &key.1);
        let service = service.ok_or_else(|| BackendError::NotFound { service: service_name() })?;
        let service = Service::decode(&service).map_err(BackendError::Unreadable)?;
        let spec = service.spec();
        if spec.type_.as_deref() == Some("ExternalName") {
            return Err(BackendError::ExternalName { service: service_name() });
        }

        let is_wanted = |port: &&ServicePort| match wanted {
            Some(IntOrString::Int(number)) => port.port == *number,
            Some(IntOrString::String(name)) => port.name.as_ref() == Some(name),
            None => port.name.is_none(),
        };
        let mut tcp = spec.ports.iter().flatten().filter(|port| port.protocol.as_deref() == Some("TCP"));
        let Some(found) = tcp.find(is_wanted) else {
            return Err(BackendError::NoPort { service: service_name(), port: json!(wanted).to_string() });
        };

        let declared = found.app_protocol.as_deref().unwrap_or_default().to_lowercase();
        let protocol = protocol.unwrap_or(Protocol {
            is_http2: matches!(&*declared, "kubernetes.io/h2c" | "h2c" | "grpc" | "grpcs"),
            is_tls: matches!(&*declared, "https" | "kubernetes.io/wss" | "grpcs"),
        });
        let name = found.name.clone().unwrap_or_default();
        let family = spec.ip_families.iter().flatten().next().cloned();
        let service_uid = service.uid().to_owned();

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
        let slices = slices_of(&self.caches, &key.0, &key.1);

        for backend in ports {
            let (mut ready, mut ending) = (BTreeSet::new(), BTreeSet::new());
            for (at, conditions) in backend.listed(&slices) {
                if conditions.ready != Some(false) {
                    ready.insert(at);
                } else if conditions.serving == Some(true) {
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

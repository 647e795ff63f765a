//! Ports of Services, and their endpoints of the moment.

use crate::pool::Endpoint;
use crate::{Key, items, port, text};
use arc_swap::ArcSwap;
use orlop_client::Cache;
use serde_json::Value;
use std::collections::{BTreeSet, HashMap};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

/// One port of a Service.
pub(crate) struct Backend {
    name: String,
    family: Value,
    pub(crate) is_http2: bool,
    pub(crate) endpoints: ArcSwap<Vec<Arc<Endpoint>>>,
    pub(crate) turn: AtomicUsize,
}

/// Those that routes lead to.
pub(crate) struct Backends {
    pub(crate) services: Cache,
    pub(crate) slices: Cache,
    known: HashMap<Key, Vec<Arc<Backend>>>,
}

impl Backends {
    pub(crate) fn new(services: Cache, slices: Cache) -> Self {
        Self { services, slices, known: HashMap::new() }
    }

    /// The port with this name or number, or why there is none.
    pub(crate) fn get(&mut self, key: Key, wanted: &Value) -> Result<Arc<Backend>, String> {
        let fault = |what: &str| format!("the Service {}/{} {what}", key.0, key.1);
        let service = self.services.get(&key.0, &key.1).ok_or_else(|| fault("does not exist"))?.to_value();
        if service["spec"]["type"] == "ExternalName" {
            return Err(fault("is an ExternalName, which is not supported"));
        }
        let found = items(&service["spec"]["ports"])
            .find(|one| one["protocol"] == "TCP" && (one["name"] == *wanted || one["port"] == *wanted));
        let found = found.ok_or_else(|| fault(&format!("has no TCP port {wanted}")))?;
        let is_http2 = match &*text(&found["appProtocol"]).to_lowercase() {
            "https" | "kubernetes.io/wss" => {
                return Err(fault("wants TLS, which is not supported towards pods"));
            }
            said => matches!(said, "kubernetes.io/h2c" | "h2c" | "grpc"),
        };
        let (name, family) = (text(&found["name"]).to_owned(), service["spec"]["ipFamilies"][0].clone());
        let ports = self.known.entry(key.clone()).or_default();
        if let Some(same) =
            ports.iter().find(|b| b.name == name && b.family == family && b.is_http2 == is_http2)
        {
            return Ok(same.clone());
        }
        let backend = Arc::new(Backend {
            name,
            family,
            is_http2,
            endpoints: ArcSwap::default(),
            turn: AtomicUsize::new(0),
        });
        ports.push(backend.clone());
        self.refresh(&key);
        Ok(backend)
    }

    /// Reads the endpoints of a Service again. Those that stay keep their connections.
    pub(crate) fn refresh(&self, key: &Key) {
        let Some(ports) = self.known.get(key) else { return };
        let slices: Vec<Value> = self
            .slices
            .by_index("service", &format!("{}/{}", key.0, key.1))
            .iter()
            .map(|slice| slice.to_value())
            .collect();
        for backend in ports {
            let (mut ready, mut ending) = (BTreeSet::new(), BTreeSet::new());
            for slice in slices.iter().filter(|slice| slice["addressType"] == backend.family) {
                let number = items(&slice["ports"])
                    .find(|one| text(&one["name"]) == backend.name)
                    .and_then(|one| port(&one["port"]));
                for endpoint in items(&slice["endpoints"]) {
                    let at = text(&endpoint["addresses"][0])
                        .parse()
                        .ok()
                        .zip(number)
                        .map(|(ip, port)| SocketAddr::new(ip, port));
                    match &endpoint["conditions"] {
                        is if is["ready"] != false => ready.extend(at),
                        is if is["serving"] == true => ending.extend(at),
                        _ => {}
                    }
                }
            }
            let old = backend.endpoints.load();
            let kept =
                |at| old.get(old.binary_search_by_key(&at, |endpoint| endpoint.address).ok()?).cloned();
            let all = if ready.is_empty() { ending } else { ready }.into_iter();
            backend.endpoints.store(Arc::new(
                all.map(|at| kept(at).unwrap_or_else(|| Arc::new(Endpoint::new(at)))).collect(),
            ));
        }
    }

    /// Forgets those that no route leads to, and closes connections that nobody uses.
    pub(crate) fn sweep(&mut self) {
        self.known.retain(|_, ports| {
            ports.retain(|backend| Arc::strong_count(backend) > 1);
            ports
                .iter()
                .for_each(|backend| backend.endpoints.load().iter().for_each(|endpoint| endpoint.sweep()));
            !ports.is_empty()
        });
    }
}

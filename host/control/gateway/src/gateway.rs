//! The endpoints of all plugins on a master.
//!
//! Named endpoints are looked up for every query, so all revisions of a plugin have those of its current spec.

use crate::client::{EndpointClient, Shared};
use crate::cloud::CloudEndpoints;
use crate::endpoint::Endpoint;
use crate::error::GatewayError;
use crate::images::Registry;
use orlop_client::ApiClient;
use orlop_plugin_api::EndpointProblem;
use orlop_queries::DeclaredQueries;
use orlop_telemetry::metrics::Exposition;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

/// The network access of all plugins on a master.
pub struct Gateway {
    shared: Shared,
    /// The named endpoints, by plugin.
    grants: Mutex<BTreeMap<String, Vec<Grant>>>,
    /// The endpoints that revisions of cloud plugins own, by plugin and URL.
    clouds: Mutex<BTreeMap<(String, String), Weak<EndpointClient>>>,
}

struct Grant {
    client: Arc<EndpointClient>,
    registry: Option<Arc<Registry>>,
}

impl Drop for Grant {
    fn drop(&mut self) {
        self.client.revoke();
    }
}

impl Gateway {
    /// `api` must be allowed to get Services, and the Secrets in `kube-system`. The pull Secrets of pods are used where it
    /// may get Secrets and ServiceAccounts.
    pub fn new(api: Arc<dyn ApiClient>) -> Self {
        let shared = Shared { api, in_flight: Arc::default(), health_changed: Arc::default() };
        Self { shared, grants: Mutex::default(), clouds: Mutex::default() }
    }

    /// Replaces a plugin's named endpoints. Unchanged ones keep their state. Invalid or ambiguous ones are not granted.
    pub fn set_endpoints(&self, plugin: &str, endpoints: &[Endpoint]) {
        let named: Vec<_> =
            endpoints.iter().filter(|endpoint| endpoint.is_named()).take(Endpoint::MAX_NAMED).collect();
        let is_unique = |name: &str| named.iter().filter(|other| other.name == name).count() == 1;

        let mut grants = self.grants.lock();
        let mut previous = grants.remove(plugin).unwrap_or_default();
        for endpoint in named.iter().filter(|endpoint| is_unique(&endpoint.name)) {
            let grant = match previous.iter().position(|grant| grant.client.endpoint == **endpoint) {
                Some(index) => Some(previous.swap_remove(index)),
                None => self.new_client(plugin, endpoint).map(|client| Grant {
                    registry: endpoint.is_registry().then(|| Arc::new(Registry::new(client.clone()))),
                    client,
                }),
            };
            grants.entry(plugin.to_owned()).or_default().extend(grant);
        }
    }

    /// Opens the endpoints of a cloud plugin's revision.
    pub fn cloud_endpoints(&self, plugin: &str, endpoints: &[Endpoint]) -> CloudEndpoints {
        let clients: Vec<_> =
            endpoints.iter().filter_map(|endpoint| self.new_client(plugin, endpoint)).collect();

        let mut clouds = self.clouds.lock();
        clouds.retain(|_, client| client.strong_count() > 0);
        for client in &clients {
            clouds.insert((plugin.to_owned(), client.endpoint.url.clone()), Arc::downgrade(client));
        }
        CloudEndpoints(clients)
    }

    fn new_client(&self, plugin: &str, endpoint: &Endpoint) -> Option<Arc<EndpointClient>> {
        EndpointClient::new(plugin, endpoint, &self.shared).ok().map(Arc::new)
    }

    /// Returns an endpoint for `https` queries. A registry is none, because its grant covers only look-ups.
    pub(crate) fn client(&self, plugin: &str, name: &str) -> Result<Arc<EndpointClient>, GatewayError> {
        let grants = self.grants.lock();
        let mut own = grants.get(plugin).into_iter().flatten();
        own.find(|grant| grant.client.endpoint.name == name && grant.registry.is_none())
            .map(|grant| grant.client.clone())
            .ok_or_else(|| GatewayError::NotGranted { plugin: plugin.to_owned(), name: name.to_owned() })
    }

    pub(crate) fn registries(&self, plugin: &str) -> Vec<Arc<Registry>> {
        self.grants
            .lock()
            .get(plugin)
            .into_iter()
            .flatten()
            .filter_map(|grant| grant.registry.clone())
            .collect()
    }

    fn clients(&self) -> Vec<Arc<EndpointClient>> {
        let mut clients: Vec<_> = self.clouds.lock().values().filter_map(Weak::upgrade).collect();
        clients.extend(self.grants.lock().values().flatten().map(|grant| grant.client.clone()));
        clients
    }

    /// Lists what a manifest declares but the operator has not granted.
    pub fn missing_grants(&self, plugin: &str, declared: &DeclaredQueries) -> Vec<EndpointProblem> {
        let missing = |name: &String| Some(self.client(plugin, name).err()?.failure()?.to_problem(name));
        let mut problems: Vec<_> = declared.endpoints.iter().filter_map(missing).collect();

        if declared.images && self.registries(plugin).is_empty() {
            let error =
                GatewayError::RegistryNotGranted { plugin: plugin.to_owned(), registry: "HOST".to_owned() };
            problems.extend(error.failure().map(|failure| failure.to_problem("images")));
        }
        problems
    }

    /// Returns the endpoints whose latest request failed, by plugin.
    pub fn problems(&self) -> BTreeMap<String, Vec<EndpointProblem>> {
        let mut problems = BTreeMap::<_, Vec<_>>::new();
        for client in self.clients() {
            if let Some(problem) = client.health.problem(client.endpoint.label()) {
                problems.entry(client.plugin.clone()).or_default().push(problem);
            }
        }
        problems
    }

    /// Waits until [`Self::problems`] may have changed, other than by expiry. Cancel-safe. Only one task may wait.
    pub async fn problems_changed(&self) {
        self.shared.health_changed.notified().await;
    }

    /// Adds the `orlop_plugin_endpoint_*` metrics.
    pub fn expose(&self, out: &mut Exposition) {
        for client in self.clients() {
            client.expose(out);
        }
    }
}

//! Gathers the Services, ConfigMaps and Secrets that a container's environment refers to.

use crate::container::env::{EnvError, Environment, Names, Sources, environment, references};
use crate::container::services;
use crate::last_known;
use crate::node_facts::NodeFacts;
use crate::objects::{FIRST_READ_TIMEOUT, Keep, ObjectError, Objects, REFRESH_TIMEOUT};
use crate::pod::model::spec_of;
use orlop_apimachinery::Object;
use orlop_client::{Cache, ListOptions, Persistence};
use orlop_types::core::v1::{ConfigMap, Container, Pod, Service};
use orlop_types::decode_or_warn;
use orlop_types::prelude::*;
use orlop_types::resources::{CONFIG_MAPS, SERVICES};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// Why a container's environment cannot be resolved. The worker retries the start.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ResolveError {
    #[error("services have not yet been read at least once, cannot construct envvars")]
    ServicesNotSynced,
    #[error(transparent)]
    Object(#[from] ObjectError),
    #[error(transparent)]
    Env(#[from] EnvError),
}

/// Resolves the environment variables of containers.
pub(crate) struct EnvironmentResolver {
    /// All Services, indexed by `namespace`.
    pub(crate) services: Cache,
    pub(crate) objects: Arc<Objects>,
    pub(crate) persistence: Persistence,
    pub(crate) facts: Arc<NodeFacts>,
}

/// The saved inputs of a container's environment.
struct SavedSources {
    /// The Services of all namespaces.
    services: Vec<Arc<Object>>,
    /// `None` for a ConfigMap that did not exist.
    config_maps: Vec<(String, Option<Arc<Object>>)>,
}

impl SavedSources {
    /// Returns `None` unless all were saved. Blocks.
    fn load(persistence: &Persistence, namespace: &str, config_maps: Vec<String>) -> Option<Self> {
        let config_map = |name: String| {
            let found = persistence.last_known(&CONFIG_MAPS, &last_known::named(namespace, &name))?.pop();
            Some((name, found))
        };
        Some(Self {
            config_maps: config_maps.into_iter().map(config_map).collect::<Option<_>>()?,
            services: persistence.last_known(&SERVICES, &ListOptions::default())?,
        })
    }

    fn decode_config_maps(&self) -> Result<Sources, ObjectError> {
        let mut sources = Sources::default();
        for (name, object) in &self.config_maps {
            let decoded = object.as_deref().map(ConfigMap::decode).transpose()?;
            sources.config_maps.insert(name.clone(), decoded.map(Arc::new));
        }
        Ok(sources)
    }
}

impl EnvironmentResolver {
    /// Resolves the environment of a container. If the API server is unreachable, a restarting container gets the
    /// Services and ConfigMaps that the node has last seen. Secrets are never on disk.
    pub(crate) async fn resolve(
        &self,
        pod: &Pod,
        uid: &str,
        spec: &Container,
        attempt: u32,
        is_static: bool,
        ips: &[IpAddr],
    ) -> Result<Environment, ResolveError> {
        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        let Names { config_maps, secrets } = references(spec);
        let maps = Names { config_maps, ..Names::default() };
        let secrets = Names { secrets, ..Names::default() };
        let saved = if attempt > 0 && !is_static { self.saved_sources(namespace, &maps).await } else { None };

        let timeout = if saved.is_some() { REFRESH_TIMEOUT } else { FIRST_READ_TIMEOUT };
        let (services, maps, secrets) = futures::future::join3(
            self.services(namespace, is_static, timeout),
            self.objects.fetch(namespace, uid, &maps, Keep::OnDisk, timeout),
            self.objects.fetch(namespace, uid, &secrets, Keep::InMemory, timeout),
        )
        .await;

        let secrets = secrets?.secrets;
        let (services, maps) = match (services, maps, saved) {
            (Ok(services), Ok(maps), _) => (services, maps),
            (_, _, Some(saved)) => {
                let maps = saved.decode_config_maps()?;
                (saved.services, maps)
            }
            (Err(error), ..) => return Err(error),
            (_, Err(error), _) => return Err(error.into()),
        };

        let sources = Sources { config_maps: maps.config_maps, secrets };
        let variables = service_variables(pod, &services);
        Ok(environment(pod, spec, variables, &sources, &self.facts.for_pod(ips.to_vec()))?)
    }

    async fn saved_sources(&self, namespace: &str, names: &Names) -> Option<SavedSources> {
        let persistence = self.persistence.clone();
        let namespace = namespace.to_owned();
        let config_maps = names.config_maps.iter().cloned().collect();
        tokio::task::spawn_blocking(move || SavedSources::load(&persistence, &namespace, config_maps))
            .await
            .ok()?
    }

    /// Returns the Services of a namespace, and that of the API.
    async fn services(
        &self,
        namespace: &str,
        is_static: bool,
        timeout: Duration,
    ) -> Result<Vec<Arc<Object>>, ResolveError> {
        // A static pod may start before there is an API server. All other pods came from one.
        if !is_static && tokio::time::timeout(timeout, self.services.synced()).await != Ok(true) {
            return Err(ResolveError::ServicesNotSynced);
        }

        let mut services = self.services.by_index("namespace", namespace);
        if namespace != "default" {
            services.extend(self.services.get("default", "kubernetes"));
        }
        Ok(services)
    }
}

/// Returns the variables of those `candidates` that the pod sees.
fn service_variables(pod: &Pod, candidates: &[Arc<Object>]) -> Vec<(String, String)> {
    let is_api = |service: &Object| service.namespace() == "default" && service.name() == "kubernetes";
    let has_links = spec_of(pod).enable_service_links != Some(false);
    let mut visible: Vec<_> = candidates
        .iter()
        .filter(|it| is_api(it) || (has_links && it.namespace() == pod.namespace()))
        .collect();
    // A Service of the pod's own namespace overrides the variables of the API's Service.
    visible.sort_by_key(|service| (service.name(), !is_api(service)));

    let found: Vec<Service> = visible.into_iter().filter_map(|object| decode_or_warn(object)).collect();
    services::variables(&found)
}

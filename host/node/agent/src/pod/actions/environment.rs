//! Gathers the Services, ConfigMaps and Secrets that a container's environment refers to.

use crate::checkpoint::{Checkpoint, EnvironmentSources};
use crate::container::env::{
    EnvError, Environment, Names, Sources, environment, references, used_config_maps,
};
use crate::container::services;
use crate::node_facts::NodeFacts;
use crate::objects::{FIRST_READ_TIMEOUT, ObjectError, Objects, REFRESH_TIMEOUT};
use crate::pod::model::spec_of;
use k8s_openapi::api::core::v1::{Container, Pod, Service};
use orlop_client::Cache;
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
    pub(crate) checkpoint: Arc<Checkpoint>,
    pub(crate) facts: Arc<NodeFacts>,
}

impl EnvironmentResolver {
    /// Resolves the environment of a container. If the API server is unreachable, a restarting container gets the
    /// Services and ConfigMaps that it had last. Secrets are not checkpointed.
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
        let last = match attempt {
            0 => None,
            _ => self.checkpoint.environment(uid, &spec.name).await,
        };
        let timeout = if last.is_some() { REFRESH_TIMEOUT } else { FIRST_READ_TIMEOUT };
        let (services, maps, secrets) = futures::future::join3(
            self.service_variables(pod, is_static, timeout),
            self.objects.fetch(namespace, uid, &maps, timeout),
            self.objects.fetch(namespace, uid, &secrets, timeout),
        )
        .await;
        let secrets = secrets?.secrets;
        let (EnvironmentSources { services, config_maps }, is_current) = match (services, maps, last) {
            (Ok(services), Ok(maps), _) => {
                (EnvironmentSources { services, config_maps: maps.config_maps }, true)
            }
            (_, _, Some(last)) => (last, false),
            (Err(error), ..) => return Err(error),
            (_, Err(error), _) => return Err(error.into()),
        };
        let sources = Sources { config_maps, secrets };
        let env = environment(pod, spec, services.clone(), &sources, &self.facts.for_pod(ips.to_vec()))?;
        if is_current && !is_static {
            let config_maps = used_config_maps(spec, &sources.config_maps);
            self.checkpoint.put_environment(uid, &spec.name, &EnvironmentSources { services, config_maps });
        }
        Ok(env)
    }

    async fn service_variables(
        &self,
        pod: &Pod,
        is_static: bool,
        timeout: Duration,
    ) -> Result<Vec<(String, String)>, ResolveError> {
        // A static pod may start before there is an API server. All other pods came from one.
        if !is_static && tokio::time::timeout(timeout, self.services.synced()).await != Ok(true) {
            return Err(ResolveError::ServicesNotSynced);
        }
        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        let mut found: Vec<Service> = Vec::new();
        if let Some(api_service) = self.services.get("default", "kubernetes") {
            found.extend(services::without_status(&api_service));
        }
        if spec_of(pod).enable_service_links != Some(false) {
            for object in self.services.by_index("namespace", namespace) {
                if !(object.namespace() == "default" && object.name() == "kubernetes") {
                    found.extend(services::without_status(&object));
                }
            }
        }
        found.sort_by(|a, b| a.metadata.name.cmp(&b.metadata.name));
        Ok(services::variables(&found))
    }
}

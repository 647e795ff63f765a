//! The Service and EndpointSlice informers that all components of a node share.
//!
//! The service proxy, DNS and the ingress controller each need every Service and EndpointSlice. They subscribe
//! here, so that a node has one watch and one cache for each type, and no subscriber depends on another.

use super::{Cache, Delta, Informer};
use crate::api::{ApiClient, ListOptions};
use orlop_apimachinery::Object;
use orlop_types::resources::{ENDPOINT_SLICES, SERVICES};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

const SERVICE_NAME_LABEL: &str = "kubernetes.io/service-name";
const BY_SERVICE: &str = "service";

/// The caches of all Services and EndpointSlices. Cheap to clone.
#[derive(Clone)]
pub struct ServiceCaches {
    /// All Services.
    pub services: Cache,
    /// All EndpointSlices.
    pub slices: Cache,
}

impl ServiceCaches {
    /// Returns the EndpointSlices of one Service from an index, sorted by name.
    #[must_use]
    pub fn slices_of(&self, namespace: &str, service: &str) -> Vec<Arc<Object>> {
        self.slices.by_index(BY_SERVICE, &format!("{namespace}/{service}"))
    }
}

/// Receives changes from [`ServiceInformers`]. The methods run on the informers' tasks and must not block.
pub trait ServiceSubscriber: Send + Sync {
    /// Called for each Service of the initial list, and then for each change.
    fn on_service(&self, delta: &Delta);
    /// Called for each EndpointSlice of the initial list, and then for each change.
    fn on_slice(&self, delta: &Delta);
    /// Called once, after the initial lists of both types have been delivered.
    fn on_synced(&self, caches: &ServiceCaches);
}

/// Watches Services and EndpointSlices once for any number of subscribers.
pub struct ServiceInformers {
    client: Arc<dyn ApiClient>,
    subscribers: Vec<Arc<dyn ServiceSubscriber>>,
}

impl ServiceInformers {
    /// Creates informers that read through `client`. Nothing is watched before [`run`](Self::run).
    #[must_use]
    pub fn new(client: Arc<dyn ApiClient>) -> Self {
        Self { client, subscribers: Vec::new() }
    }

    /// Adds a subscriber. Subscribers are called in the order in which they were added.
    pub fn subscribe(&mut self, subscriber: Arc<dyn ServiceSubscriber>) {
        self.subscribers.push(subscriber);
    }

    /// Delivers changes until `cancel`. Retries for as long as no API server is reachable.
    pub async fn run(self, cancel: CancellationToken) {
        let service_key = |slice: &Object| {
            Vec::from_iter(
                slice.label(SERVICE_NAME_LABEL).map(|name| format!("{}/{name}", slice.namespace())),
            )
        };
        let mut services = Informer::new(self.client.clone(), SERVICES.clone(), ListOptions::default());
        let mut slices = Informer::new(self.client, ENDPOINT_SLICES.clone(), ListOptions::default())
            .with_deltas()
            .with_index(BY_SERVICE, Box::new(service_key));
        for subscriber in &self.subscribers {
            let (for_services, for_slices) = (subscriber.clone(), subscriber.clone());
            services = services.with_handler(Box::new(move |delta| for_services.on_service(delta)));
            slices = slices.with_handler(Box::new(move |delta| for_slices.on_slice(delta)));
        }
        let (services, watch_services) = services.start(cancel.clone());
        let (slices, watch_slices) = slices.start(cancel);
        // Each type has its own task, so that the two initial lists are processed in parallel.
        let mut tasks = tokio::task::JoinSet::new();
        tasks.spawn(watch_services);
        tasks.spawn(watch_slices);
        let caches = ServiceCaches { services, slices };
        if caches.services.synced().await && caches.slices.synced().await {
            self.subscribers.iter().for_each(|subscriber| subscriber.on_synced(&caches));
        }
        tasks.join_all().await;
    }
}
